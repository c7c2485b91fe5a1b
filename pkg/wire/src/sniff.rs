//! Guesses at the format of a refused body, so that the error names the header or path that takes
//! it. A guess never decides what is stored.

use std::io::Read as _;

use memchr::memmem;

use crate::json_reader::without_bom;
use crate::protobuf::{BYTES, ProtobufReader};

/// Bytes at the start of a body that are examined.
const HEAD_BYTES: usize = 4096;

/// The format of a body.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum BodyKind {
    LokiJson,
    LokiSnappy,
    LokiUncompressed,
    OtlpJson,
    OtlpProtobuf,
    OtlpOtherSignal,
    OtherJson,
    Utf16,
    Text,
}

/// Returns a sentence about the body. `None` if it has an unknown format, or the one that it was
/// read as.
pub(crate) fn hint(body: &[u8], read_as: Option<BodyKind>) -> Option<String> {
    if body.starts_with(&[0x1f, 0x8b]) {
        let mut head = Vec::new();
        // The start of a damaged body is enough for a guess.
        let _complete = flate2::read::GzDecoder::new(body).take(HEAD_BYTES as u64).read_to_end(&mut head);
        let inner = guess(&head).filter(|kind| Some(*kind) != read_as).map(|kind| format!(". {}", advice(kind)));
        return Some(format!(
            "The body is compressed with gzip: add Content-Encoding: gzip{}",
            inner.unwrap_or_default()
        ));
    }
    guess(body).filter(|kind| Some(*kind) != read_as).map(advice)
}

/// Returns a sentence about a body that cannot be decompressed.
pub(crate) fn wrong_encoding(name: &str) -> String {
    format!("Content-Encoding is {name}, but the body is corrupt or not compressed that way")
}

fn guess(body: &[u8]) -> Option<BodyKind> {
    let head = without_bom(&body[..body.len().min(HEAD_BYTES)]);
    let has = |keys: &[&str]| keys.iter().any(|key| memmem::find(head, key.as_bytes()).is_some());
    let is_text = head.iter().all(|b| *b >= b' ' || b.is_ascii_whitespace() || *b == 0x1b);
    Some(match head.trim_ascii_start() {
        [] => return None,
        [0xff, 0xfe, ..] | [0xfe, 0xff, ..] | [b'{', 0, _, 0, ..] => BodyKind::Utf16,
        _ if !is_text => return guess_protobuf(body),
        [b'{', ..] if has(&["\"resourceLogs\"", "\"resource_logs\""]) => BodyKind::OtlpJson,
        [b'{', ..] if has(&["\"resourceSpans\"", "\"resourceMetrics\""]) => BodyKind::OtlpOtherSignal,
        [b'{', ..] if has(&["\"streams\""]) => BodyKind::LokiJson,
        [b'{' | b'[', ..] => BodyKind::OtherJson,
        _ => BodyKind::Text,
    })
}

/// Both protocols are a list in field 1. Its elements begin with a label text or with a resource.
fn guess_protobuf(body: &[u8]) -> Option<BodyKind> {
    let first_field = || {
        let mut reader = ProtobufReader::new(body);
        reader.read_key("").ok().filter(|key| *key == (1, BYTES))?;
        let mut element = reader.read_message().ok()?;
        element.read_key("").ok().filter(|(_, wire)| *wire == BYTES)?;
        body.get(element.read_bytes().ok()?.0 as usize).copied()
    };
    match first_field() {
        Some(b'{') => Some(BodyKind::LokiUncompressed),
        Some(_) => Some(BodyKind::OtlpProtobuf),
        // Snappy begins with a literal, in which the first label text is readable.
        None => body.iter().take(20).any(|b| *b == b'{').then_some(BodyKind::LokiSnappy),
    }
}

fn advice(kind: BodyKind) -> String {
    const LINES: &str = r#"send such lines with `tailwater push`, or as {"streams":[{"stream":{"app":"NAME"},"values":[["NANOSECONDS","LINE"]]}]} to /loki/api/v1/push with Content-Type: application/json"#;
    let (what, remedy) = match kind {
        BodyKind::LokiJson => {
            ("a Loki push in JSON", "send it to /loki/api/v1/push with Content-Type: application/json")
        }
        BodyKind::LokiSnappy => {
            ("a Loki push in protobuf", "send it to /loki/api/v1/push with Content-Type: application/x-protobuf")
        }
        BodyKind::LokiUncompressed => (
            "a Loki push in uncompressed protobuf",
            "compress it with snappy's block format and send it to /loki/api/v1/push",
        ),
        BodyKind::OtlpJson => ("OTLP in JSON", "send it to /otlp/v1/logs with Content-Type: application/json"),
        BodyKind::OtlpProtobuf => {
            ("OTLP in protobuf", "send it to /otlp/v1/logs with Content-Type: application/x-protobuf")
        }
        BodyKind::OtlpOtherSignal => ("OTLP traces or metrics", "this server stores only logs"),
        BodyKind::OtherJson => ("JSON lines or other JSON without \"streams\"", LINES),
        BodyKind::Utf16 => ("text in UTF-16", "send it as UTF-8"),
        BodyKind::Text => ("plain text", LINES),
    };
    format!("The body looks like {what}: {remedy}")
}
