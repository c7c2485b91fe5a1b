//! An S3 server for tests. It serves a folder on a free port of this machine and fails on command.
//!
//! `s3-server FOLDER` prints `listening http://ADDR` and then reads commands from standard input.
//! It ends with that input, so it never outlives its test. If `S3_ACCESS_KEY` and `S3_SECRET_KEY`
//! are set, requests must be signed. `S3_LISTEN_IP` sets another address of this machine.
//!
//! A command is `FAULT [NUMBER] [METHOD] [PATTERN]` and is answered by `set COMMAND`. It holds
//! until the next one, for requests with that method whose path contains the pattern. For listings,
//! the query counts as part of the path:
//! * `ok`: no fault.
//! * `slow MS`: requests are served after a delay, even if the client has disconnected by then.
//! * `errors PERCENT`: this percentage of requests gets status 500 and is not served.
//! * `reset`: the connection ends before the request is served.
//! * `lost-answers`: the connection ends after the request is served.
//! * `hang COUNT`: so many requests are neither served nor answered. A count of 0 stands for all.
//! * `refuse`: requests get status 403.
//! * `no-bucket`: requests get status 404 with the code `NoSuchBucket`.
//! * `ignore-conditions`: writes succeed whatever their `If-Match` and `If-None-Match` say. This
//!   needs signed requests.
//! * `reject-conditions`: writes with one of these headers get status 501.
//! * `down`: the port refuses connections, and open ones end.
//!
//! Every request that a fault applies to is printed as `! METHOD PATH` when it arrives.
//!
//! Invariant: a write to an object excludes other requests for it. So conditional writes are
//! atomic, and no reader gets the content of one version with the tag of another.

use std::collections::hash_map::DefaultHasher;
use std::hash::{Hash, Hasher};
use std::io::{BufRead, Write};
use std::net::SocketAddr;
use std::path::PathBuf;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use http_body_util::BodyExt;
use hyper::body::Incoming;
use hyper::header::{IF_MATCH, IF_NONE_MATCH};
use hyper::{Method, Request, Response, StatusCode};
use hyper_util::rt::{TokioIo, TokioTimer};
use parking_lot::Mutex;
use percent_encoding::percent_decode_str;
use s3s::access::S3Access;
use s3s::auth::SimpleAuth;
use s3s::dto::{GetObjectInput, PutObjectInput, Range};
use s3s::service::{S3Service, S3ServiceBuilder};
use s3s::{S3Request, S3Result};
use tailwater_integration::lines::TestRng;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{RwLock, mpsc, watch};

/// Number of locks. Two objects may share one, which only costs time.
const OBJECT_LOCKS: usize = 256;

/// Maximum number of unprocessed commands.
const COMMAND_QUEUE: usize = 16;

/// Wait before a port in use is tried again.
const REBIND_INTERVAL: Duration = Duration::from_millis(20);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Fault {
    Ok,
    Slow(u64),
    Errors(u64),
    Reset,
    LostAnswers,
    Down,
    Hang(u64),
    Refuse,
    NoBucket,
    IgnoreConditions,
    RejectConditions,
}

/// A fault and the requests that it applies to.
#[derive(Clone, Debug)]
struct Command {
    fault: Fault,
    method: Option<Method>,
    pattern: String,
    /// Number of requests that it has matched.
    matched: Arc<AtomicU64>,
}

impl Command {
    fn parse(line: &str) -> Option<Self> {
        let mut words = line.split_whitespace().peekable();
        let name = words.next()?;
        let fault = match name {
            "ok" => Fault::Ok,
            "slow" => Fault::Slow(words.next()?.parse().ok()?),
            "errors" => Fault::Errors(words.next()?.parse().ok()?),
            "reset" => Fault::Reset,
            "lost-answers" => Fault::LostAnswers,
            "down" => Fault::Down,
            "hang" => Fault::Hang(words.next()?.parse().ok()?),
            "no-bucket" => Fault::NoBucket,
            "refuse" => Fault::Refuse,
            "ignore-conditions" => Fault::IgnoreConditions,
            "reject-conditions" => Fault::RejectConditions,
            _ => return None,
        };
        let method = match words.peek() {
            Some(word) if word.bytes().all(|b| b.is_ascii_uppercase()) => words.next()?.parse().ok(),
            _ => None,
        };
        Some(Self { fault, method, pattern: words.next().unwrap_or_default().to_owned(), matched: Arc::default() })
    }

