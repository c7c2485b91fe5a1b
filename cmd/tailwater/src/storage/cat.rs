//! `tailwater storage cat`: prints the lines of blocks.

use std::io::{self, BufWriter, Write};
use std::ops::ControlFlow;

use clap::Args;
use tailwater_client::response::LogEntry;
use tailwater_client::tail::writer::EntryWriter as _;
use tailwater_model::TenantId;
use tailwater_model::format::format_count;
use tailwater_store::catalog::{Day, names};
use tailwater_store::inspect::{self, BlockLine};
use tailwater_terminal::render::{EntryRenderer, TimeFormat};
use tailwater_terminal::{Screen, escape, print_status};

use super::StoreArgs;
use crate::error::Error;
use crate::flags::OutputArgs;

#[derive(Args, Debug)]
pub(super) struct CatArgs {
    /// Tenant to read
    #[arg(value_name = "TENANT", value_parser = super::parse_tenant)]
    tenant: TenantId,
    /// Log query
    #[arg(value_name = "QUERY")]
    query: String,
    /// Only lines from this day (UTC)
    #[arg(long, value_name = "YYYY-MM-DD", value_parser = super::parse_day)]
    day: Option<Day>,
    /// Only this block, as listed by ls
    #[arg(long, value_name = "PATH")]
    block: Option<String>,
    #[command(flatten)]
    output: OutputArgs,
    #[command(flatten)]
    store: StoreArgs,
}

/// Prints the blocks one after the other and does not sort lines across streams, so memory does not
/// grow with their lines.
pub(super) async fn run(args: CatArgs) -> Result<(), Error> {
    let query = inspect::parse(&args.query).map_err(|error| Error::Usage(error.to_string()))?;
    let catalog = args.store.open()?;

    let (start, end) = args.day.map_or((i64::MIN, i64::MAX), |day| day.range().into_inner());
    let found = catalog.blocks(&args.tenant, start, end).await?;
    let listed = found.blocks.iter().map(|block| (block.min, block.id, block.path(&args.tenant)));
    let held = found.held.iter().map(|block| (block.min, block.id, names::held_block_path(block.id)));
    let mut paths: Vec<_> = listed.chain(held).collect();
    paths.sort();

    let screen = Screen::detect(args.output.no_color);
    let mut out = BufWriter::with_capacity(64 << 10, io::stdout().lock());
    let mut renderer = EntryRenderer::new(args.output.options(), screen, TimeFormat::DateAndTime);

    let mut blocks = 0_u64;
    let mut unreadable_blocks = 0;
    for (_, _, path) in paths {
        if args.block.as_ref().is_some_and(|requested| *requested != path) {
            continue;
        }
        blocks += 1;

        let mut write_error = None;
        let printed = inspect::lines(catalog.objects(), &path, &query, |line| {
            print(&line, &mut renderer, &mut out, &mut write_error)
        });
        if let Err(error) = printed.await {
            unreadable_blocks += 1;
            print_status(&screen.err.failure(escape::message(&format!("{path}: {error}"))).to_string());
        }
        if let Some(error) = write_error {
            return Err(error.into());
        }
    }
    out.flush()?;

    if let Some(error) = found.corrupt.into_iter().next() {
        return Err(error.into());
    }
    if blocks == 0 {
        return Err(Error::Failed(
            "no block matches; `tailwater storage ls --blocks TENANT` lists all blocks".to_owned(),
        ));
    }
    if unreadable_blocks > 0 {
        print_status(&format!("{} could not be read completely", format_count(unreadable_blocks, "block")));
        return Err(Error::AlreadyReported);
    }
    Ok(())
}

fn print(
    line: &BlockLine<'_>,
    renderer: &mut EntryRenderer,
    out: &mut impl Write,
    write_error: &mut Option<io::Error>,
) -> ControlFlow<()> {
    let entry = LogEntry {
        timestamp: line.timestamp,
        line: String::from_utf8_lossy(line.text).into_owned(),
        labels: line.labels.clone(),
    };

    match renderer.write(out, &entry) {
        Ok(()) => ControlFlow::Continue(()),
        Err(error) => {
            *write_error = Some(error);
            ControlFlow::Break(())
        }
    }
}
