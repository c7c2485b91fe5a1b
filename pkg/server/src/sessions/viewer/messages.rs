//! Turns the frames of a tail into the messages of a session or of `/ws/logs`.
//!
//! Invariant: with `resume`, every frame that has lines ends with a token that covers exactly the
//! lines sent so far. Within a frame of the tail, that is its previous token and the hashes of the
//! lines since.

use std::collections::{BTreeMap, HashSet, VecDeque};
use std::fmt::Write as _;

use bytes::Bytes;
use serde_json::{Value, json};
use tailwater_logql::level;
use tailwater_model::Timestamp;
use tailwater_sessions::{Level, source_of};
use tailwater_wire::frame::{Notice, TailEntry, TailFrame};
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::token::Token;

/// Lines after which a repeat may go unnoticed. A push of an on-demand agent has fewer.
const REMEMBERED_LINES: usize = 8192;

/// The parameters of the socket.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Style {
    /// The messages are those of `/ws/logs`.
    pub(super) is_plain: bool,
    pub(super) batch: bool,
    pub(super) resume: bool,
    pub(super) all_events: bool,
}

/// The frames that wait for one client.
pub(super) struct Messages {
    style: Style,
    frames: VecDeque<Bytes>,
    /// Number of frames that have been queued.
    pub(super) queued: u64,
    /// The position after the queued frames.
    pub(super) token: Token,
    /// Hashes of the latest lines, and of those before. A retry that another member has stored
    /// comes twice in a tail.
    seen: [HashSet<u64>; 2],
}

pub(super) fn time_text(time: Timestamp) -> String {
    format!("{:.3}", jiff::Timestamp::from_nanosecond(time.nanos().into()).unwrap_or_default())
}

impl Messages {
    pub(super) fn new(style: Style, token: Token) -> Self {
        Self { style, frames: VecDeque::new(), queued: 0, token, seen: Default::default() }
    }

    pub(super) fn pop(&mut self) -> Option<Bytes> {
        self.frames.pop_front()
    }

