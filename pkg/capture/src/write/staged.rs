//! Captures that appear whole or not at all: in a folder, or in memory.

use std::fs::{self, File, Permissions};
use std::io::{self, Write as _};
use std::os::unix::fs::{OpenOptionsExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};

use tempfile::TempDir;

use super::{Batch, FrameWriter};
use crate::Error;
use crate::format::index::{IndexEntry, Summary};
use crate::format::metadata::{Gap, Metadata};
use crate::format::names::{COMPRESSED, INDEX, METADATA, PLAIN, Serial};
use crate::format::time::Time;
use crate::format::{TEMPORARY_PREFIX, parent};
use crate::read::{is_part, list_files};
use crate::temporary::{Temporary, uninterrupted};
use crate::tools::snapshot::Packer;

/// Refuses a folder that holds a capture.
///
/// # Errors
/// It does, or it cannot be read.
pub fn check_free(target: &Path) -> Result<(), Error> {
    if target.exists() && list_files(target)?.keys().any(|name| is_part(name)) {
        return Err(Error::failed(format!(
            "{} holds a capture already; choose another directory, or remove it",
            target.display()
        )));
    }
    Ok(())
}

/// A folder beside or inside its target. It is removed unless it is published.
pub(crate) struct Staging {
    folder: Temporary<TempDir>,
    target: PathBuf,
}

impl Staging {
    pub(crate) fn new(target: &Path) -> Result<Self, Error> {
        check_free(target)?;

        let mut place = target;
        while !place.exists() && place != parent(place) {
            place = parent(place);
        }

        let permissions = Permissions::from_mode(0o755);
        let folder = Temporary::new(|| {
            tempfile::Builder::new().prefix(TEMPORARY_PREFIX).permissions(permissions).tempdir_in(place)
        });
        // The error of `tempfile` names the temporary path.
        let folder = folder.map_err(|error| Error::at(target)(error.kind().into()))?;
        Ok(Self { folder, target: target.to_owned() })
    }

    pub(crate) fn path(&self) -> &Path {
        self.folder.path()
    }

    pub(crate) fn create(&self, name: &str) -> Result<File, Error> {
        let file = File::options().write(true).create_new(true).mode(0o640).open(self.path().join(name));
        file.map_err(Error::at(&self.target.join(name)))
    }

    /// Moves the files to the target. Other files there stay.
    pub(crate) fn publish(self) -> Result<(), Error> {
        let failed = Error::at(&self.target);
        let names = Vec::from_iter(list_files(self.path())?.into_keys());
        for name in &names {
            let file = File::open(self.path().join(name)).map_err(&failed)?;
            file.sync_data().map_err(&failed)?;
        }

        uninterrupted(|| self.move_to_target(names))
    }

    fn move_to_target(&self, mut names: Vec<String>) -> Result<(), Error> {
        let failed = Error::at(&self.target);
        if !self.target.exists() {
            fs::create_dir_all(parent(&self.target)).map_err(&failed)?;
            return fs::rename(self.path(), &self.target).map_err(&failed);
        }

        check_free(&self.target)?;
        let mut paths = names.iter().map(|name| self.target.join(name));
        if let Some(taken) = paths.find(|path| path.symlink_metadata().is_ok()) {
            return Err(Error::failed(format!("{} exists already; choose another directory", taken.display())));
        }

        // The metadata comes last, so that it marks a complete capture.
        names.sort_by_key(|name| name == METADATA);
        for name in &names {
            fs::rename(self.path().join(name), self.target.join(name)).map_err(&failed)?;
        }
        Ok(())
    }
}

/// The index and the totals of a capture whose files are written one after the other.
#[derive(Default)]
pub(crate) struct Contents {
    index: Vec<IndexEntry>,
    pub(crate) total: Summary,
    pub(crate) files: u64,
    pub(crate) stored_bytes: u64,
}

impl Contents {
    pub(crate) fn add(&mut self, name: String, summary: &Summary, stored_bytes: u64) {
        self.index.extend(summary.index_entry(name, stored_bytes));
        self.total.add_totals(summary);
        self.files += 1;
        self.stored_bytes += stored_bytes;
    }

