//! Reads the lines of `index.jsonl` in bounded memory. Whatever is left out costs no line, because
//! a data file without an entry is read in full.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, BufRead, BufReader, Read as _, Take};
use std::path::Path;

use tailwater_model::format::capture::{count, number};

use super::losses::Findings;
use crate::format::index::{IndexEntry, MAX_READ_LINE_BYTES};
use crate::format::names::{self, INDEX};
use crate::format::{decode_text, open_regular};
use crate::text::excerpt;

const MAX_BYTES: u64 = 1 << 30;
/// Only an editor saves an index as UTF-16, and it is converted as a whole.
const MAX_UTF16_BYTES: u64 = 32 << 20;
/// Lines beyond one per file of the folder. They are blank, damaged, or name files that are gone.
const MAX_FURTHER_LINES: usize = 100_000;

/// The index as it was when it was opened.
pub(super) struct IndexFile(BufReader<Take<File>>);

impl IndexFile {
    pub(super) fn open(folder: &Path) -> io::Result<Self> {
        let file = open_regular(&folder.join(INDEX))?;
        let bytes = file.metadata()?.len().min(MAX_BYTES);
        Ok(Self(BufReader::new(file.take(bytes))))
    }

    fn into_utf8(mut self) -> io::Result<Box<dyn BufRead>> {
        match self.0.fill_buf()? {
            [0xff, 0xfe, ..] | [0xfe, 0xff, ..] => {
                let mut bytes = Vec::new();
                self.0.take(MAX_UTF16_BYTES).read_to_end(&mut bytes)?;
                return Ok(Box::new(io::Cursor::new(decode_text(&bytes))));
            }
            [0xef, 0xbb, 0xbf, ..] => self.0.consume(3),
            _ => {}
        }
        Ok(Box::new(self.0))
    }

    /// Returns the entries by the stem of their file, for a folder of `files` files.
    pub(super) fn read(
        self,
        files: usize,
        mut label_memory: usize,
        findings: &mut Findings,
    ) -> io::Result<BTreeMap<String, IndexEntry>> {
        let max_lines = files + MAX_FURTHER_LINES;
        let mut input = self.into_utf8()?;
        let mut entries = BTreeMap::new();
        let mut text = Vec::new();
        let mut lines = 0;
        let mut unreadable = 0;

        while lines <= max_lines && read_line(&mut input, &mut text)? {
            for line in text.trim_ascii_end().split(|byte| *byte == b'\r') {
                lines += 1;
                if lines > max_lines {
                    findings.notes.push(format!("{INDEX}: only {} lines are read", number(max_lines as u64)));
                    break;
                }

                match IndexEntry::parse(line, &mut label_memory) {
                    Some(entry) => insert(&mut entries, entry, findings),
                    None if line.trim_ascii().is_empty() => {}
                    None => unreadable += 1,
                }
            }
        }

        if unreadable > 0 {
            findings.notes.push(format!("{INDEX}: {} unreadable", count(unreadable, "line")));
        }
        Ok(entries)
    }
}

/// Replaces `line` by the next one, or by its beginning if it is too long. Returns false at the
/// end.
fn read_line(input: &mut impl BufRead, line: &mut Vec<u8>) -> io::Result<bool> {
    line.clear();
    let bytes = input.take(MAX_READ_LINE_BYTES as u64).read_until(b'\n', line)?;
    if !line.ends_with(b"\n") {
        input.skip_until(b'\n')?;
    }
    Ok(bytes > 0)
}

fn insert(entries: &mut BTreeMap<String, IndexEntry>, entry: IndexEntry, findings: &mut Findings) {
    let stem = names::stem(&entry.file).unwrap_or(&entry.file).to_owned();
    let Some(replaced) = entries.insert(stem, entry) else { return };

    findings.absent_lines = findings.absent_lines.saturating_add(replaced.lines);
    let name = excerpt(&replaced.file, 255);
    let lines = count(replaced.lines, "line");
    findings.notes.push(format!("{name}: a later run replaced a file of this name with {lines}"));
}
