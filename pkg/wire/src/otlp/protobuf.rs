//! Decoder for OTLP in protobuf. A generated decoder would refuse the whole request for one record
//! that is invalid or deeply nested.

use bytes::Bytes;

use super::{MAX_VALUE_DEPTH, RecordWriter, check_record};
use crate::Error;
use crate::proto::opentelemetry::proto::common::v1::any_value::Value;
use crate::proto::opentelemetry::proto::common::v1::{
    AnyValue, ArrayValue, InstrumentationScope, KeyValue, KeyValueList,
};
use crate::proto::opentelemetry::proto::logs::v1::LogRecord;
use crate::protobuf::{BYTES, FIXED32, FIXED64, MAX_DEPTH, ProtobufReader, VARINT, wrong_wire_type};
use crate::push::Flaw;

/// Decodes a request body.
pub(super) fn decode(body: &Bytes, records: &mut RecordWriter<'_>) -> Result<(), Error> {
    let mut decoder = MessageDecoder { body, too_deep: 0 };
    // Resources and scopes may follow their records, so their messages are read twice.
    for_each(ProtobufReader::new(body), (1, "ResourceLogs"), |logs| {
        records.begin_resource(decoder.resource(logs));
        for_each(logs, (2, "ScopeLogs"), |logs| {
            records.begin_scope(decoder.scope(logs));
            for_each(logs, (2, "LogRecords"), |record| records.add_record(decoder.record(record)))
        })?;
        records.end_resource()
    })?;
    records.report.add(Flaw::DeepNesting, decoder.too_deep);
    Ok(())
}

/// Calls `f` for each message in a field, and skips all other fields.
fn for_each<'a>(
    mut reader: ProtobufReader<'a>,
    (number, name): (u32, &'static str),
    mut f: impl FnMut(ProtobufReader<'a>) -> Result<(), Error>,
) -> Result<(), Error> {
    while !reader.is_at_end() {
        match reader.read_key(name)? {
            (tag, BYTES) if tag == number => f(reader.read_message()?)?,
            (tag, wire) if tag == number => return Err(wrong_wire_type(wire, name)),
            (tag, wire) => reader.skip(tag, wire, MAX_DEPTH)?,
        }
    }
    Ok(())
}

struct MessageDecoder<'a> {
    body: &'a Bytes,
    /// Number of values beyond [`MAX_VALUE_DEPTH`].
    too_deep: u64,
}

impl<'a> MessageDecoder<'a> {
    fn bytes(&self, reader: &mut ProtobufReader<'a>) -> Result<Bytes, Error> {
        Ok(self.body.slice_ref(reader.read_message()?.remaining()))
    }

    fn resource(&mut self, logs: ProtobufReader<'a>) -> Result<Vec<KeyValue>, Error> {
        let (mut attributes, mut size) = (Vec::new(), 0);
        for_each(logs, (1, "Resource"), |resource| {
            size += resource.remaining().len();
            check_record(size)?;
            for_each(resource, (1, "Attributes"), |pair| self.pair(pair, 0).map(|pair| attributes.push(pair)))
        })?;
        Ok(attributes)
    }

    fn scope(&mut self, logs: ProtobufReader<'a>) -> Result<InstrumentationScope, Error> {
        let (mut scope, mut size) = (InstrumentationScope::default(), 0);
        for_each(logs, (1, "Scope"), |mut reader| {
            size += reader.remaining().len();
            check_record(size)?;
            while !reader.is_at_end() {
                match reader.read_key("InstrumentationScope")? {
                    (1, BYTES) => scope.name = self.bytes(&mut reader)?,
                    (2, BYTES) => scope.version = self.bytes(&mut reader)?,
                    (3, BYTES) => scope.attributes.push(self.pair(reader.read_message()?, 0)?),
                    (4, VARINT) => scope.dropped_attributes_count = reader.read_varint()? as u32,
                    (tag, wire) => reader.skip(tag, wire, MAX_DEPTH)?,
                }
            }
            Ok(())
        })?;
        Ok(scope)
    }

