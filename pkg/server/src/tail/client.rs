//! Known clients of tails, which cannot be told to send other parameters.

use axum::http::HeaderMap;
use axum::http::header::USER_AGENT;
use tailwater_logql::ast::Matcher;

use super::socket::{ClientOptions, Heartbeat};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum TailClient {
    /// Explore through Grafana's proxy; see [`super::adapter`].
    Grafana,
    /// See [`super::adapter`].
    Logcli,
    /// See [`super::delay`].
    Canary,
    Other,
}

impl TailClient {
    /// Recognizes a client by its user agent. `selector` is that of its query, if it is known.
    pub(super) fn detect(headers: &HeaderMap, selector: &[Matcher]) -> Self {
        let agent = headers.get(USER_AGENT).and_then(|agent| agent.to_str().ok()).unwrap_or_default();
        let is_of_canary = |matcher: &Matcher| {
            let value = matcher.value.to_str_lossy();
            value.contains("loki-canary") || (matcher.name == "stream" && value == "push")
        };
        match agent.split_once('/').map_or(agent, |(product, _)| product) {
            "Grafana" => Self::Grafana,
            "loki-logcli" => Self::Logcli,
            "loki-canary" => Self::Canary,
            // The canary names itself in queries and pushes, but may leave Go's default on tails.
            "Go-http-client" if selector.iter().any(is_of_canary) => Self::Canary,
            _ => Self::Other,
        }
    }

    pub(super) fn options(self) -> ClientOptions {
        ClientOptions {
            heartbeat: if self == Self::Grafana { Heartbeat::AfterLines } else { Heartbeat::Never },
            drop_to_resume: matches!(self, Self::Grafana | Self::Logcli),
            exits_on_reset: self == Self::Logcli,
            ..ClientOptions::default()
        }
    }
}
