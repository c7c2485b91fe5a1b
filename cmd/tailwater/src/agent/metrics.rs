//! The agent's HTTP listener for `/metrics` and `/ready`.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use hyper::StatusCode;
use tailwater_agent::{Delivery, Fanout, write_metrics};
use tailwater_net::ListenAddr;
use tailwater_net::http::{Limits, Server, text_response};
use tailwater_net::prometheus::Page;
use tailwater_source::Sink;

use crate::error::Error;

const LIMITS: Limits = Limits { connections: 8, single_request: Some(Duration::from_secs(10)) };

/// Serves until the process ends. Returns the address. `more` adds further metrics.
pub(crate) async fn serve(
    listen: &ListenAddr,
    fanout: Arc<Fanout>,
    more: fn(&mut Page, &Sink, &Delivery),
) -> Result<SocketAddr, Error> {
    let address = format!("{}:{}", listen.host, listen.port);
    let failed = |error| Error::Failed(format!("--metrics-listen: cannot listen on {address}: {error}"));
    let listener = tailwater_net::listen(&listen.host, listen.port).await.map_err(failed)?;
    let bound = listener.local_addr().map_err(failed)?;

    tokio::spawn(Server::plain(listener, LIMITS).serve(move |_, request| {
        let response = match request.uri().path() {
            "/metrics" => {
                let delivery = fanout.delivery();
                let mut page = Page::default();
                write_metrics(&mut page, fanout.sink(), &delivery);
                more(&mut page, fanout.sink(), &delivery);
                text_response(StatusCode::OK, page.into_text())
            }
            "/ready" | "/healthz" => text_response(StatusCode::OK, "ready\n".to_owned()),
            _ => text_response(StatusCode::NOT_FOUND, "the agent serves /metrics and /ready\n".to_owned()),
        };
        std::future::ready(response)
    }));
    Ok(bound)
}
