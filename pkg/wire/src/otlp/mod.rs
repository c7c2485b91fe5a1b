//! Decoder for pushes in the OpenTelemetry protocol.
//!
//! Invariants:
//! * Records are decoded one at a time and written directly into the protobuf form of a push.
//!   Records, resources and scopes have at most [`MAX_RECORD_BYTES`] each, the push
//!   [`MAX_EXPANDED_BYTES`]. The latter bounds memory because each entry repeats the attributes of
//!   its resource.
//! * The index attributes of the resource become the labels of the stream. All others become
//!   structured metadata: first those of the record, then of the resource, then of the scope, each
//!   in the order sent.
//! * Names of metadata stay as sent. The ingester normalizes them for all push formats.
//! * A resource without records creates no stream.
//! * An invalid record costs only itself, an invalid resource or scope only its records.

mod json;
mod protobuf;
mod response;
mod value;

use bytes::Bytes;
use tailwater_model::Timestamp;

pub use self::response::OtlpEncoding;
use crate::compress::{BodyLimits, Encoding};
use crate::proto::opentelemetry::proto::common::v1::any_value::Value;
use crate::proto::opentelemetry::proto::common::v1::{AnyValue, InstrumentationScope, KeyValue};
use crate::proto::opentelemetry::proto::logs::v1::LogRecord;
use crate::push::{DecodedPush, Flaw, PushBuilder, PushReport};
use crate::sniff::{self, BodyKind};
use crate::{Error, labels};

/// Most bytes of a record, a resource and a scope, each.
pub const MAX_RECORD_BYTES: usize = 4 << 20;

/// Most bytes of the protobuf form of a push, in which each entry has all its metadata.
pub const MAX_EXPANDED_BYTES: usize = 512 << 20;

/// Most levels of arrays and maps that are decoded. Deeper ones are kept in their encoding.
const MAX_VALUE_DEPTH: usize = 100;

/// Resource attributes that become labels unless configured otherwise. These are Loki's defaults.
pub const DEFAULT_INDEX_ATTRIBUTES: [&str; 18] = [
    "service.name",
    "service.namespace",
    "service.instance.id",
    "deployment.environment",
    "deployment.environment.name",
    "cloud.region",
    "cloud.availability_zone",
    "k8s.cluster.name",
    "k8s.namespace.name",
    "k8s.pod.name",
    "k8s.container.name",
    "container.name",
    "k8s.replicaset.name",
    "k8s.deployment.name",
    "k8s.statefulset.name",
    "k8s.daemonset.name",
    "k8s.cronjob.name",
    "k8s.job.name",
];

/// Decodes the body of a request to `/otlp/v1/logs`. Records without a time get `now`.
///
/// # Errors
/// [`Error::Malformed`] for an unsupported content type or encoding and for an invalid body;
/// [`Error::TooLarge`] above the limits.
pub fn decode_request(
    content_type: Option<&str>,
    content_encoding: Option<&str>,
    body: &[u8],
    limits: &BodyLimits,
    now: Timestamp,
    index_attributes: &[impl AsRef<str>],
) -> Result<DecodedPush, Error> {
    decode_request_within(MAX_EXPANDED_BYTES, content_type, content_encoding, body, limits, now, index_attributes)
}

/// Like [`decode_request`], with another bound in place of [`MAX_EXPANDED_BYTES`].
///
/// # Errors
/// As for [`decode_request`].
pub fn decode_request_within(
    max_expanded_bytes: usize,
    content_type: Option<&str>,
    content_encoding: Option<&str>,
    body: &[u8],
    limits: &BodyLimits,
    now: Timestamp,
    index_attributes: &[impl AsRef<str>],
) -> Result<DecodedPush, Error> {
    let (content_type, name) = (content_type.unwrap_or_default(), content_encoding.unwrap_or_default());
    let encoding = Encoding::parse(name).ok_or_else(|| {
        Error::malformed(format!(
            "unsupported content encoding {name}: only gzip, deflate, snappy, lz4 and zstd are supported"
        ))
    })?;
    let body = encoding.decode(body, limits).map_err(|error| error.with_hint(|| Some(sniff::wrong_encoding(name))))?;
    let body = Bytes::from(body.into_owned());
    let index = |key: &[u8]| index_attributes.iter().any(|name| name.as_ref().as_bytes() == key);
    let mut records = RecordWriter::new(now, &index, max_expanded_bytes);
    let (read_as, decoded) = match OtlpEncoding::from_content_type(content_type) {
        Some(OtlpEncoding::Protobuf) => (Some(BodyKind::OtlpProtobuf), protobuf::decode(&body, &mut records)),
        Some(OtlpEncoding::Json) => (Some(BodyKind::OtlpJson), json::decode(&body, &mut records)),
        None => (None, Err(Error::malformed(format!("content type: {content_type} is not supported")))),
    };
    decoded.map_err(|error| error.with_hint(|| sniff::hint(&body, read_as)))?;
    Ok(records.report.finish(records.push.finish()))
}

