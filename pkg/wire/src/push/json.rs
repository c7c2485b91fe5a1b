//! Decoder for JSON pushes: one pass, without an allocation per line.
//!
//! Invariants:
//! * Both of Loki's forms are read, and may be mixed: `stream` with `values`, and the older
//!   `labels` with `entries`. Keys are case-insensitive.
//! * Invalid JSON refuses the push. Valid JSON of the wrong form costs only the entry or stream
//!   that has it, and is reported.

use super::encode::PushBuilder;
use super::{DecodedPush, Flaw, PushEndpoint, PushReport};
use crate::Error;
use crate::json_reader::{JsonError, JsonReader, JsonStr, unexpected, without_bom};
use crate::sniff::{self, BodyKind};

// Loki's texts, which name the type that its parser expected.
const STRING: Option<&str> = Some("Value is string, but can't find closing '\"' symbol");
const OBJECT: Option<&str> = Some("Value looks like object, but can't find closing '}' symbol");
const NUMBER: Option<&str> = Some("Value looks like Number/Boolean/None, but can't find its end: ',' or '}' symbol");
const LIST: Option<&str> = Some("Malformed JSON error");

const TIMESTAMP_FORM: &str =
    r#"The timestamp must be a string of nanoseconds since 1970, such as "1700000000000000000""#;
const ENTRY_FORM: &str = r#"Entries must be a list of lists: "values":[["NANOSECONDS","LINE"]]"#;
const INVALID_STRING: JsonError =
    JsonError::Value(None, "A string has a control character or a backslash that is not escaped as JSON requires");

/// Most bytes of a label text in an error.
const MAX_QUOTED_BYTES: usize = 300;

/// Decodes a body. The endpoint determines only the texts of errors.
pub(super) fn decode(endpoint: PushEndpoint, body: &[u8]) -> Result<DecodedPush, Error> {
    if body.is_empty() {
        return Err(Error::malformed("EOF"));
    }
    let (root, path) = match endpoint {
        PushEndpoint::V1 => ("loghttp.PushRequest.", "loghttp.PushRequest.Streams: []loghttp.LogProtoStream: "),
        PushEndpoint::Legacy => ("logproto.PushRequest.", "logproto.PushRequest.Streams: []logproto.Stream: "),
    };
    let mut decoder = JsonPushDecoder {
        reader: JsonReader::new(without_bom(body)),
        path,
        push: PushBuilder::with_capacity(body.len()),
        report: PushReport::default(),
        scratch: Vec::new(),
        pairs: Vec::new(),
        labels: Vec::new(),
    };
    if !decoder.read_document(root)? {
        return Err(Error::NoStreams(
            sniff::hint(body, Some(BodyKind::LokiJson))
                .unwrap_or_else(|| "\"streams\" must be a key of the outermost object".into())
                .into(),
        ));
    }
    // Some senders concatenate pushes.
    while decoder.reader.peek() == b'{' {
        let is_push = decoder.read_document(root)?;
        decoder.report.add(Flaw::IgnoredData, (!is_push).into());
    }
    let JsonPushDecoder { reader, push, mut report, .. } = decoder;
    report.add(Flaw::IgnoredData, (reader.pos < reader.buf.len()).into());
    report.add(Flaw::UnpairedSurrogate, reader.unpaired_surrogates);
    Ok(report.finish(push.finish()))
}

struct JsonPushDecoder<'a> {
    reader: JsonReader<'a>,
    /// Start of the errors within a stream.
    path: &'static str,
    push: PushBuilder,
    report: PushReport,
    /// Content of strings with escapes.
    scratch: Vec<u8>,
    pairs: Vec<(JsonStr, JsonStr)>,
    /// Label text of the current stream.
    labels: Vec<u8>,
}

