//! Connections, routes, rights and the forms of responses.

use std::collections::HashMap;
use std::convert::Infallible;
use std::io;
use std::str::FromStr;
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures_util::stream;
use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{BodyExt, Full, StreamBody};
use hyper::body::{Frame, Incoming};
use hyper_util::rt::TokioIo;
use serde_json::{Value, json};
use tokio::sync::watch;

use super::{End, RETRY_AFTER, Refusal, State, forward, logs, objects, pods};

pub(super) const JSON: &str = "application/json";
pub(super) const TEXT: &str = "text/plain";

type Body = UnsyncBoxBody<Bytes, io::Error>;

/// The next action of a streamed response.
pub(super) enum Step {
    Wait,
    Send(Vec<u8>),
    /// The end, in place of the pending line.
    End(End, String),
}

type Steps = Box<dyn FnMut(&State) -> Step + Send>;

pub(super) enum Reply {
    Json(Value),
    Created(Value),
    /// A tunnel to this address, if the pod listens.
    Tunnel(Option<std::net::SocketAddr>),
    Text(u16, &'static str),
    /// A content type and the source of chunks.
    Stream(&'static str, Steps),
}

/// An error with its code and message.
pub(super) struct Status(pub(super) u16, pub(super) String);

impl Status {
    pub(super) fn not_found(resource: &str, name: &str) -> Self {
        Self(404, format!("{resource} {name:?} not found"))
    }

    pub(super) fn expired() -> Self {
        Self(410, "too old resource version".to_owned())
    }

    pub(super) fn object(&self) -> Value {
        json!({"apiVersion": "v1", "kind": "Status", "status": "Failure", "code": self.0, "message": self.1})
    }
}

/// A request for a resource. Absent parts are empty.
pub(super) struct Request {
    group: String,
    pub(super) resource: String,
    pub(super) namespace: String,
    pub(super) name: String,
    params: HashMap<String, String>,
}

impl Request {
    fn new(uri: &hyper::Uri) -> Option<Self> {
        let path: Vec<_> = uri.path().split('/').skip(1).collect();
        let (group, path) = match &path[..] {
            ["api", "v1", rest @ ..] => ("", rest),
            ["apis", group, "v1", rest @ ..] => (*group, rest),
            _ => return None,
        };
        let (namespace, resource, name) = match *path {
            [resource] => ("", resource, ""),
            [resource, name] => ("", resource, name),
            ["namespaces", namespace, "pods", name, "portforward"] => (namespace, "pods/portforward", name),
            ["namespaces", namespace, resource] => (namespace, resource, ""),
            ["namespaces", namespace, resource, name] => (namespace, resource, name),
            ["namespaces", namespace, "pods", name, "log"] => (namespace, "pods/log", name),
            _ => return None,
        };
        let decode =
            |text: &str| percent_encoding::percent_decode_str(&text.replace('+', " ")).decode_utf8_lossy().into();
        let pairs = uri.query().unwrap_or_default().split('&').filter_map(|pair| pair.split_once('='));
        let params = pairs.map(|(key, value)| (decode(key), decode(value))).collect();
        Some(Self {
            group: group.into(),
            resource: resource.into(),
            namespace: namespace.into(),
            name: name.into(),
            params,
        })
    }

    pub(super) fn param(&self, key: &str) -> Option<&str> {
        self.params.get(key).map(String::as_str).filter(|value| !value.is_empty())
    }

    pub(super) fn flag(&self, key: &str) -> bool {
        matches!(self.param(key), Some("true" | "1"))
    }

    pub(super) fn parse<T: FromStr>(&self, key: &str) -> Result<Option<T>, Status> {
        self.param(key)
            .map(|text| text.parse().map_err(|_| Status(400, format!("invalid {key}: {text:?}"))))
            .transpose()
    }

    /// The resource as messages name it, such as `jobs.batch`.
    pub(super) fn qualified_resource(&self) -> String {
        format!("{}.{}", self.resource.trim_end_matches("/log"), self.group).trim_end_matches('.').to_owned()
    }

    fn forbidden(&self, verb: &str) -> Status {
        let Self { group, resource, namespace, name, .. } = self;
        let name = if name.is_empty() { String::new() } else { format!(" {name:?}") };
        let scope =
            if namespace.is_empty() { "at the cluster scope" } else { &format!("in the namespace {namespace:?}") };
        let action = format!("{verb} resource {resource:?} in API group {group:?} {scope}");
        Status(403, format!("{}{name} is forbidden: User \"tester\" cannot {action}", self.qualified_resource()))
    }
}

pub(super) async fn serve(listener: tokio::net::TcpListener, state: watch::Sender<State>) {
    let mut connections = tokio::task::JoinSet::new();
    while let Ok((socket, _)) = listener.accept().await {
        // A failure only delays small chunks.
        let _ = socket.set_nodelay(true);
        let state = state.clone();
        let service = hyper::service::service_fn(move |request: hyper::Request<Incoming>| {
            let (state, (head, body)) = (state.clone(), request.into_parts());
            async move {
                let body = body.collect().await.map(|body| body.to_bytes()).unwrap_or_default();
                let body = serde_json::from_slice(&body).unwrap_or_default();
                Ok::<_, Infallible>(respond(&state, hyper::Request::from_parts(head, body)))
            }
        });
        let connection = hyper::server::conn::http1::Builder::new().serve_connection(TokioIo::new(socket), service);
        connections.spawn(connection.with_upgrades());
    }
}

fn respond(state: &watch::Sender<State>, request: hyper::Request<Value>) -> hyper::Response<Body> {
    let mut reply = None;
    state.send_modify(|state| reply = Some(route(state, &request)));
    let full = |text: String| Full::from(text).map_err(io::Error::other).boxed_unsync();
    let (code, content_type, body) = match reply.expect("send_modify calls its argument") {
        Ok(Reply::Json(object)) => (200, JSON, full(format!("{object}\n"))),
        Ok(Reply::Created(object)) => (201, JSON, full(format!("{object}\n"))),
        Ok(Reply::Tunnel(to)) => return forward::accept(request, to, state.subscribe()).map(|()| full(String::new())),
        Ok(Reply::Text(code, text)) => (code, TEXT, full(text.to_owned())),
        Ok(Reply::Stream(content_type, steps)) => (200, content_type, chunks(state.subscribe(), steps)),
        Err(status) => (status.0, JSON, full(format!("{}\n", status.object()))),
    };
    let mut response = hyper::Response::builder().status(code).header("content-type", content_type);
    if code == 429 {
        response = response.header("retry-after", RETRY_AFTER.as_secs());
    }
    response.body(body).expect("constant headers are valid")
}

fn chunks(state: watch::Receiver<State>, steps: Steps) -> Body {
    let frames = stream::unfold(Some((state, steps)), async |open| {
        // hyper flushes the previous chunk while the body is pending.
        tokio::time::sleep(Duration::from_millis(1)).await;
        let Some((mut state, mut steps)) = open else {
            return Some((Err(io::ErrorKind::ConnectionAborted.into()), None));
        };
        loop {
            let step = steps(&state.borrow_and_update());
            match step {
                Step::Wait => state.changed().await.ok()?,
                Step::Send(chunk) => return Some((Ok(Frame::data(chunk.into())), Some((state, steps)))),
                Step::End(End::Normal, _) => return None,
                Step::End(End::Cut, line) => {
                    let length = line.len().saturating_sub(3);
                    return Some((Ok(Frame::data(Bytes::from(line).slice(..length))), None));
                }
            }
        }
    });
    StreamBody::new(frames).boxed_unsync()
}

fn route(state: &mut State, http: &hyper::Request<Value>) -> Result<Reply, Status> {
    if http.uri().path() == "/version" {
        return Ok(Reply::Json(json!({"major": "1", "minor": state.minor_version.to_string()})));
    }
    let Some(request) = Request::new(http.uri()) else { return Ok(Reply::Text(404, "404 page not found\n")) };

    let verb = match (http.method().as_str(), request.name.as_str()) {
        ("POST", _) => "create",
        ("PUT", _) => "update",
        ("DELETE", _) => "delete",
        (_, "") if request.flag("watch") => "watch",
        (_, "") => "list",
        _ => "get",
    };
    let right = format!("{verb} {}", request.resource);
    let summary = format!("{right} {}?{}", request.name, http.uri().query().unwrap_or_default());
    let refusal = state.refusals.iter().position(|(part, _)| summary.contains(part));
    state.requests.push((summary, Instant::now()));
    match (refusal.map(|index| state.refusals.remove(index).1), right.as_str()) {
        (Some(Refusal::Busy), _) => Ok(Reply::Text(429, "Too many requests\n")),
        (Some(Refusal::Expired), _) => Err(Status::expired()),
        (Some(Refusal::Conflict), _) => Err(objects::conflict(&request)),
        _ if state.forbidden.iter().any(|one| [right.clone(), format!("{right} {}", request.name)].contains(one)) => {
            Err(request.forbidden(verb))
        }
        (_, "get pods") => pods::get(state, &request).or_else(|_| objects::respond(state, verb, &request, http.body())),
        (_, "list pods") => pods::list(state, &request),
        (_, "watch pods") => pods::watch(state, &request),
        (_, "get pods/log") => logs::get(state, &request),
        (_, "get pods/portforward" | "create pods/portforward") => {
            Ok(Reply::Tunnel(state.forwards.get(&request.name).copied()))
        }
        _ => objects::respond(state, verb, &request, http.body()),
    }
}
