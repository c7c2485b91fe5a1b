//! Replica of another log, with the same records under the same sequence numbers.
//!
//! Invariants:
//! * The source log assigns the numbers. A replica never skips numbers on its own, because lost
//!   records are sent again.
//! * A replica may start at any number. It skips ranges only if the source has no records there or
//!   they are in blocks.
//! * Records that cannot be synced are never discarded, whatever the
//!   [`SyncPolicy`](super::SyncPolicy), because the source has them. They are copied into a new
//!   file until that succeeds.

use std::sync::Arc;

use tailwater_model::{LogId, Seq};

use super::disk::Disk;
use super::format::SegmentHeader;
use super::segment::Segment;
use super::{Config, GapReason, Metrics, OpenedWal, Wal};
use crate::Error;

/// Source of a replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Origin {
    /// ID of the log.
    pub log: LogId,
    /// Position after which an empty replica starts. Everything up to it is in blocks.
    pub after: Seq,
}

impl Wal {
    /// Opens or creates a replica. Unlike [`Wal::open`], [`OpenedWal::next`] always follows the
    /// last record on disk.
    ///
    /// # Errors
    /// As [`Wal::open`]. [`Error::Config`] if the folder contains another log.
    pub fn open_replica(
        config: Config,
        disk: Arc<dyn Disk>,
        metrics: Metrics,
        origin: Origin,
    ) -> Result<OpenedWal, Error> {
        Self::open_as(config, disk, metrics, Some(origin))
    }

    /// Skips all numbers up to `last`; the next record gets the number after it. Numbers that were
    /// already skipped or appended are unaffected. The change is as durable as an appended record.
    ///
    /// # Errors
    /// Errors of the disk; nothing was changed then.
    pub fn skip(&self, last: Seq, reason: GapReason) -> Result<(), Error> {
        let shared = &*self.shared;
        let mut writer = shared.writer.lock();
        shared.prepare_append(&mut writer)?;
        if last < writer.next {
            return Ok(());
        }
        if last >= Seq::new(u64::MAX - 1) {
            return Err(Error::corrupt(shared.what(), "all sequence numbers are taken"));
        }
        // An existing segment without records is kept, because its own skipped range may have
        // another reason.
        let header = SegmentHeader { log: shared.log, first: last + 1, from: writer.next, reason };
        let made = Segment::create(&shared.disk, &shared.config.dir, header, &shared.metrics);
        let segment = made.map_err(|error| Error::io("begin a segment of the write-ahead log", error))?;
        shared.activate(&mut writer, segment);
        shared.set_next(&mut writer, last + 1);
        Ok(())
    }

    /// Deletes all flushed segments, including those kept for slow readers. Returns whether there
    /// were any.
    pub fn reclaim_space(&self) -> bool {
        self.shared.reclaim_space()
    }
}
