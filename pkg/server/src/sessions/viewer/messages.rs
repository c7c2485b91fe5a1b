//! Turns the frames of a tail into the messages of a session or of `/ws/logs`.
//!
//! Invariant: with `resume`, every frame that has lines ends with a token that covers exactly the
//! lines sent so far. Within a frame of the tail, that is its previous token and the hashes of the
//! lines since.

use std::collections::{BTreeMap, HashSet, VecDeque};
use std::fmt::Write as _;

use bytes::Bytes;
use serde_json::{Value, json};
use tailwater_meaning::level;
use tailwater_model::Timestamp;
use tailwater_sessions::{Volume, level_of, source_of};
use tailwater_wire::frame::{Notice, TailEntry, TailFrame};
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::token::{MAX_SKIPS, Token};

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

/// The presence of a resume token in a frame, if the client has asked for tokens.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Resume {
    WithToken,
    WithoutToken,
}

/// The frames that wait for one client.
pub(super) struct Messages {
    style: Style,
    frames: VecDeque<Bytes>,
    /// Number of frames that have been queued.
    pub(super) queued: u64,
    /// The position after the queued frames.
    pub(super) token: Token,
    /// Hashes of the latest lines. A retry that another member has stored comes twice in a tail.
    seen: HashSet<u64>,
    /// The content of `seen` when it was last full.
    seen_before: HashSet<u64>,
}

pub(super) fn time_text(time: Timestamp) -> String {
    format!("{:.3}", jiff::Timestamp::from_nanosecond(time.nanos().into()).unwrap_or_default())
}

impl Messages {
    pub(super) fn new(style: Style, token: Token) -> Self {
        Self { style, frames: VecDeque::new(), queued: 0, token, seen: HashSet::new(), seen_before: HashSet::new() }
    }

    pub(super) fn pop(&mut self) -> Option<Bytes> {
        self.frames.pop_front()
    }

