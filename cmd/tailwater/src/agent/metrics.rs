//! The agent's HTTP listener for `/metrics` and `/ready`.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use hyper::header::CONTENT_TYPE;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{Request, Response, StatusCode};
use hyper_util::rt::TokioIo;
use tailwater_agent::{Delivery, Shipper, write_metrics};
use tailwater_net::ListenAddr;
use tailwater_net::prometheus::Page;
use tailwater_source::Sink;
use tokio::net::TcpListener;

use crate::error::Error;

/// Further connections wait.
const MAX_CONNECTIONS: usize = 8;
const CONNECTION_TIMEOUT: Duration = Duration::from_secs(10);
const ERROR_DELAY: Duration = Duration::from_secs(1);

/// Serves until the process ends. Returns the address. `more` gives further metrics.
pub(crate) async fn serve(
    listen: &ListenAddr,
    shipper: &Shipper,
    more: fn(&mut Page, &Sink, &Delivery),
) -> Result<SocketAddr, Error> {
    let address = format!("{}:{}", listen.host, listen.port);
    let failed = |error| Error::Failed(format!("--metrics-listen: cannot listen on {address}: {error}"));
    let listener = Arc::new(TcpListener::bind(&address).await.map_err(failed)?);
    for _ in 0..MAX_CONNECTIONS {
        let (listener, sink, delivery) =
            (Arc::clone(&listener), Arc::clone(&shipper.sink), Arc::clone(&shipper.delivery));
        let respond = move |request: Request<_>| {
            let delivery = *delivery.lock();
            let (status, body) = match request.uri().path() {
                "/metrics" => {
                    let mut page = Page::default();
                    write_metrics(&mut page, &sink, &delivery);
                    more(&mut page, &sink, &delivery);
                    (StatusCode::OK, page.into_text())
                }
                "/ready" | "/healthz" => (StatusCode::OK, "ready\n".to_owned()),
                _ => (StatusCode::NOT_FOUND, "the agent serves /metrics and /ready\n".to_owned()),
            };
            let head =
                Response::builder().status(status).header(CONTENT_TYPE, "text/plain; version=0.0.4; charset=utf-8");
            std::future::ready(head.body(body))
        };
        tokio::spawn(async move {
            loop {
                let Ok((socket, _)) = listener.accept().await else {
                    tokio::time::sleep(ERROR_DELAY).await;
                    continue;
                };
                let connection = http1::Builder::new()
                    .keep_alive(false)
                    .serve_connection(TokioIo::new(socket), service_fn(respond.clone()));
                let _client_left = tokio::time::timeout(CONNECTION_TIMEOUT, connection).await;
            }
        });
    }
    listener.local_addr().map_err(failed)
}
