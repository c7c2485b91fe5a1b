//! Recognises files. Neither name nor inode is enough: rotation changes names, and a new file often
//! gets the inode of one that was just deleted.

use std::fs::{File, Metadata};
use std::io;
use std::os::unix::fs::{FileExt as _, MetadataExt as _};
use std::time::{SystemTime, UNIX_EPOCH};

use xxhash_rust::xxh3::xxh3_64;

use crate::checkpoint::{FilePosition, Inode};
use crate::lines::{self, EncodingChoice};

pub(super) const HEAD_BYTES: usize = 1024;
pub(super) const MARK_BYTES: usize = 64;

/// The state of a file that shows whether it has been written to.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct Version {
    size: u64,
    modified: i64,
}

fn nanos(time: io::Result<SystemTime>) -> i64 {
    time.ok().and_then(|time| time.duration_since(UNIX_EPOCH).ok()).map_or(0, |time| time.as_nanos() as i64)
}

pub(crate) fn inode(metadata: &Metadata) -> Inode {
    Inode { device: metadata.dev(), number: metadata.ino(), created: nanos(metadata.created()) }
}

pub(super) fn modified(metadata: &Metadata) -> i64 {
    nanos(metadata.modified())
}

pub(super) fn version(metadata: &Metadata) -> Version {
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

impl FilePosition {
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

        self.head = (head.len(), xxh3_64(&head));
        self.offset = offset;
        self.mark = mark;
        Ok(())
    }
}

/// Returns true if a file of `size` bytes is a copy of the beginning of `original`.
pub(super) fn is_copy(copy: &File, size: u64, original: &File) -> io::Result<bool> {
    Ok(head(original)?.starts_with(&head(copy)?) && before(original, size)? == before(copy, size)?)
}

/// The reason why a file with this beginning is not read.
pub(super) fn skip_reason(head: &[u8], choice: EncodingChoice, is_named: bool) -> Option<String> {
    const COMPRESSED: [&[u8]; 4] = [b"\x1f\x8b", b"\x28\xb5\x2f\xfd", b"BZh", b"\xfd7zXZ"];

    if COMPRESSED.iter().any(|magic| head.starts_with(magic)) {
        let advice = if is_named { "; unpack it into the source -, as in: zcat FILE | tailwater stream -" } else { "" };
        return Some(format!("is compressed and is skipped{advice}"));
    }

    if choice != EncodingChoice::Raw
        && let Err(error) = lines::encoding::of_start(head, choice)
    {
        return Some(format!("is skipped: {error}"));
    }

    // Leading zeros are the hole that truncation leaves.
    let has_zero = head.iter().skip_while(|byte| **byte == 0).any(|byte| *byte == 0);
    (has_zero && !is_named && lines::newline_of(head, choice).len() == 1).then(|| "is binary and is skipped".to_owned())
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
