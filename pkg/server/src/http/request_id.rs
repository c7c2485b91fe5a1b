//! Request ids, and the span `request` that adds them to log messages.
//!
//! The id of an HTTP request is the value of its header `X-Request-Id`, or random. The response has
//! the same header. All tasks that work for a request run in its span, including those for blocking
//! work, so that their log messages contain the id. Calls to other members pass the id on as gRPC
//! metadata.

use axum::http::{HeaderMap, HeaderName, HeaderValue};
use tracing::Span;
use tracing::span::EnteredSpan;
use tracing_subscriber::Registry;
use tracing_subscriber::registry::LookupSpan;

/// Header of requests and responses.
pub(crate) static REQUEST_ID: HeaderName = HeaderName::from_static("x-request-id");

/// Longest id that is accepted from a client, in bytes.
const MAX_ID_BYTES: usize = 64;

#[derive(Clone, Debug)]
pub(crate) struct RequestId(HeaderValue);

impl RequestId {
    /// The id in the headers, if it consists of at most [`MAX_ID_BYTES`] letters, digits, `.`, `_`
    /// and `-`. Otherwise a random id.
    pub(crate) fn from_headers(headers: &HeaderMap) -> Self {
        let is_allowed = |b: &u8| b.is_ascii_alphanumeric() || matches!(b, b'.' | b'_' | b'-');
        let is_valid = |id: &&[u8]| (1..=MAX_ID_BYTES).contains(&id.len()) && id.iter().all(is_allowed);
        let id = headers.get(&REQUEST_ID).map(HeaderValue::as_bytes).filter(is_valid);
        // The header shares the read buffer of the connection, which a tail must not keep. So the
        // id is copied.
        id.and_then(|id| HeaderValue::from_bytes(id).ok()).map_or_else(Self::random, Self)
    }

    fn random() -> Self {
        let bits = fastrand::u64(..);
        let digits: [u8; 16] = std::array::from_fn(|i| b"0123456789abcdef"[(bits >> (4 * i) & 0xf) as usize]);
        Self(HeaderValue::from_bytes(&digits).unwrap_or_else(|_| HeaderValue::from_static("unknown")))
    }

    fn as_str(&self) -> &str {
        self.0.to_str().unwrap_or_default()
    }

    /// The value of the response header.
    pub(crate) fn into_header(self) -> HeaderValue {
        self.0
    }

    /// The span of the request. Its level is `ERROR`, so that no log level disables it.
    pub(crate) fn span(&self, route: &str, tenant: Option<&str>) -> Span {
        tracing::error_span!("request", id = %self.as_str(), %route, tenant = tenant.map(tracing::field::display))
    }

    /// Enters the span of a request that has none yet, for a log message.
    pub(crate) fn enter_missing_span(&self, route: &str, tenant: Option<&str>) -> Option<EnteredSpan> {
        Span::current().is_none().then(|| self.span(route, tenant).entered())
    }

    /// Makes the id available to [`current`] within `span`.
    pub(crate) fn attach_to(&self, span: &Span) {
        span.with_subscriber(|(id, subscriber)| {
            if let Some(span) = subscriber.downcast_ref::<Registry>().and_then(|registry| registry.span(id)) {
                span.extensions_mut().replace(self.clone());
            }
        });
    }
}

/// The id of the request for which the current task works. `None` outside a request, or if
/// `tracing` has another subscriber than that of [`crate::logging`].
pub(crate) fn current() -> Option<HeaderValue> {
    let id = Span::current().with_subscriber(|(id, subscriber)| {
        let span = subscriber.downcast_ref::<Registry>()?.span(id)?;
        span.scope().find_map(|span| span.extensions().get::<RequestId>().map(|id| id.0.clone()))
    });
    id.flatten()
}

#[cfg(test)]
mod tests {
    use std::io;
    use std::sync::Arc;
    use std::time::Duration;

    use parking_lot::Mutex;
    use tailwater_config::Config;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::TcpStream;
    use tracing_subscriber::fmt::format::FmtSpan;
    use tracing_subscriber::layer::SubscriberExt;

    use super::*;
    use crate::Server;

    /// The log output of a test.
    #[derive(Clone, Default)]
    struct Output(Arc<Mutex<Vec<u8>>>);