    fn applies_to(&self, request: &Request<Incoming>) -> bool {
        let query = percent_decode_str(request.uri().query().unwrap_or_default()).decode_utf8_lossy();
        let is_conditional = request.method() == Method::PUT
            && [IF_MATCH, IF_NONE_MATCH].iter().any(|name| request.headers().contains_key(name));
        self.fault != Fault::Ok
            && self.method.as_ref().is_none_or(|method| method == request.method())
            && (request.uri().path().contains(&self.pattern) || query.contains(&self.pattern))
            && match self.fault {
                Fault::Hang(count) => count == 0 || self.matched.fetch_add(1, Ordering::Relaxed) < count,
                Fault::IgnoreConditions | Fault::RejectConditions => is_conditional,
                _ => true,
            }
    }
}

/// Ends the connection without a response.
#[derive(Debug)]
struct HangUp;

impl std::fmt::Display for HangUp {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("hung up on command")
    }
}

impl std::error::Error for HangUp {}

struct StoreServer {
    service: S3Service,
    command: watch::Receiver<Command>,
    numbers: Mutex<TestRng>,
    locks: Vec<RwLock<()>>,
}

impl StoreServer {
    async fn respond(&self, request: Request<Incoming>) -> Result<Response<s3s::Body>, HangUp> {
        let command = self.command.borrow().clone();
        let fault = if command.applies_to(&request) {
            print_line(&format!("! {} {}", request.method(), request.uri().path()));
            command.fault
        } else {
            Fault::Ok
        };
        match fault {
            Fault::Down | Fault::Reset => return Err(HangUp),
            Fault::Errors(percent) if self.numbers.lock().below(100) < percent => {
                return Ok(failure(StatusCode::INTERNAL_SERVER_ERROR, "InternalError"));
            }
            Fault::NoBucket => return Ok(failure(StatusCode::NOT_FOUND, "NoSuchBucket")),
            Fault::Refuse => return Ok(failure(StatusCode::FORBIDDEN, "AccessDenied")),
            Fault::RejectConditions => return Ok(failure(StatusCode::NOT_IMPLEMENTED, "NotImplemented")),
            Fault::Hang(_) => return std::future::pending().await,
            Fault::Ok | Fault::Slow(_) | Fault::Errors(_) | Fault::LostAnswers | Fault::IgnoreConditions => {}
        }
        // The body is read before the delay: the request is served even if its sender dies
        // meanwhile.
        let (mut parts, body) = request.into_parts();
        parts.extensions.insert(fault);
        let body = body.collect().await.map_err(|_| HangUp)?.to_bytes();
        if let Fault::Slow(ms) = fault {
            tokio::time::sleep(Duration::from_millis(ms)).await;
        }
        let response = self.serve(Request::from_parts(parts, s3s::Body::from(body))).await;
        if fault == Fault::LostAnswers { Err(HangUp) } else { response }
    }

    async fn serve(&self, request: Request<s3s::Body>) -> Result<Response<s3s::Body>, HangUp> {
        let mut hasher = DefaultHasher::new();
        request.uri().path().hash(&mut hasher);
        let lock = &self.locks[(hasher.finish() % OBJECT_LOCKS as u64) as usize];
        let (_reads, _writes);
        if [Method::GET, Method::HEAD].contains(request.method()) {
            _reads = lock.read().await;
        } else {
            _writes = lock.write().await;
        }
        self.service.call(request).await.map_err(|_| HangUp)
    }
}

fn failure(status: StatusCode, code: &str) -> Response<s3s::Body> {
    let body = format!("<Error><Code>{code}</Code><Message>The test has asked for this.</Message></Error>");
    let mut response = Response::new(s3s::Body::from(Bytes::from(body)));
    *response.status_mut() = status;
    response
}

fn print_line(line: &str) {
    let mut out = std::io::stdout().lock();
    // A closed output means that the test has ended, and this process is about to.
    let _ = writeln!(out, "{line}").and_then(|()| out.flush());
}

/// Serves a connection until it ends or a fault closes it.
async fn connection(state: Arc<StoreServer>, socket: TcpStream, mut command: watch::Receiver<Command>) {
    let serving = state.clone();
    let service = hyper::service::service_fn(move |request| {
        let state = serving.clone();
        async move { state.respond(request).await }
    });
    let serve = hyper::server::conn::http1::Builder::new()
        .half_close(true)
        .timer(TokioTimer::new())
        .serve_connection(TokioIo::new(socket), service);
    let mut serve = std::pin::pin!(serve);
    loop {
        tokio::select! {
            // The connection has ended, or a fault has closed it.
            _ = &mut serve => return,
            changed = command.changed() => {
                let fault = command.borrow_and_update().fault;
                if changed.is_err() || fault == Fault::Down {
                    return;
                }
            }
        }
    }
}

async fn bind(addr: SocketAddr) -> TcpListener {
    loop {
        match TcpListener::bind(addr).await {
            Ok(listener) => return listener,
            // Another socket may have taken the port while this one was closed.
            Err(_) => tokio::time::sleep(REBIND_INTERVAL).await,
        }
    }
}

