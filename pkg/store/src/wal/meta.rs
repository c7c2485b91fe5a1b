//! The file `meta`: identity of the log, boot ID of its last use, and whether it was closed.
//!
//! It is text, so that operators can read it. The last line is a checksum of the lines before. The
//! file is always replaced as a whole. If it is missing or corrupt, the log opens from its segments
//! and is treated as one that lost power. A file of a newer version is refused.

use std::io::{self, IoSlice};
use std::path::Path;

use tailwater_model::{LogId, Seq};

use super::disk::{Disk, LocalDisk, append_all, read_full};
use crate::error::NewerFormat;

const FILE_NAME: &str = "meta";

/// First line, with the format version.
const FIRST_LINE: &str = "tailwater wal 1";

/// A line that releases up to 0.3.0 drop when they replace the file.
const REMOVALS_LINE: &str = "removals recorded\n";

/// Maximum size in bytes. Longer files are corrupt.
const MAX_BYTES: usize = 4096;

/// Content of the file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Meta {
    pub(super) log: LogId,
    /// Boot ID of the machine when the log was last opened, if known.
    pub(super) boot: Option<String>,
    /// True if the log was closed with all records synced.
    pub(super) clean: bool,
    /// Sequence number of the next record at the time of writing.
    pub(super) next: Seq,
    /// Sequence number up to which records were synced at the time of writing.
    pub(super) synced: Seq,
    /// Sequence number up to which segments may have been deleted. Earlier releases omit it.
    pub(super) trimmed: Option<Seq>,
}

/// The way in which a log that is not open was left.
#[derive(Clone, Copy, Debug)]
pub struct LastUse {
    /// ID of the log.
    pub log: LogId,
    /// Its last sequence number, if it was closed in order.
    pub closed_at: Option<Seq>,
    /// True if this machine has run since, so that no power failure has taken unsynced records.
    pub is_same_boot: bool,
    /// True if its release recorded why lines left the store.
    pub has_recorded_removals: bool,
}

impl LastUse {
    /// Reads `meta` in a log's folder; `None` if it is missing or corrupt.
    ///
    /// # Errors
    /// The file cannot be read, or a newer version wrote it.
    pub fn load(dir: &Path) -> io::Result<Option<Self>> {
        let bytes = match std::fs::read(dir.join(FILE_NAME)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            bytes => bytes?,
        };

        Ok(Meta::decode(&bytes)?.map(|meta| Self {
            log: meta.log,
            closed_at: meta.clean.then(|| meta.next.previous()),
            is_same_boot: meta.boot.is_some() && meta.boot == LocalDisk.boot_id(),
            has_recorded_removals: memchr::memmem::find(&bytes, REMOVALS_LINE.as_bytes()).is_some(),
        }))
    }
}

/// The file of an open log, which several threads replace.
#[derive(Debug)]
pub(super) struct MetaFile {
    /// Content of the file; `None` if it is missing or corrupt.
    pub(super) stored: Option<Meta>,
    /// Value of [`Meta::trimmed`] in every later version of the file.
    pub(super) trimmed: Seq,
}

impl MetaFile {
    /// Replaces the file durably. Its `trimmed` is that of `self`.
    pub(super) fn save(&mut self, meta: &Meta, disk: &dyn Disk, dir: &Path) -> io::Result<()> {
        let meta = Meta { trimmed: Some(self.trimmed), ..meta.clone() };
        meta.save(disk, dir)?;
        self.stored = Some(meta);
        Ok(())
    }

    /// Records that segments up to a number may be missing, unless the file says so already.
    pub(super) fn save_trimmed(&mut self, through: Seq, disk: &dyn Disk, dir: &Path) -> io::Result<()> {
        self.trimmed = self.trimmed.max(through);
        match self.stored.clone() {
            Some(meta) if meta.trimmed != Some(self.trimmed) => self.save(&meta, disk, dir),
            _ => Ok(()),
        }
    }
}

/// Returns the version of a text file if it is above 1. `title` is the first line of version 1, and
/// ends with that digit. `is_intact` verifies a file of version 1, so that one flipped bit is not
/// mistaken for a version.
pub fn newer_version(bytes: &[u8], title: &str, is_intact: impl FnOnce(&str) -> bool) -> Option<u32> {
    let (first_line, rest) = bytes.split_at(memchr::memchr(b'\n', bytes).unwrap_or(bytes.len()));
    let digits = std::str::from_utf8(first_line).ok()?.strip_prefix(title.strip_suffix('1')?)?;
    let version = digits.parse().ok().filter(|version| *version > 1)?;
    let is_flipped = matches!(digits.as_bytes(), [digit] if (digit ^ b'1').is_power_of_two())
        && is_intact(&format!("{title}{}", String::from_utf8_lossy(rest)));
    (!is_flipped).then_some(version)
}

