//! Exports as CSV, JSON lines and Parquet, in reading order.

mod parquet;
mod thrift;

use std::fmt;
use std::fs::File;
use std::io::{self, IsTerminal as _, Write};
use std::path::Path;

use hashbrown::HashSet;
use serde::Serialize;
use tailwater_model::Labels;
use tailwater_model::format::capture::{count, size};
use tailwater_text::csv::{Formulas, write_cell};
use tailwater_text::escape;

use self::parquet::ParquetWriter;
use crate::format::entry::{ByStream, Entry, Escapes, Pair};
use crate::format::{parent, temporary_file};
use crate::read::scan::ALL_CORES;
use crate::temporary::Temporary;
use crate::{Capture, Error, Filter};

/// The format of an export.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum ExportFormat {
    /// Columns `ts`, `labels` and `msg`.
    Parquet,
    /// The same columns. Cells that a spreadsheet would run get an apostrophe.
    Csv,
    /// CSV without those apostrophes.
    #[serde(rename = "csv")]
    ExactCsv,
    /// The lines of a data file.
    Jsonl,
}

/// The result of an export.
#[derive(Debug, Serialize)]
pub struct Exported {
    source: String,
    format: ExportFormat,
    output: String,
    lines: u64,
    bytes: u64,
}

impl fmt::Display for Exported {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "Exported {} to {} ({})", count(self.lines, "line"), self.output, size(self.bytes))
    }
}

/// The kind of an output, which decides what a terminal gets.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Content {
    /// Its control characters are escaped. Each write has whole characters.
    Text,
    /// It is refused.
    Binary,
}

/// Counts the bytes that pass, and escapes them for a terminal.
struct Counted<'a> {
    out: &'a mut dyn Write,
    is_terminal: bool,
    bytes: u64,
}

impl Write for Counted<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.is_terminal {
            self.out.write_all(escape::message(&String::from_utf8_lossy(bytes)).as_bytes())?;
        } else {
            self.out.write_all(bytes)?;
        }

        self.bytes += bytes.len() as u64;
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        self.out.flush()
    }
}

/// Writes a file that replaces the old one only when it is complete. `-` is standard output.
/// Returns the size too.
pub(crate) fn write_output<T>(
    path: &Path,
    content: Content,
    write: impl FnOnce(&mut dyn Write) -> Result<T, Error>,
) -> Result<(T, u64), Error> {
    let failed = Error::at(path);
    let counted = |out: &mut dyn Write, is_terminal: bool| {
        if is_terminal && content == Content::Binary {
            return Err(Error::usage("the output is binary, and would go to a terminal; name a file, or redirect it"));
        }

        let mut out = Counted { out, is_terminal, bytes: 0 };
        let result = write(&mut out)?;
        out.flush().map_err(&failed)?;
        Ok((result, out.bytes))
    };

    if path == Path::new("-") {
        return counted(&mut io::stdout().lock(), io::stdout().is_terminal());
    }
    if path.symlink_metadata().is_ok_and(|about| !about.is_file()) {
        let mut file = File::create(path).map_err(&failed)?;
        let is_terminal = file.is_terminal();
        return counted(&mut file, is_terminal);
    }

    let file = Temporary::new(|| temporary_file(parent(path), 0o666));
    let mut file = file.map_err(|error| failed(error.kind().into()))?;
    let result = counted(file.inner.as_file_mut(), false)?;
    file.inner.persist(path).map_err(|error| failed(error.error))?;
    Ok(result)
}

impl Capture {
    /// Refuses an output that would replace a part of the capture, or become one.
    pub(crate) fn check_output(&self, path: &Path) -> Result<(), Error> {
        let target = path.canonicalize().unwrap_or_else(|_| path.to_owned());
        let name = target.file_name().unwrap_or_default().to_string_lossy();
        let is_inside = parent(&target).canonicalize().ok() == self.folder.canonicalize().ok();
        let is_source = Path::new(&self.shown).canonicalize().is_ok_and(|source| source == target);

        if is_source || (is_inside && (crate::read::is_part(&name) || name == crate::format::names::AUDIT)) {
            let text = format!("{} would be a part of the capture; name a file outside it", path.display());
            return Err(Error::usage(text));
        }
        Ok(())
    }

