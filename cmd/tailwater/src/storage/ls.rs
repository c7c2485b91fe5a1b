//! `tailwater storage ls`: lists tenants, days or blocks.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, BufWriter, Write};
use std::ops::RangeInclusive;
use std::sync::Arc;

use clap::Args;
use jiff::tz::TimeZone;
use tailwater_model::format::{format_bytes, format_number};
use tailwater_model::{TenantId, Timestamp};
use tailwater_store::catalog::names::held_block_path;
use tailwater_store::catalog::{BlockMeta, Catalog, Day, Held};
use tailwater_store::derived::Progress;
use tailwater_terminal::table::{Align, TextTable};
use tailwater_terminal::{Screen, print_status};

use super::{HeldDetail, StoreArgs};
use crate::error::Error;

#[derive(Args, Debug)]
pub(super) struct LsArgs {
    /// Tenant whose days to list [default: all tenants]
    #[arg(value_name = "TENANT", value_parser = super::parse_tenant)]
    tenant: Option<TenantId>,
    /// List each block
    #[arg(long, requires = "tenant")]
    blocks: bool,
    #[command(flatten)]
    store: StoreArgs,
}

/// Totals of several blocks.
#[derive(Default)]
struct BlockTotals {
    blocks: u64,
    lines: u64,
    raw: u64,
    stored: u64,
    span: Option<RangeInclusive<Timestamp>>,
}

pub(super) async fn run(args: LsArgs) -> Result<(), Error> {
    let catalog = args.store.open()?;
    let held = catalog.held_now().await.unwrap_or_else(|error| {
        print_status(&error.to_string());
        Arc::default()
    });

    let table = match &args.tenant {
        None => tenants_table(&catalog, &held).await?,
        Some(tenant) if args.blocks => blocks_table(&catalog, &held, tenant).await?,
        Some(tenant) => days_table(&catalog, &held, tenant).await?,
    };
    let mut out = BufWriter::new(io::stdout().lock());
    table.write(&mut out, Screen::detect(false).out_is_terminal)?;
    out.flush()?;

    let detail = if args.blocks { HeldDetail::Summary } else { HeldDetail::Full };
    super::print_held(&held, args.tenant.as_ref(), detail);

    match Progress::read(&catalog, args.tenant.as_ref()).await {
        Ok(Some(progress)) => print_status(&describe_derived(progress)),
        Ok(None) => {}
        Err(error) => print_status(&format!("the size of the derived data is unknown: {error}")),
    }
    Ok(())
}

fn describe_derived(progress: Progress) -> String {
    let bytes = format_bytes(progress.bytes);
    let indexed = format_number(progress.indexed_lines);
    let waiting = format_number(progress.waiting_lines);
    let saturated = format_number(progress.saturated_lines);
    let summarized = format_number(progress.summarized_lines);
    format!(
        "derived data: {bytes} more; lines indexed: {indexed}, waiting: {waiting}, too random: {saturated}; \
         summarized: {summarized}"
    )
}

fn held_blocks<'h>(held: &'h Held, tenant: &TenantId) -> impl Iterator<Item = &'h BlockMeta> + use<'h> {
    held.of_tenant(tenant).iter().filter(|range| range.is_waiting()).flat_map(|range| &range.blocks)
}

/// The listed and the held blocks of each day. Unreadable manifests are reported.
async fn blocks_by_day(
    catalog: &Catalog,
    held: &Held,
    tenant: &TenantId,
) -> Result<BTreeMap<Day, Vec<BlockMeta>>, Error> {
    let mut days = BTreeMap::<_, Vec<_>>::new();
    for day in &catalog.days(tenant).await?.0 {
        match catalog.manifest(tenant, *day).await {
            Ok(manifest) => days.entry(*day).or_default().extend(manifest.blocks.iter().map(|b| BlockMeta::clone(b))),
            Err(error) => print_status(&format!("{tenant} {day}: {error}")),
        }
    }

    for block in held_blocks(held, tenant) {
        days.entry(block.day).or_default().push(block.clone());
    }
    Ok(days)
}

const TOTALS_COLUMNS: [&str; 6] = ["blocks", "lines", "raw", "stored", "ratio", "span"];