    fn record(&mut self, mut reader: ProtobufReader<'a>) -> Result<LogRecord, Error> {
        check_record(reader.remaining().len())?;
        let mut record = LogRecord::default();
        while !reader.is_at_end() {
            match reader.read_key("LogRecord")? {
                (1, FIXED64) => record.time_unix_nano = u64::from_le_bytes(reader.read_fixed()?),
                (2, VARINT) => record.severity_number = reader.read_varint()? as i32,
                (3, BYTES) => record.severity_text = self.bytes(&mut reader)?,
                (5, BYTES) => record.body = Some(self.value(reader.read_message()?, 0)?),
                (6, BYTES) => record.attributes.push(self.pair(reader.read_message()?, 0)?),
                (7, VARINT) => record.dropped_attributes_count = reader.read_varint()? as u32,
                (8, FIXED32) => record.flags = u32::from_le_bytes(reader.read_fixed()?),
                (9, BYTES) => record.trace_id = self.bytes(&mut reader)?,
                (10, BYTES) => record.span_id = self.bytes(&mut reader)?,
                (11, FIXED64) => record.observed_time_unix_nano = u64::from_le_bytes(reader.read_fixed()?),
                (12, BYTES) => record.event_name = self.bytes(&mut reader)?,
                (1..=3 | 5..=12, wire) => {
                    return Err(wrong_wire_type(wire, "of a LogRecord; is it a span or a metric?"));
                }
                (tag, wire) => reader.skip(tag, wire, MAX_DEPTH)?,
            }
        }
        Ok(record)
    }

    fn pair(&mut self, mut reader: ProtobufReader<'a>, depth: usize) -> Result<KeyValue, Error> {
        let mut pair = KeyValue::default();
        while !reader.is_at_end() {
            match reader.read_key("KeyValue")? {
                (1, BYTES) => pair.key = self.bytes(&mut reader)?,
                (2, BYTES) => pair.value = Some(self.value(reader.read_message()?, depth)?),
                (1 | 2, wire) => return Err(wrong_wire_type(wire, "of a KeyValue")),
                (tag, wire) => reader.skip(tag, wire, MAX_DEPTH)?,
            }
        }
        Ok(pair)
    }

    fn value(&mut self, mut reader: ProtobufReader<'a>, depth: usize) -> Result<AnyValue, Error> {
        let mut value = None;
        while !reader.is_at_end() {
            value = Some(match reader.read_key("AnyValue")? {
                (1, BYTES) => Value::StringValue(self.bytes(&mut reader)?),
                (2, VARINT) => Value::BoolValue(reader.read_varint()? != 0),
                (3, VARINT) => Value::IntValue(reader.read_varint()? as i64),
                (4, FIXED64) => Value::DoubleValue(f64::from_le_bytes(reader.read_fixed()?)),
                (5, BYTES) if depth < MAX_VALUE_DEPTH => {
                    let mut values = Vec::new();
                    for_each(reader.read_message()?, (1, "Values"), |v| {
                        self.value(v, depth + 1).map(|v| values.push(v))
                    })?;
                    Value::ArrayValue(ArrayValue { values })
                }
                (6, BYTES) if depth < MAX_VALUE_DEPTH => {
                    let mut values = Vec::new();
                    for_each(reader.read_message()?, (1, "Values"), |v| {
                        self.pair(v, depth + 1).map(|v| values.push(v))
                    })?;
                    Value::KvlistValue(KeyValueList { values })
                }
                (tag @ 5..=7, BYTES) => {
                    self.too_deep += u64::from(tag != 7);
                    Value::BytesValue(self.bytes(&mut reader)?)
                }
                (1..=7, wire) => return Err(wrong_wire_type(wire, "of an AnyValue")),
                (tag, wire) => {
                    reader.skip(tag, wire, MAX_DEPTH)?;
                    continue;
                }
            });
        }
        Ok(AnyValue { value })
    }
}
