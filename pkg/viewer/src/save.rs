//! Lines as text, JSON lines, CSV or a capture. The first three are those of the web page.

use std::fs::File;
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};

use tailwater_capture::{Batch, Converter, Recorder, RecorderOptions, Time};
use tailwater_client::Error;
use tailwater_explore::steps::TimeRange;
use tailwater_meaning::level;
use tailwater_model::format::capture::count;
use tailwater_terminal::render::source_name;
use tailwater_terminal::{csv, escape};
use tokio::task::block_in_place;

use crate::backend::{Backend, Event};
use crate::line::{Line, LineBuilder};
use crate::time::to_jiff;

const MAX_FILE_BYTES: u64 = 64 << 20;
/// Without it, Excel does not read UTF-8.
const BYTE_ORDER_MARK: char = '\u{feff}';

/// Formats a line without control characters, because text ends up in terminals.
pub(crate) fn as_text(line: &Line) -> String {
    let mut text = format!("{:.3} {:5} {} ", to_jiff(line.time), line.level_word(), source_name(&line.labels));
    escape::display(line.text.trim_end_matches(['\r', '\n']), 0, &mut text);
    text + "\n"
}

fn as_json(line: &Line) -> String {
    let time = Time::utc(line.time.nanos());
    let object =
        serde_json::json!({"labels": csv::labels_without_level(&line.labels), "line": line.text, "timestamp": time});
    escape::json_document(&format!("{object}\n"))
}

fn as_csv(line: &Line) -> String {
    let time = Time::utc(line.time.nanos()).to_string();
    let level = line.labels.get(level::LABEL).unwrap_or("unknown");
    csv::entry_row(&time, level, &line.labels, &line.text) + "\r\n"
}

type Format = fn(&Line) -> String;

enum Target {
    File(File, Format),
    Capture(Box<Recorder>, Converter),
}

impl Target {
    /// Chooses the form by the ending of the name. Nothing is replaced.
    fn create(path: &Path, query: &str) -> Result<Self, String> {
        let ending = path.extension().and_then(|ending| ending.to_str()).map(str::to_lowercase);
        let file = match ending.as_deref() {
            Some("txt" | "log") => Self::create_file(path, "", as_text),
            Some("jsonl" | "ndjson" | "json") => Self::create_file(path, "", as_json),
            Some("csv") => Self::create_file(path, &format!("{BYTE_ORDER_MARK}{}\r\n", csv::ENTRY_HEADER), as_csv),
            _ => return Self::create_capture(path, query),
        };
        file.map_err(|error| format!("{}: {error}", path.display()))
    }

    fn create_file(path: &Path, head: &str, format: Format) -> io::Result<Self> {
        let mut file = File::create_new(path)?;
        file.write_all(head.as_bytes())?;
        Ok(Self::File(file, format))
    }

    fn create_capture(path: &Path, query: &str) -> Result<Self, String> {
        let options = RecorderOptions {
            max_file: MAX_FILE_BYTES,
            max_disk: 0,
            compress: true,
            redaction: Vec::new(),
            query: Some(query.to_owned()),
        };
        let recorder = Recorder::open(path, options).map_err(|error| error.to_string())?;
        Ok(Self::Capture(Box::new(recorder), Converter::default()))
    }

    fn write(&mut self, lines: &[Line]) -> Result<(), String> {
        match self {
            Self::File(file, format) => {
                let text: String = lines.iter().map(*format).collect();
                file.write_all(text.as_bytes()).map_err(|error| error.to_string())
            }
            Self::Capture(recorder, converter) => {
                let mut batch = Batch::default();
                for line in lines {
                    converter.add(&mut batch, line.time, &line.labels, line.text.as_bytes());
                }
                recorder.write(&batch).map_err(|error| error.to_string())
            }
        }
    }

    /// Completes a capture, which records the reason for which lines are missing.
    fn finish(&mut self, gap_reason: Option<&str>) -> Result<(), String> {
        let Self::Capture(recorder, _) = self else { return Ok(()) };

        if let Some(reason) = gap_reason {
            recorder.add_gap(0, reason);
        }
        recorder.stop().map_err(|error| error.to_string())?;
        Ok(())
    }
}

/// Saves all lines of a range.
pub(crate) async fn save(backend: Backend, query: String, range: TimeRange, path: PathBuf) -> Result<Event, Error> {
    let mut target = match Target::create(&path, &query) {
        Ok(target) => target,
        Err(cause) => return Ok(Event::Note(format!("Nothing was saved: {cause}"))),
    };

    let mut pages = backend.all_pages(&query, range);
    let mut builder = LineBuilder::default();
    let mut saved = 0;
    let problem = loop {
        let lines: Vec<_> = match pages.next().await {
            Ok(Some(entries)) => entries.into_iter().map(|entry| builder.build(entry)).collect(),
            Ok(None) => break pages.warnings().first().cloned(),
            Err(error) => break Some(error.to_string()),
        };
        if let Err(cause) = block_in_place(|| target.write(&lines)) {
            break Some(cause);
        }

        saved += lines.len() as u64;
        backend.send(Event::Note(format!("Saving … {}; Esc stops", count(saved, "line")))).await;
    };
    let finished = block_in_place(|| target.finish(problem.as_deref()));

    let lines = count(saved, "line");
    let path = path.display();
    Ok(Event::Note(match problem.or(finished.err()) {
        None => format!("Saved {lines} to {path}"),
        Some(cause) => format!("Saved only {lines} to {path}: {cause}"),
    }))
}
