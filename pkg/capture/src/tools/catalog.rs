//! `catalog` and `gc`: the captures in a folder.

use std::fmt;
use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use serde::Serialize;
use tailwater_model::Timestamp;
use tailwater_model::format::capture::{count, duration, number, size};

use crate::format::TEMPORARY_PREFIX;
use crate::format::metadata::Metadata;
use crate::format::names::{self, AUDIT, INDEX, MANIFEST, METADATA, Serial};
use crate::format::time::{Time, or_zero};
use crate::read::{is_part, list_files, writer};
use crate::text::printable;
use crate::{Capture, Error};

/// logtap on another machine shows no sign of life, so `gc` gives its unfinished captures this
/// long.
const FOREIGN_WRITER_GRACE: Duration = Duration::from_secs(3600);

/// A capture in a catalog.
#[derive(Debug, Serialize)]
struct Listed {
    dir: String,
    #[serde(serialize_with = "or_zero")]
    started: Option<Time>,
    #[serde(serialize_with = "or_zero")]
    stopped: Option<Time>,
    files: usize,
    entries: u64,
    bytes: u64,
    active: bool,
    labels: Vec<String>,
    missing_lines: u64,
}

/// The result of `catalog`, newest first.
#[derive(Debug, Serialize)]
pub struct Catalog(Vec<Listed>);

/// Folders below this one. Links are not followed.
fn subfolders(folder: &Path) -> Result<Vec<PathBuf>, Error> {
    let entries = folder.read_dir().map_err(Error::at(folder))?.flatten();
    let is_folder = |entry: &fs::DirEntry| {
        entry.file_type().is_ok_and(|kind| kind.is_dir())
            && !entry.file_name().to_string_lossy().starts_with(TEMPORARY_PREFIX)
    };

    let mut folders: Vec<_> = entries.filter(is_folder).map(|entry| entry.path()).collect();
    folders.sort();
    Ok(folders)
}

/// Opens a folder if it was evidently written as a capture. Other programs have files named
/// `metadata.json` and `*.jsonl` too.
fn open_if_capture(folder: &Path) -> Result<Option<Capture>, Error> {
    let files = list_files(folder)?;
    let has_serial = files.keys().any(|name| names::stem(name).and_then(Serial::parse).is_some());
    let has_start = || Metadata::read(folder).is_ok_and(|metadata| metadata.started.is_some() && metadata.names_format);

    if has_serial || has_start() { Capture::open_folder(folder).map(Some) } else { Ok(None) }
}

fn started(capture: &Capture) -> Result<Option<Time>, Error> {
    if capture.metadata.started.is_some() { Ok(capture.metadata.started) } else { Ok(capture.data_period()?.first()) }
}

/// Lists a folder and those in it. Folders that cannot be read go to `warn`.
///
/// # Errors
/// The folder cannot be read.
pub fn catalog(root: &Path, is_recursive: bool, mut warn: impl FnMut(Error)) -> Result<Catalog, Error> {
    let mut listed = Vec::new();
    let mut pending = subfolders(root)?;
    pending.push(root.to_owned());

    while let Some(folder) = pending.pop() {
        let mut list = || {
            if is_recursive && folder != root {
                pending.extend(subfolders(&folder)?);
            }

            let Some(capture) = open_if_capture(&folder)? else { return Ok(()) };
            let total = capture.total()?;
            let shown = if folder == root { &folder } else { folder.strip_prefix("./").unwrap_or(&folder) };

            listed.push(Listed {
                dir: shown.display().to_string(),
                started: started(&capture)?,
                stopped: capture.metadata.stopped,
                files: capture.files.len(),
                entries: total.lines,
                bytes: capture.stored_bytes(),
                active: capture.is_live,
                labels: total.label_names(),
                missing_lines: capture.losses().missing_lines,
            });
            Ok(())
        };
        if let Err(error) = list() {
            warn(error);
        }
    }

    listed.sort_by(|a, b| b.started.cmp(&a.started).then_with(|| a.dir.cmp(&b.dir)));
    Ok(Catalog(listed))
}

fn in_local_zone(time: Option<Time>) -> String {
    time.map_or_else(|| "-".to_owned(), |time| Time::now().at(time.nanos).date_time())
}

impl fmt::Display for Catalog {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Some(width) = self.0.iter().map(|listed| printable(&listed.dir).chars().count().max(7)).max() else {
            return writeln!(f, "No captures found.");
        };

        let mut row = |[dir, started, stopped, files, entries, size, loss]: [&str; 7]| {
            writeln!(f, "{dir:width$}  {started:19}  {stopped:19}  {files:>5}  {entries:>11}  {size:>9}{loss}")
        };
        row(["CAPTURE", "STARTED", "STOPPED", "FILES", "ENTRIES", "SIZE", ""])?;

        for listed in &self.0 {
            let stopped = match listed.stopped {
                _ if listed.active => "(active)".to_owned(),
                None => "(unfinished)".to_owned(),
                stopped => in_local_zone(stopped),
            };
            let loss = match listed.missing_lines {
                0 => String::new(),
                lines => format!("  ({} missing)", count(lines, "line")),
            };

            row([
                &printable(&listed.dir),
                &in_local_zone(listed.started),
                &stopped,
                &listed.files.to_string(),
                &number(listed.entries),
                &size(listed.bytes),
                &loss,
            ])?;
        }
        Ok(())
    }
}

