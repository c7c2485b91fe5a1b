//! Reading a capture: its files, their entries, and the report of what is missing.
//!
//! Invariants:
//! * Nothing in the folder is changed.
//! * Damage never ends a read. It is recorded in the [`Losses`].

pub(crate) mod bounds;
pub(crate) mod chunks;
pub(crate) mod filter;
pub(crate) mod follow;
mod index_file;
pub(crate) mod losses;
pub(crate) mod scan;
pub(crate) mod writer;

use std::collections::BTreeMap;
use std::fs::Permissions;
use std::io;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::sync::OnceLock;

use parking_lot::Mutex;
use tailwater_model::format::capture::{count, number};
use tempfile::TempDir;

use self::index_file::IndexFile;
use self::losses::{Damage, Findings, Losses};
use crate::format::index::{IndexEntry, LABEL_MEMORY_BYTES, Summary};
use crate::format::metadata::{Deleted, FORMAT, Metadata, VERSION};
use crate::format::names::{self, AUDIT, INDEX, METADATA, PLAIN};
use crate::format::time::{Period, Time};
use crate::format::{TEMPORARY_PREFIX, read_text};
use crate::temporary::Temporary;
use crate::text::excerpt;
use crate::{Error, ErrorKind};

/// A larger audit file would slow every command down.
const MAX_AUDIT_BYTES: u64 = 4 << 20;

#[derive(Clone, Debug)]
pub(crate) struct DataFile {
    pub(crate) name: String,
    pub(crate) stored_bytes: u64,
    pub(crate) index: Option<IndexEntry>,
}

impl DataFile {
    pub(crate) fn stem(&self) -> &str {
        names::stem(&self.name).unwrap_or(&self.name)
    }

    pub(crate) fn is_plain(&self) -> bool {
        self.name.ends_with(PLAIN)
    }

    pub(crate) fn reliable_index(&self) -> Option<&IndexEntry> {
        self.index.as_ref().filter(|index| index.is_reliable())
    }
}

/// A capture as it was when it was opened.
#[derive(Debug)]
pub struct Capture {
    /// The path that the user gave.
    pub(crate) shown: String,
    pub(crate) folder: PathBuf,
    pub(crate) metadata: Metadata,
    /// In reading order.
    pub(crate) files: Vec<DataFile>,
    pub(crate) is_live: bool,
    /// True if logtap may be writing it unseen. It is read as finished, but never changed.
    pub(crate) has_unknown_writer: bool,
    pub(crate) findings: Mutex<Findings>,
    /// One per file.
    summaries: OnceLock<Vec<Summary>>,
    /// The bound on the label counts of all files, in the index and again in the summaries. It
    /// grows with the size of what the user has named, so that only a large capture takes much.
    label_memory: usize,
    /// The folder of an unpacked snapshot.
    _unpacked: Option<Temporary<TempDir>>,
}

/// The regular files of a folder with their sizes, by name.
pub(crate) fn list_files(folder: &Path) -> Result<BTreeMap<String, u64>, Error> {
    let mut files = BTreeMap::new();
    for entry in folder.read_dir().map_err(Error::at(folder))? {
        let entry = entry.map_err(Error::at(folder))?;
        match (entry.file_name().into_string(), entry.path().metadata()) {
            (Ok(name), Ok(about)) if about.is_file() && !name.starts_with(TEMPORARY_PREFIX) => {
                files.insert(name, about.len());
            }
            (_, Err(error)) if error.kind() == io::ErrorKind::PermissionDenied => {
                return Err(Error::at(&entry.path())(error));
            }
            _ => {}
        }
    }
    Ok(files)
}

/// Returns true if a file with this name makes its folder a capture.
pub(crate) fn is_part(name: &str) -> bool {
    [METADATA, INDEX].contains(&name) || names::stem(name).is_some()
}

/// The data files of a listing. Of a plain and a compressed one, the plain one is complete.
pub(crate) fn data_files(listing: &BTreeMap<String, u64>) -> Vec<DataFile> {
    let is_twin = |name: &str| name.strip_suffix(".zst").is_some_and(|plain| listing.contains_key(plain));
    let data = listing.iter().filter(|(name, _)| names::stem(name).is_some() && !is_twin(name));
    data.map(|(name, size)| DataFile { name: name.clone(), stored_bytes: *size, index: None }).collect()
}

