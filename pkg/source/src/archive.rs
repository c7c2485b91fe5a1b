//! Reads the members of archives in tar and zip. Nothing is extracted to disk.

use std::collections::HashMap;
use std::fs::File;
use std::io::{self, Cursor, Read};
use std::ops::ControlFlow;
use std::os::unix::fs::FileExt as _;
use std::sync::atomic::AtomicU64;

use flate2::read::DeflateDecoder;
use jiff::tz::TimeZone;
use rawzip::time::ZipDateTimeKind;
use rawzip::{CompressionMethod, RECOMMENDED_BUFFER_SIZE, ZipArchive};
use tailwater_model::Timestamp;

use crate::unpack::{Counted, last_write, plausible_last_write, unpack};

/// Archives within archives are read to this depth.
pub const MAX_DEPTH: usize = 3;
/// The beginning of a content that shows whether it is a tar archive.
pub const TAR_HEADER_BYTES: usize = 512;
/// Later paths are not told apart from equal ones.
const MAX_NAMES: usize = 100_000;

/// A file in an archive.
pub struct Member<'a> {
    /// Its relative path.
    pub path: &'a str,
    /// The path, with a number from its second occurrence on.
    pub name: String,
    /// The time of its last write.
    pub last_write: Timestamp,
    /// Its bytes, which may be compressed again.
    pub content: &'a mut dyn Read,
}

/// Takes a member, and says whether to go on.
pub type Visit<'a> = &'a mut dyn FnMut(Member<'_>) -> ControlFlow<()>;

struct Members<'a> {
    visit: Visit<'a>,
    counts: HashMap<String, u64>,
}

impl Members<'_> {
    fn add(&mut self, path: &str, last_write: Timestamp, content: &mut dyn Read) -> ControlFlow<()> {
        // Such files hold the attributes of others, as macOS packs them.
        if path.rsplit('/').next().is_some_and(|name| name.starts_with("._") || name == ".DS_Store") {
            return ControlFlow::Continue(());
        }

        let path = path.trim_start_matches("./").trim_start_matches('/');
        let count = self.counts.get(path).map_or(1, |count| count + 1);
        if count > 1 || self.counts.len() < MAX_NAMES {
            self.counts.insert(path.to_owned(), count);
        }

        let name = if count > 1 { format!("{path} ({count})") } else { path.to_owned() };
        (self.visit)(Member { path, name, last_write: plausible_last_write(last_write), content })
    }
}

/// Gives an error once.
struct Deferred(Option<io::Error>);

impl Read for Deferred {
    fn read(&mut self, _buffer: &mut [u8]) -> io::Result<usize> {
        self.0.take().map_or(Ok(0), Err)
    }
}

/// Returns a whole input again after its `start` was read, with the error that has ended that.
pub fn replay(start: impl AsRef<[u8]>, error: Option<io::Error>, rest: impl Read) -> impl Read {
    Cursor::new(start).chain(Deferred(error)).chain(rest)
}

/// The first block of a file's unpacked content. It is shorter if the file cannot be read.
pub fn start_of(file: &File) -> Vec<u8> {
    let mut start = Vec::new();
    let _reported_later =
        unpack(file).and_then(|content| content.take(TAR_HEADER_BYTES as u64).read_to_end(&mut start));
    start
}

fn damaged(error: impl std::fmt::Display) -> io::Error {
    io::Error::other(format!("the archive is truncated or corrupt ({error})"))
}

/// Visits the files of a tar archive.
///
/// # Errors
/// The archive is truncated or damaged.
pub fn read_tar(input: &mut dyn Read, visit: Visit<'_>) -> io::Result<()> {
    let mut archive = tar::Archive::new(input);
    let mut members = Members { visit, counts: HashMap::new() };
    for entry in archive.entries().map_err(damaged)? {
        let mut entry = entry.map_err(damaged)?;
        let kind = entry.header().entry_type();
        let path = String::from_utf8_lossy(&entry.path_bytes()).into_owned();
        let seconds = entry.header().mtime().unwrap_or(0);
        let last_write = Timestamp(0).saturating_add(std::time::Duration::from_secs(seconds));
        if (kind.is_file() || kind.is_gnu_sparse()) && members.add(&path, last_write, &mut entry).is_break() {
            return Ok(());
        }
    }

    // A whole archive ends with two blocks of zeros, of which one is read. The checksum of the
    // compression follows them.
    match io::copy(archive.into_inner(), &mut io::sink())? {
        0 => Err(io::Error::other("the archive lacks its end, so it may be truncated")),
        _ => Ok(()),
    }
}

/// Returns true if a file is a zip archive.
pub fn is_zip(file: &File) -> bool {
    let mut signature = [0; 4];
    file.read_exact_at(&mut signature, 0).is_ok() && signature == *b"PK\x03\x04"
}

/// Visits the files of a zip archive, and counts their stored bytes. `zone` is that of their times.
///
/// # Errors
/// The archive is truncated or damaged.
pub fn read_zip(file: File, zone: &TimeZone, read_bytes: &AtomicU64, visit: Visit<'_>) -> io::Result<()> {
    let of_archive = last_write(&file.metadata()?);
    let mut buffer = vec![0; RECOMMENDED_BUFFER_SIZE];
    let archive = ZipArchive::from_file(file, &mut buffer).map_err(damaged)?;
    let mut members = Members { visit, counts: HashMap::new() };

    let mut entries = archive.entries(&mut buffer);
    while let Some(header) = entries.next_entry().map_err(damaged)? {
        if header.is_dir() || header.mode().is_symlink() {
            continue;
        }

        let entry = archive.get_entry(header.wayfinder()).map_err(damaged)?;
        let stored = Counted::new(entry.reader(), read_bytes);
        let unpacked: Box<dyn Read> = match (header.compression_method(), header.flags().is_encrypted()) {
            (CompressionMethod::DEFLATE, false) => Box::new(DeflateDecoder::new(stored)),
            (CompressionMethod::STORE, false) => Box::new(stored),
            _ => Box::new(Deferred(Some(io::Error::other(
                "is encrypted, or compressed in a rare way; extract it with unzip",
            )))),
        };

        let path = String::from_utf8_lossy(header.file_path().as_bytes()).replace('\\', "/");
        let last_write = zip_time(&header.last_modified(), zone).unwrap_or(of_archive);
        if members.add(&path, last_write, &mut entry.verifying_reader(unpacked)).is_break() {
            break;
        }
    }
    Ok(())
}

fn zip_time(time: &ZipDateTimeKind, local: &TimeZone) -> Option<Timestamp> {
    let zone = match time {
        ZipDateTimeKind::Utc(_) => TimeZone::UTC,
        ZipDateTimeKind::Local(_) => local.clone(),
    };
    let date = jiff::civil::Date::new(time.year() as i16, time.month() as i8, time.day() as i8).ok()?;
    let clock = jiff::civil::Time::new(time.hour() as i8, time.minute() as i8, time.second() as i8, 0).ok()?;
    let nanos = zone.to_timestamp(date.to_datetime(clock)).ok()?.as_nanosecond();
    nanos.try_into().ok().map(Timestamp)
}
