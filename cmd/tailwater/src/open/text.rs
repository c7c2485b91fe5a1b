//! Turns the text of one file into batches of entries.

use std::fs::File;
use std::io::{self, Read};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use encoding_rs::WINDOWS_1252;
use tailwater_agent::Enricher;
use tailwater_capture::{Period, Time};
use tailwater_client::push::BodyBuilder;
use tailwater_meaning::Preview;
use tailwater_model::format::{format_bytes, format_count};
use tailwater_model::{Labels, Timestamp};
use tailwater_source::archive::replay;
use tailwater_source::lines::{EncodingChoice, LineReader};
use tailwater_source::unpack::unpack;
use tailwater_source::{Entry, Joined, Joiner, Lookahead, OwnTimes, Stream};

use super::load::{Batch, Message, Worker};
use super::pipe::Pause;
use super::records::Records;

/// The first batch is small, so that the beginnings of many files arrive soon.
const FIRST_BATCH_BYTES: u64 = 32 << 10;
const MAX_BATCH_BYTES: u64 = 512 << 10;
/// Bounds the memory of a line and of an entry.
pub(super) const MAX_ENTRY_BYTES: usize = 16 << 20;

pub(super) struct Text<'a> {
    pub(super) name: &'a str,
    pub(super) service: &'a str,
    pub(super) last_write: Timestamp,
    /// `None` if it has to be judged while it is read.
    pub(super) is_windows_1252: Option<bool>,
    /// Its file, if that can be read a second time.
    pub(super) file: Option<&'a Path>,
    /// Its first bytes.
    pub(super) start: &'a [u8],
}

impl Text<'_> {
    fn line_reader(&self, encoding: EncodingChoice) -> LineReader {
        let mut lines = LineReader::new(encoding, MAX_ENTRY_BYTES).skipping_holes();
        match self.is_windows_1252 {
            _ if encoding != EncodingChoice::Auto => {}
            Some(true) => lines.assume(WINDOWS_1252),
            Some(false) => {}
            None => lines.detect_windows_1252(),
        }
        lines
    }
}

struct Encoder {
    stream: Arc<Stream>,
    enricher: Enricher,
    builder: BodyBuilder,
}

impl Encoder {
    fn new(text: &Text<'_>) -> Self {
        let labels = [("filename", text.name), ("service_name", text.service)];
        let labels = Labels::from_pairs(labels.into_iter().map(|(name, value)| (name.into(), value.into())).collect());
        Self {
            stream: Arc::new(Stream { name: text.name.into(), labels, metadata: Vec::new(), group: 0 }),
            enricher: Enricher::new(Vec::new()),
            builder: BodyBuilder::default(),
        }
    }

    fn encode(&mut self, entries: &[Joined]) -> io::Result<Batch> {
        let number = self.builder.add_stream(&self.stream.labels);
        let mut period = Period(None);
        for Joined { time, text } in entries {
            let entry = Entry {
                stream: &self.stream,
                time: *time,
                line: text,
                is_stored: false,
                is_backlog: false,
                is_undated: false,
                detail: None,
            };
            self.builder.add_entry(number, *time, text, &self.enricher.enrich(entry).metadata());
            period.add(Time::utc(time.nanos()));
        }

        let body = self.builder.finish().ok_or_else(|| io::Error::other("a batch of its lines is too large"))?;
        Ok(Batch { body: body.bytes, entries: body.lines, period })
    }
}

/// Returns the preview of a text, and its content from the start.
fn read_ahead(text: &Text<'_>, mut lookahead: Lookahead, mut content: impl Read) -> io::Result<(Preview, impl Read)> {
    let mut kept = Vec::new();
    if let Some(path) = text.file {
        return Ok((lookahead.read(unpack(File::open(path)?)?), replay(kept, None, content)));
    }

    let error = lookahead.read_and_keep(&mut content, &mut kept).err();
    Ok((lookahead.finish(), replay(kept, error, content)))
}

/// Sends the entries of `content`. After an error, those before it have been sent.
pub(super) fn read(worker: &Worker, text: &Text<'_>, content: &mut dyn Read) -> io::Result<()> {
    let rules = &worker.shared.rules;
    let notify = |notice: &str| worker.send(Message::Notice(format!("{}: {notice}", text.name)));
    worker.shared.files.fetch_add(1, Ordering::Relaxed);

    let time_rules = rules.times_of(text.name, text.service);
    let (preview, mut content) =
        read_ahead(text, Lookahead::new(&time_rules, rules.encoding, text.last_write), content)?;
    let mut times = OwnTimes::for_several_inputs(time_rules.clone()).keeping_times_ahead();
    if let Some(assumption) = times.adopt(&preview).and_then(|text| worker.shared.assumptions.lock().add(text)) {
        notify(&assumption)?;
    }

    times.look_ahead(text.start, rules.encoding, text.last_write);
    let mut records = Records::of(text.start, &rules.multiline);
    if records.is_none() && !times.has_time() && !text.start.is_empty() && !text.start.starts_with(b"[{") {
        notify("its first lines have no timestamp, so they are shown at the file's modification time")?;
    }

    let mut lines = text.line_reader(rules.encoding);
    let mut joiner = Joiner::new(rules.multiline.clone(), MAX_ENTRY_BYTES).with_own_times(Some(time_rules));
    let mut encoder = Encoder::new(text);
    let mut entries = Vec::new();
    let mut bytes = Vec::new();
    let mut batch_bytes = FIRST_BATCH_BYTES;
    let mut cut_lines = 0;

    loop {
        bytes.clear();
        let read = content.by_ref().take(batch_bytes).read_to_end(&mut bytes);
        let pause = Pause::of(&read);
        let is_last = pause.is_none() && (read.is_err() || (bytes.len() as u64) < batch_bytes);
        batch_bytes = (2 * batch_bytes).min(MAX_BATCH_BYTES);
        lines.push_bytes(&bytes);
        if is_last && read.is_ok() {
            lines.end();
        }

        while let Some(line) = lines.next_line().map_err(io::Error::other)? {
            if records.as_mut().is_some_and(|records| records.push(&line.text, &mut entries)) {
                continue;
            }

            let time = times.next_or_last_write(&line.text, text.last_write);
            let is_cut = line.is_partial || line.text.len() > MAX_ENTRY_BYTES;
            cut_lines += u64::from(is_cut);
            joiner.push(time, if is_cut { line.cut(MAX_ENTRY_BYTES) } else { line.text }, &mut entries);
        }
        if is_last || pause == Some(Pause::Silent) {
            entries.extend(joiner.take());
            if let Some(records) = &mut records {
                records.flush(&mut entries);
            }
        }
        if !entries.is_empty() {
            worker.send(Message::Batch(encoder.encode(&entries)?))?;
            entries.clear();
        }

        for notice in lines.take_notices().iter().filter(|notice| notice.is_warning()) {
            notify(&notice.text())?;
        }
        if let Some(notice) = times.take_notice() {
            notify(&notice)?;
        }
        if is_last {
            read?;
            break;
        }
    }

    if cut_lines > 0 {
        notify(&format!("{} cut to {}", format_count(cut_lines, "line"), format_bytes(MAX_ENTRY_BYTES as u64)))?;
    }
    Ok(())
}
