//! Exports as CSV, JSON lines and Parquet, in reading order.

mod parquet;
mod thrift;

use std::fmt;
use std::fs::File;
use std::io::{self, Write};
use std::path::Path;

use serde::Serialize;
use tailwater_model::Labels;
use tailwater_model::format::capture::{count, size};

use self::parquet::ParquetWriter;
use crate::format::entry::{ByStream, Entry, Escapes, has_byte};
use crate::format::{parent, temporary_file};
use crate::read::scan::ALL_CORES;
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

/// Counts the bytes that pass.
struct Counted<'a> {
    out: &'a mut dyn Write,
    bytes: u64,
}

impl Write for Counted<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let written = self.out.write(bytes)?;
        self.bytes += written as u64;
        Ok(written)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.out.flush()
    }
}

/// Writes a file that replaces the old one only when it is complete. `-` is standard output.
/// Returns the size too.
pub(crate) fn write_output<T>(
    path: &Path,
    write: impl FnOnce(&mut dyn Write) -> Result<T, Error>,
) -> Result<(T, u64), Error> {
    let failed = Error::at(path);
    let counted = |out: &mut dyn Write| {
        let mut out = Counted { out, bytes: 0 };
        let result = write(&mut out)?;
        out.flush().map_err(&failed)?;
        Ok((result, out.bytes))
    };

    if path == Path::new("-") {
        return counted(&mut io::stdout().lock());
    }
    if path.symlink_metadata().is_ok_and(|about| !about.is_file()) {
        return counted(&mut File::create(path).map_err(&failed)?);
    }

    let mut file = temporary_file(parent(path), 0o666).map_err(|error| failed(error.kind().into()))?;
    let result = counted(file.as_file_mut())?;
    file.persist(path).map_err(|error| failed(error.error))?;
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
        let (lines, bytes) = write_output(output, |out| {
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

/// The column `labels` of an entry with structured metadata, which has no column of its own.
fn with_meta(entry: &Entry<'_>) -> Labels {
    let labels = &entry.stream.labels;
    let names: Vec<&str> = labels.iter().map(|(name, _)| name).collect();
    let meta = entry.meta_pairs().map(|(name, value)| match names.binary_search(&name) {
        Ok(_) => (format!("{name}_extracted").into(), value.into()),
        Err(_) => (name.into(), value.into()),
    });
    let own = labels.iter().map(|(name, value)| (name.into(), value.into()));
    Labels::from_pairs_keeping_empty(meta.chain(own).collect())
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
            return entry.write(&mut self.text, Escapes::Minimal);
        }

        let is_exact = format == ExportFormat::ExactCsv;

        entry.time.write(&mut self.text);
        self.text.push(b',');
        if entry.meta.is_empty() {
            let cell = self.label_cells.cached(entry.stream, || label_cell(&entry.stream.labels, is_exact));
            self.text.extend_from_slice(cell);
        } else {
            self.text.extend(label_cell(&with_meta(entry), is_exact));
        }

        self.text.push(b',');
        write_cell(&mut self.text, entry.line, is_exact);
        self.text.push(b'\n');
    }
}

/// `name=value;name=value`, with a backslash before `;`, `=` and `\` in names and values.
fn label_cell(labels: &Labels, is_exact: bool) -> Vec<u8> {
    let escape = |text: &str| text.replace('\\', r"\\").replace(';', r"\;").replace('=', r"\=");
    let pairs: Vec<_> = labels.iter().map(|(name, value)| format!("{}={}", escape(name), escape(value))).collect();
    let mut cell = Vec::new();
    write_cell(&mut cell, &pairs.join(";"), is_exact);
    cell
}

fn write_cell(out: &mut Vec<u8>, text: &str, is_exact: bool) {
    let is_formula = !is_exact && text.starts_with(['=', '+', '-', '@', '\t', '\r']);
    let is_quoted = has_byte(text.as_bytes(), |b| (b == b',') | (b == b'"') | (b == b'\n') | (b == b'\r'))
        || (!is_formula && text.starts_with(char::is_whitespace));

    if is_quoted {
        out.push(b'"');
    }
    if is_formula {
        out.push(b'\'');
    }

    let bytes = text.as_bytes();
    let mut from = 0;
    if is_quoted {
        // Each quote ends one piece and begins the next, which doubles it.
        for quote in memchr::memchr_iter(b'"', bytes) {
            out.extend_from_slice(&bytes[from..=quote]);
            from = quote;
        }
    }
    out.extend_from_slice(&bytes[from..]);

    if is_quoted {
        out.push(b'"');
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cells_stay_text() {
        let cell = |text, is_exact| {
            let mut out = Vec::new();
            write_cell(&mut out, text, is_exact);
            String::from_utf8(out).unwrap()
        };

        let cells = ["plain", "a,\"b\"", " x", "=1+1", "-2,3", "\tx"].map(|text| cell(text, false));
        assert_eq!(cells, ["plain", "\"a,\"\"b\"\"\"", "\" x\"", "'=1+1", "\"'-2,3\"", "'\tx"]);
        assert_eq!(cell("=1+1", true), "=1+1");
        assert_eq!(label_cell(&Labels::from_pairs(vec![("q".into(), r"a=1;b\".into())]), false), br"q=a\=1\;b\\");
    }
}
