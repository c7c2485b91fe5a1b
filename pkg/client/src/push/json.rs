//! Bodies in JSON: `{"streams":[{"stream":{LABELS},"values":[["NANOSECONDS","LINE"]]}]}`.

use std::collections::BTreeMap;
use std::io::Write as _;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use tailwater_model::{Labels, Timestamp};

const CANNOT_FAIL: &str = "text is written to memory";

#[derive(Default)]
pub(super) struct JsonBuilder {
    /// The text of each stream, up to its last value.
    streams: Vec<Vec<u8>>,
}

impl JsonBuilder {
    pub(super) fn add_stream(&mut self, labels: &Labels) -> usize {
        let labels: BTreeMap<_, _> = labels.iter().collect();
        let mut out = br#"{"stream":"#.to_vec();
        serde_json::to_writer(&mut out, &labels).expect(CANNOT_FAIL);
        out.extend_from_slice(br#","values":["#);

        self.streams.push(out);
        self.streams.len() - 1
    }

    pub(super) fn add_entry(&mut self, stream: usize, time: Timestamp, line: &[u8]) {
        let out = &mut self.streams[stream];
        if out.ends_with(b"]") {
            out.push(b',');
        }

        write!(out, r#"["{}","#, time.nanos()).expect(CANNOT_FAIL);
        serde_json::to_writer(&mut *out, &String::from_utf8_lossy(line)).expect(CANNOT_FAIL);
        out.push(b']');
    }

    pub(super) fn finish(&mut self) -> Bytes {
        let mut out = br#"{"streams":["#.to_vec();
        out.reserve(self.streams.iter().map(|stream| stream.len() + b"]},".len()).sum::<usize>() + b"]}".len());

        for (index, stream) in self.streams.drain(..).enumerate() {
            if index > 0 {
                out.push(b',');
            }
            out.extend_from_slice(&stream);
            out.extend_from_slice(b"]}");
        }
        out.extend_from_slice(b"]}");
        out.into()
    }
}

#[derive(Default, Deserialize, Serialize)]
struct Push {
    streams: Vec<Stream>,
}

#[derive(Deserialize, Serialize)]
struct Stream {
    stream: BTreeMap<String, String>,
    values: Vec<[String; 2]>,
}

/// Encodes the first `middle` entries of a body, and the others.
pub(super) fn split(body: &[u8], middle: usize) -> Option<[Bytes; 2]> {
    let push: Push = serde_json::from_slice(body).ok()?;

    let mut first = Push::default();
    let mut second = Push::default();
    let mut missing = middle;
    for Stream { stream, mut values } in push.streams {
        let late = values.split_off(missing.min(values.len()));
        missing -= values.len();
        if !values.is_empty() {
            first.streams.push(Stream { stream: stream.clone(), values });
        }
        if !late.is_empty() {
            second.streams.push(Stream { stream, values: late });
        }
    }

    Some([serde_json::to_vec(&first).ok()?.into(), serde_json::to_vec(&second).ok()?.into()])
}
