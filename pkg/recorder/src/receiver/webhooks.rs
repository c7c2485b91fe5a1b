//! Sends the events of a receiver. Each URL gets them in order and once, and delays no push.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use hyper::HeaderMap;
use hyper::header::{AUTHORIZATION, CONTENT_TYPE, HeaderValue};
use parking_lot::Mutex;
use ring::hmac;
use serde::Serialize;
use tailwater_capture::{Error, Stats, Time, hex};
use tailwater_client::url::RequestUrl;
use tailwater_client::{ClientError, HttpClient};
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::timeout;

use crate::Reporter;

/// The names of all events.
pub const WEBHOOK_EVENTS: [&str; 6] = ["start", "stop", "rotation", "error", "disk-warning", "alert"];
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

#[derive(Clone)]
struct Request {
    headers: HeaderMap,
    body: Bytes,
}

/// The settings of [`Webhooks`], as the flags of `recv` spell them.
#[derive(Clone, Debug, Default)]
pub struct WebhookOptions {
    /// The destinations, with commas between them.
    pub urls: String,
    /// The events to send, with commas between them. Empty for all.
    pub events: String,
    /// `bearer:TOKEN`, `hmac-sha256:SECRET`, or nothing.
    pub auth: String,
    /// The folder of the capture, which some events name.
    pub dir: String,
}

/// A queue and a task for each URL.
pub struct Webhooks {
    queues: Mutex<Vec<mpsc::Sender<Request>>>,
    tasks: Mutex<JoinSet<()>>,
    /// Empty for all.
    events: Vec<String>,
    headers: HeaderMap,
    key: Option<hmac::Key>,
    dir: String,
    unsent: Arc<AtomicU64>,
    reporter: Reporter,
}

fn items(list: &str) -> impl Iterator<Item = &str> {
    list.split(',').map(str::trim).filter(|item| !item.is_empty())
}

impl Webhooks {
    pub(super) fn none() -> Self {
        Self {
            queues: Mutex::default(),
            tasks: Mutex::default(),
            events: Vec::new(),
            headers: HeaderMap::from_iter([(CONTENT_TYPE, HeaderValue::from_static("application/json"))]),
            key: None,
            dir: String::new(),
            unsent: Arc::default(),
            reporter: Reporter::SILENT,
        }
    }

    /// Starts the tasks. They connect with the first event.
    ///
    /// # Errors
    /// An option is invalid. The text quotes no secret.
    pub fn start(options: WebhookOptions, reporter: Reporter) -> Result<Self, Error> {
        if let Some(unknown) = items(&options.events).find(|event| !WEBHOOK_EVENTS.contains(event)) {
            let known = WEBHOOK_EVENTS.join(", ");
            return Err(Error::usage(format!("--webhook-events: {unknown:?} is unknown; known are {known}")));
        }

        let events = items(&options.events).map(str::to_owned).collect();
        let mut webhooks = Self { events, dir: options.dir, reporter, ..Self::none() };
        if !options.auth.is_empty() {
            webhooks.set_auth(&options.auth)?;
        }

        for (number, url) in (1..).zip(items(&options.urls)) {
            // A URL may hold a secret.
            let problem = format!("--webhook: URL {number} is invalid; write http://HOST/PATH or https://HOST/PATH");
            let url = RequestUrl::parse(url).ok_or_else(|| Error::usage(problem))?;

            let (queue, requests) = mpsc::channel(MAX_QUEUED);
            webhooks.tasks.get_mut().spawn(deliver(url, requests, Arc::clone(&webhooks.unsent), reporter));
            webhooks.queues.get_mut().push(queue);
        }
        Ok(webhooks)
    }

    fn set_auth(&mut self, auth: &str) -> Result<(), Error> {
        let invalid = || Error::usage("--webhook-auth: write bearer:TOKEN or hmac-sha256:SECRET");
        let (scheme, secret) = auth.split_once(':').filter(|(_, secret)| !secret.is_empty()).ok_or_else(invalid)?;

        match scheme {
            "bearer" => {
                let value = HeaderValue::from_bytes(format!("Bearer {secret}").as_bytes()).map_err(|_| invalid())?;
                self.headers.insert(AUTHORIZATION, value);
            }
            "hmac-sha256" => self.key = Some(hmac::Key::new(hmac::HMAC_SHA256, secret.as_bytes())),
            _ => return Err(invalid()),
        }
        Ok(())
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

        let body = Bytes::from(serde_json::to_vec(message).unwrap_or_default());
        let mut request = Request { headers: self.headers.clone(), body };
        if let Some(key) = &self.key
            && let Ok(signature) = format!("sha256={}", hex(hmac::sign(key, &request.body).as_ref())).parse()
        {
            request.headers.insert("x-logtap-signature", signature);
        }

        for queue in self.queues.lock().iter() {
            let has_room = message.event != "rotation" || queue.capacity() > RESERVED;
            if !has_room || queue.try_send(request.clone()).is_err() {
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
            self.reporter.warn("a webhook did not take the last events within 5 s");
        }
    }
}

/// Sends the requests of one URL. Only the first of several failures in a row is a warning.
async fn deliver(url: RequestUrl, mut requests: mpsc::Receiver<Request>, unsent: Arc<AtomicU64>, reporter: Reporter) {
    let mut is_failing = false;
    while let Some(request) = requests.recv().await {
        let Err(reason) = post(&url, request).await else {
            is_failing = false;
            continue;
        };

        unsent.fetch_add(1, Ordering::Relaxed);
        if !is_failing {
            reporter.warn(format_args!("the webhook at {} did not get an event: {reason}", url.endpoint.address()));
        }
        is_failing = true;
    }
}

async fn post(url: &RequestUrl, request: Request) -> Result<(), String> {
    // A connection of its own, because an idle one may be closed just when it is used.
    let mut http = HttpClient::new(Arc::clone(&url.endpoint));

    match timeout(TIMEOUT, http.post_to(&url.target, request.headers, request.body)).await {
        Ok(Ok(response)) if response.status.is_success() => Ok(()),
        Ok(Ok(response)) => Err(format!("it returned {}", response.status)),
        Ok(Err(ClientError::Connect { reason, .. })) => Err(reason.to_string()),
        Ok(Err(error)) => Err(error.to_string()),
        Err(_) => Err("no response within 5 s".to_owned()),
    }
}