impl Capture {
    /// Opens a folder, or a snapshot of one.
    ///
    /// # Errors
    /// There is no capture, it may not be read, or its format is unknown.
    pub fn open(path: &Path) -> Result<Self, Error> {
        if !path.is_file() {
            return Self::open_folder(path);
        }

        let private = Permissions::from_mode(0o700);
        let unpacked =
            Temporary::new(|| tempfile::Builder::new().prefix("tailwater-capture-").permissions(private).tempdir());
        let unpacked = unpacked.map_err(Error::at(&std::env::temp_dir()))?;
        crate::tools::snapshot::unpack(path, unpacked.path())?;

        let packed_bytes = path.metadata().map_err(Error::at(path))?.len();
        let capture = Self::read_folder(unpacked.path(), Some(packed_bytes))?;
        Ok(Self { shown: path.display().to_string(), is_live: false, _unpacked: Some(unpacked), ..capture })
    }

    pub(crate) fn open_folder(folder: &Path) -> Result<Self, Error> {
        Self::read_folder(folder, None)
    }

    /// `packed_bytes` is the size of the snapshot from which the folder was unpacked.
    fn read_folder(folder: &Path, packed_bytes: Option<u64>) -> Result<Self, Error> {
        // In this order, a file that a running writer finishes or deletes is not taken for lost.
        let index = IndexFile::open(folder);
        let listing = list_files(folder)?;

        let shown = folder.display().to_string();
        if !listing.keys().any(|name| is_part(name)) {
            let text = format!("{shown}: no capture found: it has neither {METADATA} nor data files");
            return Err(Error::new(ErrorKind::NotFound, text));
        }

        let given_bytes = packed_bytes.unwrap_or_else(|| listing.values().sum());
        let label_memory = LABEL_MEMORY_BYTES.saturating_add(given_bytes as usize);

        let mut findings = Findings::default();
        let metadata = read_metadata(folder, &mut findings)?;
        let index = index.and_then(|index| index.read(listing.len(), label_memory, &mut findings));

        let has_writer = writer::is_running(folder, &metadata);
        let mut capture = Self {
            shown,
            folder: folder.to_owned(),
            files: data_files(&listing),
            is_live: has_writer == Some(true),
            has_unknown_writer: has_writer.is_none(),
            metadata,
            findings: Mutex::new(findings),
            summaries: OnceLock::new(),
            label_memory,
            _unpacked: None,
        };

        match index {
            Ok(index) => {
                capture.apply_index(index, &listing);
                capture.compare_with_audit();
            }
            Err(_) if capture.is_live || capture.files.iter().all(|file| file.stored_bytes == 0) => {}
            Err(error) => capture.note(format!("{INDEX}: {error}; `inspect --write-index` writes it")),
        }

        if capture.has_unknown_writer {
            capture.note(writer::UNKNOWN_WRITER.to_owned());
        } else if capture.metadata.stopped.is_none() && capture.metadata.started.is_some() && !capture.is_live {
            capture.note("the capture is unfinished: its writer did not stop in order".to_owned());
        }
        Ok(capture)
    }

    fn apply_index(&mut self, mut entries: BTreeMap<String, IndexEntry>, listing: &BTreeMap<String, u64>) {
        for file in &mut self.files {
            file.index = entries.remove(file.stem());
        }

        let findings = self.findings.get_mut();
        let last_deleted = self.metadata.deleted.as_ref().map(|deleted| deleted.last_file.as_str());
        for entry in entries.into_values() {
            let is_other_file = entry.file.starts_with("audit") || [METADATA, INDEX].contains(&entry.file.as_str());
            match listing.get(&entry.file) {
                _ if is_other_file => {}
                Some(&stored_bytes) => {
                    self.files.push(DataFile { name: entry.file.clone(), stored_bytes, index: Some(entry) })
                }
                None if last_deleted.is_some_and(|last| *entry.file <= *last) => {}
                None => {
                    let mut damage = Damage::default();
                    damage.cause = Some("the file is gone".to_owned());
                    damage.missing_lines = entry.lines;
                    findings.files.insert(entry.file, damage);
                }
            }
        }

        self.files.sort_by(|a, b| a.name.cmp(&b.name));
    }

