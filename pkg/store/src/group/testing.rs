//! Random logs for tests: a few formats each, whose fields have a kind of value, with odd values
//! and broken lines among them.

use bytes::Bytes;
use fastrand::Rng;
use tailwater_model::{Labels, LogId, Seq, Timestamp};

use crate::block::{BlockOptions, BlockVersion, BlockWriter, Entry};
use crate::entries::EntryPosition;

pub(crate) const LOG: LogId = LogId::from_u128(7);

/// Time of the first entry: a whole second.
pub(crate) const START: i64 = 1_767_225_600_000_000_000;

/// Names of fields. Some are also labels or metadata, or become equal when they are sanitized.
pub(crate) const KEYS: [&str; 12] =
    ["a", "b", "n", "t", "id", "level", "app", "app_extracted", "o_a", "o.a", "msg", "__error__"];

const WORDS: [&str; 10] = ["GET", "info", "error", "WARN", "cart", "x", "200", "-", "true", "10.0.0.1"];

const ODD_VALUES: [&[u8]; 32] = [
    b"",
    b" ",
    b"a b",
    b"a=1",
    b"x n=5 y",
    b"\\/p\\/q",
    b"\\u0041",
    b"\\ud800",
    b"\\udb80\\udc00",
    b"\\q",
    b"\\\"",
    b"\\\\",
    b"\"",
    b"`",
    b"\xff",
    b"\xc3\xa9",
    b"\xef\xbf\xbd",
    b"\xf3\xb0\x80\x80",
    b"n\xc2\xa0=7",
    b"007",
    b"-0",
    b"1e3",
    b"1.50",
    b"NaN",
    b"9007199254740993",
    b"99999999999999999999",
    b"5\r",
    b"{",
    b"]",
    b"a\nb",
    b"null",
    b"25:00:00",
];

/// Entry of a generated log.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct TestEntry {
    pub(crate) labels: Labels,
    pub(crate) timestamp: i64,
    pub(crate) position: EntryPosition,
    pub(crate) line: Vec<u8>,
    pub(crate) metadata: Vec<(String, String)>,
}

#[derive(Clone, Copy)]
enum Syntax {
    Json,
    Logfmt,
    Access,
    Words,
}

struct Field {
    key: &'static str,
    kind: u8,
    is_quoted: bool,
    is_optional: bool,
    /// Percentage of odd values.
    odd: u8,
}

struct Format {
    syntax: Syntax,
    fields: Vec<Field>,
    metadata: Vec<Field>,
    has_blanks: bool,
    end: &'static str,
}

pub(crate) fn pick<T: Copy>(rng: &mut Rng, all: &[T]) -> T {
    all[rng.usize(..all.len())]
}

impl Field {
    fn new(rng: &mut Rng, keys: &[&'static str]) -> Self {
        Self {
            key: pick(rng, keys),
            kind: rng.u8(..16),
            is_quoted: rng.bool(),
            is_optional: rng.u8(..5) == 0,
            odd: pick(rng, &[0, 0, 0, 3, 50]),
        }
    }

    fn value(&self, rng: &mut Rng, timestamp: i64) -> Vec<u8> {
        if rng.u8(..100) < self.odd {
            return pick(rng, &ODD_VALUES).to_vec();
        }
        let seconds = timestamp / 1_000_000_000 % 86_400;
        let text = match self.kind {
            0 | 1 => pick(rng, &WORDS).to_owned(),
            2 => rng.u32(..1000).to_string(),
            3 => format!("{}", f64::from(rng.i32(-5000..5000)) / 100.0),
            4 => format!("{}ms", rng.u32(..900)),
            5 => format!("{:016x}", rng.u64(..)),
            6 => format!("req-{:09X}", rng.u64(..40) * 0x1234_5abc),
            7 => format!("{:08x}-e89b-12d3-a456-{:012x}", rng.u32(..), rng.u64(..1 << 48)),
            8 => format!(
                "2026-01-01T{:02}:{:02}:{:02}.{:03}Z",
                seconds / 3600,
                seconds / 60 % 60,
                seconds % 60,
                timestamp / 1_000_000 % 1000
            ),
            9 => (timestamp / 1_000_000).to_string(),
            10 => format!("10.0.{}.{}", rng.u8(..3), rng.u8(..)),
            11 => format!("/{}/{:04}", pick(rng, &WORDS[3..6]), rng.u32(..20_000)),
            12 => format!("{} took {} of {}", pick(rng, &WORDS), rng.u8(..), rng.u8(..)),
            // A dictionary that is too large for the header.
            13 | 14 => format!("{}{}", pick(rng, &WORDS[..5]), "/x-y".repeat(40)),
            _ => (0..rng.usize(1..9)).map(|_| rng.lowercase()).collect(),
        };
        text.into_bytes()
    }
}

impl Format {
    fn new(rng: &mut Rng) -> Self {
        let metadata_keys = ["id", "level", "detected_level", "severity_number", "a", "app"];
        Self {
            syntax: pick(
                rng,
                &[Syntax::Json, Syntax::Json, Syntax::Logfmt, Syntax::Logfmt, Syntax::Access, Syntax::Words],
            ),
            fields: (0..rng.usize(1..7)).map(|_| Field::new(rng, &KEYS[..rng.clone().usize(4..=KEYS.len())])).collect(),
            metadata: (0..pick(rng, &[0, 0, 1, 2])).map(|_| Field::new(rng, &metadata_keys)).collect(),
            has_blanks: rng.bool(),
            end: pick(rng, &["", "", "", "\r", " ", "\n\tat a.b(C:1)"]),
        }
    }

