//! A stand-in for the XML API of Google Cloud Storage, with the bucket `logs`.
//!
//! It has generations, their conditions, ranges and listings, and no uploads in parts. On request
//! it enforces the documented limit of one write per second to a name.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use hyper::{Request, Response};
use jiff::Timestamp;
use parking_lot::Mutex;
use percent_encoding::percent_decode_str;

use crate::support::{User, header, reply, serve};

const TOKEN: &str = "token-of-the-tests";

struct Object {
    content: Bytes,
    generation: u64,
    modified: Timestamp,
    written: Instant,
}

#[derive(Default)]
pub(crate) struct Bucket {
    objects: BTreeMap<String, Object>,
    generations: u64,
    pub(crate) limits_writes: bool,
    /// The number of writes that were answered with 429.
    pub(crate) throttled: usize,
    /// The answer to every request, if any.
    pub(crate) failure: Option<u16>,
    pub(crate) is_read_only: bool,
}

pub(crate) struct Google {
    pub(crate) bucket: Arc<Mutex<Bucket>>,
    endpoint: String,
}

impl Google {
    pub(crate) async fn start() -> Self {
        let bucket = Arc::new(Mutex::new(Bucket::default()));
        let served = Arc::clone(&bucket);
        let addr = serve(move |request| served.lock().answer(request)).await;
        Self { bucket, endpoint: format!("http://{addr}") }
    }

    /// A user who knows the address, but has no credentials.
    pub(crate) async fn stranger(&self) -> User {
        User::new().await.with(&[("GOOGLE_BASE_URL", &self.endpoint)])
    }

    pub(crate) async fn user(&self) -> User {
        self.stranger().await.with(&[("GOOGLE_BEARER_TOKEN", TOKEN)])
    }

    pub(crate) fn listing(&self) -> String {
        self.bucket.lock().list("")
    }
}

pub(crate) fn http_date(time: Timestamp) -> String {
    time.strftime("%a, %d %b %Y %H:%M:%S GMT").to_string()
}

fn decode(text: &str) -> String {
    percent_decode_str(text).decode_utf8().unwrap().into_owned()
}

impl Bucket {
    fn answer(&mut self, request: &Request<Bytes>) -> Response<Bytes> {
        if let Some(status) = self.failure {
            return reply(status, "");
        }
        if header(request, "authorization") != Some(&format!("Bearer {TOKEN}")) {
            return reply(401, "<Error><Code>AuthenticationRequired</Code></Error>");
        }

        let path = decode(request.uri().path());
        let name = path.strip_prefix("/logs").unwrap().trim_start_matches('/');
        match request.method().as_str() {
            "GET" if name.is_empty() => reply(200, self.list(request.uri().query().unwrap_or_default())),
            "GET" | "HEAD" => self.objects.get(name).map_or_else(|| reply(404, ""), |object| object.read(request)),
            _ if self.is_read_only => reply(403, "<Error><Code>AccessDenied</Code></Error>"),
            "PUT" => self.write(name, request),
            "DELETE" => reply(if self.objects.remove(name).is_some() { 204 } else { 404 }, ""),
            _ => reply(501, ""),
        }
    }

    fn write(&mut self, name: &str, request: &Request<Bytes>) -> Response<Bytes> {
        let current = self.objects.get(name);
        if self.limits_writes && current.is_some_and(|object| object.written.elapsed() < Duration::from_secs(1)) {
            self.throttled += 1;
            return reply(429, "<Error><Code>SlowDown</Code></Error>");
        }

        let generation = current.map_or(0, |object| object.generation).to_string();
        if header(request, "x-goog-if-generation-match").is_some_and(|expected| expected != generation) {
            return reply(412, "<Error><Code>PreconditionFailed</Code></Error>");
        }

        self.generations += 1;
        let object = Object {
            content: request.body().clone(),
            generation: self.generations,
            modified: Timestamp::now(),
            written: Instant::now(),
        };
        let response = object.head(200).body(Bytes::new()).unwrap();
        self.objects.insert(name.to_owned(), object);
        response
    }

    fn list(&self, query: &str) -> String {
        let parameter =
            |name: &str| query.split('&').find_map(|pair| pair.strip_prefix(name)?.strip_prefix('=')).map(decode);
        let prefix = parameter("prefix").unwrap_or_default();
        let after = parameter("start-after").unwrap_or_default();

        let mut entries = BTreeSet::new();
        for (name, object) in self.objects.iter().filter(|(name, _)| **name > after) {
            let Some(rest) = name.strip_prefix(&prefix) else { continue };
            entries.insert(match parameter("delimiter").and(rest.split_once('/')) {
                Some((folder, _)) => format!("<CommonPrefixes><Prefix>{prefix}{folder}/</Prefix></CommonPrefixes>"),
                None => format!(
                    "<Contents><Key>{name}</Key><Size>{}</Size><LastModified>{}</LastModified><ETag>\"{}\"</ETag></Contents>",
                    object.content.len(),
                    object.modified,
                    object.generation
                ),
            });
        }
        format!("<ListBucketResult>{}</ListBucketResult>", String::from_iter(entries))
    }
}

impl Object {
    fn head(&self, status: u16) -> hyper::http::response::Builder {
        Response::builder()
            .status(status)
            .header("etag", format!("\"{}\"", self.generation))
            .header("x-goog-generation", self.generation)
            .header("last-modified", http_date(self.modified))
    }

    fn read(&self, request: &Request<Bytes>) -> Response<Bytes> {
        if header(request, "if-none-match") == Some(&format!("\"{}\"", self.generation)) {
            return reply(304, "");
        }

        let size = self.content.len();
        let Some(range) = header(request, "range").and_then(|range| range.strip_prefix("bytes=")) else {
            return self.head(200).header("content-length", size).body(self.content.clone()).unwrap();
        };

        let number = |text: &str| text.parse::<usize>().unwrap();
        let range = match range.split_once('-').unwrap() {
            ("", length) => size.saturating_sub(number(length))..size,
            (first, "") => number(first)..size,
            (first, last) => number(first)..size.min(number(last) + 1),
        };
        if range.is_empty() {
            return reply(416, "");
        }

        let head = self.head(206).header("content-range", format!("bytes {}-{}/{size}", range.start, range.end - 1));
        head.body(self.content.slice(range)).unwrap()
    }
}