    /// Writes the selected entries to a file.
    ///
    /// # Errors
    /// The capture may not be read, or the file cannot be written.
    pub fn export(&self, filter: &Filter, format: ExportFormat, output: &Path) -> Result<Exported, Error> {
        self.check_output(output)?;

        let files = self.selected_files(filter);
        let content = if format == ExportFormat::Parquet { Content::Binary } else { Content::Text };
        let (lines, bytes) = write_output(output, content, |out| {
            let mut lines = 0;
            if format == ExportFormat::Parquet {
                let mut writer = ParquetWriter::new(out)?;
                self.for_each_in(filter, files, |_, entry| Ok(writer.add(entry)?))?;
                return Ok(writer.finish()?);
            }

            if format != ExportFormat::Jsonl {
                out.write_all(b"ts,labels,msg\n")?;
            }

            let collect = |text: &mut Text, entry: &Entry<'_>| text.add(entry, format);
            self.scan(filter, &files, ALL_CORES, collect, |part| {
                lines += part.value.lines;
                Ok(out.write_all(&part.value.text)?)
            })?;
            Ok(lines)
        })?;

        Ok(Exported { source: self.shown.clone(), format, output: output.display().to_string(), lines, bytes })
    }
}

/// The column `labels` of an entry with structured metadata, which has no column of its own. A name
/// that a label has becomes the first free one of `NAME_extracted`, `NAME_extracted_2` and so on.
fn with_meta(entry: &Entry<'_>) -> Labels {
    let labels = &entry.stream.labels;
    let label_names: Vec<&str> = labels.iter().map(|(name, _)| name).collect();
    let is_label = |name: &str| label_names.binary_search(&name).is_ok();

    let mut pairs: Vec<Pair> = labels.iter().map(|(name, value)| (name.into(), value.into())).collect();
    let mut meta_names = HashSet::new();
    for (name, value) in entry.meta_pairs() {
        if !is_label(name) {
            pairs.push((name.into(), value.into()));
            continue;
        }

        // Few entries have a collision, so the others do not pay for the set.
        if meta_names.is_empty() {
            meta_names.extend(entry.meta_pairs().map(|(name, _)| name));
        }

        let mut free = format!("{name}_extracted");
        let mut number = 1;
        while is_label(&free) || meta_names.contains(free.as_str()) {
            number += 1;
            free = format!("{name}_extracted_{number}");
        }
        pairs.push((free.into(), value.into()));
    }
    Labels::from_pairs_keeping_empty(pairs)
}

/// The exported form of one chunk.
#[derive(Default)]
struct Text {
    text: Vec<u8>,
    lines: u64,
    label_cells: ByStream<Vec<u8>>,
}

impl Text {
    fn add(&mut self, entry: &Entry<'_>, format: ExportFormat) {
        self.lines += 1;
        if format == ExportFormat::Jsonl {
            return entry.write_printable(&mut self.text, Escapes::Minimal);
        }

        let formulas = if format == ExportFormat::ExactCsv { Formulas::Kept } else { Formulas::Marked };

        entry.time.write(&mut self.text);
        self.text.push(b',');
        if entry.meta.is_empty() {
            let cell = self.label_cells.cached(entry.stream, || label_cell(&entry.stream.labels, formulas));
            self.text.extend_from_slice(cell);
        } else {
            self.text.extend(label_cell(&with_meta(entry), formulas));
        }

        self.text.push(b',');
        write_cell(&mut self.text, entry.line, formulas);
        self.text.push(b'\n');
    }
}

/// `name=value;name=value`, with a backslash before `;`, `=` and `\` in names and values.
fn label_cell(labels: &Labels, formulas: Formulas) -> Vec<u8> {
    let escape = |text: &str| text.replace('\\', r"\\").replace(';', r"\;").replace('=', r"\=");
    let pairs: Vec<_> = labels.iter().map(|(name, value)| format!("{}={}", escape(name), escape(value))).collect();
    let mut cell = Vec::new();
    write_cell(&mut cell, &pairs.join(";"), formulas);
    cell
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Stream, Time};

    fn pairs(pairs: &[(&str, &str)]) -> Vec<Pair> {
        pairs.iter().map(|&(name, value)| (name.into(), value.into())).collect()
    }

    #[test]
    fn label_cells_escape_their_separators() {
        let labels = Labels::from_pairs(pairs(&[("q", r"a=1;b\")]));
        assert_eq!(label_cell(&labels, Formulas::Marked), br#""q=a\=1\;b\\""#);
    }

    #[test]
    fn colliding_metadata_gets_a_free_name() {
        let stream = Stream::new(pairs(&[("a", "1"), ("a_extracted", "2"), ("b", "3"), ("c", "4")]));
        let meta = pairs(&[("a", "5"), ("a_extracted", "6"), ("b", "7"), ("b_extracted", "8"), ("c", "9")]);
        let labels = with_meta(&Entry { time: Time::utc(0), stream: &stream, line: "", meta: &meta });

        let expected = [
            ("a", "1"),
            ("a_extracted", "2"),
            ("a_extracted_2", "5"),
            ("a_extracted_extracted", "6"),
            ("b", "3"),
            ("b_extracted", "8"),
            ("b_extracted_2", "7"),
            ("c", "4"),
            ("c_extracted", "9"),
        ];
        assert_eq!(labels.iter().collect::<Vec<_>>(), expected);
    }
}
