//! Zeros at the end of a file. A preallocated file, or one that another machine writes over NFS,
//! gets its lines there later, so reading waits before them. Zeros that data follows are a hole.

use std::fs::File;
use std::io;
use std::time::Instant;

use super::identity::{self, Version};

const BLOCK_BYTES: usize = 64 << 10;
/// Searches behind the zeros take at most this fraction of the time.
const SEARCH_SHARE: u32 = 50;

#[derive(Default)]
pub(super) struct Zeros {
    /// Data follows all zeros before this offset.
    pub(super) last_data: u64,
    /// True if the last read has stopped before zeros that reach the end of the file.
    pub(super) are_awaited: bool,
    /// The state of the file at the last search that found no data, and the time for the next.
    searched: Option<(Version, Instant)>,
}

impl Zeros {
    /// Searches for data from `offset` on, if that is due, and notes the result.
    pub(super) fn search(&mut self, file: &File, offset: u64) -> io::Result<()> {
        self.are_awaited = true;
        let version = identity::version(&file.metadata()?);
        if !self.is_search_due(version) {
            return Ok(());
        }

        let started = Instant::now();
        if let Some(data) = next_data(file, offset)? {
            *self = Self { last_data: data, ..Self::default() };
        } else {
            self.searched = Some((version, Instant::now() + started.elapsed() * SEARCH_SHARE));
        }
        Ok(())
    }

    fn is_search_due(&self, version: Version) -> bool {
        self.searched.is_none_or(|(known, next)| known != version && next <= Instant::now())
    }

    /// Returns true if the zeros at `offset` are worth another read. Filling them in keeps the size
    /// of a file, and may keep its time.
    pub(super) fn may_be_filled(&self, file: &File, offset: u64, version: Version) -> bool {
        let has_data = || identity::read_at(file, offset, 2).is_ok_and(|bytes| !without_zeros(&bytes).is_empty());
        self.are_awaited && (self.is_search_due(version) || has_data())
    }
}

/// The bytes before the zeros at their end.
pub(super) fn without_zeros(bytes: &[u8]) -> &[u8] {
    &bytes[..bytes.iter().rposition(|byte| *byte != 0).map_or(0, |last| last + 1)]
}

/// The offset of the first byte from `offset` on that is not zero.
fn next_data(file: &File, mut offset: u64) -> io::Result<Option<u64>> {
    loop {
        // The file system knows the parts that were never written.
        match rustix::fs::seek(file, rustix::fs::SeekFrom::Data(offset)) {
            Ok(data) => offset = offset.max(data),
            Err(rustix::io::Errno::NXIO) => return Ok(None),
            Err(_) => {}
        }

        let block = identity::read_at(file, offset, BLOCK_BYTES)?;
        if block.is_empty() {
            return Ok(None);
        }
        if let Some(at) = block.iter().position(|byte| *byte != 0) {
            return Ok(Some(offset + at as u64));
        }
        offset += block.len() as u64;
    }
}
