//! `snapshot`: a capture as one file, a tar archive in zstd.

use std::cell::Cell;
use std::fmt;
use std::io::{self, BufRead as _, BufReader, Read, Write};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Component, Path};

use serde::Serialize;
use tailwater_model::format::capture::{number, size};

use super::sharing::SharedFolder;
use crate::export::{Content, write_output};
use crate::format::names::{self, is_flat};
use crate::format::{open_regular, parent};
use crate::progress::{Observed, Progress};
use crate::read::{is_part, list_files};
use crate::text::excerpt;
use crate::write::staged::Staging;
use crate::{Capture, Error, ErrorKind};

/// Most of the content is compressed already.
const ZSTD_LEVEL: i32 = 1;
/// The headers of one file, with its long name and attributes. `tar` holds them in memory.
const MAX_HEADER_BYTES: u64 = 1 << 20;
const MAX_ENTRIES: u64 = 100_000;
/// A snapshot may unpack to this size, plus [`MAX_RATIO`] times its own.
const BASE_UNPACKED_BYTES: u64 = 256 << 20;
/// zstd shrinks even a file of equal lines hardly more. Only runs of one byte reach 32,000.
const MAX_RATIO: u64 = 12_000;

/// The result of `snapshot`.
#[derive(Debug, Serialize)]
pub struct Snapshot {
    operation: &'static str,
    source: String,
    output: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    bytes: Option<u64>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    skipped: Vec<String>,
}

impl fmt::Display for Snapshot {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.bytes {
            Some(bytes) => writeln!(f, "Packed {} into {} ({})", self.source, self.output, size(bytes)),
            None => writeln!(f, "Extracted {} into {}", self.source, self.output),
        }
    }
}

/// Writes an archive. It has no times or owners, so equal captures give equal archives.
pub(crate) struct Packer<W: Write>(tar::Builder<zstd::Encoder<'static, W>>);

impl<W: Write> Packer<W> {
    pub(crate) fn new(out: W) -> io::Result<Self> {
        let mut encoder = zstd::Encoder::new(out, ZSTD_LEVEL)?;
        encoder.include_checksum(true)?;
        Ok(Self(tar::Builder::new(encoder)))
    }

    pub(crate) fn add(&mut self, name: &str, size: u64, content: impl Read) -> io::Result<()> {
        let mut header = tar::Header::new_gnu();
        header.set_size(size);
        header.set_mode(0o640);

        self.0.append_data(&mut header, name, content.chain(io::repeat(b'\n')).take(size))
    }

    pub(crate) fn finish(self) -> io::Result<W> {
        self.0.into_inner()?.finish()
    }
}

impl Capture {
    /// Packs the files of the folder. Links that lead out of it are skipped and reported.
    ///
    /// # Errors
    /// A file cannot be read, or the archive cannot be written.
    pub fn pack(&self, output: &Path) -> Result<Snapshot, Error> {
        self.check_output(output)?;
        let own = output.canonicalize().ok();
        let folder = SharedFolder::list(self)?;

        let mut progress = Progress { action: "packing", subject: &self.shown, done: 0, total: self.stored_bytes() };

        let ((), bytes) = write_output(output, Content::Binary, |out| {
            let mut packer = Packer::new(out)?;
            for name in &folder.files {
                let path = self.folder.join(name);
                if own.is_some() && path.canonicalize().ok() == own {
                    continue;
                }

                // A running writer may have compressed the file.
                let name = match names::stem(name) {
                    Some(stem) if !path.exists() => format!("{stem}{}", names::COMPRESSED),
                    _ => name.clone(),
                };
                let file = folder.open(&name).map_err(Error::at(&path))?;
                packer.add(&name, file.metadata()?.len(), Observed { input: file, progress: &mut progress })?;
            }
            Ok(packer.finish().map(drop)?)
        })?;

        Ok(Snapshot {
            operation: "pack",
            source: self.shown.clone(),
            output: output.display().to_string(),
            bytes: Some(bytes),
            skipped: folder.skipped,
        })
    }
}

/// Unpacks a snapshot into a folder that holds no capture.
///
/// # Errors
/// The archive is damaged or holds no capture, or the folder cannot be written. The folder is then
/// unchanged.
pub fn extract(archive: &Path, target: &Path) -> Result<Snapshot, Error> {
    let staging = Staging::new(target)?;
    unpack(archive, staging.path())?;
    staging.publish()?;

    Ok(Snapshot {
        operation: "extract",
        source: archive.display().to_string(),
        output: target.display().to_string(),
        bytes: None,
        skipped: Vec::new(),
    })
}

/// The uncompressed archive. It fails beyond a number of bytes, which is set before each step.
struct Metered<'a> {
    input: Box<dyn Read + 'a>,
    allowance: &'a Cell<u64>,
}

impl Read for Metered<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let read = self.input.read(buffer)?;
        let left = self.allowance.get().checked_sub(read as u64).ok_or(io::ErrorKind::OutOfMemory)?;
        self.allowance.set(left);
        Ok(read)
    }
}