    /// Queues a frame. `text` has its messages, without the last closing brace.
    fn push(&mut self, mut text: String, resume: Resume) {
        if resume == Resume::WithToken && self.style.resume {
            text.extend([r#","resume":""#, &self.token.encode(), "\""]);
        }
        text.push('}');

        let frame = if self.style.batch { format!("[{text}]") } else { text };
        self.frames.push_back(frame.into());
        self.queued += 1;
    }

    /// Queues a control message that every viewer of a session gets.
    pub(super) fn control(&mut self, event: &str, fields: &[(&str, Value)]) {
        if self.style.is_plain && !self.style.all_events {
            return;
        }

        let mut text = format!(r#"{{"type":"control","event":"{event}""#);
        text.extend(fields.iter().map(|(name, value)| format!(r#","{name}":{value}"#)));

        let moves_token = matches!(event, "lines_missing" | "filter_changed");
        self.push(text, if moves_token { Resume::WithToken } else { Resume::WithoutToken });
    }

    /// Queues a control message for `events=all`.
    pub(super) fn optional(&mut self, event: &str, fields: &[(&str, Value)]) {
        if self.style.all_events {
            self.control(event, fields);
        }
    }

    /// Reports lost lines. A `count` of 0 is unknown.
    pub(super) fn missing(&mut self, reason: &str, count: u64, from: &str, to: &str) {
        if self.style.is_plain && !self.style.all_events {
            let claim = if count > 0 { format!("{count} lines are") } else { "lines may be".to_owned() };
            let message = json!(format!("[tailwater] {claim} missing here: {reason}"));
            let text = format!(r#"{{"source":"tailwater","level":"warn","message":{message},"timestamp":"{to}""#);
            self.push(text, Resume::WithToken);
            return;
        }

        let mut fields = Vec::new();
        if count > 0 {
            fields.push(("count", count.into()));
        }
        fields.extend([("from", from.into()), ("to", to.into()), ("reason", reason.into())]);
        self.control("lines_missing", &fields);
    }

    /// Queues the content of a tail's frame. `since` is a time before all lines that it may lack.
    pub(super) fn add(&mut self, frame: TailFrame, since: Timestamp, now: Timestamp) {
        for dropped in &frame.dropped {
            let labels = &dropped.labels;
            // For a trimmed range, only the number of all its lines is known, matching or not.
            let count = match labels.get("dropped_lines") {
                Some(count) if !labels.contains_key("log") => count.parse().unwrap_or(0),
                _ => 0,
            };
            let reason = labels.get("reason").map_or("log_trimmed", String::as_str);
            self.missing(reason, count, &time_text(since), &time_text(now));
        }
        if frame.resumed == Some(false) && frame.dropped.is_empty() {
            self.missing("history_incomplete", 0, &time_text(since), &time_text(now));
        }

        for notice in &frame.notices {
            let (event, log, member) = match notice {
                Notice::Away { what, member, .. } => ("log_away", what, member),
                Notice::Back { what, member } => ("log_back", what, member),
                Notice::Draining { .. } | Notice::NoToken { .. } => continue,
            };

            let mut fields = vec![("log", log.as_str().into())];
            if let Some(member) = member {
                fields.push(("member", member.as_str().into()));
            }
            self.optional(event, &fields);
        }

        self.add_lines(frame);
    }

    fn add_lines(&mut self, frame: TailFrame) {
        let mut text = String::new();
        // The lines that the token of this frame covers.
        let mut hashes = HashSet::new();

        for stream in &frame.streams {
            let parts = StreamParts::new(&stream.labels, self.style.is_plain);
            for entry in &stream.entries {
                let hash = xxh3_64_with_seed(entry.line.as_bytes(), parts.hash ^ entry.timestamp.nanos() as u64);
                if self.style.resume || !self.token.skips.is_empty() {
                    hashes.insert(hash);
                }
                if !self.is_new(hash) {
                    continue;
                }

                // A message waits for the next one, because the last gets the token of the frame.
                if !text.is_empty() {
                    if self.style.batch {
                        text.push_str("},");
                    } else {
                        self.push(std::mem::take(&mut text), Resume::WithToken);
                    }
                }
                parts.write(&mut text, entry);

                let volume = &mut self.token.received.volume;
                *volume = volume.saturating_add(Volume { lines: 1, bytes: entry.line.len() as u64 });
                if self.style.resume {
                    self.token.skips.push(hash);
                }
            }
        }

        if let Some(tail) = frame.resume {
            self.token.tail = tail;
            self.token.skips.retain(|hash| !hashes.contains(hash));
        }
        self.token.skips.drain(..self.token.skips.len().saturating_sub(MAX_SKIPS));

        if !text.is_empty() {
            self.push(text, Resume::WithToken);
        }
    }

    fn is_new(&mut self, hash: u64) -> bool {
        if self.style.is_plain {
            return true;
        }

        if self.seen.len() >= REMEMBERED_LINES {
            std::mem::swap(&mut self.seen, &mut self.seen_before);
            self.seen.clear();
        }

        if self.token.skips.contains(&hash) || self.seen_before.contains(&hash) {
            return false;
        }
        self.seen.insert(hash)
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
        let level = level_of(get(level::LABEL).unwrap_or_default()).name();

        let others = labels.iter().filter(|(name, _)| ![level::LABEL, "filename"].contains(&name.as_str()));
        let mut metadata: serde_json::Map<_, _> = others.map(|(name, value)| (name.clone(), json!(value))).collect();
        if let Some(host) = ["host", "hostname", "node_name"].into_iter().find_map(get) {
            metadata.insert("host".to_owned(), host.into());
        }
        if let Some(file) = get("filename") {
            metadata.insert("file".to_owned(), file.into());
        }
        if let Some(line) = get("line").and_then(|line| line.parse::<u64>().ok()) {
            metadata.insert("line".to_owned(), line.into());
        }
        let metadata = Value::from(metadata).to_string();

        Self {
            level: if is_plain { level.into() } else { level.to_uppercase().into() },
            source: source_of(get).into(),
            hash: xxh3_64_with_seed(metadata.as_bytes(), 0),
            metadata: if is_plain { None } else { Some(metadata) },
        }
    }

    /// Appends a message without its closing brace.
    fn write(&self, text: &mut String, entry: &TailEntry) {
        let Self { level, source, .. } = self;
        let time = time_text(entry.timestamp);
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
        for frame in frames {
            messages.add(frame.clone(), Timestamp(0), Timestamp(0));
        }

        let mut lines = Vec::new();
        while let Some(text) = messages.pop() {
            let json: Value = serde_json::from_slice(&text).unwrap();
            let token = Token::parse(json["resume"].as_str().unwrap()).unwrap();
            lines.push((json["message"].as_str().unwrap().to_owned(), token));
        }
        lines
    }

    #[test]
    fn a_token_within_a_frame_continues_in_any_order() {
        let first = receive(Token::default(), &[frame(&["a"], "1"), frame(&["b", "c", "d", "e"], "2")]);
        let after_c = first[2].1.clone();
        let after_e = &first[4].1;
        assert_eq!((after_c.tail.as_str(), after_e.tail.as_str(), after_e.skips.len()), ("1", "2", 0));

        let second = receive(after_c, &[frame(&["d", "b"], "x"), frame(&["c", "e", "d"], "y")]);
        assert_eq!(second.iter().map(|(line, _)| line.as_str()).collect::<Vec<_>>(), ["d", "e"]);

        let third = receive(second[0].1.clone(), &[frame(&["c", "e"], "y")]);
        assert_eq!(third.len(), 1);
        assert_eq!(third[0].0, "e");
        assert_eq!(third[0].1.received.volume, Volume { lines: 5, bytes: 5 });
    }

    #[test]
    fn batch_is_one_frame_without_repeated_lines() {
        let mut messages = Messages::new(Style { batch: true, resume: true, ..Style::default() }, Token::default());
        messages.add(frame(&["a", "b", "a"], "1"), Timestamp(0), Timestamp(0));

        let batch: Vec<Value> = serde_json::from_slice(&messages.pop().unwrap()).unwrap();
        assert_eq!(batch.iter().map(|line| &line["message"]).collect::<Vec<_>>(), ["a", "b"]);
        assert!(batch[0]["resume"].is_null() && batch[1]["resume"].is_string());
        assert_eq!(messages.pop(), None);
    }

    #[test]
    fn plain_clients_get_losses_as_lines() {
        let mut messages = Messages::new(Style { is_plain: true, ..Style::default() }, Token::default());
        messages.add(TailFrame { resumed: Some(false), ..TailFrame::default() }, Timestamp(0), Timestamp(0));

        let line: Value = serde_json::from_slice(&messages.pop().unwrap()).unwrap();
        assert_eq!(line["message"], "[tailwater] lines may be missing here: history_incomplete");
    }
}
