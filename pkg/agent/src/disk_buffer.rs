//! Batches that wait on disk while the server is away, one per file. The format is in
//! docs/formats/source-state.md.

use std::collections::VecDeque;
use std::fs::{self, DirBuilder, File};
use std::io::{self, Write as _};
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};

use bytes::Bytes;
use tailwater_client::push::Body;
use tailwater_private::files::{Durability, Replacement};

use crate::Error;

const MAGIC: &[u8; 4] = b"TWQ1";
/// The form with a tenant, which precedes the body with its length in two bytes.
const MAGIC_WITH_TENANT: &[u8; 4] = b"TWQ2";
const EXTENSION: &str = ".batch";
/// Files take whole blocks, which also bounds their number.
const BLOCK_BYTES: u64 = 4096;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Stored {
    number: u64,
    /// It is in the name, so that it is known even if the file is damaged.
    lines: u64,
    bytes: u64,
}

/// A locked folder with batches in protobuf, oldest first.
pub struct DiskBuffer {
    folder: PathBuf,
    max_bytes: u64,
    batches: VecDeque<Stored>,
    bytes: u64,
    /// The folder itself, which is locked while it is open.
    _lock: File,
}

impl DiskBuffer {
    /// Locks a folder and finds the batches of earlier runs. The last batch may exceed `max_bytes`.
    pub fn open(folder: PathBuf, max_bytes: u64) -> Result<Self, Error> {
        let failed = |source| Error::DiskBuffer { folder: folder.clone(), source };
        DirBuilder::new().recursive(true).mode(0o700).create(&folder).map_err(failed)?;
        let handle = File::open(&folder).map_err(failed)?;
        handle.try_lock().map_err(|_| failed(io::Error::other("another agent uses it")))?;

        let batches = list_batches(&folder).map_err(failed)?;
        let bytes = batches.iter().map(|batch| batch.bytes).sum();
        Ok(Self { folder, max_bytes, batches: batches.into(), bytes, _lock: handle })
    }

    pub(crate) fn bytes(&self) -> u64 {
        self.bytes
    }

    pub(crate) fn batches(&self) -> usize {
        self.batches.len()
    }

    /// The number of lines that wait.
    pub fn lines(&self) -> u64 {
        self.batches.iter().map(|batch| batch.lines).sum()
    }

    fn path(&self, batch: Stored) -> PathBuf {
        self.folder.join(format!("{:020}-{}{EXTENSION}", batch.number, batch.lines))
    }

    /// Stores a batch so that it survives a power failure.
    pub(crate) fn push(&mut self, body: &Body) -> io::Result<()> {
        if self.bytes >= self.max_bytes {
            return Err(io::Error::other("it is full"));
        }

        let header = encode_header(body);
        let batch = Stored {
            number: self.batches.back().map_or(0, |last| last.number.saturating_add(1)),
            lines: body.lines,
            bytes: ((header.len() + body.bytes.len()) as u64).next_multiple_of(BLOCK_BYTES),
        };

        // With one temporary name for all batches, killed agents leave at most one such file.
        let temporary = self.folder.join("batch.tmp");
        Replacement::new(&self.path(batch), Durability::Durable).with_temporary(temporary).write_with(|file| {
            file.write_all(&header)?;
            file.write_all(&body.bytes)
        })?;

        self.bytes += batch.bytes;
        self.batches.push_back(batch);
        Ok(())
    }

    /// The number of lines of the oldest batch, and its body.
    pub(crate) fn oldest(&self) -> Option<(u64, io::Result<Body>)> {
        let batch = *self.batches.front()?;
        let damaged = || io::Error::new(io::ErrorKind::InvalidData, "it is corrupt");
        let body = fs::read(self.path(batch)).and_then(|file| decode(&file.into(), batch.lines).ok_or_else(damaged));
        Some((batch.lines, body))
    }

    pub(crate) fn remove_oldest(&mut self) {
        if let Some(path) = self.forget_oldest() {
            // A file that remains is sent again by the next run, and its lines count once.
            let _remains = fs::remove_file(path);
        }
    }

