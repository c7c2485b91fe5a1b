//! The write-ahead log in the data folder, which has the lines that the store lacks.

use std::path::PathBuf;
use std::sync::OnceLock;

use tailwater_config::Config;
use tailwater_model::Seq;
use tailwater_server::{LogEnd, LogFolder, LogTie, LogTrace, StoppedLog};
use tailwater_store::backup::LogBlocks;
use tailwater_store::objects::Objects;
use tailwater_terminal::signals::clean_up_on_signal;
use tempfile::TempDir;

/// Attempts to remove the copy after a signal. Other threads may still be adding files to it.
const REMOVE_ATTEMPTS: usize = 10;

/// The folder with the copy of the log. A command makes at most one.
static SCRATCH: OnceLock<PathBuf> = OnceLock::new();

/// The condition of the log at the start of a command.
pub(super) enum LocalLog {
    /// The data folder has no log of this store.
    Absent,
    /// A server has the log open, and had acknowledged the batches up to this one.
    InUse(Seq),
    /// The log was read. Its blocks are in the temporary folder.
    Stopped { log: Box<StoppedLog>, _scratch: Option<TempDir> },
    /// The log cannot be read, for this reason.
    Unreadable(String),
}

/// Flushed lines that the store lacks, with their description.
pub(super) enum MissingLines {
    /// The configuration lets lines expire.
    MayHaveExpired(String),
    /// It does not.
    Lost(String),
}

impl LocalLog {
    pub(super) async fn read(config: &Config, store: &Objects, tie: LogTie) -> Self {
        Box::pin(Self::try_read(config, store, tie)).await.unwrap_or_else(|reason| {
            Self::Unreadable(format!("the write-ahead log {} is not read: {reason}", config.wal_dir().display()))
        })
    }

    async fn try_read(config: &Config, store: &Objects, tie: LogTie) -> Result<Self, String> {
        let folder = LogFolder(config.wal_dir());
        if folder.is_in_use().map_err(|error| error.to_string())? {
            return Ok(Self::InUse(folder.acknowledged().unwrap_or_default()));
        }
        if !folder.0.exists() {
            return Ok(Self::Absent);
        }

        let mut scratch = None;
        let create = || Ok(scratch.insert(create_scratch()?).path().to_owned());
        let log = StoppedLog::read(config, store, tie, create).await.map_err(|error| error.to_string())?;
        Ok(log.map_or(Self::Absent, |log| Self::Stopped { log: Box::new(log), _scratch: scratch }))
    }

    /// The unflushed lines of a stopped server.
    pub(super) fn blocks(&self) -> Option<&LogBlocks> {
        let Self::Stopped { log, .. } = self else { return None };
        log.blocks.as_ref()
    }

    /// Describes the flushed lines of a stopped server that the store lacks.
    pub(super) fn missing_lines(&self, config: &Config, store: &Objects) -> Option<MissingLines> {
        if !matches!(self, Self::Stopped { log, .. } if log.trace == LogTrace::Missing) {
            return None;
        }

        let what = format!("{} has none of the lines that {} has flushed", store.url(), config.wal_dir().display());
        let why = "the store has lost them or is that of another server";
        Some(if config.compactor.retention_enabled || config.storage.max_bytes > 0 {
            MissingLines::MayHaveExpired(format!("{what}; unless they have expired, {why}"))
        } else {
            MissingLines::Lost(format!("{what}; {why}. If they have expired, name the configuration with --config"))
        })
    }

    /// Returns the evidence that all lines of the log with this ID were read.
    pub(super) fn end_of(&self, id: &str) -> LogEnd {
        match self {
            Self::Stopped { log, .. } if log.log.to_string() == id => log.end,
            _ => LogEnd::Uncertain,
        }
    }
}

fn create_scratch() -> Result<TempDir, String> {
    clean_up_on_signal(remove_scratch).map_err(|error| error.to_string())?;
    let scratch = tempfile::tempdir().map_err(|error| format!("{error}; set TMPDIR to a writable directory"))?;
    SCRATCH.get_or_init(|| scratch.path().to_owned());
    Ok(scratch)
}

fn remove_scratch() {
    let Some(folder) = SCRATCH.get() else { return };
    for _ in 0..REMOVE_ATTEMPTS {
        if std::fs::remove_dir_all(folder).is_ok() && !folder.exists() {
            return;
        }
    }
}