/// The bytes that the file system of a folder can still take, if it tells.
fn free_bytes(folder: &Path) -> Option<u64> {
    let about = rustix::fs::statvfs(folder).ok().filter(|about| about.f_blocks > 0)?;
    Some(about.f_bfree.saturating_mul(about.f_frsize))
}

/// Unpacks into an empty folder. The archive may be plain, and may have one leading folder. Each
/// bound is checked before the memory or the disk is used.
pub(crate) fn unpack(archive: &Path, folder: &Path) -> Result<(), Error> {
    let shown = archive.display();
    let invalid = |what: String| Error::failed(format!("{shown} is no snapshot of a capture: {what}"));
    let too_large = |what: String| {
        Error::new(
            ErrorKind::TooLarge,
            format!("{shown} {what}; if you trust it, unpack it with tar and pass the directory"),
        )
    };
    let damaged = |error: io::Error| match error.kind() {
        io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => Error::at(folder)(error),
        io::ErrorKind::OutOfMemory => invalid(format!("a header is larger than {} MiB", MAX_HEADER_BYTES >> 20)),
        _ => invalid(format!(
            "{}; specify a capture directory or a zstd-compressed tar archive",
            excerpt(&error.to_string(), 60)
        )),
    };

    let file = open_regular(archive).map_err(Error::at(archive))?;
    let packed_bytes = file.metadata().map_err(Error::at(archive))?.len();
    let max_bytes = packed_bytes.saturating_mul(MAX_RATIO).saturating_add(BASE_UNPACKED_BYTES);
    let beyond_max_bytes =
        || too_large(format!("has {}, and unpacks to more than {}", size(packed_bytes), size(max_bytes)));

    let subject = shown.to_string();
    let mut progress = Progress { action: "unpacking", subject: &subject, done: 0, total: packed_bytes };
    let allowance = Cell::new(MAX_HEADER_BYTES);

    let mut file = BufReader::new(Observed { input: file, progress: &mut progress });
    let input: Box<dyn Read> = match file.fill_buf().map_err(damaged)? {
        [0x28, 0xb5, ..] => Box::new(zstd::Decoder::with_buffer(file).map_err(damaged)?),
        [0x1f, 0x8b, ..] => return Err(invalid("it is compressed with gzip; unpack it with tar".to_owned())),
        _ => Box::new(file),
    };

    let mut tar = tar::Archive::new(Metered { input, allowance: &allowance });
    let mut common = None;
    let mut unpacked_bytes = 0;
    for (entry, entries) in tar.entries().map_err(damaged)?.zip(1..) {
        let mut entry = entry.map_err(damaged)?;
        if entries > MAX_ENTRIES {
            return Err(too_large(format!("has more than {} entries", number(MAX_ENTRIES))));
        }

        unpacked_bytes = entry.raw_file_position().saturating_add(entry.size());
        if unpacked_bytes > max_bytes {
            return Err(beyond_max_bytes());
        }

        let path = entry.path().map_err(damaged)?.into_owned();
        let kind = entry.header().entry_type();
        let name = path.file_name().unwrap_or_default().to_string_lossy();

        allowance.set(entry.size());
        if kind.is_dir() || kind.is_pax_global_extensions() || name.starts_with("._") {
            io::copy(&mut entry, &mut io::sink()).map_err(damaged)?;
            allowance.set(MAX_HEADER_BYTES);
            continue;
        }

        let is_inside = path.components().all(|part| matches!(part, Component::Normal(_) | Component::CurDir));
        let place: Vec<_> =
            path.parent().into_iter().flatten().filter(|part| *part != ".").map(ToOwned::to_owned).collect();
        if !kind.is_file() || !is_inside || !is_flat(&name) || *common.get_or_insert_with(|| place.clone()) != place {
            return Err(invalid(format!(
                "\"{}\" is not a file in a single directory",
                excerpt(&path.to_string_lossy(), 200)
            )));
        }
        if free_bytes(folder).is_some_and(|free| free < entry.size()) {
            let place = parent(folder).display();
            return Err(Error::failed(format!(
                "{shown} does not fit into {place}; free some space, or unpack it elsewhere with `snapshot --extract`"
            )));
        }

        let out = std::fs::File::options().write(true).create_new(true).mode(0o640).open(folder.join(&*name));
        let copied = io::copy(&mut entry, &mut out.map_err(damaged)?).map_err(damaged)?;
        if copied < entry.size() {
            return Err(invalid("it is cut off".to_owned()));
        }
        allowance.set(MAX_HEADER_BYTES);
    }

    // The checksum is at the end.
    let room = max_bytes - unpacked_bytes;
    let mut rest = tar.into_inner().input.take(room.saturating_add(1));
    if io::copy(&mut rest, &mut io::sink()).map_err(damaged)? > room {
        return Err(beyond_max_bytes());
    }

    if !list_files(folder)?.keys().any(|name| is_part(name)) {
        return Err(invalid(format!("it has neither {} nor data files", names::METADATA)));
    }
    Ok(())
}
