//! `catalog` and `gc`: the captures in a folder.

use std::fmt;
use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use serde::Serialize;
use tailwater_model::Timestamp;
use tailwater_model::format::capture::{count, duration, number, size};

use crate::format::TEMPORARY_PREFIX;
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
    let has_start = || {
        crate::format::metadata::Metadata::read(folder)
            .is_ok_and(|metadata| metadata.started.is_some() && metadata.names_format)
    };
    (has_serial || has_start()).then(|| Capture::open_folder(folder)).transpose()
}

fn started(capture: &Capture) -> Result<Option<Time>, Error> {
    if capture.metadata.started.is_some() { Ok(capture.metadata.started) } else { Ok(capture.data_period()?.first()) }
}

/// Lists a folder and those in it. Folders that cannot be read go to `warn`.
///
/// # Errors
/// The folder cannot be read.
pub fn catalog(root: &Path, is_recursive: bool, mut warn: impl FnMut(Error)) -> Result<Catalog, Error> {
    let (mut pending, mut listed) = (subfolders(root)?, Vec::new());
    pending.push(root.to_owned());
    while let Some(folder) = pending.pop() {
        let mut list = || {
            if is_recursive && folder != root {
                pending.extend(subfolders(&folder)?);
            }
            let Some(capture) = open_if_capture(&folder)? else { return Ok(()) };
            let total = capture.total()?;
            listed.push(Listed {
                dir: folder.strip_prefix("./").ok().filter(|_| folder != root).unwrap_or(&folder).display().to_string(),
                started: started(&capture)?,
                stopped: capture.metadata.stopped,
                files: capture.files.len(),
                entries: total.lines,
                bytes: capture.stored_bytes(),
                active: capture.is_live,
                labels: total.label_names(),
                missing_lines: capture.account().missing_lines,
            });
            Ok(())
        };
        list().unwrap_or_else(&mut warn);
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
        self.0.iter().try_for_each(|listed| {
            let stopped = match listed.stopped {
                _ if listed.active => "(active)".to_owned(),
                None => "(unfinished)".to_owned(),
                stopped => in_local_zone(stopped),
            };
            let (files, entries) = (listed.files.to_string(), number(listed.entries));
            row([
                &printable(&listed.dir),
                &in_local_zone(listed.started),
                &stopped,
                &files,
                &entries,
                &size(listed.bytes),
                &if listed.missing_lines > 0 {
                    format!("  ({} missing)", count(listed.missing_lines, "line"))
                } else {
                    String::new()
                },
            ])
        })
    }
}

/// Which captures `gc` deletes.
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
    #[serde(skip)]
    before: (usize, u64),
    #[serde(skip)]
    is_dry_run: bool,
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
    files
        .iter()
        .map(|(name, _)| folder.join(name))
        .try_for_each(|path| fs::remove_file(&path).map_err(Error::at(&path)))?;
    let leftovers = folder.read_dir().into_iter().flatten().flatten();
    leftovers
        .filter(|entry| entry.file_name().to_string_lossy().starts_with(TEMPORARY_PREFIX))
        .for_each(|entry| drop(fs::remove_file(entry.path())));
    if fs::remove_dir(folder).is_err() {
        warn(Error::failed(format!(
            "{}: the capture is deleted; the other files in its folder stay",
            folder.display()
        )));
    }
    Ok(())
}

/// Deletes captures directly below a folder: those that are too old, then the oldest until the rest
/// fits. Running ones stay.
///
/// # Errors
/// The folder cannot be read, or a capture cannot be deleted.
pub fn collect(root: &Path, retention: Retention, mut warn: impl FnMut(Error)) -> Result<Collected, Error> {
    let (mut found, now) = (Vec::new(), Time::now());
    for folder in subfolders(root)? {
        let mut add = || {
            let Some(capture) = open_if_capture(&folder)? else { return Ok(()) };
            let unknown = || Error::failed(format!("{} stays: its age is unknown", folder.display()));
            let started = capture.metadata.started.ok_or_else(unknown)?;
            let is_foreign = capture.metadata.writer.is_none() && capture.metadata.stopped.is_none();
            let may_run = capture.is_live || (is_foreign && writer::has_changed_within(&folder, FOREIGN_WRITER_GRACE));
            let size_bytes = own_files(&folder)?.iter().map(|(_, size)| size).sum();
            found.push((
                Expired { dir: capture.shown, started, size_bytes, reasons: Vec::new() },
                folder.clone(),
                may_run,
            ));
            Ok(())
        };
        add().unwrap_or_else(&mut warn);
    }
    found.sort_by_key(|(capture, ..)| capture.started.nanos);
    let before = (found.len(), found.iter().map(|(capture, ..)| capture.size_bytes).sum());
    let (mut total, mut deleted) = (before.1, Vec::new());
    for (mut capture, folder, may_run) in found {
        let is_old = retention.max_age.is_some_and(|max| now.timestamp().since(capture.started.timestamp()) > max);
        capture.reasons.extend(is_old.then_some("max-age"));
        capture.reasons.extend((!is_old && retention.max_total.is_some_and(|max| total > max)).then_some("max-total"));
        if capture.reasons.is_empty() {
            continue;
        }
        if may_run {
            warn(Error::failed(format!("{} stays: it is being written, or was within the last hour", capture.dir)));
            continue;
        }
        if !retention.is_dry_run {
            delete(&folder, &mut warn)?;
        }
        total -= capture.size_bytes;
        deleted.push(capture);
    }
    Ok(Collected { deleted, before, is_dry_run: retention.is_dry_run })
}

impl fmt::Display for Collected {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "Captures: {}   Total size: {}", self.before.0, size(self.before.1))?;
        writeln!(
            f,
            "{} {} capture(s)",
            if self.is_dry_run { "Dry run: would delete" } else { "Deleted" },
            self.deleted.len()
        )?;
        self.deleted.iter().try_for_each(|Expired { dir, started, size_bytes, reasons }| {
            let (age, started) = (duration(Timestamp::now().since(started.timestamp())), in_local_zone(Some(*started)));
            writeln!(
                f,
                "  {}  {}  started {started}  age {age}  ({})",
                printable(dir),
                size(*size_bytes),
                reasons.join(", ")
            )
        })
    }
}
