//! A scripted proxy, which gives a real server the limits and faults of a Loki.

use std::collections::HashMap;
use std::net::SocketAddr;
use std::sync::Arc;

use bytes::Bytes;
use http_body_util::{BodyExt as _, Full};
use hyper::body::Incoming;
use hyper::service::service_fn;
use hyper::{Request, Response};
use hyper_util::rt::TokioIo;
use parking_lot::Mutex;
use percent_encoding::percent_decode_str;
use serde_json::Value;
use tailwater_integration::client::target;
use tailwater_integration::{Client, Server};
use tokio::net::TcpListener;
use tokio::task::JoinSet;

/// A request that the proxy has got.
#[derive(Clone, Debug)]
pub(super) struct Seen {
    pub(super) path: String,
    pub(super) parameters: HashMap<String, String>,
    pub(super) headers: HashMap<String, String>,
}

impl Seen {
    pub(super) fn is_for_lines(&self) -> bool {
        self.path.ends_with("/query_range")
    }

    pub(super) fn is_for_count(&self) -> bool {
        self.path.ends_with("/query")
    }

    pub(super) fn number(&self, name: &str) -> i64 {
        self.parameters.get(name).map_or(0, |value| value.parse().unwrap())
    }

    /// The nanoseconds that a query covers.
    pub(super) fn length(&self) -> i64 {
        if !self.is_for_count() {
            return self.number("end") - self.number("start");
        }

        let (_, range) = self.parameters["query"].rsplit_once('[').unwrap();
        range.trim_end_matches("ms]))").parse::<i64>().unwrap() * 1_000_000
    }

    /// Returns true if it asks for a page of lines that may have this time.
    pub(super) fn reads(&self, time: i64) -> bool {
        self.is_for_lines() && self.number("limit") > 1 && (self.number("start")..self.number("end")).contains(&time)
    }
}

pub(super) enum Answer {
    Pass,
    /// Passes it on, but fails as Loki does if the answer has more bytes.
    PassUpTo(usize),
    PassWithout(&'static str),
    Edit(fn(&mut Value)),
    Refuse(u16, &'static str),
    /// Closes the connection.
    Cut,
    Hang,
}

type Script = dyn Fn(&Seen) -> Answer + Send + Sync;

pub(super) struct Proxy {
    address: SocketAddr,
    seen: Arc<Mutex<Vec<Seen>>>,
    _tasks: JoinSet<()>,
}

impl Proxy {
    pub(super) async fn start(server: &Server, script: impl Fn(&Seen) -> Answer + Send + Sync + 'static) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let seen = Arc::new(Mutex::new(Vec::new()));

        let log = Arc::clone(&seen);
        let script: Arc<Script> = Arc::new(move |request: &Seen| {
            log.lock().push(request.clone());
            script(request)
        });
        let upstream = server.addr();

        let mut tasks = JoinSet::new();
        tasks.spawn(async move {
            let mut connections = JoinSet::new();
            while let Ok((stream, _)) = listener.accept().await {
                let script = Arc::clone(&script);
                let service = service_fn(move |request| serve(request, upstream, Arc::clone(&script)));
                connections
                    .spawn(hyper::server::conn::http1::Builder::new().serve_connection(TokioIo::new(stream), service));
            }
        });
        Self { address, seen, _tasks: tasks }
    }

    pub(super) fn url(&self) -> String {
        format!("http://{}", self.address)
    }

    /// The requests since the last call.
    pub(super) fn take_seen(&self) -> Vec<Seen> {
        std::mem::take(&mut self.seen.lock())
    }
}

async fn serve(
    request: Request<Incoming>,
    upstream: SocketAddr,
    script: Arc<Script>,
) -> Result<Response<Full<Bytes>>, &'static str> {
    let (head, body) = request.into_parts();
    let body = body.collect().await.map_err(|_| "the request is cut")?.to_bytes();

    let pairs = head.uri.query().unwrap_or_default().split('&').filter_map(|pair| pair.split_once('='));
    let mut seen = Seen {
        path: head.uri.path().to_owned(),
        parameters: pairs
            .map(|(name, value)| (name.into(), percent_decode_str(value).decode_utf8_lossy().into()))
            .collect(),
        headers: head.headers.iter().map(|(name, value)| (name.to_string(), value.to_str().unwrap().into())).collect(),
    };
    let respond = |status: u16, body: Bytes| Ok(Response::builder().status(status).body(Full::new(body)).unwrap());

    let answer = script(&seen);
    match answer {
        Answer::Refuse(status, text) => return respond(status, text.into()),
        Answer::Cut => return Err("the script cuts it"),
        Answer::Hang => return std::future::pending().await,
        Answer::PassWithout(header) => drop(seen.headers.remove(header)),
        Answer::Pass | Answer::PassUpTo(_) | Answer::Edit(_) => {}
    }

    // Loki cannot page within a timestamp.
    seen.parameters.remove("skip");
    seen.headers.remove("host");
    seen.headers.remove("accept-encoding");
    let parameters: Vec<_> = seen.parameters.iter().map(|(name, value)| (name.as_str(), value.as_str())).collect();
    let headers: Vec<_> = seen.headers.iter().map(|(name, value)| (name.as_str(), value.as_str())).collect();
    let reply =
        Client::new(upstream).send(head.method.as_str(), &target(&seen.path, &parameters), &headers, body).await;

    match answer {
        Answer::PassUpTo(bytes) if reply.body.len() > bytes => respond(
            500,
            "rpc error: code = ResourceExhausted desc = grpc: trying to send message larger than max".into(),
        ),
        Answer::Edit(edit) if reply.status == 200 => {
            let mut json = reply.json();
            edit(&mut json);
            respond(200, json.to_string().into())
        }
        _ => respond(reply.status, reply.body),
    }
}