    /// logtap keeps no other trace of the lines that it drops or deletes.
    fn compare_with_audit(&mut self) {
        #[derive(serde::Deserialize)]
        struct Push {
            lines: u64,
        }

        if self.metadata.writer.is_some() || self.is_live {
            return;
        }

        let mut known = self.losses().missing_lines;
        for file in self.files.iter().filter(|file| file.stored_bytes > 0) {
            let Some(index) = &file.index else { return };
            known = known.saturating_add(index.lines);
        }

        let audit = read_text(&self.folder.join(AUDIT), MAX_AUDIT_BYTES).unwrap_or_default();
        let pushes = audit.lines().filter_map(|line| serde_json::from_str::<Push>(line).ok());
        let received = pushes.map(|push| push.lines).fold(0, u64::saturating_add);

        let lacking = received.saturating_sub(known);
        if lacking > 0 {
            self.note(format!(
                "{AUDIT}: of {} received, {} dropped or deleted by the disk cap",
                count(received, "line"),
                number(lacking)
            ));
            self.findings.get_mut().absent_lines += lacking;
        }
    }

    pub(crate) fn note(&self, text: String) {
        self.findings.lock().notes.push(text);
    }

    /// The losses and the damage that have been found so far.
    #[must_use]
    pub fn losses(&self) -> Losses {
        self.findings.lock().losses()
    }

    /// Returns true if a writer was running when the capture was opened.
    #[must_use]
    pub fn is_live(&self) -> bool {
        self.is_live
    }

    /// The size of the data files.
    pub(crate) fn stored_bytes(&self) -> u64 {
        self.files.iter().map(|file| file.stored_bytes).sum()
    }

    /// Times and counts of all files together, and the names of their labels.
    pub(crate) fn total(&self) -> Result<Summary, Error> {
        let mut total = Summary::default();
        for summary in self.summaries(false)? {
            total.add_totals(summary);
        }
        Ok(total)
    }

    /// From the first to the last line.
    ///
    /// # Errors
    /// A file may not be read.
    pub fn data_period(&self) -> Result<Period, Error> {
        Ok(self.total()?.period)
    }

    /// From start to stop, or else from the first to the last line.
    pub(crate) fn run_period(&self) -> Result<Period, Error> {
        if self.metadata.period().0.is_some() { Ok(self.metadata.period()) } else { self.data_period() }
    }

    /// An instant in the offset in which the capture's times are shown and entered.
    pub(crate) fn local(&self, nanos: i64) -> Time {
        self.metadata.started.unwrap_or_default().at(nanos)
    }
}

fn read_metadata(folder: &Path, findings: &mut Findings) -> Result<Metadata, Error> {
    let metadata = Metadata::read(folder).unwrap_or_else(|error| {
        findings.notes.push(format!("{METADATA} cannot be read ({error}); the data files are read without it"));
        Metadata::default()
    });

    if metadata.format != FORMAT {
        let path = folder.join(METADATA);
        let format = excerpt(&metadata.format, 40);
        return Err(Error::failed(format!(
            "{}: the format \"{format}\" is unknown; known is {FORMAT}",
            path.display()
        )));
    }

    if metadata.version > VERSION {
        findings.notes.push(format!("the capture has version {}; it is read as version {VERSION}", metadata.version));
    }

    if let Some(deleted) = &metadata.deleted {
        let Deleted { from, to, .. } = deleted;
        let lines = count(deleted.lines, "line");
        let files = count(deleted.files, "file");
        findings.notes.push(format!("the disk cap deleted {lines} in {files}, from {from} to {to}"));
        findings.absent_lines = deleted.lines;
    }

    for gap in &metadata.gaps {
        let lines =
            if gap.lines > 0 { format!("{} missing", count(gap.lines, "line")) } else { "lines may be missing".into() };
        findings.notes.push(format!("{lines}, noticed at {}: {}", gap.time, excerpt(&gap.reason, 500)));
        findings.absent_lines = findings.absent_lines.saturating_add(gap.lines);
    }
    Ok(metadata)
}
