//! The HTTP server for the pages and for pushes of other agents.

use hyper::body::Incoming;
use hyper::{Request, StatusCode};
use tailwater_net::http::{Limits, Server, text_response};
use tokio::net::TcpListener;

const LIMITS: Limits = Limits { connections: 1024, single_request: None };

/// Answers with the status and text of `respond`. Dropping it closes all connections.
pub(crate) async fn serve<F>(
    listener: TcpListener,
    changes_on_get: fn(&str) -> bool,
    respond: impl Fn(Request<Incoming>) -> F + Clone + Send + Sync + 'static,
) where
    F: Future<Output = (u16, String)> + Send + 'static,
{
    let respond = move |_, request| {
        let answer = respond(request);
        async move {
            let (status, text) = answer.await;
            text_response(StatusCode::from_u16(status).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR), text)
        }
    };
    Server { changes_on_get, ..Server::plain(listener, LIMITS) }.serve(respond).await;
}
