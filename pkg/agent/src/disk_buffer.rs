//! Batches that wait on disk while the server is away, one per file. The format is in
//! docs/formats/source-state.md.

use std::collections::VecDeque;
use std::fs::{self, DirBuilder, File};
use std::io::{self, Write as _};
use std::os::unix::fs::DirBuilderExt as _;
use std::path::PathBuf;

use bytes::Bytes;

use crate::Error;
use crate::batch::Body;

const MAGIC: &[u8; 4] = b"TWQ1";
/// The form with a tenant, which precedes the body with its length in two bytes.
const MAGIC_WITH_TENANT: &[u8; 4] = b"TWQ2";
const HEADER_BYTES: usize = 8;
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

/// See the module documentation.
pub struct DiskBuffer {
    folder: PathBuf,
    max_bytes: u64,
    batches: VecDeque<Stored>,
    bytes: u64,
    /// The folder itself, for its lock and for syncing names.
    handle: File,
}

impl DiskBuffer {
    /// Locks a folder and finds the batches of earlier runs. The last batch may exceed `max_bytes`.
    pub fn open(folder: PathBuf, max_bytes: u64) -> Result<Self, Error> {
        let failed = |source| Error::DiskBuffer { folder: folder.clone(), source };
        DirBuilder::new().recursive(true).mode(0o700).create(&folder).map_err(failed)?;
        let handle = File::open(&folder).map_err(failed)?;
        handle.try_lock().map_err(|_| failed(io::Error::other("another agent uses it")))?;
        let mut batches = Vec::new();
        for entry in fs::read_dir(&folder).map_err(failed)? {
            let entry = entry.map_err(failed)?;
            if let Some((number, lines)) =
                entry.file_name().to_str().and_then(|name| name.strip_suffix(EXTENSION)?.split_once('-'))
                && let (Ok(number), Ok(lines)) = (number.parse(), lines.parse::<u32>())
            {
                let bytes = entry.metadata().map_err(failed)?.len().next_multiple_of(BLOCK_BYTES);
                batches.push(Stored { number, lines: lines.into(), bytes });
            }
        }
        batches.sort_unstable();
        Ok(Self {
            bytes: batches.iter().map(|batch| batch.bytes).sum(),
            batches: batches.into(),
            folder,
            max_bytes,
            handle,
        })
    }

    pub(crate) fn bytes(&self) -> u64 {
        self.bytes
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
        let number = self.batches.back().map_or(0, |last| last.number.saturating_add(1));
        let tenant = body.tenant.as_deref().map(|name| &name.as_bytes()[..name.len().min(u16::MAX.into())]);
        let tenant = tenant.map(|name| [&(name.len() as u16).to_le_bytes(), name].concat()).unwrap_or_default();
        let magic = if tenant.is_empty() { MAGIC } else { MAGIC_WITH_TENANT };
        let sum = crc32c::crc32c_append(crc32c::crc32c(&tenant), &body.bytes);
        let bytes = ((HEADER_BYTES + tenant.len() + body.bytes.len()) as u64).next_multiple_of(BLOCK_BYTES);
        let (batch, temporary) = (Stored { number, lines: body.lines, bytes }, self.folder.join("batch.tmp"));
        let mut file = File::create(&temporary)?;
        file.write_all(&[&magic[..], &sum.to_le_bytes(), &tenant].concat())?;
        file.write_all(&body.bytes)?;
        file.sync_data()?;
        fs::rename(temporary, self.path(batch))?;
        self.handle.sync_all()?;
        self.bytes += bytes;
        self.batches.push_back(batch);
        Ok(())
    }

    /// The number of lines of the oldest batch, and its body.
    pub(crate) fn oldest(&self) -> Option<(u64, io::Result<Body>)> {
        let batch = *self.batches.front()?;
        let damaged = || io::Error::new(io::ErrorKind::InvalidData, "it is damaged");
        let body = fs::read(self.path(batch)).and_then(|file| decode(&file.into(), batch.lines).ok_or_else(damaged));
        Some((batch.lines, body))
    }

    /// Removes the oldest batch. One that could not be read stays under another name.
    pub(crate) fn pop(&mut self, is_unreadable: bool) {
        if let Some(batch) = self.batches.pop_front() {
            self.bytes -= batch.bytes;
            let path = self.path(batch);
            // A file that remains is sent again by the next run, and its lines count once.
            let _remains =
                if is_unreadable { fs::rename(&path, path.with_extension("damaged")) } else { fs::remove_file(path) };
        }
    }
}

fn decode(file: &Bytes, lines: u64) -> Option<Body> {
    let (magic, rest) = file.split_first_chunk()?;
    let (_, rest) = rest.split_first_chunk().filter(|(sum, rest)| u32::from_le_bytes(**sum) == crc32c::crc32c(rest))?;
    let (tenant, body) = match magic {
        MAGIC => (None, rest),
        MAGIC_WITH_TENANT => {
            let (length, rest) = rest.split_first_chunk()?;
            let (name, body) = rest.split_at_checked(u16::from_le_bytes(*length).into())?;
            (Some(String::from_utf8_lossy(name).into()), body)
        }
        _ => return None,
    };
    Some(Body { bytes: file.slice_ref(body), lines, tenant })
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
        let (mut buffer, body) = (open().unwrap(), Body { bytes: "new".into(), lines: 3, tenant: Some("ops".into()) });
        buffer.push(&body).unwrap();
        assert!(buffer.push(&body).is_err() && open().is_err(), "it is full and locked");
        drop(buffer);
        let mut buffer = open().unwrap();
        for expected in
            [(1, Some(Body { bytes: "123456789".into(), lines: 1, tenant: None })), (2, None), (3, Some(body))]
        {
            assert_eq!(buffer.oldest().map(|(lines, body)| (lines, body.ok())), Some(expected));
            buffer.pop(false);
        }
        assert_eq!((buffer.bytes(), fs::read_dir(folder.path()).unwrap().count()), (0, 0));
    }
}