impl JsonPushDecoder<'_> {
    /// Reads `{"streams":[…]}`. Returns false for an object that has only other keys.
    fn read_document(&mut self, root: &str) -> Result<bool, Error> {
        let result = match self.reader.next_token() {
            b'{' => return self.read_envelope().map_err(|error| self.reader.locate(root, error)),
            b'n' => self.reader.read_literal("ull").map(|()| true),
            c => Err(unexpected("readObjectStart", "expect { or n, but found ", c)),
        };
        result.map_err(|error| self.reader.locate("", error))
    }

    fn read_envelope(&mut self) -> Result<bool, JsonError> {
        let mut more = self.reader.first_member()?;
        let mut is_push = !more;
        while more {
            if self.read_key(&["streams"])?.is_some() {
                is_push = true;
                let not_a_list = |c| unexpected("decode slice", "expect [ or n, but found ", c);
                let streams = self.read_list(Flaw::MalformedStream, not_a_list, Self::read_stream);
                streams.map_err(|error| self.reader.locate(self.path, error))?;
            } else {
                self.reader.skip()?;
            }
            more = self.reader.next_member()?;
        }
        Ok(is_push)
    }

    /// Reads a key. Returns the known one that it equals in any letter case.
    fn read_key(&mut self, known: &[&'static str]) -> Result<Option<&'static str>, JsonError> {
        let key = self.reader.read_key(&mut self.scratch)?.bytes(self.reader.buf, &self.scratch);
        Ok(known.iter().copied().find(|known| known.as_bytes().eq_ignore_ascii_case(key)))
    }

    /// Reads a list or `null`. Elements of the wrong form are skipped and reported as `flaw`.
    fn read_list(
        &mut self,
        flaw: Flaw,
        not_a_list: fn(u8) -> JsonError,
        read_element: impl Fn(&mut Self) -> Result<(), JsonError>,
    ) -> Result<(), JsonError> {
        match self.reader.next_token() {
            b'[' => {}
            b'n' => return self.reader.read_literal("ull"),
            c => return Err(not_a_list(c)),
        }
        let mut more = self.reader.first_element();
        while more {
            let start = self.reader.pos;
            match read_element(self) {
                Err(error @ JsonError::Value(..)) => {
                    self.refuse(flaw, error);
                    self.reader.pos = start;
                    self.reader.skip()?;
                }
                result => result?,
            }
            more = self.reader.next_element()?;
        }
        Ok(())
    }

    fn refuse(&mut self, flaw: Flaw, error: JsonError) {
        self.report.refuse(flaw, || self.reader.locate(self.path, error).to_string());
    }

    fn read_stream(&mut self) -> Result<(), JsonError> {
        if self.reader.next_token() != b'{' {
            return Err(JsonError::Value(OBJECT, r#"A stream must be an object with "stream" and "values""#));
        }
        self.push.begin_stream();
        self.labels.clear();
        let (mut has_entries, mut unknown_keys) = (false, 0);
        let mut more = self.reader.first_member()?;
        while more {
            match self.read_key(&["stream", "labels", "values", "entries"])? {
                Some("labels") if !self.labels.is_empty() || self.reader.peek() == b'n' => self.reader.skip()?,
                Some("labels") if self.reader.peek() == b'"' => {
                    let text = self.reader.read_text(&mut self.scratch)?;
                    self.labels.extend_from_slice(text.bytes(self.reader.buf, &self.scratch));
                }
                Some("stream" | "labels") => self.read_labels()?,
                Some(_) => {
                    has_entries = true;
                    self.read_list(Flaw::MalformedEntry, |_| JsonError::Value(LIST, ENTRY_FORM), Self::read_entry)?;
                }
                None => {
                    unknown_keys += 1;
                    self.reader.skip()?;
                }
            }
            more = self.reader.next_member()?;
        }
        if self.labels.is_empty() {
            // The labels may be under a misspelled key.
            self.report.add(Flaw::IgnoredData, unknown_keys);
            self.labels.extend_from_slice(b"{}");
        }
        if has_entries {
            return Ok(self.push.end_stream(&self.labels)?);
        }
        self.report.refuse(Flaw::MalformedStream, || {
            let labels = String::from_utf8_lossy(&self.labels[..self.labels.len().min(MAX_QUOTED_BYTES)]);
            format!(r#"stream '{labels}' has neither "values" nor "entries". {ENTRY_FORM}"#)
        });
        Ok(())
    }

    /// Reads the labels of a stream and converts them to label text: sorted, the last of repeated
    /// names. Names are validated when that text is parsed.
    fn read_labels(&mut self) -> Result<(), JsonError> {
        if self.reader.next_token() != b'{' {
            return Err(JsonError::Value(OBJECT, r#"The labels must be an object: "stream":{"app":"NAME"}"#));
        }
        self.pairs.clear();
        self.read_pairs()?;
        let bytes = |text: &JsonStr| text.bytes(self.reader.buf, &self.scratch);
        self.pairs.sort_by(|a, b| bytes(&a.0).cmp(bytes(&b.0)));
        let unique = self.pairs.chunk_by(|a, b| bytes(&a.0) == bytes(&b.0)).filter_map(<[_]>::last);
        self.labels.clear();
        let replaced = crate::labels::write(&mut self.labels, unique.map(|(name, value)| (bytes(name), bytes(value))));
        self.report.add(Flaw::InvalidUtf8, replaced);
        Ok(())
    }

    /// Reads an object after its opening brace. Values that are not strings are taken as their JSON
    /// text. Returns their number.
    fn read_pairs(&mut self) -> Result<u64, JsonError> {
        let mut converted = 0;
        let mut more = self.reader.first_member()?;
        while more {
            let name = self.reader.read_key(&mut self.scratch)?;
            converted += u64::from(self.reader.peek() != b'"');
            self.pairs.push((name, self.reader.read_text(&mut self.scratch)?));
            more = self.reader.next_member()?;
        }
        Ok(converted)
    }

    #[inline]
    fn read_entry(&mut self) -> Result<(), JsonError> {
        self.scratch.clear();
        self.pairs.clear();
        self.reader.invalid_string = false;
        let (timestamp, line) = match self.reader.next_token() {
            b'[' => self.read_entry_list()?,
            b'{' => self.read_entry_object()?,
            _ => return Err(JsonError::Value(LIST, ENTRY_FORM)),
        };
        if self.reader.invalid_string {
            return Err(INVALID_STRING);
        }
        let bytes = |text: &JsonStr| text.bytes(self.reader.buf, &self.scratch);
        let line = line.as_ref().map_or(&[][..], bytes);
        Ok(self.push.add_entry(timestamp, line, self.pairs.iter().map(|(n, v)| (bytes(n), bytes(v))))?)
    }

    /// Reads `["NANOSECONDS","LINE",{…}]` after the bracket.
    #[inline]
    fn read_entry_list(&mut self) -> Result<(i64, Option<JsonStr>), JsonError> {
        let digits = self.read_string(TIMESTAMP_FORM)?.bytes(self.reader.buf, &self.scratch);
        let digits = std::str::from_utf8(digits).ok().filter(|digits| !digits.starts_with('+'));
        let timestamp =
            digits.and_then(|digits| digits.parse().ok()).ok_or(JsonError::Value(NUMBER, TIMESTAMP_FORM))?;
        let (mut line, mut index) = (None, 1);
        while self.reader.next_element()? {
            match index {
                1 => line = Some(self.read_line()?),
                2 => self.read_metadata()?,
                _ => {
                    self.report.add(Flaw::IgnoredData, 1);
                    self.reader.skip()?;
                }
            }
            index += 1;
        }
        Ok((timestamp, line))
    }

    /// Reads `{"ts":"RFC 3339","line":"LINE","structuredMetadata":{…}}` after the brace.
    fn read_entry_object(&mut self) -> Result<(i64, Option<JsonStr>), JsonError> {
        const TS_FORM: &str = r#""ts" must be a string in RFC 3339, such as "2024-01-31T12:00:00.5Z""#;
        let (mut timestamp, mut line, mut has_unknown_keys) = (None, None, false);
        let mut more = self.reader.first_member()?;
        while more {
            match self.read_key(&["ts", "line", "structuredMetadata"])? {
                _ if self.reader.peek() == b'n' => self.reader.skip()?,
                Some("ts") => {
                    let text = self.read_string(TS_FORM)?.bytes(self.reader.buf, &self.scratch);
                    timestamp = Some(parse_rfc3339(text).ok_or(JsonError::Value(None, TS_FORM))?);
                }
                Some("line") => line = Some(self.read_line()?),
                Some(_) => self.read_metadata()?,
                None => {
                    has_unknown_keys = true;
                    self.reader.skip()?;
                }
            }
            more = self.reader.next_member()?;
        }
        let timestamp =
            timestamp.ok_or(JsonError::Value(None, r#"The entry has no "ts", the key of its timestamp"#))?;
        if line.is_none() && has_unknown_keys {
            return Err(JsonError::Value(None, r#"The entry has no "line", the key of its text"#));
        }
        Ok((timestamp, line))
    }

    #[inline]
    fn read_line(&mut self) -> Result<JsonStr, JsonError> {
        self.read_string("The line must be a string; encode JSON as a string first")
    }

    /// Reads a string. `cause` is the error for other values.
    #[inline]
    fn read_string(&mut self, cause: &'static str) -> Result<JsonStr, JsonError> {
        if self.reader.next_token() != b'"' {
            return Err(JsonError::Value(STRING, cause));
        }
        self.reader.read_string(&mut self.scratch)
    }

    fn read_metadata(&mut self) -> Result<(), JsonError> {
        if self.reader.peek() != b'{' {
            let cause = r#"Structured metadata must be an object: {"NAME":"VALUE"}"#;
            self.refuse(Flaw::MalformedMetadata, JsonError::Value(OBJECT, cause));
            return self.reader.skip();
        }
        self.reader.pos += 1;
        let converted = self.read_pairs()?;
        self.report.add(Flaw::MetadataValue, converted);
        Ok(())
    }
}

fn parse_rfc3339(text: &[u8]) -> Option<i64> {
    let nanos = std::str::from_utf8(text).ok()?.parse::<jiff::Timestamp>().ok()?.as_nanosecond();
    Some(nanos.clamp(i64::MIN.into(), i64::MAX.into()) as i64)
}