    /// The texts of the index and the metadata. The capture lasts from its first to its last line.
    fn encode(&mut self, mut metadata: Metadata) -> [(&'static str, Vec<u8>); 2] {
        self.index.sort_by_key(|entry| entry.from.nanos);

        let (first, last) = self.total.period.0.unwrap_or((Time::now(), Time::now()));
        metadata.started = Some(first);
        metadata.stopped = Some(first.at(last.nanos));
        metadata.total_lines = self.total.lines;
        metadata.total_bytes = self.total.bytes;
        metadata.labels_seen = Some(self.total.label_names());

        [(INDEX, self.index.iter().flat_map(IndexEntry::encode).collect()), (METADATA, metadata.encode())]
    }
}

enum Output {
    Plain(File),
    Compressed(FrameWriter<File>),
}

/// A capture that is made from others.
pub(crate) struct NewCapture {
    pub(crate) staging: Staging,
    pub(crate) contents: Contents,
    current: Option<(String, Output, Summary)>,
}

impl NewCapture {
    pub(crate) fn new(target: &Path) -> Result<Self, Error> {
        Ok(Self { staging: Staging::new(target)?, contents: Contents::default(), current: None })
    }

    /// Appends to a file, and finishes the one before. The name decides about compression.
    pub(crate) fn append(&mut self, name: &str, batch: &Batch) -> Result<(), Error> {
        if batch.lines() == 0 {
            return Ok(());
        }

        if self.current.as_ref().is_none_or(|(current, ..)| current != name) {
            self.finish_file()?;
            let file = self.staging.create(name)?;
            let output =
                if name.ends_with(PLAIN) { Output::Plain(file) } else { Output::Compressed(FrameWriter::new(file)?) };
            self.current = Some((name.to_owned(), output, Summary::default()));
        }

        let Some((_, output, summary)) = &mut self.current else { return Ok(()) };
        batch.all().add_to(summary);
        let written = match output {
            Output::Plain(file) => file.write_all(&batch.text),
            Output::Compressed(frames) => frames.write_lines(&batch.text),
        };
        written.map_err(Error::at(&self.staging.target))
    }

    pub(crate) fn finish_file(&mut self) -> Result<(), Error> {
        let Some((name, output, summary)) = self.current.take() else { return Ok(()) };
        let stored_bytes = match output {
            Output::Plain(_) => summary.bytes,
            Output::Compressed(frames) => frames.finish().map_err(Error::at(&self.staging.target))?.1,
        };

        self.contents.add(name, &summary, stored_bytes);
        Ok(())
    }

    pub(crate) fn publish(mut self, metadata: Metadata) -> Result<Contents, Error> {
        self.finish_file()?;
        for (name, text) in self.contents.encode(metadata) {
            self.staging.create(name)?.write_all(&text).map_err(Error::at(&self.staging.target))?;
        }

        self.staging.publish()?;
        Ok(self.contents)
    }
}

/// A capture of one data file that is built in memory, for a download.
pub struct MemoryCapture {
    frames: FrameWriter<Vec<u8>>,
    summary: Summary,
    metadata: Metadata,
}

impl MemoryCapture {
    /// Begins the capture of a query.
    ///
    /// # Errors
    /// The compressor cannot be created.
    pub fn new(query: &str) -> io::Result<Self> {
        let metadata = Metadata { query: Some(query.to_owned()), ..Metadata::new() };
        Ok(Self { frames: FrameWriter::new(Vec::new())?, summary: Summary::default(), metadata })
    }

    /// Appends entries.
    ///
    /// # Errors
    /// The compressor fails.
    pub fn append(&mut self, batch: &Batch) -> io::Result<()> {
        batch.all().add_to(&mut self.summary);
        self.frames.write_lines(&batch.text)
    }

    /// Records that lines may be missing.
    pub fn add_gap(&mut self, reason: &str) {
        self.metadata.add_gap(Gap { time: Time::now(), lines: 0, reason: reason.to_owned() });
    }

    /// The number of entries.
    #[must_use]
    pub fn lines(&self) -> u64 {
        self.summary.lines
    }

    /// The compressed size so far.
    #[must_use]
    pub fn stored_bytes(&self) -> u64 {
        self.frames.written
    }

    /// Returns the capture as a snapshot.
    ///
    /// # Errors
    /// The compressor fails.
    pub fn finish(self) -> io::Result<Vec<u8>> {
        let (data, stored_bytes) = self.frames.finish()?;
        let name = Serial::default().next(Time::now()).stem() + COMPRESSED;

        let mut contents = Contents::default();
        let mut packer = Packer::new(Vec::new())?;
        if self.summary.lines > 0 {
            packer.add(&name, stored_bytes, data.as_slice())?;
            contents.add(name, &self.summary, stored_bytes);
        }

        for (name, text) in contents.encode(self.metadata) {
            packer.add(name, text.len() as u64, text.as_slice())?;
        }
        packer.finish()
    }
}
