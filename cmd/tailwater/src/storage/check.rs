//! `tailwater storage check`: verifies all blocks and manifests, and names lost lines.

use std::io::Write as _;
use std::sync::Arc;
use std::time::{Duration, Instant};

use clap::Args;
use tailwater_model::TenantId;
use tailwater_model::format::{format_bytes, format_count};
use tailwater_server::{AuditContext, open_storage_read_only};
use tailwater_store::audit::{Auditor, Depth};
use tailwater_store::backup::RESTORE_MARK;
use tailwater_store::block_version::MarkerFile;
use tailwater_store::catalog::names::held_block_path;
use tailwater_store::catalog::{BlockMeta, Catalog, Day, Loss, Refresh};
use tailwater_store::{ErrorKind, inspect};
use tailwater_terminal::progress::{self, ProgressLine};
use tailwater_terminal::{Screen, escape, print_status};

use super::local_log::{LocalLog, MissingLines};
use super::{HeldDetail, StoreArgs};
use crate::error::Error;

#[derive(Args, Debug)]
pub(super) struct CheckArgs {
    /// Tenant to verify [default: all tenants]
    #[arg(value_name = "TENANT", value_parser = super::parse_tenant)]
    tenant: Option<TenantId>,
    /// Print only errors to standard error
    #[arg(short, long)]
    quiet: bool,
    #[command(flatten)]
    store: StoreArgs,
}

#[derive(Default)]
struct CheckTotals {
    blocks: u64,
    lines: u64,
    bytes: u64,
    problems: u64,
    /// Objects that no manifest references.
    orphans: u64,
    orphan_bytes: u64,
}

pub(super) async fn run(args: CheckArgs) -> Result<(), Error> {
    let config = args.store.load()?.config;
    let catalog = Catalog::new(open_storage_read_only(&config)?, Refresh::Exclusive);
    let tenants = match &args.tenant {
        Some(tenant) => vec![tenant.clone()],
        None => catalog.tenants().await?,
    };

    let screen = Screen::detect(false);
    let line = ProgressLine::start("verifying", args.quiet);

    let mut totals = CheckTotals::default();
    let started = Instant::now();
    let context = Box::pin(AuditContext::read(&config, catalog.objects())).await;
    let auditor = context.auditor(&catalog);
    for tenant in &tenants {
        if let Err(error) = catalog.days(tenant).await {
            totals.report_problem(&error.to_string())?;
        }
        for day in auditor.days(tenant).await? {
            check_day(&auditor, tenant, day, &mut totals).await?;
        }
    }
    drop(line);

    if catalog.objects().get(RESTORE_MARK).await?.is_some() {
        totals.report_problem("the restore of this store is incomplete; repeat it")?;
    }
    if let Err(error) = MarkerFile::new(catalog.objects().clone()).read().await {
        totals.report_problem(&error.to_string())?;
    }
    check_held(&catalog, &args, &mut totals).await?;
    let log = LocalLog::read(&config, catalog.objects(), args.store.log_tie(&config)).await;
    check_losses(&catalog, &log, &args, &mut totals).await?;
    if let Some(MissingLines::Lost(text)) = log.missing_lines(&config, catalog.objects()) {
        totals.report_problem(&text)?;
    }

    if !args.quiet {
        totals.print_summary(started.elapsed());
    }
    if totals.problems > 0 {
        print_status(&screen.err.failure(format_count(totals.problems, "problem")).to_string());
        return Err(Error::AlreadyReported);
    }
    Ok(())
}

/// Reports the losses that servers have recorded, and those in the log of a stopped one.
async fn check_losses(
    catalog: &Catalog,
    log: &LocalLog,
    args: &CheckArgs,
    totals: &mut CheckTotals,
) -> Result<(), Error> {
    // A user who may read the store but not the data folder can still verify the store.
    if let LocalLog::Unreadable(reason) = log {
        print_status(&escape::message(&format!("warning: {reason}")));
    }

    let mut losses = match catalog.losses(None).await {
        Ok(losses) => losses,
        Err(error) => return totals.report_problem(&error.to_string()),
    };
    if let Some(blocks) = log.blocks() {
        losses = Arc::new(blocks.add_losses(&losses).await?);
    }

    let is_wanted =
        |loss: &&Loss| args.tenant.as_ref().is_none_or(|tenant| loss.lines.may_have(tenant, (i64::MIN, i64::MAX)));
    for loss in losses.open().filter(is_wanted) {
        totals.report_problem(&loss.to_error().to_string())?;
    }
    Ok(())
}

