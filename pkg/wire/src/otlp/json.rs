//! Decoder for OTLP in JSON. Keys are in lowerCamelCase or snake_case, 64-bit integers are numbers
//! or strings, IDs are in hexadecimal, `null` is an absent field, unknown keys are ignored.
//!
//! A value of the wrong type is kept as text: in its place if any value may stand there, otherwise
//! as an attribute `invalid_FIELD`.

use std::str::FromStr;

use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use bytes::Bytes;

use super::{MAX_RECORD_BYTES, MAX_VALUE_DEPTH, RecordWriter, check_record};
use crate::Error;
use crate::json_reader::{JsonError, JsonReader, unexpected, without_bom};
use crate::proto::opentelemetry::proto::common::v1::any_value::Value;
use crate::proto::opentelemetry::proto::common::v1::{
    AnyValue, ArrayValue, InstrumentationScope, KeyValue, KeyValueList,
};
use crate::proto::opentelemetry::proto::logs::v1::LogRecord;
use crate::push::Flaw;

/// Longer than all known keys.
const MAX_KEY_BYTES: usize = 32;

/// Decodes a request body: one document, or several as the Collector's file exporter writes them.
pub(super) fn decode(body: &Bytes, records: &mut RecordWriter<'_>) -> Result<(), Error> {
    let mut decoder = DocumentDecoder { body, reader: JsonReader::new(without_bom(body)), records };
    loop {
        decoder.document().map_err(|error| decoder.reader.locate("invalid OTLP JSON: ", error))?;
        if decoder.reader.peek() == 0 {
            break;
        }
    }
    let DocumentDecoder { reader, records, .. } = decoder;
    records.report.add(Flaw::UnpairedSurrogate, reader.unpaired_surrogates);
    records.report.add(Flaw::InvalidField, reader.invalid_string.into());
    Ok(())
}

struct DocumentDecoder<'a, 'w> {
    body: &'a Bytes,
    reader: JsonReader<'a>,
    records: &'a mut RecordWriter<'w>,
}

type Read<T> = Result<T, JsonError>;

