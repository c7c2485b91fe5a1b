//! `/insert/elasticsearch`: the bulk of Elasticsearch, and what its clients ask before they send.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::{Duration, Instant};

use axum::body::Body;
use axum::extract::Request;
use axum::http::header::CONTENT_TYPE;
use axum::http::{Method, StatusCode};
use axum::response::{IntoResponse, Response};
use futures_util::{StreamExt, stream};
use serde_json::{Value, json};
use tailwater_wire::documents::bulk::{self, Item};

use super::{Refusal, Sent, Upload};
use crate::api_error::ApiError;
use crate::http::response;
use crate::push::PushReceiver;

const ROOT: &str = "/insert/elasticsearch";
pub(crate) const PATHS: [&str; 3] = [ROOT, "/insert/elasticsearch/", "/insert/elasticsearch/{*path}"];
/// The official clients talk to no server without this header.
const PRODUCT: [(&str, &str); 1] = [("x-elastic-product", "Elasticsearch")];
/// Senders choose their dialect by it.
const VERSION: &str = "8.9.0";
/// The client for Python gives up after ten seconds.
const MAX_WAIT: Duration = Duration::from_secs(8);
/// The answer can be far larger than the request, so it is written in parts.
const ITEMS_PER_PART: usize = 256;

pub(crate) async fn respond(receiver: Arc<PushReceiver>, mut request: Request) -> Response {
    let path = request.uri().path().strip_prefix(ROOT).unwrap_or_default();
    let path = percent_encoding::percent_decode_str(path).decode_utf8_lossy().into_owned();
    let parts: Vec<_> = path.split('/').filter(|part| !part.is_empty()).collect();
    let method = request.method().clone();

    let result = match parts[..] {
        ["_bulk"] if !method.is_safe() => store(&receiver, request, "").await,
        [index, "_bulk"] | [index, _, "_bulk"] if !method.is_safe() && index.len() <= bulk::MAX_NAME_BYTES => {
            store(&receiver, request, index).await
        }
        _ => receiver.admit(&mut request).and_then(|_sender| answer_probe(&method, &parts)),
    };
    (PRODUCT, result.unwrap_or_else(failure)).into_response()
}

/// Streams need no preparation, so every template and policy seems to exist.
fn answer_probe(method: &Method, path: &[&str]) -> Result<Response, ApiError> {
    let answer = match path {
        [] if method.is_safe() => json!({
            "name": "tailwater",
            "cluster_name": "tailwater",
            "version": {"number": VERSION, "build_flavor": "default"},
        }),
        ["_license"] | ["_xpack", ..] => json!({"license": {"type": "oss", "status": "active"}, "features": {}}),
        ["_cluster" | "_cat", "health", ..] => json!({"status": "green"}),
        ["_nodes", ..] => json!({"nodes": {}}),
        [
            "_ilm"
            | "_index_template"
            | "_component_template"
            | "_template"
            | "_data_stream"
            | "_ingest"
            | "_alias"
            | "_logstash"
            | "logstash",
            ..,
        ] if !path.contains(&"_doc") => {
            if method.is_safe() {
                json!({})
            } else {
                json!({"acknowledged": true})
            }
        }
        _ => {
            let advice = "this server supports only the Elasticsearch bulk API; turn on the sender's bulk mode, which \
                 posts to /insert/elasticsearch/_bulk";
            if !method.is_safe() {
                crate::push::http::log_misdirected(advice);
            }
            return Err(ApiError::new(StatusCode::NOT_FOUND, advice));
        }
    };
    Ok(response::ok(response::JSON_UTF8, answer.to_string()))
}

async fn store(receiver: &PushReceiver, request: Request, index: &str) -> Result<Response, ApiError> {
    let started = Instant::now();
    let (mut upload, body) = Upload::begin(receiver, request, MAX_WAIT).await?;
    let parsing = tokio::task::spawn_blocking(move || bulk::parse(&body).map(|items| (items, body)));
    let (items, body) = parsing.await.map_err(ApiError::internal)??;

    let refusals = store_items(&mut upload, &items, &body, index).await;
    // Some senders read only the status of the whole, and can repeat it if nothing is stored.
    if refusals.iter().all(|refusal| refusal.as_ref().is_some_and(Refusal::is_temporary))
        && let Some(Some(first)) = refusals.first()
    {
        return Err(ApiError::new(first.status, &*first.reason));
    }

    let body = write_answer(items, refusals, index.to_owned(), started.elapsed());
    Ok((upload.total.common_headers(), [(CONTENT_TYPE, response::JSON_UTF8)], body).into_response())
}