fn check_record(len: usize) -> Result<(), Error> {
    if len > MAX_RECORD_BYTES {
        let text = format!("log record size too large than max ({len} vs {MAX_RECORD_BYTES})");
        return Err(Error::TooLarge(text.into()));
    }
    Ok(())
}

/// Names and values of structured metadata.
type Pairs = Vec<(Vec<u8>, Vec<u8>)>;

/// Converts resources, scopes and records, passed in this order, into a push.
struct RecordWriter<'a> {
    push: PushBuilder,
    now: Timestamp,
    is_index_attribute: &'a dyn Fn(&[u8]) -> bool,
    labels: Vec<u8>,
    resource: Result<Pairs, Error>,
    scope: Result<Pairs, Error>,
    report: PushReport,
    /// Entries of the current resource.
    entries: usize,
}

impl<'a> RecordWriter<'a> {
    fn new(now: Timestamp, is_index_attribute: &'a dyn Fn(&[u8]) -> bool, max_bytes: usize) -> Self {
        let push = PushBuilder::with_limit(max_bytes);
        Self {
            push,
            now,
            is_index_attribute,
            labels: Vec::new(),
            resource: Ok(Vec::new()),
            scope: Ok(Vec::new()),
            report: PushReport::default(),
            entries: 0,
        }
    }

    fn begin_resource(&mut self, attributes: Result<Vec<KeyValue>, Error>) {
        self.push.begin_stream();
        self.entries = 0;
        self.resource = attributes.and_then(|attributes| self.set_labels(&attributes));
    }

    /// Sets the labels of the stream. Returns the other attributes.
    fn set_labels(&mut self, attributes: &[KeyValue]) -> Result<Pairs, Error> {
        let (mut labels, mut others) = (Vec::new(), Vec::new());
        let (mut indexed, mut rest) = (AttributeFlattener::new(&mut labels), AttributeFlattener::new(&mut others));
        for attribute in attributes {
            let pairs = if (self.is_index_attribute)(&attribute.key) { &mut indexed } else { &mut rest };
            pairs.add(&attribute.key, attribute.value.as_ref())?;
        }
        let mut labels: Vec<_> =
            labels.into_iter().map(|(name, value)| (labels::normalize_name(&name), value)).collect();
        labels.sort_by(|a, b| a.0.cmp(&b.0));
        // Different names may become equal. The last one wins.
        labels.reverse();
        labels.dedup_by(|removed, kept| removed.0 == kept.0);
        labels.reverse();
        self.labels.clear();
        let replaced =
            labels::write(&mut self.labels, labels.iter().map(|(name, value)| (name.as_bytes(), &value[..])));
        self.report.add(Flaw::InvalidUtf8, replaced);
        Ok(others)
    }

    fn begin_scope(&mut self, scope: Result<InstrumentationScope, Error>) {
        self.scope = scope.and_then(|scope| {
            let mut pairs = Vec::new();
            AttributeFlattener::new(&mut pairs).add_all(&scope.attributes)?;
            push_text(&mut pairs, "scope_name", &scope.name);
            push_text(&mut pairs, "scope_version", &scope.version);
            push_number(&mut pairs, "scope_dropped_attributes_count", scope.dropped_attributes_count.into());
            Ok(pairs)
        });
    }

