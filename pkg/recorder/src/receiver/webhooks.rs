//! Sends the events of a receiver. Each URL gets them in order and once, and delays no push.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use bytes::Bytes;
use hyper::header::{AUTHORIZATION, CONTENT_TYPE, HeaderValue};
use hyper::{HeaderMap, Uri};
use parking_lot::Mutex;
use ring::hmac;
use serde::Serialize;
use tailwater_capture::{Stats, Time, hex};
use tailwater_client::tls::TlsOptions;
use tailwater_client::{ClientError, Endpoint, HttpClient};
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::timeout;

use crate::capture::commands::warn;
use crate::capture::failure::Failure;

pub(super) const EVENTS: [&str; 6] = ["start", "stop", "rotation", "error", "disk-warning", "alert"];
const TIMEOUT: Duration = Duration::from_secs(5);
/// Per URL. Further events are counted as unsent.
const MAX_QUEUED: usize = 1024;
/// The part of the queue that rotations leave to the rarer events.
const RESERVED: usize = 64;

#[derive(Serialize)]
struct Message<'a> {
    event: &'a str,
    timestamp: Time,
    #[serde(skip_serializing_if = "Option::is_none")]
    dir: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    stats: Option<Stats>,
    #[serde(skip_serializing_if = "Option::is_none")]
    detail: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    name: Option<&'a str>,
}

type Request = (HeaderMap, Bytes);

pub(super) struct Webhooks {
    queues: Mutex<Vec<mpsc::Sender<Request>>>,
    tasks: Mutex<JoinSet<()>>,
    /// Empty for all.
    events: Vec<String>,
    headers: HeaderMap,
    key: Option<hmac::Key>,
    dir: String,
    unsent: Arc<AtomicU64>,
}

impl Webhooks {
    /// `urls` and `events` are lists with commas.
    pub(super) fn start(urls: &str, events: &str, auth: Option<&str>, dir: &Path) -> Result<Self, Failure> {
        let items = |list: &str| {
            Vec::from_iter(list.split(',').map(str::trim).filter(|item| !item.is_empty()).map(str::to_owned))
        };
        let events = items(events);
        if let Some(unknown) = events.iter().find(|event| !EVENTS.contains(&event.as_str())) {
            return Err(Failure::usage(format!(
                "--webhook-events: {unknown:?} is unknown; known are {}",
                EVENTS.join(", ")
            )));
        }
        let (mut headers, mut key) =
            (HeaderMap::from_iter([(CONTENT_TYPE, HeaderValue::from_static("application/json"))]), None);
        let invalid = || Failure::usage("--webhook-auth: write bearer:TOKEN or hmac-sha256:SECRET");
        match auth
            .filter(|auth| !auth.is_empty())
            .map(|auth| auth.split_once(':').filter(|(_, secret)| !secret.is_empty()))
        {
            None => {}
            Some(Some(("bearer", token))) => {
                _ = headers.insert(AUTHORIZATION, format!("Bearer {token}").parse().map_err(|_| invalid())?)
            }
            Some(Some(("hmac-sha256", secret))) => key = Some(hmac::Key::new(hmac::HMAC_SHA256, secret.as_bytes())),
            Some(_) => return Err(invalid()),
        }
        let (mut queues, mut tasks, unsent) = (Vec::new(), JoinSet::new(), Arc::default());
        for (number, url) in (1..).zip(items(urls)) {
            // A URL may hold a secret.
            let invalid = || {
                Failure::usage(format!(
                    "--webhook: URL {number} is invalid; write http://HOST/PATH or https://HOST/PATH"
                ))
            };
            let ((endpoint, target), (queue, requests)) =
                (parse_url(&url).ok_or_else(invalid)?, mpsc::channel(MAX_QUEUED));
            tasks.spawn(deliver(Arc::new(endpoint), target, requests, Arc::clone(&unsent)));
            queues.push(queue);
        }
        Ok(Self {
            queues: queues.into(),
            tasks: tasks.into(),
            events,
            headers,
            key,
            dir: dir.display().to_string(),
            unsent,
        })
    }