async fn tenants_table(catalog: &Catalog, held: &Held) -> Result<TextTable, Error> {
    const COLUMNS: &[(&str, Align)] = &[
        ("tenant", Align::Left),
        ("days", Align::Right),
        (TOTALS_COLUMNS[0], Align::Right),
        (TOTALS_COLUMNS[1], Align::Right),
        (TOTALS_COLUMNS[2], Align::Right),
        (TOTALS_COLUMNS[3], Align::Right),
        (TOTALS_COLUMNS[4], Align::Right),
        (TOTALS_COLUMNS[5], Align::Left),
    ];

    let mut table = TextTable::new(COLUMNS);

    let mut tenants = BTreeSet::from_iter(catalog.tenants().await?);
    tenants.extend(held.days().into_iter().map(|day| day.tenant));

    for tenant in tenants {
        let days = blocks_by_day(catalog, held, &tenant).await?;
        let totals = BlockTotals::of(days.values().flatten());

        let mut row = vec![tenant.to_string(), format_number(days.len() as u64)];
        row.extend(totals.cells());
        table.push_row(row);
    }
    Ok(table)
}

async fn days_table(catalog: &Catalog, held: &Held, tenant: &TenantId) -> Result<TextTable, Error> {
    const COLUMNS: &[(&str, Align)] = &[
        ("day", Align::Left),
        (TOTALS_COLUMNS[0], Align::Right),
        (TOTALS_COLUMNS[1], Align::Right),
        (TOTALS_COLUMNS[2], Align::Right),
        (TOTALS_COLUMNS[3], Align::Right),
        (TOTALS_COLUMNS[4], Align::Right),
        (TOTALS_COLUMNS[5], Align::Left),
    ];

    let mut table = TextTable::new(COLUMNS);
    for (day, blocks) in blocks_by_day(catalog, held, tenant).await? {
        let totals = BlockTotals::of(&blocks);
        let mut row = vec![day.to_string()];
        row.extend(totals.cells());
        table.push_row(row);
    }
    Ok(table)
}

async fn blocks_table(catalog: &Catalog, held: &Held, tenant: &TenantId) -> Result<TextTable, Error> {
    const COLUMNS: &[(&str, Align)] = &[
        ("block", Align::Left),
        ("level", Align::Right),
        ("streams", Align::Right),
        (TOTALS_COLUMNS[1], Align::Right),
        (TOTALS_COLUMNS[2], Align::Right),
        (TOTALS_COLUMNS[3], Align::Right),
        (TOTALS_COLUMNS[4], Align::Right),
        (TOTALS_COLUMNS[5], Align::Left),
    ];

    let mut table = TextTable::new(COLUMNS);
    let mut add = |path, block: &BlockMeta| {
        let totals = BlockTotals::of([block]);
        let mut row = vec![path, block.level.to_string(), format_number(block.streams)];
        row.extend(totals.cells().into_iter().skip(1));
        table.push_row(row);
    };

    for day in &catalog.days(tenant).await?.0 {
        match catalog.manifest(tenant, *day).await {
            Ok(manifest) => {
                let mut blocks: Vec<_> = manifest.blocks.iter().map(Arc::clone).collect();
                blocks.sort_by_key(|block| (block.min, block.id));
                for block in &blocks {
                    add(block.path(tenant), block);
                }
            }
            Err(error) => print_status(&format!("{day}: {error}")),
        }
    }
    for block in held_blocks(held, tenant) {
        add(held_block_path(block.id), block);
    }
    Ok(table)
}

impl BlockTotals {
    fn of<'b>(blocks: impl IntoIterator<Item = &'b BlockMeta>) -> Self {
        let mut totals = Self::default();
        for block in blocks {
            totals.add(block);
        }
        totals
    }

    fn add(&mut self, block: &BlockMeta) {
        self.blocks += 1;
        self.lines += block.lines;
        self.raw += block.raw_bytes;
        self.stored += block.bytes;

        let mut first = Timestamp(block.min);
        let mut last = Timestamp(block.max);
        if let Some(span) = &self.span {
            first = first.min(*span.start());
            last = last.max(*span.end());
        }
        self.span = Some(first..=last);
    }

    /// Cells of the columns [`TOTALS_COLUMNS`].
    fn cells(&self) -> Vec<String> {
        #[expect(clippy::cast_precision_loss, reason = "a percentage for reading")]
        let ratio = if self.raw == 0 { 0.0 } else { self.stored as f64 * 100.0 / self.raw as f64 };
        let span = match &self.span {
            Some(span) => format!("{} … {}", format_utc(span.start().nanos()), format_utc(span.end().nanos())),
            None => String::new(),
        };

        vec![
            format_number(self.blocks),
            format_number(self.lines),
            format_bytes(self.raw),
            format_bytes(self.stored),
            format!("{ratio:.1}%"),
            span,
        ]
    }
}

/// Formats a time in UTC, to the second.
pub(super) fn format_utc(nanos: i64) -> String {
    let time = jiff::Timestamp::from_nanosecond(nanos.into()).unwrap_or(jiff::Timestamp::MIN);
    time.to_zoned_datetime(TimeZone::UTC).strftime("%Y-%m-%dT%H:%M:%SZ").to_string()
}