    /// Keeps the oldest batch under another name, because it could not be read.
    pub(crate) fn set_oldest_aside(&mut self) {
        if let Some(path) = self.forget_oldest() {
            let _remains = fs::rename(&path, path.with_extension("damaged"));
        }
    }

    fn forget_oldest(&mut self) -> Option<PathBuf> {
        let batch = self.batches.pop_front()?;
        self.bytes -= batch.bytes;
        Some(self.path(batch))
    }
}

fn list_batches(folder: &Path) -> io::Result<Vec<Stored>> {
    let mut batches = Vec::new();
    for entry in fs::read_dir(folder)? {
        let entry = entry?;
        if let Some(name) = entry.file_name().to_str()
            && let Some(stem) = name.strip_suffix(EXTENSION)
            && let Some((number, lines)) = stem.split_once('-')
            && let Ok(number) = number.parse()
            && let Ok(lines) = lines.parse::<u32>()
        {
            let bytes = entry.metadata()?.len().next_multiple_of(BLOCK_BYTES);
            batches.push(Stored { number, lines: lines.into(), bytes });
        }
    }

    batches.sort_unstable();
    Ok(batches)
}

/// The bytes of a file before the body.
fn encode_header(body: &Body) -> Vec<u8> {
    let mut magic = MAGIC;
    let mut tenant = Vec::new();
    if let Some(name) = &body.tenant {
        let length = u16::try_from(name.len()).unwrap_or(u16::MAX);
        magic = MAGIC_WITH_TENANT;
        tenant.extend_from_slice(&length.to_le_bytes());
        tenant.extend_from_slice(&name.as_bytes()[..length.into()]);
    }

    let checksum = crc32c::crc32c_append(crc32c::crc32c(&tenant), &body.bytes);
    [&magic[..], &checksum.to_le_bytes(), &tenant].concat()
}

fn decode(file: &Bytes, lines: u64) -> Option<Body> {
    let (magic, rest) = file.split_first_chunk()?;
    let (checksum, rest) = rest.split_first_chunk()?;
    if u32::from_le_bytes(*checksum) != crc32c::crc32c(rest) {
        return None;
    }

    match magic {
        MAGIC => Some(Body::protobuf(file.slice_ref(rest), lines)),
        MAGIC_WITH_TENANT => {
            let (length, rest) = rest.split_first_chunk()?;
            let (name, body) = rest.split_at_checked(u16::from_le_bytes(*length).into())?;
            let tenant = Some(String::from_utf8_lossy(name).into());
            Some(Body { tenant, ..Body::protobuf(file.slice_ref(body), lines) })
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn batches_survive_a_restart_in_order_and_damage_is_found() {
        let folder = tempfile::tempdir().unwrap();
        let open = || DiskBuffer::open(folder.path().to_owned(), 3 * BLOCK_BYTES);
        // Version 1 must stay readable.
        fs::write(folder.path().join("00000000000000000008-1.batch"), b"TWQ1\x83\x92\x06\xe3123456789").unwrap();
        fs::write(folder.path().join("00000000000000000009-2.batch"), b"TWQ1\x83\x92\x06\xe312345").unwrap();

        let mut buffer = open().unwrap();
        let body = Body { tenant: Some("ops".into()), ..Body::protobuf("new".into(), 3) };
        buffer.push(&body).unwrap();
        assert!(buffer.push(&body).is_err(), "it is full");
        assert!(open().is_err(), "it is locked");
        drop(buffer);

        let mut buffer = open().unwrap();
        for expected in [(1, Some(Body::protobuf("123456789".into(), 1))), (2, None), (3, Some(body))] {
            assert_eq!(buffer.oldest().map(|(lines, body)| (lines, body.ok())), Some(expected));
            buffer.remove_oldest();
        }
        assert_eq!(buffer.bytes(), 0);
        assert_eq!(fs::read_dir(folder.path()).unwrap().count(), 0);
    }
}
