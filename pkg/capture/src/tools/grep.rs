//! `grep` and the lines of `watch`.

use std::collections::{BTreeMap, VecDeque};
use std::fmt;
use std::io::Write;

use super::sorter::Sorter;
use crate::format::entry::{Entry, Escapes, OwnedEntry};
use crate::format::time::SECOND;
use crate::read::filter::FilterRunner;
use crate::read::scan::ALL_CORES;
use crate::text::{excerpt, printable};
use crate::{Capture, Error, Filter};

const SORT_MEMORY_BYTES: usize = 48 << 20;
const MAX_NAME_BYTES: usize = 80;
/// The most neighbours on each side of a match.
pub const MAX_CONTEXT: usize = 10_000;

/// The output options of `grep`.
#[derive(Clone, Copy, Debug, Default)]
pub struct GrepOptions {
    /// Text, which is sorted, instead of JSON lines.
    pub is_text: bool,
    /// Sorts by time.
    pub sorts: bool,
    /// Prints only a count per file.
    pub counts: bool,
    /// Neighbours on each side of a match. Groups are sorted by their first match.
    pub context: usize,
}

/// Matches by file.
#[derive(Debug, Default)]
pub struct Matches(BTreeMap<usize, u64>);

impl fmt::Display for Matches {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} matches across {} files", self.0.values().sum::<u64>(), self.0.len())
    }
}

/// The matches of one chunk.
#[derive(Default)]
struct ChunkMatches {
    lines: u64,
    text: Vec<u8>,
}

fn source_name(entry: &Entry<'_>) -> String {
    excerpt(entry.stream.name().unwrap_or("-"), MAX_NAME_BYTES)
}

/// Appends an entry as `watch` prints it.
pub fn write_watched(entry: &Entry<'_>, is_json: bool, out: &mut Vec<u8>) {
    if is_json {
        return entry.write_printable(out, Escapes::Markup);
    }

    entry.time.whole_second().write(out);
    out.extend_from_slice(format!(" [{}] {}\n", source_name(entry), printable(entry.line)).as_bytes());
}

impl Capture {
    /// Prints the selected entries.
    ///
    /// # Errors
    /// The capture may not be read, or the output cannot be written.
    pub fn grep(&self, filter: &Filter, options: GrepOptions, out: &mut impl Write) -> Result<Matches, Error> {
        let files = self.selected_files(filter);
        if !options.counts && (options.is_text || options.sorts || options.context > 0) {
            return self.grep_sorted(filter, files, options, out);
        }

        let collect = |found: &mut ChunkMatches, entry: &Entry<'_>| {
            found.lines += 1;
            if !options.counts {
                entry.write_printable(&mut found.text, Escapes::Markup);
            }
        };
        let mut matches = Matches::default();
        self.scan(filter, &files, ALL_CORES, collect, |part| {
            if part.value.lines > 0 {
                *matches.0.entry(part.file).or_default() += part.value.lines;
            }
            Ok(out.write_all(&part.value.text)?)
        })?;

        if options.counts {
            for (file, lines) in &matches.0 {
                writeln!(out, "{}\t{lines}", printable(&self.files[*file].name))?;
            }
        }
        Ok(matches)
    }

    fn grep_sorted(
        &self,
        filter: &Filter,
        files: Vec<usize>,
        options: GrepOptions,
        out: &mut impl Write,
    ) -> Result<Matches, Error> {
        let mut sorted =
            Sorted { capture: self, is_text: options.is_text, sorter: Sorter::new(SORT_MEMORY_BYTES), name_width: 0 };
        let mut matches = Matches::default();

        if options.context == 0 {
            self.for_each_in(filter, files, |file, entry| {
                *matches.0.entry(file).or_default() += 1;
                sorted.add(entry.time.nanos, entry, "", false)
            })?;
        } else {
            let everything = filter.selecting_all();
            let mut runner = FilterRunner::new(filter);
            for file in files {
                let mut group = Group::default();
                self.for_each_in(&everything, [file], |_, entry| {
                    let mut result = None;
                    runner.pass(entry, &mut |matched| {
                        result = Some(group.add_match(matched, options.context, &mut sorted))
                    });

                    match result {
                        Some(added) => {
                            *matches.0.entry(file).or_default() += 1;
                            added
                        }
                        None => group.add_other(entry, options.context, &mut sorted),
                    }
                })?;
            }
        }

        sorted.print(out)?;
        Ok(matches)
    }
}

