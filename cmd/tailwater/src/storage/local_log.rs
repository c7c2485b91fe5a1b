//! The write-ahead log in the data folder, which has the lines that the store lacks.

use tailwater_config::Config;
use tailwater_model::Seq;
use tailwater_server::{LogFolder, StoppedLog};
use tailwater_store::backup::LogBlocks;
use tailwater_store::objects::Objects;
use tempfile::TempDir;

/// The condition of the log at the start of a command.
pub(super) enum LocalLog {
    /// The data folder has no log.
    Absent,
    /// A server has the log open, and had acknowledged the batches up to this one.
    InUse(Seq),
    /// The log was read. Its blocks are in the temporary folder.
    Stopped { log: Box<StoppedLog>, _scratch: TempDir },
    /// The log cannot be read, for this reason.
    Unreadable(String),
}

impl LocalLog {
    pub(super) async fn read(config: &Config, store: &Objects) -> Self {
        Box::pin(Self::try_read(config, store)).await.unwrap_or_else(|reason| {
            Self::Unreadable(format!("the write-ahead log {} is not read: {reason}", config.wal_dir().display()))
        })
    }

    async fn try_read(config: &Config, store: &Objects) -> Result<Self, String> {
        let folder = LogFolder(config.wal_dir());
        if folder.is_in_use().map_err(|error| error.to_string())? {
            return Ok(Self::InUse(folder.acknowledged().unwrap_or_default()));
        }
        if !folder.0.exists() {
            return Ok(Self::Absent);
        }

        let scratch = tempfile::tempdir().map_err(|error| format!("{error}; set TMPDIR to a writable folder"))?;
        let log = StoppedLog::read(config, store, scratch.path()).await.map_err(|error| error.to_string())?;
        Ok(log.map_or(Self::Absent, |log| Self::Stopped { log: Box::new(log), _scratch: scratch }))
    }

    /// The unflushed lines of a stopped server.
    pub(super) fn blocks(&self) -> Option<&LogBlocks> {
        let Self::Stopped { log, .. } = self else { return None };
        log.blocks.as_ref()
    }

    /// Returns true if all lines of the log with this ID were read.
    pub(super) fn has_read(&self, id: &str) -> bool {
        matches!(self, Self::Stopped { log, .. } if log.log.to_string() == id)
    }
}