impl DocumentDecoder<'_, '_> {
    fn document(&mut self) -> Read<()> {
        let (mut has_logs, mut has_others) = (false, false);
        self.object(|this, key| {
            if key != b"resourcelogs" {
                has_others = true;
                return this.reader.skip();
            }
            has_logs = true;
            this.list(Self::resource_logs)
        })?;
        if has_others && !has_logs {
            Err(Error::malformed(r#"the request has no "resourceLogs""#).into())
        } else {
            Ok(())
        }
    }

    fn resource_logs(&mut self) -> Read<()> {
        let attributes = self.header(b"resource")?.map(|resource| resource.attributes);
        self.records.begin_resource(attributes);
        self.children("scopeLogs", |this| {
            let scope = this.header(b"scope")?;
            this.records.begin_scope(scope);
            this.children("logRecords", |this| {
                let record = this.bounded(Self::record)?;
                Ok(this.records.add_record(record)?)
            })
        })?;
        Ok(self.records.end_resource()?)
    }

    /// Reads the resource or scope of the next object, which may follow the records. The reader
    /// stays before the object.
    fn header(&mut self, name: &[u8]) -> Read<Result<InstrumentationScope, Error>> {
        let (start, mut header) = (self.reader.pos, Ok(InstrumentationScope::default()));
        self.object(|this, key| {
            if key == name { this.bounded(Self::scope).map(|read| header = read) } else { this.reader.skip() }
        })?;
        self.reader.pos = start;
        Ok(header)
    }

    /// Reads the elements of the list `name` in the next object. Another list in its place is
    /// reported, because it probably has the records.
    fn children(&mut self, name: &str, mut child: impl FnMut(&mut Self) -> Read<()>) -> Read<()> {
        let (mut is_found, mut has_other_list) = (false, false);
        self.object(|this, key| {
            if key.eq_ignore_ascii_case(name.as_bytes()) {
                is_found = true;
                return this.list(&mut child);
            }
            has_other_list |= this.reader.peek() == b'[';
            this.reader.skip()
        })?;
        if has_other_list && !is_found {
            self.records
                .report
                .refuse(Flaw::MalformedEntry, || format!("a list with an unknown key stands where {name:?} belongs"));
        }
        Ok(())
    }

    /// Reads a resource, scope or record. The inner error refuses only that, for its form or size.
    fn bounded<T>(&mut self, read: fn(&mut Self) -> Read<T>) -> Read<Result<T, Error>> {
        let (all, start) = (self.reader.buf, self.reader.pos);
        self.reader.buf = &all[..all.len().min(start + MAX_RECORD_BYTES)];
        let result = read(self).map_err(|error| self.reader.locate("", error));
        self.reader.buf = all;
        if result.is_err() {
            self.reader.pos = start;
            self.reader.skip()?;
        }
        Ok(check_record(self.reader.pos - start).and(result))
    }

    fn scope(&mut self) -> Read<InstrumentationScope> {
        let mut scope = InstrumentationScope::default();
        self.object(|this, key| {
            let attributes = &mut scope.attributes;
            match key {
                b"name" => scope.name = this.text()?,
                b"version" => scope.version = this.text()?,
                b"attributes" => this.pairs(attributes, 0)?,
                b"droppedattributescount" => {
                    scope.dropped_attributes_count = this.field("dropped_attributes_count", attributes, parse)?
                }
                _ => this.reader.skip()?,
            }
            Ok(())
        })?;
        Ok(scope)
    }

    fn record(&mut self) -> Read<LogRecord> {
        let mut record = LogRecord::default();
        self.object(|this, key| {
            let attributes = &mut record.attributes;
            match key {
                b"timeunixnano" => record.time_unix_nano = this.field("time_unix_nano", attributes, time)?,
                b"observedtimeunixnano" => {
                    record.observed_time_unix_nano = this.field("observed_time_unix_nano", attributes, time)?
                }
                b"severitynumber" => record.severity_number = this.field("severity_number", attributes, severity)?,
                b"severitytext" => record.severity_text = this.text()?,
                b"body" => record.body = Some(this.value(0)?),
                b"attributes" => this.pairs(attributes, 0)?,
                b"droppedattributescount" => {
                    record.dropped_attributes_count = this.field("dropped_attributes_count", attributes, parse)?
                }
                b"flags" => record.flags = this.field("flags", attributes, parse)?,
                b"traceid" => record.trace_id = this.field("trace_id", attributes, hex)?,
                b"spanid" => record.span_id = this.field("span_id", attributes, hex)?,
                b"eventname" => record.event_name = this.text()?,
                _ => this.reader.skip()?,
            }
            Ok(())
        })?;
        Ok(record)
    }

    /// Reads a scalar field. An invalid value is moved to the attributes.
    fn field<T: Default>(
        &mut self,
        name: &str,
        attributes: &mut Vec<KeyValue>,
        parse: fn(&[u8]) -> Option<T>,
    ) -> Read<T> {
        let text = self.text()?;
        Ok(parse(&text).unwrap_or_else(|| {
            self.records.report.add(if name.ends_with("_id") { Flaw::TraceId } else { Flaw::InvalidField }, 1);
            attributes.push(invalid_attribute(name, text));
            T::default()
        }))
    }

    fn pairs(&mut self, pairs: &mut Vec<KeyValue>, depth: usize) -> Read<()> {
        if self.reader.peek() != b'[' {
            pairs.push(invalid_attribute("attributes", self.undecoded(Flaw::InvalidField)?));
            return Ok(());
        }
        self.list(|this| {
            if this.reader.peek() != b'{' {
                pairs.push(invalid_attribute("attribute", this.undecoded(Flaw::InvalidField)?));
                return Ok(());
            }
            let mut pair = KeyValue::default();
            this.object(|this, key| match key {
                b"key" => this.text().map(|key| pair.key = key),
                b"value" => this.value(depth).map(|value| pair.value = Some(value)),
                _ => this.reader.skip(),
            })?;
            pairs.push(pair);
            Ok(())
        })
    }

    fn value(&mut self, depth: usize) -> Read<AnyValue> {
        if depth > MAX_VALUE_DEPTH {
            return self.undecoded(Flaw::DeepNesting).map(string);
        }
        let (start, mut value) = (self.reader.pos, None);
        let mut is_unknown = self.reader.peek() != b'{';
        if !is_unknown {
            self.object(|this, key| {
                let read = this.typed_value(key, depth)?;
                is_unknown |= read.is_none();
                value = value.take().or(read);
                Ok(())
            })?;
        }
        if is_unknown && value.is_none() {
            self.reader.pos = start;
            return self.undecoded(Flaw::InvalidField).map(string);
        }
        Ok(AnyValue { value })
    }

    /// Reads the member of an `AnyValue`. `None` for an unknown key.
    fn typed_value(&mut self, key: &[u8], depth: usize) -> Read<Option<Value>> {
        if matches!(key, b"arrayvalue" | b"kvlistvalue") && self.reader.peek() == b'{' {
            let (mut list, mut map) = (ArrayValue::default(), KeyValueList::default());
            self.object(|this, inner| match (key, inner) {
                (b"arrayvalue", b"values") => this.list(|this| this.value(depth + 1).map(|v| list.values.push(v))),
                (_, b"values") => this.pairs(&mut map.values, depth + 1),
                _ => this.reader.skip(),
            })?;
            return Ok(Some(if key == b"arrayvalue" { Value::ArrayValue(list) } else { Value::KvlistValue(map) }));
        }
        let text = self.text()?;
        let value = match key {
            b"stringvalue" => return Ok(Some(Value::StringValue(text))),
            b"boolvalue" => parse(&text).map(Value::BoolValue),
            b"intvalue" => parse(&text).map(Value::IntValue),
            b"doublevalue" => parse(&text).map(Value::DoubleValue),
            b"bytesvalue" => STANDARD
                .decode(&text)
                .or_else(|_| URL_SAFE_NO_PAD.decode(&text))
                .ok()
                .map(|b| Value::BytesValue(b.into())),
            _ => return Ok(None),
        };
        self.records.report.add(Flaw::InvalidField, value.is_none().into());
        Ok(value.or(Some(Value::StringValue(text))))
    }

    fn undecoded(&mut self, flaw: Flaw) -> Read<Bytes> {
        self.records.report.add(flaw, 1);
        self.text()
    }

    /// Reads any value as text. Only strings with escapes are copied.
    fn text(&mut self) -> Read<Bytes> {
        let mut unescaped = Vec::new();
        let text = self.reader.read_text(&mut unescaped)?;
        Ok(if unescaped.is_empty() { self.body.slice_ref(text.bytes(self.reader.buf, &[])) } else { unescaped.into() })
    }

    /// Reads an object. `member` gets each key in lower case without underscores, and reads its
    /// value.
    fn object(&mut self, mut member: impl FnMut(&mut Self, &[u8]) -> Read<()>) -> Read<()> {
        match self.reader.next_token() {
            b'{' => {}
            c => return Err(unexpected("ReadObject", "expect {, but found ", c)),
        }
        let mut more = self.reader.first_member()?;
        while more {
            let (mut unescaped, mut key, mut len) = (Vec::new(), [0; MAX_KEY_BYTES], 0);
            let sent = self.reader.read_key(&mut unescaped)?.bytes(self.reader.buf, &unescaped);
            for (to, from) in key.iter_mut().zip(sent.iter().filter(|b| **b != b'_')) {
                *to = from.to_ascii_lowercase();
                len += 1;
            }
            if self.reader.peek() == b'n' { self.reader.skip() } else { member(self, &key[..len]) }?;
            more = self.reader.next_member()?;
        }
        Ok(())
    }

    fn list(&mut self, mut element: impl FnMut(&mut Self) -> Read<()>) -> Read<()> {
        match self.reader.next_token() {
            b'[' => {}
            c => return Err(unexpected("ReadArray", "expect [, but found ", c)),
        }
        let mut more = self.reader.first_element();
        while more {
            element(self)?;
            more = self.reader.next_element()?;
        }
        Ok(())
    }
}

fn string(text: Bytes) -> AnyValue {
    AnyValue { value: Some(Value::StringValue(text)) }
}

fn invalid_attribute(name: &str, text: Bytes) -> KeyValue {
    KeyValue { key: format!("invalid_{name}").into(), value: Some(string(text)) }
}

fn parse<T: FromStr>(text: &[u8]) -> Option<T> {
    std::str::from_utf8(text).ok()?.parse().ok()
}

/// Parses nanoseconds, also as JavaScript writes large numbers, or RFC 3339.
fn time(text: &[u8]) -> Option<u64> {
    let float = || parse::<f64>(text).filter(|nanos| (0.0..u64::MAX as f64).contains(nanos)).map(|nanos| nanos as u64);
    parse(text).or_else(float).or_else(|| parse::<jiff::Timestamp>(text)?.as_nanosecond().try_into().ok())
}

/// Parses a severity from its number or name (`SEVERITY_NUMBER_INFO2`).
fn severity(text: &[u8]) -> Option<i32> {
    const NAMES: [&str; 6] = ["TRACE", "DEBUG", "INFO", "WARN", "ERROR", "FATAL"];
    let name = text.strip_prefix(b"SEVERITY_NUMBER_").unwrap_or(text);
    let by_name = || {
        let (group, rest) = (0..).zip(NAMES).find_map(|(i, known)| Some((i, name.strip_prefix(known.as_bytes())?)))?;
        let step = ["", "2", "3", "4"].iter().position(|step| step.as_bytes() == rest)?;
        Some(group * 4 + step as i32 + 1)
    };
    parse(text).or_else(by_name).or((name == b"UNSPECIFIED").then_some(0))
}

fn hex(text: &[u8]) -> Option<Bytes> {
    let digit = |b: u8| char::from(b).to_digit(16).map(|d| d as u8);
    let (pairs, []) = text.as_chunks::<2>() else { return None };
    pairs.iter().map(|[high, low]| Some(digit(*high)? << 4 | digit(*low)?)).collect()
}