    /// Adds a record, or reports why it is left out.
    ///
    /// # Errors
    /// The push is too large.
    fn add_record(&mut self, record: Result<LogRecord, Error>) -> Result<(), Error> {
        let record = record.and_then(|record| Ok((self.record_pairs(&record)?, record)));
        match (&record, &self.resource, &self.scope) {
            (Ok((pairs, record)), Ok(resource), Ok(scope)) => {
                let timestamp = match (record.time_unix_nano, record.observed_time_unix_nano) {
                    (0, 0) => self.now.nanos(),
                    (0, nanos) | (nanos, _) => i64::try_from(nanos).unwrap_or(i64::MAX),
                };
                let metadata = pairs.iter().chain(resource).chain(scope).map(|(n, v)| (&n[..], &v[..]));
                self.push.add_entry(timestamp, &value::to_text(record.body.as_ref()), metadata)?;
                self.entries += 1;
            }
            (Err(error), ..) | (_, Err(error), _) | (.., Err(error)) => {
                self.report.refuse(Flaw::MalformedEntry, || error.to_string())
            }
        }
        Ok(())
    }

    /// The structured metadata from the record itself.
    fn record_pairs(&mut self, record: &LogRecord) -> Result<Pairs, Error> {
        let mut pairs = Vec::with_capacity(record.attributes.len() + 8);
        AttributeFlattener::new(&mut pairs).add_all(&record.attributes)?;
        if record.time_unix_nano != 0 {
            push_number(&mut pairs, "observed_timestamp", record.observed_time_unix_nano);
        }
        if record.severity_number != 0 {
            pairs.push((b"severity_number".to_vec(), record.severity_number.to_string().into_bytes()));
        }
        push_text(&mut pairs, "severity_text", &record.severity_text);
        push_number(&mut pairs, "dropped_attributes_count", record.dropped_attributes_count.into());
        push_number(&mut pairs, "flags", record.flags.into());
        for (name, len, id) in [("trace_id", 16, &record.trace_id), ("span_id", 8, &record.span_id)] {
            if id.iter().any(|b| *b != 0) {
                // A record with an invalid ID belongs to no trace.
                let name = if id.len() == len { name.to_owned() } else { format!("invalid_{name}") };
                self.report.add(Flaw::TraceId, (id.len() != len).into());
                let hex = id.iter().flat_map(|b| [b >> 4, b & 15]).map(|n| b"0123456789abcdef"[n as usize]);
                pairs.push((name.into_bytes(), hex.collect()));
            }
        }
        push_text(&mut pairs, "event_name", &record.event_name);
        Ok(pairs)
    }

    fn end_resource(&mut self) -> Result<(), Error> {
        if self.entries > 0 { self.push.end_stream(&self.labels) } else { Ok(()) }
    }
}

/// Converts attributes to pairs. A map becomes one pair per leaf, named by its path.
struct AttributeFlattener<'a> {
    pairs: &'a mut Pairs,
    /// Remaining bytes. They are bounded because each member of a map repeats the name of the map.
    budget: usize,
}

impl<'a> AttributeFlattener<'a> {
    fn new(pairs: &'a mut Pairs) -> Self {
        Self { pairs, budget: 2 * MAX_RECORD_BYTES }
    }

    fn add(&mut self, name: &[u8], value: Option<&AnyValue>) -> Result<(), Error> {
        if let Some(AnyValue { value: Some(Value::KvlistValue(map)) }) = value {
            for member in &map.values {
                self.spend(name.len() + member.key.len() + 1)?;
                let path = [name, b"_", &member.key].concat();
                self.add(&path, member.value.as_ref())?;
            }
            return Ok(());
        }
        let value = value::to_text(value);
        self.spend(name.len() + value.len())?;
        self.pairs.push((name.to_vec(), value.into_owned()));
        Ok(())
    }

    fn add_all(&mut self, attributes: &[KeyValue]) -> Result<(), Error> {
        attributes.iter().try_for_each(|attribute| self.add(&attribute.key, attribute.value.as_ref()))
    }

    fn spend(&mut self, bytes: usize) -> Result<(), Error> {
        self.budget = self.budget.checked_sub(bytes).ok_or_else(|| {
            Error::TooLarge(format!("attributes size too large than max ({})", 2 * MAX_RECORD_BYTES).into())
        })?;
        Ok(())
    }
}

fn push_text(pairs: &mut Pairs, name: &str, text: &[u8]) {
    if !text.is_empty() {
        pairs.push((name.as_bytes().to_vec(), text.to_vec()));
    }
}

fn push_number(pairs: &mut Pairs, name: &str, value: u64) {
    if value != 0 {
        pairs.push((name.as_bytes().to_vec(), value.to_string().into_bytes()));
    }
}

#[cfg(test)]
mod tests;
