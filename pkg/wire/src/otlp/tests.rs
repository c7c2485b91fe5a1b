use prost::Message as _;
use serde_json::json;

use super::*;
use crate::ErrorKind;
use crate::proto::opentelemetry::proto::collector::logs::v1::{
    ExportLogsServiceRequest as LogsData, ResourceLogs, ScopeLogs,
};
use crate::proto::opentelemetry::proto::common::v1::{ArrayValue, KeyValueList};
use crate::proto::opentelemetry::proto::resource::v1::Resource;
use crate::push::Push;

const NOW: Timestamp = Timestamp(42);
const JSON: Option<&str> = Some("application/json");
const PROTOBUF: Option<&str> = Some("application/x-protobuf");

fn decode(content_type: Option<&str>, body: &[u8]) -> Result<Push, Error> {
    let DecodedPush { push, report } = decode_with_report(content_type, body)?;
    assert_eq!(report, PushReport::default());
    Ok(push)
}

fn decode_with_report(content_type: Option<&str>, body: &[u8]) -> Result<DecodedPush, Error> {
    decode_request(content_type, None, body, &BodyLimits::default(), NOW, &DEFAULT_INDEX_ATTRIBUTES)
}

/// Streams as (labels, [(time, line, [name=value])]).
type Entries = Vec<(i64, String, Vec<String>)>;

fn show(push: &Push) -> Vec<(String, Entries)> {
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    let entry = |e| {
        let pairs = push.metadata(e).map(|(n, v)| format!("{}={}", text(n), text(v))).collect();
        (e.timestamp, text(push.line(e)), pairs)
    };
    push.streams().iter().map(|s| (text(push.labels(s)), push.entries(s).iter().map(entry).collect())).collect()
}

fn any(value: Value) -> AnyValue {
    AnyValue { value: Some(value) }
}

fn string(text: &str) -> AnyValue {
    any(Value::StringValue(text.to_owned().into()))
}

fn pair(key: &str, value: AnyValue) -> KeyValue {
    KeyValue { key: key.to_owned().into(), value: Some(value) }
}

fn everything() -> LogsData {
    let map = KeyValueList { values: vec![pair("in", string("x")), pair("n", any(Value::IntValue(1)))] };
    let list = ArrayValue { values: vec![any(Value::IntValue(1)), string("a")] };
    let resource = Resource {
        attributes: vec![
            pair("service.name", string("shop \"1\"")),
            pair("host.name", string("h")),
            pair("k8s.pod.name", any(Value::BoolValue(true))),
            pair("r.map", any(Value::KvlistValue(map.clone()))),
        ],
    };
    let scope = InstrumentationScope {
        name: "my.scope".into(),
        version: "1.2".into(),
        attributes: vec![pair("sc.a", string("y"))],
        dropped_attributes_count: 7,
    };
    let full = LogRecord {
        time_unix_nano: 1000,
        observed_time_unix_nano: 2000,
        severity_number: 17,
        severity_text: "ERROR".into(),
        body: Some(any(Value::KvlistValue(map))),
        attributes: vec![pair("k", any(Value::ArrayValue(list)))],
        dropped_attributes_count: 3,
        flags: 1,
        trace_id: (0..16).collect::<Vec<u8>>().into(),
        span_id: vec![255; 8].into(),
        event_name: "e".into(),
    };
    let observed = LogRecord { observed_time_unix_nano: 5, body: Some(string("b")), ..LogRecord::default() };
    let bare = LogRecord { trace_id: vec![0; 16].into(), ..LogRecord::default() };
    LogsData {
        resource_logs: vec![
            ResourceLogs {
                resource: Some(resource),
                scope_logs: vec![
                    ScopeLogs { scope: Some(scope), log_records: vec![full] },
                    ScopeLogs { scope: None, log_records: vec![observed, bare] },
                ],
            },
            ResourceLogs { resource: Some(Resource::default()), scope_logs: vec![ScopeLogs::default()] },
            ResourceLogs {
                resource: None,
                scope_logs: vec![ScopeLogs { scope: None, log_records: vec![LogRecord::default()] }],
            },
        ],
    }
}

