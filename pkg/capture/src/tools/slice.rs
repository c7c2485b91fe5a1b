//! `slice`: the selected entries as a new capture.

use std::fmt;
use std::path::Path;

use serde::Serialize;
use tailwater_model::format::capture::{count, size};

use crate::format::metadata::{Gap, Metadata};
use crate::format::time::Time;
use crate::read::scan::ALL_CORES;
use crate::write::staged::NewCapture;
use crate::{Batch, Capture, Error, Filter};

/// The result of `slice`. Its keys are sorted, as logtap prints them.
#[derive(Debug, Serialize)]
pub struct Sliced {
    bytes: u64,
    entries: u64,
    files: u64,
    output: String,
    source: String,
}

impl fmt::Display for Sliced {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let lines = count(self.entries, "line");
        let files = count(self.files, "file");
        writeln!(f, "Sliced {lines} into {} ({files}, {})", self.output, size(self.bytes))
    }
}

impl Capture {
    /// Copies the selected entries into files with the same names.
    ///
    /// # Errors
    /// Nothing is selected, the target holds a capture, or it cannot be written. The target is then
    /// unchanged.
    pub fn slice(&self, filter: &Filter, target: &Path) -> Result<Sliced, Error> {
        let mut new = NewCapture::new(target)?;
        self.scan(filter, &self.selected_files(filter), ALL_CORES, Batch::push, |part| {
            new.append(&self.files[part.file].name, &part.value)
        })?;
        new.finish_file()?;

        if new.contents.total.lines == 0 {
            let period = match self.data_period()?.0 {
                Some((from, to)) => {
                    format!("; its lines are of {}", super::inspect::period_text(self.local(from.nanos), to))
                }
                None => String::new(),
            };
            return Err(Error::failed(format!("no line of {} matches, so nothing was written{period}", self.shown)));
        }

        let contents = new.publish(self.derived_metadata())?;
        Ok(Sliced {
            bytes: contents.stored_bytes,
            entries: contents.total.lines,
            files: contents.files,
            output: target.display().to_string(),
            source: self.shown.clone(),
        })
    }

    /// The metadata of a capture that is made from this one, once this one has been read.
    pub(crate) fn derived_metadata(&self) -> Metadata {
        let mut metadata = Metadata { redaction: self.metadata.redaction.clone(), ..Metadata::new() };
        if let Some(gap) = self.gap() {
            metadata.add_gap(gap);
        }
        metadata
    }

    /// The gap that a copy records for the lines that this capture lacks.
    pub(crate) fn gap(&self) -> Option<Gap> {
        let losses = self.losses();
        let is_complete = losses.unreadable_lines == 0
            && losses.missing_lines == 0
            && self.metadata.gaps.is_empty()
            && self.findings.lock().files.is_empty();
        if is_complete {
            return None;
        }

        let unreadable = match losses.unreadable_lines {
            0 => String::new(),
            lines => format!(", and has {}", count(lines, "unreadable line")),
        };
        let reason = format!("the source {} is incomplete{unreadable}", self.shown);
        Some(Gap { time: Time::now(), lines: losses.missing_lines, reason })
    }
}