/// Matches of a file whose neighbours touch.
#[derive(Default)]
struct Group {
    /// The time of the first match. `None` once a line has been left out.
    time: Option<i64>,
    before: VecDeque<OwnedEntry>,
    after: usize,
}

impl Group {
    fn add_match(&mut self, entry: &Entry<'_>, context: usize, sorted: &mut Sorted<'_>) -> Result<(), Error> {
        let mut is_first = self.time.is_none();
        let time = *self.time.get_or_insert(entry.time.nanos);
        for neighbour in self.before.drain(..) {
            sorted.add(time, &neighbour.as_entry(), "before", is_first)?;
            is_first = false;
        }

        self.after = context;
        sorted.add(time, entry, "", is_first)
    }

    fn add_other(&mut self, entry: &Entry<'_>, context: usize, sorted: &mut Sorted<'_>) -> Result<(), Error> {
        if self.after > 0
            && let Some(time) = self.time
        {
            self.after -= 1;
            return sorted.add(time, entry, "after", false);
        }

        if self.before.len() == context {
            self.before.pop_front();
            self.time = None;
        }
        self.before.push_back(entry.owned());
        Ok(())
    }
}

/// Output that waits for its order. A record of text begins with two bytes: 1 if it begins a group,
/// and the width of its name. A line end separates the name from the line.
struct Sorted<'a> {
    capture: &'a Capture,
    is_text: bool,
    sorter: Sorter,
    name_width: u8,
}

impl Sorted<'_> {
    fn add(&mut self, time: i64, entry: &Entry<'_>, context: &str, begins_group: bool) -> Result<(), Error> {
        let added = self.sorter.add(time, |out| {
            if self.is_text {
                let name = source_name(entry);
                let width = name.chars().count().min(MAX_NAME_BYTES) as u8;
                self.name_width = self.name_width.max(width);

                let time = self.capture.local(entry.time.nanos);
                let millis = time.nanos.rem_euclid(SECOND) / 1_000_000;
                let text = format!("{}.{millis:03} [{name}]\n{}", &time.date_time()[11..], printable(entry.line));
                out.extend([u8::from(begins_group), width]);
                out.extend_from_slice(text.as_bytes());
                return;
            }

            entry.write_printable(out, Escapes::Markup);
            if !context.is_empty() {
                out.truncate(out.len() - "}\n".len());
                for part in [",\"context\":\"", context, "\"}\n"] {
                    out.extend_from_slice(part.as_bytes());
                }
            }
        });
        added.map_err(Error::at(&std::env::temp_dir()))
    }

    fn print(self, out: &mut impl Write) -> std::io::Result<()> {
        let mut is_first = true;
        self.sorter.finish(|record| {
            if !self.is_text {
                return out.write_all(record);
            }
            let [begins_group, width, text @ ..] = record else { return out.write_all(record) };

            if !is_first && *begins_group == 1 {
                out.write_all(b"--\n")?;
            }
            is_first = false;

            let (head, line) = text.split_at(memchr::memchr(b'\n', text).unwrap_or(0));
            let padding = &[b' '; MAX_NAME_BYTES + 2][..usize::from(self.name_width - width) + 2];
            for part in [head, padding, &line[1..], b"\n"] {
                out.write_all(part)?;
            }
            Ok(())
        })
    }
}
