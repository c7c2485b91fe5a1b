//! `tailwater storage repair`: makes the manifests agree with the blocks again.

use std::io::Write as _;

use clap::Args;
use tailwater_model::TenantId;
use tailwater_model::format::format_count;
use tailwater_server::{AuditContext, open_storage, open_storage_read_only};
use tailwater_store::ErrorKind;
use tailwater_store::audit::{Auditor, Depth};
use tailwater_store::backup::RESTORE_MARK;
use tailwater_store::catalog::{Catalog, Day, Refresh};
use tailwater_terminal::progress::{self, ProgressLine};
use tailwater_terminal::{escape, print_status};

use super::{StoreArgs, print_warnings, relocate};
use crate::error::Error;

const HELP: &str = "\
Examples:
  tailwater storage repair --dry-run --config /etc/tailwater/tailwater.yaml
  tailwater storage repair --data-dir /var/lib/tailwater fake

If a day's manifest is missing, corrupt or stale, this command rebuilds it from the day's blocks.
Deleted and expired lines do not reappear, and no object is deleted. Missing blocks are recorded as
data loss, and queries warn about them until you run `storage accept-loss`.

Stop a single server first, and run the command as the server's user. A cluster with a bucket can
keep running. With --dry-run, any server can keep running.

The exit code is 1 if a day is still incomplete after the repair, or with --dry-run would be.";

#[derive(Args, Debug)]
#[command(after_help = HELP)]
pub(super) struct RepairArgs {
    /// Tenant to repair [default: all tenants]
    #[arg(value_name = "TENANT", value_parser = super::parse_tenant)]
    tenant: Option<TenantId>,

    /// Report problems without writing anything
    #[arg(long)]
    dry_run: bool,

    /// Also add blocks that an earlier release may have left out deliberately; deleted or expired
    /// lines may reappear
    #[arg(long)]
    include_uncertain: bool,

    #[command(flatten)]
    store: StoreArgs,
}

#[derive(Default)]
struct RepairTotals {
    days: u64,
    lines: u64,
    uncertain_blocks: u64,
    losses: u64,
    failed_days: u64,
}

pub(super) async fn run(args: RepairArgs) -> Result<(), Error> {
    let config = args.store.load()?.config;
    // Unlike the writable store, this one does not create a mistyped folder.
    let mut store = open_storage_read_only(&config)?;
    let mut _log = None;
    if !args.dry_run {
        // A single server caches the catalog for as long as it runs.
        if !config.is_clustered() {
            _log = relocate::lock(&config.wal_dir(), "lock")?;
        }
        store = open_storage(&config)?;
    }
    print_warnings(&store);
    if store.get(RESTORE_MARK).await?.is_some() {
        return Err(Error::Failed(format!("the restore into {} is incomplete; repeat it", store.url())));
    }

    let context = Box::pin(AuditContext::read(&config, &store)).await;
    let catalog = Catalog::new(store, Refresh::Exclusive);
    let auditor = Auditor { includes_uncertain: args.include_uncertain, ..context.auditor(&catalog) };
    let mut tenants = catalog.tenants().await?;
    if let Some(wanted) = &args.tenant {
        tenants.retain(|tenant| tenant == wanted);
        if tenants.is_empty() {
            return Err(Error::Usage(format!("the store has no tenant {wanted}; `tailwater storage ls` lists them")));
        }
    }

    let line = ProgressLine::start("comparing", false);
    let mut totals = RepairTotals::default();
    for tenant in &tenants {
        for day in auditor.days(tenant).await? {
            progress::update(None, &format!("comparing {tenant} {day}"));
            totals.repair_day(&auditor, tenant, day, args.dry_run).await?;
        }
    }
    drop(line);
    totals.report(args.dry_run)
}

impl RepairTotals {
    async fn repair_day(
        &mut self,
        auditor: &Auditor<'_>,
        tenant: &TenantId,
        day: Day,
        dry_run: bool,
    ) -> Result<(), Error> {
        let findings = match auditor.audit(tenant, day, Depth::Repair).await {
            Err(error) if matches!(error.kind(), ErrorKind::Corrupt | ErrorKind::Refused) => {
                self.failed_days += 1;
                return print(&format!("tenant {tenant}, {day} cannot be repaired: {error}"));
            }
            findings => findings?,
        };
        if !findings.needs_repair() {
            return Ok(());
        }

        print(&findings.describe())?;
        for block in findings.uncertain_blocks() {
            self.uncertain_blocks += 1;
            print(&format!("  uncertain: {block}"))?;
        }
        for path in findings.lost_paths() {
            self.losses += 1;
            print(&format!("  lost: {path}"))?;
        }
        if !dry_run {
            auditor.repair(&findings).await?;
        }
        self.days += 1;
        self.lines += findings.missing_lines();
        Ok(())
    }

    fn report(&self, dry_run: bool) -> Result<(), Error> {
        let days = format_count(self.days, "day");
        let lines = format_count(self.lines, "line");
        if self.days > 0 && dry_run {
            print_status(&format!("a repair would change {days}, and bring back {lines}"));
        } else if self.days > 0 {
            print_status(&format!("repaired {days}, and brought back {lines}"));
        } else if self.failed_days == 0 {
            print_status("all manifests match their blocks");
        }

        let mut left = Vec::new();
        if self.uncertain_blocks > 0 {
            left.push(
                "uncertain blocks may have the only copy of their lines, so queries warn until you list them with \
                 --include-uncertain; repeat the delete requests of those days afterwards",
            );
        }
        if self.losses > 0 {
            left.push(
                "queries warn of the lost lines until `tailwater storage accept-loss`; a backup may still have them",
            );
        }
        if self.failed_days > 0 {
            left.push("some days cannot be repaired");
        }
        if left.is_empty() { Ok(()) } else { Err(Error::Failed(left.join("\n  "))) }
    }
}

fn print(text: &str) -> Result<(), Error> {
    Ok(writeln!(progress::stdout(), "{}", escape::message(text))?)
}