/// The limits beyond which `gc` deletes captures.
#[derive(Clone, Copy, Debug)]
pub struct Retention {
    /// The longest time since the start of a capture.
    pub max_age: Option<Duration>,
    /// Bytes of all captures.
    pub max_total: Option<u64>,
    /// Deletes nothing.
    pub is_dry_run: bool,
}

#[derive(Debug, Serialize)]
struct Expired {
    dir: String,
    started: Time,
    size_bytes: u64,
    reasons: Vec<&'static str>,
}

/// The result of `gc`.
#[derive(Debug, Serialize)]
#[serde(transparent)]
pub struct Collected {
    deleted: Vec<Expired>,
    /// The number of captures before the deletion.
    #[serde(skip)]
    captures: usize,
    /// The size of those.
    #[serde(skip)]
    total_bytes: u64,
    #[serde(skip)]
    is_dry_run: bool,
}

/// A capture that `gc` has found.
struct Candidate {
    capture: Expired,
    folder: PathBuf,
    /// The reason to keep it whatever its age.
    protection: Option<&'static str>,
}

impl Candidate {
    /// Returns `None` if the folder is no capture.
    fn read(folder: PathBuf) -> Result<Option<Self>, Error> {
        let Some(capture) = open_if_capture(&folder)? else { return Ok(None) };
        let Some(started) = capture.metadata.started else {
            return Err(Error::failed(format!("{} stays: its age is unknown", folder.display())));
        };

        let is_foreign = capture.metadata.writer.is_none() && capture.metadata.stopped.is_none();
        let protection = if capture.is_live || (is_foreign && writer::has_changed_within(&folder, FOREIGN_WRITER_GRACE))
        {
            Some("it is being written, or was within the last hour")
        } else {
            capture.has_unknown_writer.then_some(writer::UNKNOWN_WRITER)
        };
        let size_bytes = own_files(&folder)?.iter().map(|(_, size)| size).sum();

        let capture = Expired { dir: capture.shown, started, size_bytes, reasons: Vec::new() };
        Ok(Some(Self { capture, folder, protection }))
    }
}

/// The files of a capture, without those that somebody has put beside them.
fn own_files(folder: &Path) -> Result<Vec<(String, u64)>, Error> {
    let is_own = |name: &str| {
        is_part(name)
            || [AUDIT, MANIFEST].contains(&name)
            || (name.starts_with("audit-m") && name.ends_with(names::PLAIN))
    };
    Ok(list_files(folder)?.into_iter().filter(|(name, _)| is_own(name)).collect())
}

fn delete(folder: &Path, warn: &mut impl FnMut(Error)) -> Result<(), Error> {
    let mut files = own_files(folder)?;

    // A capture that is deleted in part stays recognizable.
    files.sort_by_key(|(name, _)| [INDEX, METADATA].iter().position(|last| last == name));
    for (name, _) in &files {
        let path = folder.join(name);
        fs::remove_file(&path).map_err(Error::at(&path))?;
    }

    for entry in folder.read_dir().into_iter().flatten().flatten() {
        if entry.file_name().to_string_lossy().starts_with(TEMPORARY_PREFIX) {
            drop(fs::remove_file(entry.path()));
        }
    }

    if fs::remove_dir(folder).is_err() {
        let text = format!("{}: the capture is deleted; the other files in its directory stay", folder.display());
        warn(Error::failed(text));
    }
    Ok(())
}

/// Deletes captures directly below a folder: those that are too old, then the oldest until the rest
/// fits. Running ones stay.
///
/// # Errors
/// The folder cannot be read, or a capture cannot be deleted.
pub fn collect(root: &Path, retention: Retention, mut warn: impl FnMut(Error)) -> Result<Collected, Error> {
    let now = Timestamp::now();
    let mut found = Vec::new();
    for folder in subfolders(root)? {
        match Candidate::read(folder) {
            Ok(Some(candidate)) => found.push(candidate),
            Ok(None) => {}
            Err(error) => warn(error),
        }
    }
    found.sort_by_key(|candidate| candidate.capture.started.nanos);

    let captures = found.len();
    let total_bytes = found.iter().map(|candidate| candidate.capture.size_bytes).sum();
    let mut remaining_bytes = total_bytes;
    let mut deleted = Vec::new();
    for Candidate { mut capture, folder, protection } in found {
        if retention.max_age.is_some_and(|max| now.since(capture.started.timestamp()) > max) {
            capture.reasons.push("max-age");
        } else if retention.max_total.is_some_and(|max| remaining_bytes > max) {
            capture.reasons.push("max-total");
        } else {
            continue;
        }

        if let Some(reason) = protection {
            warn(Error::failed(format!("{} stays: {reason}", capture.dir)));
            continue;
        }
        if !retention.is_dry_run {
            delete(&folder, &mut warn)?;
        }
        remaining_bytes -= capture.size_bytes;
        deleted.push(capture);
    }

    Ok(Collected { deleted, captures, total_bytes, is_dry_run: retention.is_dry_run })
}

impl fmt::Display for Collected {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let verb = if self.is_dry_run { "Dry run: would delete" } else { "Deleted" };
        writeln!(f, "Captures: {}   Total size: {}", self.captures, size(self.total_bytes))?;
        writeln!(f, "{verb} {} capture(s)", self.deleted.len())?;

        for Expired { dir, started, size_bytes, reasons } in &self.deleted {
            let age = duration(Timestamp::now().since(started.timestamp()));
            let started = in_local_zone(Some(*started));
            let reasons = reasons.join(", ");
            writeln!(f, "  {}  {}  started {started}  age {age}  ({reasons})", printable(dir), size(*size_bytes))?;
        }
        Ok(())
    }
}
