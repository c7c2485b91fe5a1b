//! Lines as text, JSON lines, CSV or a capture. The first three are those of the web page.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::Write as _;
use std::path::{Path, PathBuf};

use tailwater_capture::{Batch, Converter, Recorder, RecorderOptions, Time};
use tailwater_client::Error;
use tailwater_client::query::batches::Direction;
use tailwater_model::Timestamp;
use tailwater_model::format::capture::count;
use tailwater_terminal::escape;
use tailwater_terminal::render::source_name;
use tokio::task::block_in_place;

use super::line::{LEVEL_LABEL, Line, Lines};
use super::source::{News, Source};

const MAX_FILE_BYTES: u64 = 64 << 20;

/// Text ends up in terminals, so it has no control characters.
pub(super) fn as_text(line: &Line) -> String {
    let time = jiff::Timestamp::from_nanosecond(line.time.into()).unwrap_or_default();
    let mut text = format!("{time:.3} {:5} {} ", line.level_word(), source_name(&line.labels));
    escape::display(line.text.trim_end_matches(['\r', '\n']), 0, &mut text);
    text + "\n"
}

fn labels_of(line: &Line) -> BTreeMap<&str, &str> {
    line.labels
        .pairs()
        .iter()
        .map(|pair| (&*pair.name, &*pair.value))
        .filter(|(name, _)| *name != LEVEL_LABEL)
        .collect()
}

fn as_json(line: &Line) -> String {
    serde_json::json!({"labels": labels_of(line), "line": line.text, "timestamp": Time::utc(line.time)}).to_string()
        + "\n"
}

fn as_csv(line: &Line) -> String {
    let (time, labels) = (Time::utc(line.time).to_string(), serde_json::json!(labels_of(line)).to_string());
    let cells =
        [&time, line.labels.get(LEVEL_LABEL).unwrap_or("unknown"), &source_name(&line.labels), &line.text, &labels]
            .map(|value| {
                // Spreadsheets run a cell that begins like a formula. An apostrophe makes it text.
                let is_formula = value.starts_with(['\t', '\r'])
                    || value.trim_start().starts_with(['=', '+', '-', '@', '＝', '＋', '－', '＠']);
                format!("\"{}{}\"", if is_formula { "'" } else { "" }, value.replace('"', "\"\""))
            });
    cells.join(",") + "\r\n"
}

enum Target {
    File(File, fn(&Line) -> String),
    Capture(Box<Recorder>, Converter),
}

impl Target {
    /// The ending of the name chooses the form. Nothing is replaced.
    fn create(path: &Path, query: &str) -> Result<Self, String> {
        let (head, format): (_, fn(&Line) -> String) =
            match path.extension().and_then(|ending| ending.to_str()).map(str::to_lowercase).as_deref() {
                Some("txt" | "log") => ("", as_text),
                Some("jsonl" | "ndjson" | "json") => ("", as_json),
                // Without the byte order mark, Excel does not read UTF-8.
                Some("csv") => ("\u{feff}\"time\",\"level\",\"source\",\"line\",\"labels\"\r\n", as_csv),
                _ => {
                    let options = RecorderOptions {
                        max_file: MAX_FILE_BYTES,
                        max_disk: 0,
                        compress: true,
                        redaction: Vec::new(),
                        query: Some(query.to_owned()),
                    };
                    return Ok(Self::Capture(
                        Recorder::open(path, options).map_err(|error| error.to_string())?.into(),
                        Converter::default(),
                    ));
                }
            };
        let create = || File::create_new(path).and_then(|mut file| file.write_all(head.as_bytes()).map(|()| file));
        Ok(Self::File(create().map_err(|error| format!("{}: {error}", path.display()))?, format))
    }

    fn write(&mut self, lines: &[Line]) -> Result<(), String> {
        match self {
            Self::File(file, format) => file
                .write_all(String::from_iter(lines.iter().map(*format)).as_bytes())
                .map_err(|error| error.to_string()),
            Self::Capture(recorder, converter) => {
                let mut batch = Batch::default();
                lines.iter().for_each(|line| {
                    converter.add(&mut batch, Timestamp(line.time), &line.labels, line.text.as_bytes())
                });
                recorder.write(&batch).map_err(|error| error.to_string())
            }
        }
    }
}

/// Saves all lines of a range.
pub(super) async fn save(
    source: Source,
    query: String,
    (start, end): (i64, i64),
    path: PathBuf,
) -> Result<News, Error> {
    let mut target = match Target::create(&path, &query) {
        Ok(target) => target,
        Err(cause) => return Ok(News::Note(format!("Nothing is saved: {cause}"))),
    };
    let (mut pages, mut maker, mut saved) =
        (source.pages(&query, start, end, 0, Direction::Forward), Lines::default(), 0);
    let mut problem = loop {
        let lines = match pages.next().await {
            Ok(Some(entries)) => Vec::from_iter(entries.into_iter().map(|entry| maker.make(entry))),
            Ok(None) => break pages.warnings().first().cloned(),
            Err(error) => break Some(error.to_string()),
        };
        if let Err(cause) = block_in_place(|| target.write(&lines)) {
            break Some(cause);
        }
        saved += lines.len() as u64;
        source.send(News::Note(format!("Saving … {}; Esc stops", count(saved, "line")))).await;
    };
    if let Target::Capture(recorder, _) = &mut target {
        problem.iter().for_each(|reason| recorder.add_gap(0, reason));
        problem = problem.or(block_in_place(|| recorder.stop()).err().map(|error| error.to_string()));
    }
    let (lines, path) = (count(saved, "line"), path.display());
    Ok(News::Note(
        problem.map_or_else(
            || format!("Saved {lines} to {path}"),
            |cause| format!("Saved only {lines} to {path}: {cause}"),
        ),
    ))
}
