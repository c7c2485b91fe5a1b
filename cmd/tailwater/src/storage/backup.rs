//! `tailwater storage backup` and `restore`.

use std::io::{self, Write};
use std::path::PathBuf;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use clap::Args;
use tailwater_config::Config;
use tailwater_model::format::{format_bytes, format_count, format_duration};
use tailwater_model::parse::parse_duration;
use tailwater_model::{Clock as _, SystemClock, Timestamp};
use tailwater_private::files::is_exposed;
use tailwater_private::url::hide_secrets;
use tailwater_server::{AuditContext, LogFolder, LogTrace, open_backup, open_storage, open_storage_read_only};
use tailwater_store::backup::{self, Progress, Source, Summary};
use tailwater_store::objects::folder_of;
use tailwater_terminal::progress::{self, ProgressLine, Share};
use tailwater_terminal::{escape, print_status};

use super::flush::{FlushOutcome, StoreFlush};
use super::local_log::{LocalLog, MissingLines};
use super::ls::format_utc;
use super::{StoreArgs, flush, print_warnings, relocate};
use crate::error::Error;
use crate::flags::ServerArgs;

const BACKUP_HELP: &str = "\
Examples:
  tailwater storage backup /mnt/backup/logs --config /etc/tailwater/tailwater.yaml
  tailwater storage backup s3://backups/logs --data-dir /var/lib/tailwater

The command first asks the server, or every ingester in a cluster, to flush. The address comes from
--addr or the configuration. With access control, this needs an admin token created with --tenant
'*'. If the server is stopped, the lines in its WAL are backed up too, through a temporary copy in
TMPDIR.

Backups are incremental: only new blocks are copied. The previous backup stays usable until the new
backup replaces it. Lines removed by retention or delete requests are also removed from the backup,
so use several targets to keep generations. The configuration, tokens file, audit file and sessions
are not backed up.

Lines that the store has lost stay in the backup. Each run fails and lists the affected days until
the lines expire, you run `storage accept-loss`, or you pass --replace.

The exit code is 1 if the backup lacks acknowledged lines or the store has corrupt data. Everything
else is still backed up, and `storage restore --dry-run` reports the same gaps later.";

const RESTORE_HELP: &str = "\
Examples:
  tailwater storage restore /mnt/backup/logs --data-dir /var/lib/tailwater
  tailwater storage restore --dry-run s3://backups/logs    only verify the backup
  tailwater storage restore --dry-run --max-age 26h /mnt/backup/logs

Unless you pass --dry-run, stop the server first and run the command as the server's user. The store
must be empty. You can rerun an interrupted restore. The exit code is 1 if the backup is corrupt,
and with --dry-run also if it was incomplete when it was made.";

#[derive(Args, Debug)]
#[command(after_help = BACKUP_HELP)]
pub(super) struct BackupArgs {
    /// Location of the backup: a directory, s3://bucket/prefix, gs://…, az://…
    #[arg(value_name = "TARGET")]
    target: String,
    /// Do not ask the server to flush, and do not fail because unflushed lines are missing
    #[arg(long)]
    no_flush: bool,
    /// Replace the backup in TARGET even if it belongs to another store, or has lines that the
    /// store has lost
    #[arg(long)]
    replace: bool,
    #[command(flatten)]
    common: CommonArgs,
    #[command(flatten)]
    server: ServerArgs,
}

#[derive(Args, Debug)]
#[command(after_help = RESTORE_HELP)]
pub(super) struct RestoreArgs {
    /// Location of the backup
    #[arg(value_name = "SOURCE")]
    source: String,
    /// Only verify the backup; write nothing
    #[arg(long)]
    dry_run: bool,
    /// With --dry-run, also fail if the backup started longer ago than this
    #[arg(long, value_name = "DURATION", requires = "dry_run", value_parser = parse_duration)]
    max_age: Option<Duration>,
    /// Restore the intact parts of a corrupt backup. Queries warn about missing blocks; if delete
    /// requests are missing, deleted lines may reappear
    #[arg(long, conflicts_with = "dry_run")]
    skip_damaged: bool,
    #[command(flatten)]
    common: CommonArgs,
}

#[derive(Args, Debug)]
struct CommonArgs {
    /// Access the backup bucket with settings from the environment (AWS_* and others) instead of
    /// the store's settings
    #[arg(long)]
    env_credentials: bool,
    /// Print only warnings and errors
    #[arg(short, long)]
    quiet: bool,
    #[command(flatten)]
    store: StoreArgs,
}