    fn line(&self, rng: &mut Rng, timestamp: i64) -> Vec<u8> {
        let blank = if self.has_blanks { " " } else { "" };
        let mut items = Vec::new();
        for (number, field) in self.fields.iter().enumerate() {
            if field.is_optional && rng.bool() {
                continue;
            }
            let key = field.key;
            let is_number = matches!(field.kind, 2 | 3 | 9);
            let quote = if field.is_quoted || (matches!(self.syntax, Syntax::Json) && !is_number) { "\"" } else { "" };
            let [before, after] = match (self.syntax, number) {
                (Syntax::Json, 2) => [format!(r#""o":{{"{key}":{blank}{quote}"#), format!("{quote}}}")],
                (Syntax::Json, 4) => [format!(r#""{key}":[{quote}"#), format!("{quote},1]")],
                (Syntax::Json, _) => [format!(r#""{key}":{blank}{quote}"#), quote.to_owned()],
                (Syntax::Logfmt, _) => [format!("{key}={quote}"), quote.to_owned()],
                (Syntax::Access, 1) => ["- [".to_owned(), "]".to_owned()],
                (Syntax::Access, 2) => ["\"GET ".to_owned(), " HTTP/1.1\"".to_owned()],
                (Syntax::Access | Syntax::Words, _) => [quote.to_owned(), quote.to_owned()],
            };
            items.push([before.as_bytes(), &field.value(rng, timestamp), after.as_bytes()].concat());
        }

        let mut line = match self.syntax {
            Syntax::Json => [b"{", &items.join(format!(",{blank}").as_bytes())[..], b"}"].concat(),
            _ => items.join(&b' '),
        };
        line.extend(self.end.bytes());
        if rng.u8(..50) == 0 {
            line.truncate(rng.usize(..=line.len()));
        }
        line
    }

    fn metadata(&self, rng: &mut Rng, timestamp: i64) -> Vec<(String, String)> {
        let pair =
            |field: &Field| (field.key.to_owned(), String::from_utf8_lossy(&field.value(rng, timestamp)).into_owned());
        self.metadata.iter().map(pair).filter(|(_, value)| !value.is_empty()).collect()
    }
}

/// Returns entries in the order of their log. No two are equal.
pub(crate) fn entries(rng: &mut Rng) -> Vec<TestEntry> {
    let streams: [&[(&str, &str)]; 4] = [
        &[("app", "a")],
        &[("app", "b"), ("service_name", "s")],
        &[("app", "c"), ("service_name", "s")],
        &[("app", "a"), ("level", "Warning"), ("n", "12")],
    ];
    let streams =
        streams.map(|pairs| Labels::from_pairs(pairs.iter().map(|(n, v)| ((*n).into(), (*v).into())).collect()));
    let streams = &streams[..rng.usize(1..=4)];
    let formats: Vec<Format> = (0..rng.usize(1..4)).map(|_| Format::new(rng)).collect();
    let unit = pick(rng, &[1, 1_000_000, 100_000_000]);

    let mut timestamp = START;
    let entry = |number: u32| {
        timestamp += rng.i64(1..=400_000_000 / unit) * unit;
        let format = &formats[rng.usize(..formats.len())];
        let seq = u64::from(number / 7 + 1);
        TestEntry {
            labels: streams[rng.usize(..streams.len())].clone(),
            timestamp,
            position: EntryPosition {
                seq: Seq::new(seq),
                index: number % 7,
                accepted_at: Timestamp(START + seq.cast_signed()),
            },
            line: format.line(rng, timestamp),
            metadata: format.metadata(rng, timestamp),
        }
    };
    (0..150).map(entry).collect()
}

/// Returns options for blocks of version 2 with groups of any size.
pub(crate) fn options(rng: &mut Rng) -> BlockOptions {
    let group_rows = pick(rng, &[20, 1000, 1000]);
    BlockOptions {
        version: BlockVersion::V2,
        group_rows,
        stripe_bytes: pick(rng, &[10_000, 1 << 20]),
        ..BlockOptions::default()
    }
}

/// Returns the block of some entries.
pub(crate) fn block(entries: &[TestEntry], options: BlockOptions) -> Bytes {
    let mut sorted: Vec<&TestEntry> = entries.iter().collect();
    sorted.sort();

    let mut writer = BlockWriter::new(options);
    for stream in sorted.chunk_by(|a, b| a.labels == b.labels) {
        writer.stream(&stream[0].labels, LOG);
        for entry in stream {
            let metadata: Vec<_> = entry.metadata.iter().map(|(name, value)| (name.as_str(), value.as_str())).collect();
            writer.entry(&Entry {
                timestamp: entry.timestamp,
                line: &entry.line,
                metadata: &metadata,
                position: entry.position,
            });
        }
    }
    writer.finish().unwrap().parts.concat().into()
}
