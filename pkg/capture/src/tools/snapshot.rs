//! `snapshot`: a capture as one file, a tar archive in zstd.

use std::fmt;
use std::io::{self, BufRead as _, BufReader, Read, Write};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Component, Path};

use serde::Serialize;
use tailwater_model::format::capture::size;

use crate::export::write_output;
use crate::format::names::{self, is_flat};
use crate::format::open_regular;
use crate::read::{is_part, list_files};
use crate::text::excerpt;
use crate::write::staged::Staging;
use crate::{Capture, Error};

/// Most of the content is compressed already.
const ZSTD_LEVEL: i32 = 1;

/// The result of `snapshot`.
#[derive(Debug, Serialize)]
pub struct Snapshot {
    operation: &'static str,
    source: String,
    output: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    bytes: Option<u64>,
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
    /// Packs all files of the folder.
    ///
    /// # Errors
    /// A file cannot be read, or the archive cannot be written.
    pub fn pack(&self, output: &Path) -> Result<Snapshot, Error> {
        self.check_output(output)?;
        let own = output.canonicalize().ok();
        let files = list_files(&self.folder)?;

        let ((), bytes) = write_output(output, |out| {
            let mut packer = Packer::new(out)?;
            for name in files.keys() {
                let path = self.folder.join(name);
                if own.is_some() && path.canonicalize().ok() == own {
                    continue;
                }

                // A running writer may have compressed the file.
                let name = match names::stem(name) {
                    Some(stem) if !path.exists() => format!("{stem}{}", names::COMPRESSED),
                    _ => name.clone(),
                };
                let file = open_regular(&self.folder.join(&name)).map_err(Error::at(&path))?;
                packer.add(&name, file.metadata()?.len(), file)?;
            }
            Ok(packer.finish().map(drop)?)
        })?;

        Ok(Snapshot {
            operation: "pack",
            source: self.shown.clone(),
            output: output.display().to_string(),
            bytes: Some(bytes),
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
    })
}

/// Unpacks into an empty folder. The archive may be plain, and may have one leading folder.
pub(crate) fn unpack(archive: &Path, folder: &Path) -> Result<(), Error> {
    let invalid = |what: String| Error::failed(format!("{} is no snapshot of a capture: {what}", archive.display()));
    let damaged = |error: io::Error| match error.kind() {
        io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => Error::at(folder)(error),
        _ => invalid(format!("{}; name a capture's folder, or a tar archive in zstd", excerpt(&error.to_string(), 60))),
    };

    let mut file = BufReader::new(open_regular(archive).map_err(Error::at(archive))?);
    let input: Box<dyn Read> = match file.fill_buf().map_err(damaged)? {
        [0x28, 0xb5, ..] => Box::new(zstd::Decoder::with_buffer(file).map_err(damaged)?),
        [0x1f, 0x8b, ..] => return Err(invalid("it is compressed with gzip; unpack it with tar".to_owned())),
        _ => Box::new(file),
    };

    let mut tar = tar::Archive::new(input);
    let mut common = None;
    for entry in tar.entries().map_err(damaged)? {
        let mut entry = entry.map_err(damaged)?;
        let path = entry.path().map_err(damaged)?.into_owned();
        let kind = entry.header().entry_type();
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        if kind.is_dir() || kind.is_pax_global_extensions() || name.starts_with("._") {
            continue;
        }

        let is_inside = path.components().all(|part| matches!(part, Component::Normal(_) | Component::CurDir));
        let place: Vec<_> =
            path.parent().into_iter().flatten().filter(|part| *part != ".").map(ToOwned::to_owned).collect();
        if !kind.is_file() || !is_inside || !is_flat(&name) || *common.get_or_insert_with(|| place.clone()) != place {
            return Err(invalid(format!("\"{}\" is not a file of one folder", excerpt(&path.to_string_lossy(), 200))));
        }

        let out = std::fs::File::options().write(true).create_new(true).mode(0o640).open(folder.join(&*name));
        let copied = io::copy(&mut entry, &mut out.map_err(damaged)?).map_err(damaged)?;
        if copied < entry.size() {
            return Err(invalid("it is cut off".to_owned()));
        }
    }

    // The checksum is at the end.
    io::copy(&mut tar.into_inner(), &mut io::sink()).map_err(damaged)?;

    if !list_files(folder)?.keys().any(|name| is_part(name)) {
        return Err(invalid(format!("it has neither {} nor data files", names::METADATA)));
    }
    Ok(())
}