pub(super) async fn backup(args: BackupArgs) -> Result<(), Error> {
    let started = Instant::now();
    let common = &args.common;

    let config = common.store.load()?.config;
    let store = open_storage_read_only(&config)?;
    check_apart(&config, &args.target)?;
    let target = open_backup(&config, &args.target, true, !common.env_credentials)?;
    print_warnings(&store);
    print_warnings(&target);
    if folder_of(&args.target).is_some_and(|folder| is_exposed(&folder)) {
        let url = target.url();
        warn(&format!("all users can read the lines in {url}; run chmod o= on it"));
    }

    let now = SystemClock.now();
    let tie = common.store.log_tie(&config);
    let mut local = LocalLog::read(&config, &store, tie).await;
    let mut outcome = FlushOutcome::default();
    if !args.no_flush {
        let flush = StoreFlush { config: &config, store: &store, local: &local, tie };
        outcome = Box::pin(flush.run(&args.server, |text| common.say(text))).await?;
    }

    let FlushOutcome { mut gaps, has_flushed, is_sole_writer } = outcome;
    let folder = config.wal_dir();

    // A log that the store knows is that of the running server's predecessor.
    if is_sole_writer && !matches!(&local, LocalLog::Stopped { log, .. } if log.trace == LogTrace::Found) {
        if local.blocks().is_some() {
            warn(&format!("{} has unflushed lines of another server, which are not backed up", folder.display()));
        }
        local = LocalLog::Absent;
    }

    match &local {
        LocalLog::Stopped { .. } => {
            common.say(&format!("no server runs on {}, so its lines are read there", folder.display()));
            for retired in LogFolder(folder).unflushed_retired() {
                gaps.push(format!(
                    "the backup lacks the lines of {}; start the server, which flushes them",
                    retired.display()
                ));
            }
        }
        _ if args.no_flush => common.say(&format!("no flush: the backup lacks {}", flush::unflushed_lines(&config))),
        LocalLog::Unreadable(reason) if !has_flushed => gaps.push(reason.clone()),
        LocalLog::Absent | LocalLog::InUse(_) | LocalLog::Unreadable(_) => {}
    }
    for gap in &gaps {
        warn(gap);
    }

    let unflushed = gaps.len();
    match local.missing_lines(&config, &store) {
        Some(MissingLines::MayHaveExpired(text)) => warn(&text),
        Some(MissingLines::Lost(text)) => gaps.push(text),
        None => {}
    }

    let AuditContext { policy, flushed } = Box::pin(AuditContext::read(&config, &store)).await;
    let source = Source { store: &store, log: local.blocks(), gaps, no_flush: args.no_flush, policy, flushed };
    let write = async |progress: Progress<'_>| backup::write(source, &target, args.replace, now, progress).await;
    let summary = common.with_progress("backing up", None, write).await?;
    for warning in &summary.warnings {
        warn(warning);
    }
    common.say(&format!(
        "{} has {}; {} copied in {:.1} s",
        target.url(),
        describe(&summary),
        format_bytes(summary.written_bytes),
        started.elapsed().as_secs_f64()
    ));

    report_problems(summary.gaps.iter().skip(unflushed).chain(&summary.problems), "the rest is backed up")?;
    if unflushed > 0 {
        return Err(Error::Failed("the backup lacks the newest lines, because a server has not flushed".to_owned()));
    }
    Ok(())
}

pub(super) async fn restore(args: RestoreArgs) -> Result<(), Error> {
    let common = &args.common;
    let config = common.store.load()?.config;

    if let Some(folder) = folder_of(&args.source)
        && !folder.is_dir()
    {
        return Err(Error::Usage(format!("there is no directory {}", folder.display())));
    }
    let source = open_backup(&config, &args.source, false, !common.env_credentials)?;
    print_warnings(&source);

    // The work itself reports an index that cannot be read.
    let total = backup::total_bytes(&source).await.ok();

    if args.dry_run {
        let summary =
            common.with_progress("verifying", total, async |progress| backup::verify(&source, progress).await).await?;
        return judge(&summary, &args);
    }

    check_apart(&config, &args.source)?;
    let _log = relocate::lock(&config.wal_dir(), "lock")?;
    let store = open_storage(&config)?;
    print_warnings(&store);

    let restore = async |progress: Progress<'_>| backup::restore(&source, &store, args.skip_damaged, progress).await;
    let summary = common.with_progress("restoring", total, restore).await?;

    let time = format_utc(summary.created);
    if summary.problems.is_empty() {
        common.say(&format!("restored the backup of {time} to {}: {}, all verified", store.url(), describe(&summary)));
    }
    let outcome = if args.skip_damaged {
        "the rest is restored"
    } else {
        "the store is not usable yet; --skip-damaged restores the rest"
    };
    for gap in &summary.gaps {
        warn(&format!("the backup was made with a gap: {gap}"));
    }
    report_problems(&summary.problems, outcome)
}

