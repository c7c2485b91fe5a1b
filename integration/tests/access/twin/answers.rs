//! Answers of a server, without the parts in which twins may differ.

use serde_json::{Value, json};
use tailwater_integration::{Client, Tail, client, eventually};

use super::requests::Request;
use crate::support::{next_frame, outcome};

/// Statistics that do not tell what was scanned.
const HARMLESS_STATISTICS: [&str; 6] =
    ["execTime", "queueTime", "querierExecTime", "totalEntriesReturned", "totalLinesSent", "totalReached"];

/// Returns the answer to a read, and the next page if it has a cursor.
pub(super) async fn read(client: &Client, request: &Request) -> Value {
    let page = async |target: &str| match outcome(&client.get(target).await) {
        (200, text) => serde_json::from_str(&text).unwrap(),
        (status, text) => json!({"status": status, "error": text}),
    };
    let mut answer: Value = page(&request.target()).await;
    if let Some(cursor) = answer["cursor"].as_str() {
        answer["next"] = page(&request.target().replace("cursor=true", &format!("cursor={cursor}"))).await;
    }
    answer
}

pub(super) async fn mark(client: &Client) -> String {
    let mut mark = None;
    eventually("a mark", async || {
        let reply = client.get("/api/v1/mark").await;
        mark = (reply.status == 200).then(|| client::text(&reply.json()["data"]["mark"]));
        mark.is_some()
    })
    .await;
    mark.unwrap()
}

/// Returns the entries of all pages after a mark, sorted.
pub(super) async fn arrivals(client: &Client, request: &Request, mark: &str) -> Value {
    let client = client.clone().header("X-Loki-Response-Encoding-Flags", "categorize-labels");
    let mut entries = Vec::new();
    let mut after = mark.to_owned();

    loop {
        let page: Value = match outcome(&client.get(&format!("{}&after={after}", request.target())).await) {
            (200, text) => serde_json::from_str(&text).unwrap(),
            (status, text) => return json!({"status": status, "error": text}),
        };
        assert_eq!(scanned(&page["data"]["stats"]), [""; 0]);

        for stream in page["data"]["result"].as_array().unwrap() {
            let values = stream["values"].as_array().unwrap();
            entries.extend(values.iter().map(|value| format!("{value} {}", stream["stream"])));
        }
        if page["data"]["more"] == false {
            entries.sort();
            return json!({"entries": entries, "warnings": page["warnings"]});
        }
        after = client::text(&page["data"]["mark"]);
    }
}

/// Returns the entries of a tail, sorted, up to the frame with the last of the markers. Returns
/// `Null` if the tail reports an incomplete history, as it does if a busy machine delays the store.
pub(super) async fn entries_until(tail: &mut Tail, markers: &[String]) -> Value {
    let mut entries = Vec::new();
    while !markers.iter().all(|marker| entries.iter().any(|entry: &String| entry.contains(marker))) {
        let frame = next_frame(tail).await;
        assert!(frame["dropped_entries"].is_null(), "{frame}");
        if frame["notices"].is_array() {
            return Value::Null;
        }
        for stream in frame["streams"].as_array().unwrap() {
            let (labels, values) =
                if stream["values"].is_array() { ("stream", "values") } else { ("labels", "entries") };
            entries
                .extend(stream[values].as_array().unwrap().iter().map(|value| format!("{value} {}", stream[labels])));
        }
    }
    entries.sort();
    entries.into()
}

/// Returns the steps of a metric tail from the second `first` to the second `last`.
pub(super) async fn steps(tail: &mut Tail, first: i64, last: i64) -> Value {
    let mut steps = Vec::new();
    loop {
        let frame = next_frame(tail).await;
        let time = frame["time"].as_i64().unwrap_or_else(|| panic!("no step: {frame}"));
        if time >= first {
            // Warnings are left out: which step reports a late line depends on timing.
            // The error is compared first, so that a difference shows its text.
            steps.push(json!({"error": frame["error"], "time": time, "value": frame["data"]}));
        }
        if time >= last {
            return steps.into();
        }
    }
}

/// Returns the first step from a second on for which both logs have answered. A step waits only a
/// second for its log, which a busy machine may exceed.
pub(super) async fn first_answered_step(one: &mut Tail, other: &mut Tail, first: i64) -> (Value, Value) {
    let is_answered = |step: &Value| step[0]["error"] != "no active ingester found";
    for second in first..first + 60 {
        let both = tokio::join!(steps(one, second, second), steps(other, second, second));
        if is_answered(&both.0) && is_answered(&both.1) {
            return both;
        }
    }
    panic!("no step of a minute has both answers");
}

/// Removes statistics, tokens, numbers of chunks and the series that an error names. Rounds
/// fractions, whose last digits depend on the order of summation.
pub(super) fn comparable(value: &Value) -> Value {
    let field = |(name, value): (&String, &Value)| {
        let value = match (name.as_str(), value) {
            ("stats" | "statistics", _) if value["summary"].is_object() => {
                value["summary"]["totalEntriesReturned"].clone()
            }
            ("chunks" | "cursor", _) => Value::Null,
            ("error", Value::String(text)) => text.split(" for series").next().into(),
            _ => comparable(value),
        };
        (name.clone(), value)
    };
    match value {
        Value::Object(fields) => fields.iter().map(field).collect(),
        Value::Array(items) => match &items[..] {
            [time @ Value::Number(_), Value::String(sample)] => {
                json!([time, format!("{:.9e}", sample.parse::<f64>().unwrap())])
            }
            _ => items.iter().map(comparable).collect(),
        },
        _ => value.clone(),
    }
}

/// Statistics that tell what was scanned and are not 0.
pub(super) fn scanned(statistics: &Value) -> Vec<String> {
    let fields = statistics.as_object().into_iter().flatten();
    let told = fields.flat_map(|(name, value)| match value.as_f64() {
        Some(number) if number != 0.0 && !HARMLESS_STATISTICS.contains(&name.as_str()) => {
            vec![format!("{name}={number}")]
        }
        _ => scanned(value),
    });
    told.collect()
}

/// Path and values of the first difference.
pub(super) fn difference(one: &Value, other: &Value) -> Option<String> {
    let inner = match (one, other) {
        _ if one == other => return None,
        (Value::Object(fields), Value::Object(others)) if fields.keys().eq(others.keys()) => {
            fields.iter().find_map(|(name, value)| Some(format!("/{name}{}", difference(value, &others[name])?)))
        }
        (Value::Array(items), Value::Array(others)) => (0..items.len().max(others.len())).find_map(|index| {
            Some(format!("/{index} of {} and {}{}", items.len(), others.len(), difference(&one[index], &other[index])?))
        }),
        _ => None,
    };
    inner.or_else(|| Some(format!("\n  got:  {:.600}\n  twin: {:.600}", one.to_string(), other.to_string())))
}