/// Verifies the blocks that wait outside the manifests.
async fn check_held(catalog: &Catalog, args: &CheckArgs, totals: &mut CheckTotals) -> Result<(), Error> {
    let held = match catalog.held_now().await {
        Ok(held) => held,
        Err(error) => return totals.report_problem(&error.to_string()),
    };

    let is_wanted = |tenant: &TenantId| args.tenant.as_ref().is_none_or(|wanted| wanted == tenant);
    let ranges = held.ranges().filter(|range| range.is_waiting() && is_wanted(&range.tenant));
    for block in ranges.flat_map(|range| &range.blocks) {
        totals.check_block(catalog, held_block_path(block.id), block).await?;
    }

    if !args.quiet {
        super::print_held(&held, args.tenant.as_ref(), HeldDetail::Full);
    }
    Ok(())
}

async fn check_day(auditor: &Auditor<'_>, tenant: &TenantId, day: Day, totals: &mut CheckTotals) -> Result<(), Error> {
    let manifest = match auditor.catalog.manifest(tenant, day).await {
        Ok(manifest) => manifest,
        Err(error) => return totals.report_problem(&error.to_string()),
    };
    for block in &manifest.blocks {
        totals.check_block(auditor.catalog, block.path(tenant), block).await?;
        let blocks = format_count(totals.blocks, "block");
        progress::update(None, &format!("verifying {tenant} {day}: {blocks}, {}", format_bytes(totals.bytes)));
    }

    let findings = match auditor.audit(tenant, day, Depth::Lines).await {
        Err(error) if error.kind() == ErrorKind::Corrupt => {
            return totals.report_problem(&format!("tenant {tenant}, {day}: {error}"));
        }
        findings => findings?,
    };
    for path in findings.unreadable_paths() {
        totals.report_problem(&format!("{path} is damaged, and in no manifest; put a copy back, or delete it"))?;
    }
    for object in findings.leftovers() {
        totals.orphans += 1;
        totals.orphan_bytes += object.size;
    }
    findings.problem().map_or(Ok(()), |problem| totals.report_problem(&problem))
}

impl CheckTotals {
    async fn check_block(&mut self, catalog: &Catalog, path: String, block: &BlockMeta) -> Result<(), Error> {
        let result = inspect::check(catalog.objects(), path.clone(), block).await?;
        self.blocks += 1;
        self.lines += result.lines;
        self.bytes += result.bytes;

        for text in &result.problems {
            self.report_problem(&format!("{path}: {text}"))?;
        }
        Ok(())
    }

    fn print_summary(&self, elapsed: Duration) {
        let seconds = elapsed.as_secs_f64().max(1e-3);
        #[expect(clippy::cast_precision_loss, reason = "a rate for reading")]
        let rate = self.bytes as f64 / 1e6 / seconds;
        print_status(&format!(
            "{}, {} and {} verified in {seconds:.1} s ({rate:.0} MB/s)",
            format_count(self.blocks, "block"),
            format_count(self.lines, "line"),
            format_bytes(self.bytes),
        ));

        if self.orphans > 0 {
            print_status(&format!(
                "{} ({}) in no manifest: being uploaded or replaced, or left behind by a crash; the server removes \
                 them after a day",
                format_count(self.orphans, "object"),
                format_bytes(self.orphan_bytes),
            ));
        }
    }

    fn report_problem(&mut self, text: &str) -> Result<(), Error> {
        self.problems += 1;
        writeln!(progress::stdout(), "{}", escape::message(text))?;
        Ok(())
    }
}