fn write_answer(items: Vec<Item>, refusals: Vec<Option<Refusal>>, index: String, took: Duration) -> Body {
    let has_errors = refusals.iter().any(Option::is_some);
    let start = format!(r#"{{"took":{},"errors":{has_errors},"items":["#, took.as_millis());
    let results = items.into_iter().zip(refusals).enumerate().map(move |(number, (item, refusal))| {
        let separator = if number == 0 { "" } else { "," };
        format!("{separator}{}", describe_item(&item, &index, refusal.as_ref()))
    });

    let texts = std::iter::once(start).chain(results).chain(["]}".to_owned()]);
    Body::from_stream(stream::iter(texts).chunks(ITEMS_PER_PART).map(|part| Ok::<_, Infallible>(part.concat())))
}

/// Returns the refusal of each item.
async fn store_items(upload: &mut Upload<'_>, items: &[Item], body: &[u8], index: &str) -> Vec<Option<Refusal>> {
    let of_change = Refusal::new(StatusCode::BAD_REQUEST, "lines cannot be changed; use the action create or index");
    let mut refusals: Vec<_> = items.iter().map(|item| (!item.adds_document()).then(|| of_change.clone())).collect();
    if let changes @ 1.. = refusals.iter().flatten().count() {
        upload.record_invalid(changes, &of_change);
    }

    let mut lines = sent_lines(items, body, index).peekable();
    // After a failure of the server, each further push might take its whole timeout.
    let mut outage: Option<Refusal> = None;
    while let Some(batch) = upload.next_batch(&mut lines) {
        let refused = match &outage {
            Some(outage) => batch.entries.into_iter().map(|entry| (entry, outage.clone())).collect(),
            None => upload.push(batch.entries).await,
        };
        for (number, refusal) in
            refused.into_iter().map(|(entry, refusal)| (entry.number, refusal)).chain(batch.invalid)
        {
            if refusal.status.is_server_error() {
                outage = Some(refusal.clone());
            }
            refusals[number] = Some(refusal);
        }
    }
    refusals
}

fn sent_lines<'a>(items: &'a [Item], body: &'a [u8], index: &'a str) -> impl Iterator<Item = Sent<'a>> + Send {
    let added = items.iter().enumerate().filter(|(_, item)| item.adds_document());
    added.map(move |(number, item)| Sent {
        number,
        line: &body[item.document.clone()],
        index: item.index.as_deref().unwrap_or(index),
    })
}

fn describe_item(item: &Item, index: &str, refusal: Option<&Refusal>) -> String {
    let result = match refusal {
        None => r#""status":201,"result":"created""#.to_owned(),
        Some(refusal) => {
            // The clients repeat an item only for this status.
            let status = if refusal.is_temporary() { StatusCode::TOO_MANY_REQUESTS } else { refusal.status };
            format!(r#""status":{},"error":{}"#, status.as_u16(), describe_error(status, &refusal.reason))
        }
    };
    format!(
        r#"{{"{}":{{"_index":{},"_id":{},{result}}}}}"#,
        item.action,
        json!(item.index.as_deref().unwrap_or(index)),
        json!(item.id.as_deref().unwrap_or_default())
    )
}

fn describe_error(status: StatusCode, reason: &str) -> Value {
    let is_temporary = status == StatusCode::TOO_MANY_REQUESTS;
    json!({"type": if is_temporary { "es_rejected_execution_exception" } else { "illegal_argument_exception" }, "reason": reason})
}

fn failure(error: ApiError) -> Response {
    // rsyslog ignores the status, and repeats a request only if the answer is no JSON.
    if error.status == StatusCode::TOO_MANY_REQUESTS || error.status.is_server_error() {
        return error.into_response();
    }

    let mut cause = describe_error(error.status, &error.text);
    cause["root_cause"] = json!([cause.clone()]);
    let body = json!({"error": cause, "status": error.status.as_u16()});
    (error.status, response::ok(response::JSON_UTF8, body.to_string())).into_response()
}