impl Meta {
    /// Reads the file; `None` if it is missing or corrupt.
    pub(super) fn load(disk: &dyn Disk, dir: &Path) -> io::Result<Option<Self>> {
        let file = match disk.open(&dir.join(FILE_NAME)) {
            Ok(file) => file,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            Err(error) => return Err(error),
        };
        let mut bytes = vec![0; MAX_BYTES];
        let read = read_full(&*file, &mut bytes, 0)?;
        bytes.truncate(read);
        let meta = Self::decode(&bytes)?;
        if meta.is_none() {
            tracing::error!(
                dir = %dir.display(),
                "the write-ahead log's file meta is corrupt; recovering as after a power failure"
            );
        }
        Ok(meta)
    }

    fn decode(bytes: &[u8]) -> io::Result<Option<Self>> {
        if let Some(version) = newer_version(bytes, FIRST_LINE, |text| Self::parse(text).is_some()) {
            return Err(io::Error::other(NewerFormat(format!("version {version}"))));
        }
        Ok(std::str::from_utf8(bytes).ok().and_then(Self::parse))
    }

    /// Replaces the file durably.
    fn save(&self, disk: &dyn Disk, dir: &Path) -> io::Result<()> {
        let new = dir.join("meta.tmp");
        let file = disk.create(&new).or_else(|error| {
            if error.kind() != io::ErrorKind::AlreadyExists {
                return Err(error);
            }
            disk.remove(&new)?;
            disk.create(&new)
        })?;
        append_all(&*file, &mut [IoSlice::new(self.print().as_bytes())])
            .and_then(|()| file.sync())
            .and_then(|()| disk.rename(&new, &dir.join(FILE_NAME)))
            // If this fails too, the next attempt or the next process removes the file.
            .inspect_err(|_| drop(disk.remove(&new)))?;
        disk.sync_dir(dir)
    }

    fn print(&self) -> String {
        let Self { log, boot, clean, next, synced, trimmed } = self;
        let boot = boot.as_deref().unwrap_or_default();
        let trimmed = trimmed.map(|trimmed| format!("trimmed {trimmed}\n")).unwrap_or_default();
        let text = format!(
            "{FIRST_LINE}\nlog {log}\nboot {boot}\nclean {clean}\nnext {next}\nsynced {synced}\n{trimmed}{REMOVALS_LINE}"
        );
        let crc = crc32c::crc32c(text.as_bytes());
        format!("{text}crc {crc:08x}\n")
    }

    fn parse(text: &str) -> Option<Self> {
        let end = text.rfind("crc ")?;
        let (text, crc) = text.split_at_checked(end)?;
        let crc = crc.strip_prefix("crc ")?.strip_suffix('\n')?;
        (crc == format!("{:08x}", crc32c::crc32c(text.as_bytes()))).then_some(())?;
        let mut lines = text.lines();
        (lines.next()? == FIRST_LINE).then_some(())?;
        let mut field = |name: &str| lines.next()?.strip_prefix(name)?.strip_prefix(' ');
        let log = field("log")?.parse().ok()?;
        let boot = Some(field("boot")?).filter(|boot| !boot.is_empty()).map(str::to_owned);
        let clean = field("clean")?.parse().ok()?;
        let next = Seq::new(field("next")?.parse().ok()?);
        // Earlier releases neither write nor read these lines.
        let synced = field("synced").and_then(|synced| synced.parse().ok()).map_or(Seq::BEGINNING, Seq::new);
        let trimmed = field("trimmed").and_then(|trimmed| trimmed.parse().ok()).map(Seq::new);
        Some(Self { log, boot, clean, next, synced, trimmed })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn meta_round_trips_and_corruption_is_detected() {
        for (boot, trimmed) in [(None, None), (Some("76fc6ecd-461f".to_owned()), Some(Seq::new(30)))] {
            let meta =
                Meta { log: LogId::generate(), boot, clean: true, next: Seq::new(42), synced: Seq::new(40), trimmed };
            let text = meta.print();
            assert_eq!(Meta::parse(&text), Some(meta));
            for len in 0..text.len() {
                assert_eq!(Meta::parse(&text[..len]), None, "{len}");
            }
            for at in 0..text.len() {
                let mut wrong = text.clone().into_bytes();
                wrong[at] ^= 1;
                assert_eq!(Meta::parse(&String::from_utf8(wrong).unwrap()), None, "{at}");
            }
        }
    }
}