    /// Queues a frame. `text` has its messages, without the last closing brace.
    fn push(&mut self, mut text: String, with_token: bool) {
        if with_token && self.style.resume {
            text.extend([r#","resume":""#, &self.token.encode(), "\""]);
        }
        text.push('}');
        self.frames.push_back(if self.style.batch { format!("[{text}]") } else { text }.into());
        self.queued += 1;
    }

    /// Queues a control message that every viewer of a session gets.
    pub(super) fn control(&mut self, event: &str, fields: &[(&str, Value)]) {
        if self.style.all_events || !self.style.is_plain {
            let mut text = format!(r#"{{"type":"control","event":"{event}""#);
            text.extend(fields.iter().map(|(name, value)| format!(r#","{name}":{value}"#)));
            self.push(text, matches!(event, "lines_missing" | "filter_changed"));
        }
    }

    /// Queues a control message for `events=all`.
    pub(super) fn optional(&mut self, event: &str, fields: &[(&str, Value)]) {
        if self.style.all_events {
            self.control(event, fields);
        }
    }

    /// Reports lost lines. A `count` of 0 is unknown.
    pub(super) fn missing(&mut self, reason: &str, count: u64, (from, to): (&str, &str)) {
        if self.style.is_plain && !self.style.all_events {
            let lines = if count > 0 { format!("{count} lines") } else { "lines".to_owned() };
            let message = json!(format!("[tailwater] {lines} are missing here: {reason}"));
            return self.push(
                format!(r#"{{"source":"tailwater","level":"warn","message":{message},"timestamp":"{to}""#),
                true,
            );
        }
        let count = (count > 0).then(|| ("count", count.into()));
        let fields = count.into_iter().chain([("from", from.into()), ("to", to.into()), ("reason", reason.into())]);
        self.control("lines_missing", &fields.collect::<Vec<_>>());
    }

    /// Queues the content of a tail's frame. `since` is a time before all lines that it may lack.
    pub(super) fn add(&mut self, frame: TailFrame, since: Timestamp, now: Timestamp) {
        let range = (frame.resumed == Some(false) || !frame.dropped.is_empty()).then(|| [since, now].map(time_text));
        if let Some([from, to]) = &range {
            for dropped in &frame.dropped {
                let count = dropped.labels.get("dropped_lines").and_then(|count| count.parse().ok());
                // Of a trimmed range only the number of all its lines is known, matching or not.
                let count = count.filter(|_| !dropped.labels.contains_key("log")).unwrap_or(0);
                self.missing(dropped.labels.get("reason").map_or("log_trimmed", String::as_str), count, (from, to));
            }
            if frame.dropped.is_empty() {
                self.missing("history_incomplete", 0, (from, to));
            }
        }
        for notice in &frame.notices {
            match notice {
                Notice::Away { what, .. } => self.optional("log_away", &[("log", what.as_str().into())]),
                Notice::Back { what } => self.optional("log_back", &[("log", what.as_str().into())]),
                Notice::Draining { .. } | Notice::NoToken { .. } => {}
            }
        }
        self.add_lines(frame);
    }

    fn add_lines(&mut self, frame: TailFrame) {
        let (mut text, mut hashes) = (String::new(), HashSet::new());
        for stream in &frame.streams {
            let parts = StreamParts::new(&stream.labels, self.style.is_plain);
            for entry in &stream.entries {
                let hash = xxh3_64_with_seed(entry.line.as_bytes(), parts.hash ^ entry.timestamp.nanos() as u64);
                let is_new = self.is_new(hash);
                hashes.extend((!self.token.skips.is_empty() || self.style.resume).then_some(hash));
                if !is_new {
                    continue;
                }
                // A message waits for the next one, because the last gets the token of the frame.
                match (text.is_empty(), self.style.batch) {
                    (true, _) => {}
                    (false, true) => text.push_str("},"),
                    (false, false) => self.push(std::mem::take(&mut text), true),
                }
                parts.write(&mut text, entry);
                let (lines, bytes) = &mut self.token.received.volume;
                (*lines, *bytes) = (lines.saturating_add(1), bytes.saturating_add(entry.line.len() as u64));
                self.token.skips.extend(self.style.resume.then_some(hash));
            }
        }
        if let Some(tail) = frame.resume {
            self.token.tail = tail;
            self.token.skips.retain(|hash| !hashes.contains(hash));
        }
        self.token.skips.drain(..self.token.skips.len().saturating_sub(super::token::MAX_SKIPS));
        if !text.is_empty() {
            self.push(text, true);
        }
    }

    fn is_new(&mut self, hash: u64) -> bool {
        if self.style.is_plain {
            return true;
        }
        if self.seen[0].len() >= REMEMBERED_LINES {
            self.seen.swap(0, 1);
            self.seen[0].clear();
        }
        !self.token.skips.contains(&hash) && !self.seen[1].contains(&hash) && self.seen[0].insert(hash)
    }
}

/// The parts of a message that follow from its labels, as JSON.
struct StreamParts {
    level: Value,
    source: Value,
    /// `None` for `/ws/logs`.
    metadata: Option<String>,
    hash: u64,
}

impl StreamParts {
    fn new(labels: &BTreeMap<String, String>, is_plain: bool) -> Self {
        let get = |name: &str| labels.get(name).map(String::as_str);
        let level = Level::of_detected(get(level::LABEL).unwrap_or_default()).name();
        let others = labels.iter().filter(|(name, _)| ![level::LABEL, "filename"].contains(&name.as_str()));
        let mut metadata: serde_json::Map<_, _> = others.map(|(name, value)| (name.clone(), json!(value))).collect();
        let host = ["host", "hostname", "node_name"].into_iter().find_map(get);
        metadata.extend(host.map(|host| ("host".to_owned(), host.into())));
        metadata.extend(get("filename").map(|file| ("file".to_owned(), file.into())));
        metadata
            .extend(get("line").and_then(|line| line.parse::<u64>().ok()).map(|line| ("line".to_owned(), line.into())));
        let metadata = Value::from(metadata).to_string();
        Self {
            level: if is_plain { level.into() } else { level.to_uppercase().into() },
            source: source_of(get).into(),
            hash: xxh3_64_with_seed(metadata.as_bytes(), 0),
            metadata: Some(metadata).filter(|_| !is_plain),
        }
    }

    /// Appends a message without its closing brace.
    fn write(&self, text: &mut String, entry: &TailEntry) {
        let (Self { level, source, .. }, time) = (self, time_text(entry.timestamp));
        let message = serde_json::to_string(&entry.line).unwrap_or_default();
        // Writing to a `String` cannot fail.
        let _written = match &self.metadata {
            Some(metadata) => write!(
                text,
                r#"{{"type":"log","timestamp":"{time}","level":{level},"source":{source},"message":{message},"metadata":{metadata}"#
            ),
            None => write!(text, r#"{{"source":{source},"level":{level},"message":{message},"timestamp":"{time}""#),
        };
    }
}

#[cfg(test)]
mod tests {
    use tailwater_wire::frame::TailStream;

    use super::*;

    fn frame(lines: &[&str], token: &str) -> TailFrame {
        let entry = |line: &&str| TailEntry { line: (*line).to_owned(), ..TailEntry::default() };
        let streams = vec![TailStream { labels: BTreeMap::new(), entries: lines.iter().map(entry).collect() }];
        TailFrame { streams, resume: Some(token.to_owned()), ..TailFrame::default() }
    }

    /// The lines that a viewer gets after a token, each with its own token.
    fn receive(token: Token, frames: &[TailFrame]) -> Vec<(String, Token)> {
        let mut messages = Messages::new(Style { resume: true, ..Style::default() }, token);
        frames.iter().for_each(|frame| messages.add(frame.clone(), Timestamp(0), Timestamp(0)));
        let all = std::iter::from_fn(|| messages.pop()).map(|text| serde_json::from_slice::<Value>(&text).unwrap());
        all.map(|json| {
            (json["message"].as_str().unwrap().into(), Token::parse(json["resume"].as_str().unwrap()).unwrap())
        })
        .collect()
    }

    #[test]
    fn a_token_within_a_frame_continues_in_any_order() {
        let first = receive(Token::default(), &[frame(&["a"], "1"), frame(&["b", "c", "d", "e"], "2")]);
        let (after_c, after_e) = (first[2].1.clone(), &first[4].1);
        assert_eq!((after_c.tail.as_str(), after_e.tail.as_str(), after_e.skips.len()), ("1", "2", 0));
        let second = receive(after_c, &[frame(&["d", "b"], "x"), frame(&["c", "e", "d"], "y")]);
        assert_eq!(second.iter().map(|(line, _)| line.as_str()).collect::<Vec<_>>(), ["d", "e"]);
        let third = receive(second[0].1.clone(), &[frame(&["c", "e"], "y")]);
        assert_eq!((third.len(), third[0].0.as_str(), third[0].1.received.volume), (1, "e", (5, 5)));
    }
}
