//! Recognises files. Neither name nor inode is enough: rotation changes names, and a new file often
//! gets the inode of one that was just deleted.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::{FileExt as _, MetadataExt as _};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use tailwater_model::Timestamp;
use tailwater_os::file::Metadata;
use xxhash_rust::xxh3::xxh3_64;

use super::zeros::without_zeros;
use crate::checkpoint::{FilePosition, Inode};
use crate::lines::{self, EncodingChoice};
use crate::unpack::Packing;

pub(super) const HEAD_BYTES: usize = 1024;
pub(super) const MARK_BYTES: usize = 64;
/// The times of files come from a coarse clock.
pub(super) const CLOCK_SLACK: Duration = Duration::from_millis(10);

/// The state of a file that shows whether it has been written to.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct Version {
    size: u64,
    modified: Timestamp,
}

fn nanos(time: Option<SystemTime>) -> i64 {
    time.and_then(|time| time.duration_since(UNIX_EPOCH).ok()).map_or(0, |time| time.as_nanos() as i64)
}

pub(crate) fn inode(metadata: &Metadata) -> Inode {
    Inode { device: metadata.dev(), number: metadata.ino(), created: nanos(metadata.created()) }
}

pub(crate) fn modified(metadata: &fs::Metadata) -> Timestamp {
    Timestamp(nanos(metadata.modified().ok()))
}

pub(super) fn version(metadata: &fs::Metadata) -> Version {
    Version { size: metadata.len(), modified: modified(metadata) }
}

pub(super) fn read_at(file: &File, offset: u64, length: usize) -> io::Result<Vec<u8>> {
    let mut bytes = vec![0; length];
    let length = file.read_at(&mut bytes, offset)?;
    bytes.truncate(length);
    Ok(bytes)
}

pub(super) fn head(file: &File) -> io::Result<Vec<u8>> {
    read_at(file, 0, HEAD_BYTES)
}

/// The bytes before `offset` whose hash is the mark.
pub(super) fn before(file: &File, offset: u64) -> io::Result<Vec<u8>> {
    let start = offset.saturating_sub(MARK_BYTES as u64);
    read_at(file, start, (offset - start) as usize)
}

impl Inode {
    /// Returns false if the file is known to have been created before `time`.
    pub(super) fn may_be_created_after(self, time: Timestamp) -> bool {
        self.created == 0 || Timestamp(self.created) >= time
    }
}

impl FilePosition {
    /// The position before the first line of a text with this beginning.
    #[cfg(feature = "kubernetes")]
    pub(super) fn at_start(inode: Inode, head: &[u8]) -> Self {
        let mut position = Self { inode, mark: xxh3_64(&[]), ..Self::default() };
        position.set_head(head);
        position
    }

    /// The earliest time that the file system may give a write after the file was found.
    pub(super) fn known_since(&self) -> Timestamp {
        Timestamp(self.found).saturating_sub(CLOCK_SLACK)
    }

    /// Notes the first bytes, except for zeros at their end, which may be filled in later.
    pub(super) fn set_head(&mut self, head: &[u8]) {
        let written = without_zeros(head);
        self.head = (written.len(), xxh3_64(written));
    }

    pub(super) fn has_head(&self, head: &[u8]) -> bool {
        let (length, hash) = self.head;
        head.get(..length).is_some_and(|head| xxh3_64(head) == hash)
    }

    /// Returns true if `file` has the same beginning, and the same bytes before the offset.
    pub(super) fn is_in(&self, file: &File) -> io::Result<bool> {
        Ok(self.has_head(&head(file)?) && xxh3_64(&before(file, self.offset)?) == self.mark)
    }

    pub(super) fn move_to(&mut self, file: &File, offset: u64) -> io::Result<()> {
        let head = head(file)?;
        let mark = xxh3_64(&before(file, offset)?);

        self.set_head(&head);
        self.offset = offset;
        self.mark = mark;
        self.lines = (offset == 0).then_some(0);
        Ok(())
    }
}

/// Returns true if a file of `size` bytes is a copy of the beginning of `original`.
pub(super) fn is_copy(copy: &File, size: u64, original: &File) -> io::Result<bool> {
    Ok(head(original)?.starts_with(&head(copy)?) && before(original, size)? == before(copy, size)?)
}

/// The reason why a file with this beginning is not read.
pub(super) fn skip_reason(head: &[u8], choice: EncodingChoice, is_named: bool) -> Option<String> {
    // A file that is being compressed may have only a part of its signature.
    let partial = head.starts_with(b"BZh").then_some(Packing::Other("bzcat"));
    if let Some(packing) = Packing::of(head).or(partial) {
        let advice = match packing {
            _ if !is_named => String::new(),
            Packing::Other(command) => {
                format!("; unpack it into the source -, as in: {command} FILE | tailwater stream -")
            }
            _ => "; --no-follow unpacks it".to_owned(),
        };
        return Some(format!("is compressed and is skipped{advice}"));
    }

    if choice != EncodingChoice::Raw
        && let Err(error) = lines::encoding::of_start(head, choice)
    {
        return Some(format!("is skipped: {error}"));
    }

    let is_skipped = !is_named && lines::newline_of(head, choice).len() == 1 && is_binary(head);
    is_skipped.then(|| "is binary and is skipped".to_owned())
}

/// Returns true if a beginning has zeros that text does not explain. Text may have holes before its
/// lines, unwritten space at its end, and the odd zero that ends a string of C.
pub(super) fn is_binary(head: &[u8]) -> bool {
    const MIN_BYTES_PER_ZERO: usize = 8;

    let is_control = |byte: &u8| matches!(byte, 1..=6 | 0x0e..=0x1a | 0x1c..=0x1f);
    if head.contains(&0) && head.iter().any(is_control) {
        return true;
    }

    let written = without_zeros(head);
    let mut zeros = 0;
    for line in written.split(|byte| *byte == b'\n') {
        let hole = line.iter().take_while(|byte| **byte == 0).count();
        if memchr::memmem::find(&line[hole..], &[0, 0]).is_some() {
            return true;
        }
        zeros += memchr::memchr_iter(0, &line[hole..]).count();
    }
    zeros > 1 && zeros * MIN_BYTES_PER_ZERO > written.len()
}

/// The offset of the last `lines` complete lines of a file of `size` bytes.
pub(super) fn tail_offset(file: &File, size: u64, newline: &[u8], mut lines: u64) -> io::Result<u64> {
    const BLOCK_BYTES: u64 = 16 << 10;

    let mut end = size - size % newline.len() as u64;
    while end > 0 {
        let start = end.saturating_sub(BLOCK_BYTES);
        let block = read_at(file, start, (end - start) as usize)?;
        for at in memchr::memmem::rfind_iter(&block, newline).filter(|at| at % newline.len() == 0) {
            if lines == 0 {
                return Ok(start + (at + newline.len()) as u64);
            }
            lines -= 1;
        }
        end = start;
    }
    Ok(0)
}