    impl io::Write for Output {
        fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
            self.0.lock().extend_from_slice(bytes);
            Ok(bytes.len())
        }

        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }

    impl Output {
        /// Captures the output of the current thread, on which all tasks of a test run.
        fn capture() -> (Self, tracing::subscriber::DefaultGuard) {
            let output = Self::default();
            let writer = output.clone();
            let lines = tracing_subscriber::fmt::layer().with_ansi(false).with_span_events(FmtSpan::NEW);
            let subscriber = tracing_subscriber::registry().with(lines.with_writer(move || writer.clone()));
            (output, tracing::subscriber::set_default(subscriber))
        }

        fn has_line(&self, parts: &[&str]) -> bool {
            let output = self.0.lock();
            String::from_utf8_lossy(&output).lines().any(|line| parts.iter().all(|part| line.contains(part)))
        }
    }

    async fn start(settings: &str) -> crate::Addrs {
        let text = format!("server: {{http_listen_port: 0, grpc_listen_port: 0}}\n{settings}");
        let server = Server::start(Config::parse(&text, "test").unwrap().config).await.unwrap();
        let addrs = server.addrs();
        tokio::spawn(server.run_until(std::future::pending()));
        addrs
    }

    /// Sends an invalid push with a request id. Returns the response.
    async fn push(addrs: crate::Addrs, id: &str) -> String {
        let mut tcp = TcpStream::connect(addrs.http).await.unwrap();
        let head = "POST /loki/api/v1/push HTTP/1.1\r\nHost: t\r\nConnection: close\r\nX-Scope-OrgID: team-a";
        let request = format!(
            "{head}\r\nContent-Type: application/json\r\nX-Request-Id: {id}\r\nContent-Length: 14\r\n\r\n{{\"streams\":[]}}"
        );
        tcp.write_all(request.as_bytes()).await.unwrap();
        let mut response = String::new();
        tcp.read_to_string(&mut response).await.unwrap();
        response
    }

    fn id_of(header: &str) -> String {
        let headers = HeaderMap::from_iter([(REQUEST_ID.clone(), HeaderValue::from_bytes(header.as_bytes()).unwrap())]);
        RequestId::from_headers(&headers).as_str().to_owned()
    }

    #[test]
    fn invalid_request_ids_are_replaced() {
        for id in ["a", "5f.3-A_b", &"x".repeat(MAX_ID_BYTES)] {
            assert_eq!(id_of(id), id);
        }
        for id in ["", "a b", "a}", &"x".repeat(MAX_ID_BYTES + 1)] {
            let random = id_of(id);
            assert!(random != id && random.len() == 16 && random != id_of(id), "{random}");
        }
    }

    #[tokio::test]
    async fn log_lines_and_response_have_the_request_id() {
        let (output, _guard) = Output::capture();
        let server = start("ingester: {wal: {enabled: false}}").await;
        // Other tests may use up the rate limit of this message, so it may take several attempts.
        for attempt in 0.. {
            let id = format!("push-{attempt}");
            let response = push(server, &id).await;
            assert!(response.contains(&format!("x-request-id: {id}\r\n")), "{response}");
            if output.has_line(&["push rejected", &format!("id={id} "), "route=push", "tenant=team-a"]) {
                break;
            }
            assert!(attempt < 100);
            tokio::time::sleep(Duration::from_millis(200)).await;
        }
    }

    #[tokio::test]
    async fn calls_to_other_members_have_the_request_id() {
        let (output, _guard) = Output::capture();
        let dir = tempfile::tempdir().unwrap();
        let at = dir.path().display();
        let settings = |name: &str, more: &str| {
            format!(
                "data_dir: '{at}/{name}'\nstorage: {{url: '{at}/store'}}\n\
                 memberlist: {{node_name: {name}, bind_addr: [127.0.0.1], bind_port: 0{more}}}\n"
            )
        };
        let ingester = start(&settings("i", "")).await;
        let join = format!(", join_members: ['{}']", ingester.gossip.unwrap());
        let querier = start(&format!("target: querier\n{}", settings("q", &join))).await;
        // The querier forwards pushes once it knows the ingester.
        for attempt in 0.. {
            let id = format!("forwarded-{attempt}");
            let _response = push(querier, &id).await;
            if output.has_line(&["new", &format!("id={id} "), "route=Push"]) {
                break;
            }
            assert!(attempt < 100);
            tokio::time::sleep(Duration::from_millis(200)).await;
        }
    }
}
