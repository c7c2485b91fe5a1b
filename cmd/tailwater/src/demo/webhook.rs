//! The receiver of the demo's alerts: a webhook on loopback that prints them.

use std::io;
use std::net::Ipv4Addr;

use http_body_util::{BodyExt as _, Limited};
use hyper::body::Incoming;
use hyper::{Request, Response, StatusCode};
use serde_json::Value;
use tailwater_config::{Config, RulerConfig};
use tailwater_net::http::{Limits, Server, text_response};
use tailwater_terminal::{escape, print_status};
use tokio::net::TcpListener;

use crate::error::Error;

const LIMITS: Limits = Limits { connections: 16, single_request: None };
const MAX_BODY_BYTES: usize = 4 << 20;

/// Starts the webhook, which runs until the process ends, and returns the settings of a ruler that
/// sends to it. It must not print while the viewer has the screen.
///
/// # Errors
/// There is no free port.
pub(super) async fn start(prints: bool) -> Result<RulerConfig, Error> {
    let failed = |error: io::Error| Error::Failed(format!("the webhook of the demo cannot listen: {error}"));
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.map_err(failed)?;
    let address = listener.local_addr().map_err(failed)?;
    tokio::spawn(Server::plain(listener, LIMITS).serve(move |_, request| receive(request, prints)));

    let text = format!("ruler: {{receivers: [{{name: demo, webhook_url: 'http://{address}/', group_wait: 1s}}]}}");
    Ok(Config::parse(&text, "demo")?.config.ruler)
}

async fn receive(request: Request<Incoming>, prints: bool) -> Response<String> {
    let body = match Limited::new(request.into_body(), MAX_BODY_BYTES).collect().await {
        Ok(body) => body.to_bytes(),
        Err(error) => return text_response(StatusCode::BAD_REQUEST, error.to_string()),
    };

    if prints {
        for line in alert_lines(&body) {
            print_status(&line);
        }
    }
    text_response(StatusCode::OK, String::new())
}

/// Returns a line for each alert of a message, which has its rule's unchanged alerts too.
fn alert_lines(body: &[u8]) -> Vec<String> {
    let message: Value = serde_json::from_slice(body).unwrap_or_default();

    let mut lines = Vec::new();
    for alert in message["alerts"].as_array().into_iter().flatten() {
        let status = alert["status"].as_str().unwrap_or_default();
        let time = alert[if status == "firing" { "startsAt" } else { "endsAt" }].as_str().unwrap_or_default();
        let name = alert["labels"]["alertname"].as_str().unwrap_or_default();
        let line = match alert["annotations"]["summary"].as_str() {
            Some(summary) => format!("Alert {name} is {status} since {time}: {summary}"),
            None => format!("Alert {name} is {status} since {time}"),
        };
        lines.push(escape::one_line(&line));
    }
    lines
}
