//! `merge`: several captures as one, with their clocks aligned if asked for.

use std::collections::BTreeSet;
use std::fmt;
use std::io::{self, Read as _};
use std::path::Path;

use serde::Serialize;
use tailwater_model::format::capture::{count, size};

use crate::format::entry::Entry;
use crate::format::metadata::Metadata;
use crate::format::names::{PLAIN, free_stem};
use crate::format::open_regular;
use crate::format::time::MINUTE;
use crate::read::scan::ALL_CORES;
use crate::triage::Analysis;
use crate::write::staged::NewCapture;
use crate::{Batch, Capture, Error, Filter};

/// Larger differences are other events, not other clocks.
const MAX_OFFSET: i64 = MINUTE;

/// The result of `merge`.
#[derive(Debug, Serialize)]
pub struct Merged {
    sources: Vec<String>,
    output: String,
    entries: u64,
    files: u64,
    bytes: u64,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    clock_corrections: Vec<Correction>,
}

#[derive(Debug, Serialize)]
struct Correction {
    source: String,
    /// Added to the times of the source.
    offset_ms: i64,
    confidence: f64,
    method: &'static str,
    #[serde(skip)]
    nanos: i64,
}

impl fmt::Display for Merged {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for Correction { source, offset_ms, confidence, .. } in &self.clock_corrections {
            writeln!(f, "Clock of {source} corrected by {offset_ms:+} ms (confidence {:.0}%)", confidence * 100.0)?;
        }

        let sources = self.sources.len();
        let lines = count(self.entries, "line");
        let files = count(self.files, "file");
        writeln!(f, "Merged {sources} captures into {}: {lines}, {files}, {}", self.output, size(self.bytes))
    }
}

/// Copies the data files of all captures into a new one. A name that is taken gets the next
/// counter.
///
/// # Errors
/// A capture is named twice or may not be read, the target holds a capture, or it cannot be
/// written.
pub fn merge(captures: &[Capture], target: &Path, corrects_clocks: bool) -> Result<Merged, Error> {
    let mut folders = BTreeSet::new();
    for capture in captures {
        if !folders.insert(Path::new(&capture.shown).canonicalize().ok()) {
            return Err(Error::usage(format!("{} is named twice; its lines would be doubled", capture.shown)));
        }
    }

    let mut new = NewCapture::new(target)?;
    let corrections = if corrects_clocks { corrections(captures)? } else { captures.iter().map(|_| None).collect() };

    let mut stems = BTreeSet::new();
    let mut free_name = |stem: &str, ending: &str| {
        let stem = free_stem(stem, |stem| stems.contains(stem));
        stems.insert(stem.clone());
        stem + ending
    };

    let mut metadata =
        Metadata { redaction: captures.first().and_then(|first| first.metadata.redaction.clone()), ..Metadata::new() };
    for (capture, correction) in captures.iter().zip(&corrections) {
        if let Some(Correction { nanos, .. }) = correction {
            let name = free_name("corrected-000", PLAIN);
            let all_files = Vec::from_iter(0..capture.files.len());
            let shift = |batch: &mut Batch, entry: &Entry<'_>| {
                batch.push(&Entry { time: entry.time.at(entry.time.nanos.saturating_add(*nanos)), ..*entry });
            };
            capture.scan(&Filter::default(), &all_files, ALL_CORES, shift, |part| new.append(&name, &part.value))?;
            new.finish_file()?;
        } else {
            copy_files(capture, &mut new, &mut free_name)?;
        }

        if let Some(gap) = capture.gap() {
            metadata.add_gap(gap);
        }
        metadata.keep_redaction_patterns(capture.metadata.redaction_patterns().unwrap_or_default());
    }

    let contents = new.publish(metadata)?;
    Ok(Merged {
        sources: captures.iter().map(|capture| capture.shown.clone()).collect(),
        output: target.display().to_string(),
        entries: contents.total.lines,
        files: contents.files,
        bytes: contents.total.bytes,
        clock_corrections: corrections.into_iter().flatten().collect(),
    })
}

fn copy_files(
    capture: &Capture,
    new: &mut NewCapture,
    free_name: &mut impl FnMut(&str, &str) -> String,
) -> Result<(), Error> {
    for (file, summary) in capture.files.iter().zip(capture.summaries(false)?) {
        if file.stored_bytes == 0 {
            continue;
        }

        let ending = &file.name[file.stem().len()..];
        let name = free_name(file.stem(), ending);
        let path = capture.folder.join(&file.name);

        // A file that is being written is copied only as far as it was counted.
        let bytes = if file.is_plain() && capture.is_live { summary.bytes } else { u64::MAX };
        let mut source = open_regular(&path).map_err(Error::at(&path))?.take(bytes);
        let stored_bytes = io::copy(&mut source, &mut new.staging.create(&name)?)?;
        new.contents.add(name, summary, stored_bytes);
    }
    Ok(())
}

/// The median difference between the first occurrences of the errors that a capture shares with the
/// largest one.
fn corrections(captures: &[Capture]) -> Result<Vec<Option<Correction>>, Error> {
    let analyses = captures.iter().map(Analysis::with_defaults).collect::<Result<Vec<_>, _>>()?;
    let Some(reference) = analyses.iter().rev().max_by_key(|analysis| analysis.all.total_lines) else {
        return Ok(Vec::new());
    };
    let expected = reference.patterns();

    let correction = |(capture, analysis): (&Capture, &Analysis)| {
        let mut offsets = Vec::new();
        for (pattern, own) in analysis.patterns() {
            if let Some(other) = expected.get(pattern) {
                offsets.push(other.first_seen.nanos().saturating_sub(own.first_seen.nanos()));
            }
        }
        offsets.sort_unstable();

        let nanos = offsets.get(offsets.len() / 2)?.midpoint(offsets[(offsets.len() - 1) / 2]);
        let source = capture.shown.clone();
        let confidence = (offsets.len() as f64 / 5.0).clamp(0.5, 1.0);
        let correction =
            Correction { source, offset_ms: nanos / 1_000_000, confidence, method: "error_signature", nanos };
        (nanos != 0 && nanos.unsigned_abs() <= MAX_OFFSET as u64).then_some(correction)
    };
    Ok(captures.iter().zip(&analyses).map(correction).collect())
}