#[test]
fn otlp_fields_become_labels_or_metadata() {
    let push = decode(PROTOBUF, &everything().encode_to_vec()).unwrap();
    let of_resource = ["host.name=h", "r.map_in=x", "r.map_n=1"];
    let full = [
        "k=[1,\"a\"]",
        "observed_timestamp=2000",
        "severity_number=17",
        "severity_text=ERROR",
        "dropped_attributes_count=3",
        "flags=1",
        "trace_id=000102030405060708090a0b0c0d0e0f",
        "span_id=ffffffffffffffff",
        "event_name=e",
    ];
    let of_scope = ["sc.a=y", "scope_name=my.scope", "scope_version=1.2", "scope_dropped_attributes_count=7"];
    let owned = |all: &[&str]| all.iter().map(|s| (*s).to_owned()).collect::<Vec<_>>();
    let stream = r#"{k8s_pod_name="true", service_name="shop \"1\""}"#.to_owned();
    let want = vec![
        (
            stream,
            vec![
                (1000, r#"{"in":"x","n":1}"#.to_owned(), owned(&[&full[..], &of_resource, &of_scope].concat())),
                (5, "b".to_owned(), owned(&of_resource)),
                (42, String::new(), owned(&of_resource)),
            ],
        ),
        ("{}".to_owned(), vec![(42, String::new(), vec![])]),
    ];
    assert_eq!(show(&push), want);
    assert_eq!(crate::push::decode_protobuf(push.body.clone()).unwrap(), push);
}

#[test]
fn otlp_json_equals_protobuf() {
    let attribute = |key: &str, value| json!({"key": key, "value": value});
    let map = json!({"kvlistValue": {"values": [
        attribute("in", json!({"stringValue": "x"})), attribute("n", json!({"intValue": "1"})),
    ]}});
    let list = json!({"arrayValue": {"values": [{"intValue": 1}, {"stringValue": "a"}]}});
    let body = json!({"resourceLogs": [
        {
            "scopeLogs": [
                {
                    "scope": {"name": "my.scope", "version": "1.2", "droppedAttributesCount": 7,
                        "attributes": [attribute("sc.a", json!({"stringValue": "y"}))], "unknown": [{}]},
                    "logRecords": [{
                        "timeUnixNano": "1000", "observedTimeUnixNano": 2000, "severityNumber": "SEVERITY_NUMBER_ERROR",
                        "severityText": "ERROR", "body": map, "attributes": [attribute("k", list)],
                        "droppedAttributesCount": 3, "flags": 1, "traceId": "000102030405060708090A0B0C0D0E0F",
                        "spanId": "ffffffffffffffff", "eventName": "e",
                    }],
                },
                {"logRecords": [
                    {"observed_time_unix_nano": "5", "body": {"string_value": "b"}},
                    {"trace_id": "00000000000000000000000000000000", "attributes": null, "body": null},
                ]},
            ],
            "resource": {"attributes": [
                attribute("service.name", json!({"stringValue": "shop \"1\""})),
                attribute("host.name", json!({"stringValue": "h"})),
                attribute("k8s.pod.name", json!({"boolValue": true})),
                attribute("r.map", map),
            ]},
        },
        {"resource": {}, "scopeLogs": null},
        {"scope_logs": [{"log_records": [{}]}]},
    ]});
    let from_json = decode(JSON, &serde_json::to_vec(&body).unwrap()).unwrap();
    assert_eq!(show(&from_json), show(&decode(PROTOBUF, &everything().encode_to_vec()).unwrap()));
}

#[test]
fn otlp_without_records_is_an_empty_push() {
    for body in [r#"{"resourceLogs":[]}"#, "{}", r#"{"resourceLogs":[{"scopeLogs":[{"logRecords":[]}]}]}"#] {
        assert!(decode(JSON, body.as_bytes()).unwrap().streams.is_empty(), "{body}");
    }
    assert!(decode(PROTOBUF, b"").unwrap().streams.is_empty());
}

#[test]
fn otlp_errors_name_their_cause() {
    let text = |content_type, encoding, body: &[u8]| {
        decode_request(content_type, encoding, body, &BodyLimits::default(), NOW, &DEFAULT_INDEX_ATTRIBUTES)
            .unwrap_err()
            .to_string()
    };
    assert!(decode(Some("Application/JSON; charset=utf-8"), b"{}").is_ok());
    assert!(text(None, None, b"{}").starts_with("content type:  is not supported"));
    assert!(text(JSON, Some("br"), b"{}").starts_with("unsupported content encoding br: only gzip"));
    assert!(text(JSON, None, br#"{"streams":[]}"#).contains("/loki/api/v1/push"));
    assert!(text(JSON, None, br#"{"resourceSpans":[]}"#).contains("only logs"));
    for bad in ["{nope", "", "[]", r#"{"resourceLogs":7}"#, r#"{"resourceLogs":[{"scopeLogs":[{"logRecords":[{]}]}]}"#]
    {
        assert!(decode(JSON, bad.as_bytes()).is_err(), "{bad}");
    }
    for bad in [&b"\x0a\x05"[..], b"\x08\x01", b"\x0a\x02\x12\x05"] {
        assert_eq!(decode(PROTOBUF, bad).unwrap_err().kind(), ErrorKind::BadRequest, "{bad:?}");
    }
}

#[test]
fn index_attributes_are_configurable() {
    let data = everything().encode_to_vec();
    let push =
        decode_request(PROTOBUF, None, &data, &BodyLimits::default(), NOW, &["host.name", "r.map"]).unwrap().push;
    assert_eq!(show(&push)[0].0, r#"{host_name="h", r_map_in="x", r_map_n="1"}"#);
}

#[test]
fn repeated_attributes_are_bounded() {
    // A resource of three megabytes with a thousand records of two bytes.
    let resource = Resource { attributes: vec![pair("r", string(&"x".repeat(3 << 20)))] };
    let scope = ScopeLogs { scope: None, log_records: vec![LogRecord::default(); 1000] };
    let logs = ResourceLogs { resource: Some(resource), scope_logs: vec![scope] };
    let data = LogsData { resource_logs: vec![logs] };
    assert_eq!(decode(PROTOBUF, &data.encode_to_vec()).unwrap_err().kind(), ErrorKind::TooLarge);
}

#[test]
fn invalid_protobuf_record_costs_at_most_itself() {
    // A map whose name has a megabyte, with ten thousand members.
    let map = any(Value::KvlistValue(KeyValueList { values: vec![pair("", any(Value::IntValue(1))); 10_000] }));
    let deep = (0..300).fold(string("x"), |value, _| any(Value::ArrayValue(ArrayValue { values: vec![value] })));
    let empty = LogRecord::default;
    for (record, kept, flaw) in [
        (LogRecord { trace_id: vec![1].into(), ..empty() }, 3, Flaw::TraceId),
        (LogRecord { body: Some(deep), ..empty() }, 3, Flaw::DeepNesting),
        (LogRecord { attributes: vec![pair(&"n".repeat(1 << 20), map)], ..empty() }, 2, Flaw::MalformedEntry),
        (LogRecord { body: Some(string(&"x".repeat(MAX_RECORD_BYTES))), ..empty() }, 2, Flaw::MalformedEntry),
    ] {
        let scope = ScopeLogs { scope: None, log_records: vec![empty(), record, empty()] };
        let data = LogsData { resource_logs: vec![ResourceLogs { resource: None, scope_logs: vec![scope] }] };
        let DecodedPush { push, report } = decode_with_report(PROTOBUF, &data.encode_to_vec()).unwrap();
        assert_eq!((push.entries.len(), report.flaws().collect::<Vec<_>>()), (kept, vec![(flaw, 1)]));
    }
}

#[test]
fn invalid_json_record_costs_at_most_itself() {
    let deep = format!(
        r#"{{"body":{}"core"{}}}"#,
        r#"{"kvlistValue":{"values":[{"key":"k","value":"#.repeat(5000),
        "}]}}".repeat(5000)
    );
    let large = format!(r#"{{"body":{{"stringValue":"{}"}}}}"#, "x".repeat(MAX_RECORD_BYTES));
    for (record, kept, flaw) in [
        (r#"{"body":{"stringValue":"a\ud83d"}}"#, Some("a\u{fffd}"), Flaw::UnpairedSurrogate),
        (r#"{"traceId":"12-34"}"#, Some("invalid_trace_id=12-34"), Flaw::TraceId),
        (r#"{"spanId":"0102"}"#, Some("invalid_span_id=0102"), Flaw::TraceId),
        (r#"{"attributes":[{"key":"n","value":{"intValue":3e+30}}]}"#, Some("n=3e+30"), Flaw::InvalidField),
        (r#"{"attributes":{"a":1}}"#, Some(r#"invalid_attributes={"a":1}"#), Flaw::InvalidField),
        (r#"{"body":"plain"}"#, Some("plain"), Flaw::InvalidField),
        (r#"{"body":{"text":"t"}}"#, Some(r#"{"text":"t"}"#), Flaw::InvalidField),
        (r#"{"timeUnixNano":"-1"}"#, Some("invalid_time_unix_nano=-1"), Flaw::InvalidField),
        (r#"{"severityNumber":"LOUD"}"#, Some("invalid_severity_number=LOUD"), Flaw::InvalidField),
        (&deep, Some("core"), Flaw::DeepNesting),
        ("7", None, Flaw::MalformedEntry),
        (&large, None, Flaw::MalformedEntry),
    ] {
        let body = format!(r#"{{"resourceLogs":[{{"scopeLogs":[{{"logRecords":[{{}},{record},{{}}]}}]}}]}}"#);
        let DecodedPush { push, report } = decode_with_report(JSON, body.as_bytes()).unwrap();
        assert_eq!(report.flaws().collect::<Vec<_>>(), [(flaw, 1)], "{record:.80}");
        assert_eq!(push.entries.len(), 2 + usize::from(kept.is_some()), "{record:.80}");
        let (_, line, pairs) = &show(&push)[0].1[1];
        assert!(kept.is_none_or(|kept| line.contains(kept) || pairs == &[kept]), "{line:.80} {pairs:?}");
    }
}

#[test]
fn responses_have_the_fields_of_the_specification() {
    assert_eq!(OtlpEncoding::Protobuf.status(3, "no"), b"\x08\x03\x12\x02no");
    assert_eq!(OtlpEncoding::Protobuf.response(5, "no"), b"\x0a\x06\x08\x05\x12\x02no");
    assert_eq!(OtlpEncoding::Protobuf.response(0, ""), b"");
}
