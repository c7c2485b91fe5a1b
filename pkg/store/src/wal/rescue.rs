//! Copying of acknowledged records into a new file after their sync has failed.
//!
//! Invariants:
//! * Nothing is appended to the doubtful file once its copy has begun.
//! * Appends do not wait while the copy is written or synced, only for the rename after that.
//! * A segment that has left the list in the meantime does not come back.
//! * Readers that have the old segment continue to read it.

use std::io::{self, IoSlice};
use std::path::Path;
use std::sync::Arc;

use tailwater_model::Seq;

use super::GapReason;
use super::disk::{DiskFile, append_all, read_full};
use super::file::SegmentFile;
use super::format::{SEGMENT_HEADER_BYTES, SegmentHeader};
use super::log::WalShared;
use super::segment::{Segment, SegmentState, file_name};
use crate::Error;

const TEMPORARY_NAME: &str = "rescue.tmp";

/// Bytes copied at once.
const COPY_BUFFER_BYTES: usize = 1 << 20;

/// Synced copy of the unsynced records of a segment, under its temporary name.
struct RescuedRecords {
    file: Arc<dyn DiskFile>,
    header: SegmentHeader,
    state: SegmentState,
}

impl WalShared {
    /// Copies the unsynced records of a segment. Returns the last number that is synced afterwards,
    /// or `None` if the segment is no longer part of the log.
    pub(super) fn rescue(&self, segment: &Arc<Segment>) -> Result<Option<Seq>, Error> {
        if segment.file.is_trimmed() {
            // Its records are in blocks.
            return Ok(Some(self.synced()));
        }
        let mut writer = self.writer.lock();
        writer.roll |= Arc::ptr_eq(&writer.active, segment);
        drop(writer);
        let temporary = self.config.dir.join(TEMPORARY_NAME);
        let new = self.copy_unsynced(segment, &temporary).and_then(|copy| self.install(segment, copy, &temporary));
        if !matches!(new, Ok(Some(_))) {
            // A file that stays is replaced by the next attempt.
            let _ = self.disk.remove(&temporary);
        }
        let new = new.map_err(|error| segment.error("copy", error))?;
        new.map(|new| self.sync_segment(&new, &mut false)).transpose()
    }

    fn copy_unsynced(&self, segment: &Segment, temporary: &Path) -> io::Result<RescuedRecords> {
        let old = segment.state.read().clone();
        let (header, start) = if old.synced <= SEGMENT_HEADER_BYTES {
            (segment.header, SEGMENT_HEADER_BYTES)
        } else {
            let first = old.synced_last + 1;
            (SegmentHeader { log: self.log, first, from: first, reason: GapReason::Trimmed }, old.synced)
        };
        match self.disk.remove(temporary) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
            _ => {}
        }
        let (source, file) = (segment.file.open()?, self.disk.create(temporary)?);
        append_all(&*file, &mut [IoSlice::new(&header.encode())])?;
        let mut buffer = vec![0; COPY_BUFFER_BYTES];
        let mut offset = start;
        while offset < old.end {
            let len = usize::try_from(old.end - offset).unwrap_or(usize::MAX).min(COPY_BUFFER_BYTES);
            let read = read_full(&*source, &mut buffer[..len], offset)?;
            if read == 0 {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
            append_all(&*file, &mut [IoSlice::new(&buffer[..read])])?;
            offset += read as u64;
        }
        file.sync()?;
        // Pages that the kernel has already dropped are detected and reported here.
        let held = SegmentFile::new(&self.disk, temporary.to_owned(), Some(Arc::clone(&file)));
        let copy = Segment::new(held, header, self.metrics.clone());
        let (len, stretch_bytes) = (SEGMENT_HEADER_BYTES + (old.end - start), self.segment_list.read().stretch_bytes());
        copy.check((len, old.last), COPY_BUFFER_BYTES, true, stretch_bytes)?;
        let mut state = copy.state.into_inner();
        state.add_lost(len, old.last);
        Ok(RescuedRecords { file, header, state })
    }

    /// Gives the copy its name and its place in the log. The name is not synced yet.
    fn install(&self, old: &Arc<Segment>, copy: RescuedRecords, temporary: &Path) -> io::Result<Option<Arc<Segment>>> {
        let mut writer = self.writer.lock();
        let _no_trimming = self.trimming.lock();
        let index = self.segment_list.read().as_slice().iter().rposition(|listed| Arc::ptr_eq(listed, old));
        let Some(index) = index.filter(|_| !old.file.is_trimmed()) else { return Ok(None) };
        let segment = |file, header, state, last_at_open| {
            let mut segment = Segment::new(file, header, self.metrics.clone());
            (*segment.state.get_mut(), segment.last_at_open) = (state, last_at_open);
            Arc::new(segment)
        };
        let (remaining, file) = if copy.header.first == old.first() {
            // Each record has the same offset in the copy.
            old.file.replace(temporary, copy.file)?;
            (None, Arc::clone(&old.file))
        } else {
            let path = self.config.dir.join(file_name(copy.header.first));
            self.disk.rename(temporary, &path)?;
            // New readers find records that are in both files in the new one.
            let mut state = old.state.read().clone();
            state.drop_unsynced();
            state.sync_failed = false;
            let last_at_open = old.last_at_open.min(state.last);
            let remaining = segment(Arc::clone(&old.file), old.header, state, last_at_open);
            (Some(remaining), SegmentFile::new(&self.disk, path, Some(copy.file)))
        };
        let new = segment(file, copy.header, copy.state, old.last_at_open);
        let parts = remaining.into_iter().chain([Arc::clone(&new)]);
        self.change_list(|list| list.edit(|list| drop(list.splice(index..=index, parts))));
        if Arc::ptr_eq(&writer.active, old) {
            (writer.active, writer.roll, writer.torn) = (Arc::clone(&new), false, false);
        }
        Ok(Some(new))
    }
}
