//! Finds the inputs of the arguments, and estimates their times from their first and last lines.

use std::collections::HashSet;
use std::fs::{File, Metadata};
use std::io::{self, Read as _};
use std::os::unix::fs::{FileExt as _, FileTypeExt as _, MetadataExt as _};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use tailwater_model::Timestamp;
use tailwater_source::unpack::{last_write, unpack};
use tailwater_source::{Lookahead, list_files, service_name};

use super::Rules;

/// The part at each end of a file that is searched for a time.
const SAMPLE_BYTES: u64 = 32 << 10;
/// Files that are not examined within this time are placed by their last write.
const SAMPLING_TIME: Duration = Duration::from_millis(250);

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    File,
    /// Standard input or a named pipe. Reading it may block for ever.
    Pipe,
    /// The folder of a capture.
    Capture,
}

pub(super) struct Input {
    pub(super) path: PathBuf,
    /// The path for people, and the label `filename`.
    pub(super) name: String,
    pub(super) kind: Kind,
    /// True if the user has named it, so that it is an error if it is no log.
    pub(super) is_named: bool,
    pub(super) size: u64,
    pub(super) last_write: Timestamp,
    /// Estimates of the times of its first and last lines.
    pub(super) first: Timestamp,
    pub(super) last: Timestamp,
}

impl Input {
    fn new(path: PathBuf, kind: Kind, metadata: Option<&Metadata>) -> Self {
        let here = std::env::current_dir().unwrap_or_default();
        let name = if path.as_os_str() == "-" {
            "stdin".into()
        } else {
            path.strip_prefix(here).unwrap_or(&path).to_string_lossy()
        };
        let last_write = metadata.map_or_else(Timestamp::now, last_write);
        Self {
            name: name.into_owned(),
            path,
            kind,
            is_named: true,
            size: metadata.map_or(0, Metadata::len),
            last_write,
            first: last_write,
            last: last_write,
        }
    }

    /// Improves the estimates. The end of a compressed file stays that of its last write.
    fn sample(&mut self, rules: &Rules) -> io::Result<()> {
        let file = File::open(&self.path)?;
        let mut content = unpack(&file)?;
        let is_plain = content.packing.is_none();
        let mut bytes = Vec::new();
        content.by_ref().take(SAMPLE_BYTES).read_to_end(&mut bytes)?;

        let last_write = self.last_write;
        let times = rules.times_of(&self.name, &service_name(&self.path));
        let Some((first, mut reader)) = Lookahead::first_time(&times, &bytes, last_write) else { return Ok(()) };
        self.first = first;
        self.last = self.last.max(first);

        if is_plain {
            let mut end = vec![0; SAMPLE_BYTES.min(self.size) as usize];
            file.read_exact_at(&mut end, self.size.saturating_sub(SAMPLE_BYTES))?;
            let last = end.rsplit(|byte| *byte == b'\n').find_map(|line| reader.read(line, last_write));
            self.last = last.unwrap_or(self.last).max(first);
        }
        Ok(())
    }
}

#[derive(Default)]
pub(super) struct Survey {
    /// Each input once, the oldest first.
    pub(super) inputs: Vec<Input>,
    /// Arguments and folders that cannot be read, each with its name.
    pub(super) problems: Vec<String>,
    seen: HashSet<(u64, u64)>,
}

impl Survey {
    pub(super) fn of(arguments: &[String], excludes: &[String], rules: &Rules) -> Self {
        let mut survey = Self::default();
        for argument in arguments {
            survey.add(argument, excludes);
        }

        let deadline = Instant::now() + SAMPLING_TIME;
        for input in &mut survey.inputs {
            if input.kind == Kind::File && Instant::now() < deadline {
                let _reported_by_its_reader = input.sample(rules);
            }
        }

        survey.inputs.sort_by_key(|input| input.first);
        survey
    }

    fn add(&mut self, argument: &str, excludes: &[String]) {
        let path = Path::new(argument);
        if argument == "-" || path.metadata().is_ok_and(|metadata| metadata.file_type().is_fifo()) {
            self.inputs.push(Input::new(path.to_owned(), Kind::Pipe, None));
            return;
        }
        if ["metadata.json", "index.jsonl"].iter().all(|name| path.join(name).is_file()) {
            self.inputs.push(Input::new(path.to_owned(), Kind::Capture, None));
            return;
        }

        let listing = match list_files(argument, excludes) {
            Ok(listing) => listing,
            Err(error) => return self.problems.push(error.to_string()),
        };
        if listing.files.is_empty() && listing.errors.is_empty() {
            let what = if path.is_dir() { "has no files" } else { "does not exist" };
            if !path.is_file() {
                self.problems.push(format!("{argument}: {what}"));
            }
        }
        for (path, error) in listing.errors {
            self.problems.push(format!("{}: {error}", path.display()));
        }

        let is_named = path.is_file();
        for (path, metadata) in listing.files {
            if self.seen.insert((metadata.dev(), metadata.ino())) {
                self.inputs.push(Input { is_named, ..Input::new(path, Kind::File, Some(&metadata)) });
            }
        }
    }
}