/// Reports whether a backup is whole and recent, after all of it was read.
fn judge(summary: &Summary, args: &RestoreArgs) -> Result<(), Error> {
    let time = format_utc(summary.created);
    if !summary.problems.is_empty() {
        let advice = "to repair the backup, delete the corrupt objects and back up again";
        return report_problems(summary.gaps.iter().chain(&summary.problems), advice);
    }
    report_problems(&summary.gaps, &format!("the backup of {time} can be restored, but is incomplete"))?;

    let age = Timestamp::now().since(Timestamp(summary.created));
    if let Some(max_age) = args.max_age.filter(|max_age| age > *max_age) {
        let max_age = format_duration(max_age);
        return Err(Error::Failed(format!("the backup of {time} is older than {max_age}; no later run has finished")));
    }

    if summary.no_flush {
        warn("the backup was made with --no-flush, so it lacks the lines that running servers had not flushed");
    }
    args.common.say(&format!("verified the backup of {time}: {}", describe(summary)));
    Ok(())
}

fn warn(text: &str) {
    print_status(&escape::message(&format!("warning: {text}")));
}

impl CommonArgs {
    fn say(&self, text: &str) {
        if !self.quiet {
            print_status(&escape::message(text));
        }
    }

    /// Runs `work`, and shows on a terminal how many bytes are done.
    async fn with_progress<T>(&self, action: &str, total: Option<u64>, work: impl AsyncFnOnce(Progress<'_>) -> T) -> T {
        let _line = ProgressLine::start(action, self.quiet);

        let sum = AtomicU64::new(0);
        let show = |bytes: u64| {
            let done = sum.fetch_add(bytes, Ordering::Relaxed).saturating_add(bytes);
            let share = total.map(|total| Share { done, total });
            progress::update(share, &format!("{action}, {} so far", format_bytes(done)));
        };
        work(&show).await
    }
}

fn describe(summary: &Summary) -> String {
    let blocks = format_count(summary.blocks, "block");
    let lines = format_count(summary.lines, "line");
    format!("{blocks}, {lines} and {}", format_bytes(summary.bytes))
}

fn report_problems<'a>(problems: impl IntoIterator<Item = &'a String>, outcome: &str) -> Result<(), Error> {
    let mut count = 0;
    for problem in problems {
        count += 1;
        // The exit code must show the problems even if nobody reads them.
        let _written = writeln!(io::stdout().lock(), "{}", escape::message(problem));
    }

    match count {
        0 => Ok(()),
        count => Err(Error::Failed(format!("{}; {outcome}", format_count(count, "problem")))),
    }
}

/// Refuses a backup inside the store, and a store inside the backup.
fn check_apart(config: &Config, backup: &str) -> Result<(), Error> {
    let store = config.storage_url();
    let store_path = comparable_path(&store);
    let backup_path = comparable_path(backup);

    if store_path.starts_with(&backup_path) || backup_path.starts_with(&store_path) {
        let backup = hide_secrets(backup);
        return Err(Error::Usage(format!("the backup {backup} and the store {store} overlap; name another location")));
    }
    Ok(())
}

/// The URL of a bucket, or the absolute path of a folder without links. It need not exist.
fn comparable_path(url: &str) -> PathBuf {
    let Some(folder) = folder_of(url) else { return url.into() };
    let folder = std::path::absolute(&folder).unwrap_or(folder);

    for above in folder.ancestors() {
        if let Ok(resolved) = above.canonicalize()
            && let Ok(below) = folder.strip_prefix(above)
        {
            return resolved.join(below);
        }
    }
    folder
}