    pub(super) fn send(&self, event: &str, stats: Option<Stats>, detail: Option<&str>) {
        let dir = (event == "start" || event == "stop" || stats.is_some()).then_some(&*self.dir);
        self.enqueue(&Message { event, timestamp: Time::now(), dir, stats, detail, name: None });
    }

    pub(super) fn send_alert(&self, name: &str, detail: &str) {
        self.enqueue(&Message {
            event: "alert",
            timestamp: Time::now(),
            dir: None,
            stats: None,
            detail: Some(detail),
            name: Some(name),
        });
    }

    fn enqueue(&self, message: &Message<'_>) {
        if !self.events.is_empty() && !self.events.iter().any(|event| event == message.event) {
            return;
        }
        let (mut headers, body) = (self.headers.clone(), Bytes::from(serde_json::to_vec(message).unwrap_or_default()));
        if let Some(Ok(signature)) =
            self.key.as_ref().map(|key| format!("sha256={}", hex(hmac::sign(key, &body).as_ref())).parse())
        {
            headers.insert("x-logtap-signature", signature);
        }
        for queue in self.queues.lock().iter() {
            if (message.event == "rotation" && queue.capacity() <= RESERVED)
                || queue.try_send((headers.clone(), body.clone())).is_err()
            {
                self.unsent.fetch_add(1, Ordering::Relaxed);
            }
        }
    }

    /// Events that a webhook did not get.
    pub(super) fn unsent(&self) -> u64 {
        self.unsent.load(Ordering::Relaxed)
    }

    /// Waits for the queued events. Later ones are not sent.
    pub(super) async fn flush(&self) {
        self.queues.lock().clear();
        let tasks = std::mem::take(&mut *self.tasks.lock());
        if timeout(TIMEOUT, tasks.join_all()).await.is_err() {
            warn("a webhook did not take the last events within 5 s");
        }
    }
}

/// Returns the server, and the path with the query.
fn parse_url(url: &str) -> Option<(Endpoint, String)> {
    let (uri, mut headers) = (url.parse::<Uri>().ok()?, HeaderMap::new());
    let authority = uri.authority()?.as_str();
    let (user, host) = authority.rsplit_once('@').unwrap_or(("", authority));
    if !user.is_empty() {
        let credentials = BASE64_STANDARD.encode(Vec::from_iter(percent_encoding::percent_decode_str(user)));
        headers.insert(AUTHORIZATION, format!("Basic {credentials}").parse().ok()?);
    }
    let mut endpoint =
        Endpoint::parse(&format!("{}://{host}", uri.scheme_str()?), headers, &TlsOptions::default()).ok()?;
    endpoint.use_proxy().ok()?;
    Some((endpoint, uri.query().map_or_else(|| uri.path().to_owned(), |query| format!("{}?{query}", uri.path()))))
}

async fn deliver(
    endpoint: Arc<Endpoint>,
    target: String,
    mut requests: mpsc::Receiver<Request>,
    unsent: Arc<AtomicU64>,
) {
    let mut is_failing = false;
    while let Some((headers, body)) = requests.recv().await {
        // A connection of its own, because an idle one may be closed just when it is used.
        let mut http = HttpClient::new(Arc::clone(&endpoint));
        let failure = match timeout(TIMEOUT, http.post_to(&target, headers, body)).await {
            Ok(Ok(response)) => (!response.status.is_success()).then(|| format!("it answered {}", response.status)),
            Ok(Err(ClientError::Connect { reason, .. })) => Some(reason),
            Ok(Err(error)) => Some(error.to_string()),
            Err(_) => Some("no answer within 5 s".to_owned()),
        };
        unsent.fetch_add(failure.is_some().into(), Ordering::Relaxed);
        if let (false, Some(reason)) = (std::mem::replace(&mut is_failing, failure.is_some()), failure) {
            warn(format_args!("the webhook at {} did not get an event: {reason}", endpoint.address()));
        }
    }
}