async fn accept(state: Arc<StoreServer>, listener: TcpListener, addr: SocketAddr, acts: mpsc::Sender<()>) {
    let mut command = state.command.clone();
    let mut listener = Some(listener);
    loop {
        let down = command.borrow_and_update().fault == Fault::Down;
        if down {
            listener = None;
        } else if listener.is_none() {
            listener = Some(bind(addr).await);
        }
        // The last command is in force from here on.
        if acts.send(()).await.is_err() {
            return;
        }
        loop {
            let socket = async {
                match &listener {
                    Some(listener) => listener.accept().await,
                    None => std::future::pending().await,
                }
            };
            tokio::select! {
                changed = command.changed() => {
                    if changed.is_err() {
                        return;
                    }
                    break;
                }
                accepted = socket => {
                    if let Ok((socket, _)) = accepted {
                        tokio::spawn(connection(state.clone(), socket, state.command.clone()));
                    }
                }
            }
        }
    }
}

/// Changes requests after their signature was verified.
struct Adjustments {
    folder: PathBuf,
}

impl S3Access for Adjustments {
    fn put_object<'a, 'b, 'f>(
        &'a self,
        request: &'b mut S3Request<PutObjectInput>,
    ) -> Pin<Box<dyn Future<Output = S3Result<()>> + Send + 'f>>
    where
        'a: 'f,
        'b: 'f,
        Self: 'f,
    {
        if request.extensions.get() == Some(&Fault::IgnoreConditions) {
            (request.input.if_match, request.input.if_none_match) = (None, None);
        }
        Box::pin(std::future::ready(Ok(())))
    }

    // Works around an error of the file system service: a suffix range longer than the object must
    // return the whole object.
    fn get_object<'a, 'b, 'f>(
        &'a self,
        request: &'b mut S3Request<GetObjectInput>,
    ) -> Pin<Box<dyn Future<Output = S3Result<()>> + Send + 'f>>
    where
        'a: 'f,
        'b: 'f,
        Self: 'f,
    {
        if let Some(Range::Suffix { length }) = &mut request.input.range {
            let path = self.folder.join(&request.input.bucket).join(&request.input.key);
            *length = path.metadata().map_or(*length, |meta| meta.len().min(*length));
        }
        Box::pin(std::future::ready(Ok(())))
    }
}

fn service(folder: &str) -> Result<S3Service, String> {
    let files = s3s_fs::FileSystem::new(folder).map_err(|e| format!("{folder}: {e:?}"))?;
    let mut builder = S3ServiceBuilder::new(files);
    if let (Ok(access), Ok(secret)) = (std::env::var("S3_ACCESS_KEY"), std::env::var("S3_SECRET_KEY")) {
        builder.set_auth(SimpleAuth::from_single(access, secret));
        builder.set_access(Adjustments { folder: folder.into() });
    }
    Ok(builder.build())
}

#[tokio::main]
async fn main() -> Result<(), String> {
    let folder = std::env::args().nth(1).ok_or("usage: s3-server FOLDER")?;
    let fine = Command { fault: Fault::Ok, method: None, pattern: String::new(), matched: Arc::default() };
    let (set, command) = watch::channel(fine);
    let state = Arc::new(StoreServer {
        service: service(&folder)?,
        command,
        numbers: Mutex::new(TestRng::new(u64::from(std::process::id()))),
        locks: (0..OBJECT_LOCKS).map(|_| RwLock::new(())).collect(),
    });
    let ip = std::env::var("S3_LISTEN_IP").unwrap_or_else(|_| "127.0.0.1".to_owned());
    let listener = TcpListener::bind((ip, 0)).await.map_err(|e| e.to_string())?;
    let addr = listener.local_addr().map_err(|e| e.to_string())?;
    let (acts, mut acting) = mpsc::channel(1);
    tokio::spawn(accept(state, listener, addr, acts));
    acting.recv().await.ok_or("nobody accepts")?;
    print_line(&format!("listening http://{addr}"));
    let (typed, mut lines) = mpsc::channel(COMMAND_QUEUE);
    std::thread::spawn(move || {
        for line in std::io::stdin().lock().lines().map_while(Result::ok) {
            if typed.blocking_send(line).is_err() {
                return;
            }
        }
    });
    while let Some(line) = lines.recv().await {
        let Some(command) = Command::parse(&line) else {
            return Err(format!("no such command: {line}"));
        };
        set.send(command).map_err(|e| e.to_string())?;
        acting.recv().await.ok_or("nobody accepts")?;
        print_line(&format!("set {line}"));
    }
    Ok(())
}
