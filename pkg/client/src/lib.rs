//! Client of any Loki-compatible server: endpoint, requests, WebSockets and decoded responses.

pub mod address_file;
pub mod endpoint;
pub mod http;
mod proxy;
pub mod push;
pub mod query;
pub mod response;
pub mod socket;
pub mod tail;
#[cfg(any(test, feature = "testing"))]
#[expect(clippy::unwrap_used, reason = "in a test a panic is the failure")]
pub mod testing;
pub mod timer;
pub mod tls;
pub mod url;

use std::time::Duration;

use hyper::StatusCode;

pub use endpoint::{DEFAULT_URL, Endpoint, EndpointOptions};
pub use http::{HttpClient, HttpResponse};
pub use tls::TlsOptions;

pub(crate) const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

/// Why a client cannot do its work. Texts may quote a server, and must be escaped for a terminal.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// An option is invalid.
    #[error("{0}")]
    Usage(String),
    /// The options are valid, but the work did not succeed.
    #[error("{0}")]
    Failed(String),
    /// The lines cannot be written.
    #[error("cannot write to standard output: {0}")]
    Output(#[from] std::io::Error),
    /// The server cannot be reached or refuses the request.
    #[error("{0}")]
    Client(#[from] ClientError),
}

/// Why a request has no usable response.
#[derive(Debug, thiserror::Error)]
pub enum ClientError {
    /// The connection could not be opened.
    #[error(
        "cannot connect to {address}: {reason}\n  is a server running there? start one with `tailwater serve`, or choose another one with --addr"
    )]
    Connect {
        /// `host:port`.
        address: String,
        /// The error of the network.
        reason: String,
    },
    /// The server was reached, but the TLS handshake failed.
    #[error("cannot connect to {address}: {reason}")]
    Tls {
        /// `host:port`.
        address: String,
        /// The cause, with advice.
        reason: String,
    },
    /// The response exceeds what a client keeps in memory.
    #[error("the server's answer is larger than {} MiB", http::MAX_RESPONSE_BYTES >> 20)]
    TooLarge,
    /// The connection broke, or the response took too long.
    #[error("the connection to {address} failed: {reason}")]
    Transport {
        /// `host:port`.
        address: String,
        /// The error of the network or of HTTP.
        reason: String,
    },
    /// The server refused the request. The text is the server's own.
    #[error("the server answered {status}: {text}{hint}", hint = hint(*.status, text))]
    Refused {
        /// Any status outside of 2xx.
        status: StatusCode,
        /// Body without trailing white space.
        text: String,
    },
    /// The response does not have the expected format.
    #[error("the server's answer cannot be read: {reason}\n  is {address} a Loki-compatible server?")]
    InvalidResponse {
        /// `host:port`.
        address: String,
        /// The error of the decoder.
        reason: String,
    },
}

impl ClientError {
    /// Replaces a refusal in JSON by its sentence.
    pub fn with_plain_text(self) -> Self {
        let Self::Refused { status, text } = self else { return self };
        let json: serde_json::Value = serde_json::from_str(&text).unwrap_or_default();
        Self::Refused { status, text: json["error"].as_str().map_or(text, str::to_owned) }
    }

    /// Returns true if a retry may succeed. Loki's clients retry 429, 5xx and broken connections,
    /// nothing else.
    pub fn is_temporary(&self) -> bool {
        match self {
            Self::Connect { .. } | Self::Tls { .. } | Self::Transport { .. } => true,
            Self::Refused { status, .. } => is_temporary(*status),
            Self::InvalidResponse { .. } | Self::TooLarge => false,
        }
    }
}

/// Returns true if a retry after `status` may succeed.
pub fn is_temporary(status: StatusCode) -> bool {
    status == StatusCode::TOO_MANY_REQUESTS || status.is_server_error()
}

/// Advice for a refusal, on a new line. Empty if the server's text is sufficient.
pub fn hint(status: StatusCode, text: &str) -> String {
    let advice = if status == StatusCode::UNAUTHORIZED && text.contains("no org id") {
        "this server needs a tenant: set it with --org-id or LOKI_ORG_ID"
    } else if status == StatusCode::FORBIDDEN && text.contains("not for tenant") {
        "name one of the token's tenants with --org-id or LOKI_ORG_ID"
    } else if status == StatusCode::FORBIDDEN && text.contains("may not stream") {
        "sessions and the list of agents need the right `stream`, which a token of the role `read` has"
    } else if text.contains("history_seconds must be") {
        "--history takes at most 15m"
    } else if text.contains("there is no such session") {
        "name a session by its ID, such as sess_…; `tailwater sessions` lists them"
    } else if status.is_client_error() && ["the role '", "the token "].iter().any(|begin| text.starts_with(begin)) {
        "this needs another token; `tailwater token create --help` shows how to make one"
    } else if text.contains("a token is needed") {
        "give it with LOKI_BEARER_TOKEN, --bearer-token or --bearer-token-file"
    } else if text.contains("belongs to another token") {
        "take the ID over with a token of `tailwater token create --agent ID`, or choose another with --agent-id"
    } else if text.contains("owner or an administrator") {
        return String::new();
    } else if status == StatusCode::UNAUTHORIZED || status == StatusCode::FORBIDDEN {
        "log in with --username and --password, or --bearer-token"
    } else if text.contains("multiple org IDs present") {
        "name a single tenant; to read several together, set querier.multi_tenant_queries_enabled to true in the \
         server's configuration"
    } else if text.contains("max concurrent tail requests limit exceeded") {
        "the tenant has reached its limit of open tails; close some, or raise limits_config.max_concurrent_tail_requests \
         in the server's configuration (0 = no limit)"
    } else if text.contains("only log selector is supported") {
        "tail a log query; for the values of a metric query use `tailwater query`"
    } else if text.contains("Per stream rate limit exceeded") {
        "spread the lines over more streams (--label), or raise limits_config.per_stream_rate_limit and \
         per_stream_rate_limit_burst in the server's configuration (default 3MB and 15MB)"
    } else if text.contains("ingestion rate limit exceeded") {
        "push less at a time, or raise limits_config.ingestion_rate_mb and ingestion_burst_size_mb in the server's \
         configuration (default 4 and 6)"
    } else if text.contains("max entries limit per query exceeded") {
        "use a smaller --limit; limits_config.max_entries_limit_per_query sets the largest"
    } else if status == StatusCode::NOT_FOUND && text.contains("404 page not found") {
        "check --addr: is it a Loki-compatible server, and is the path right?"
    } else {
        return String::new();
    };
    format!("\n  {advice}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn retried_statuses_match_loki_clients() {
        for (code, is_retried) in
            [(429, true), (500, true), (503, true), (400, false), (413, false), (401, false), (204, false)]
        {
            assert_eq!(is_temporary(StatusCode::from_u16(code).unwrap()), is_retried, "{code}");
        }
    }

    #[test]
    fn refusal_shows_server_text_and_hint() {
        let refused = |code: u16, text: &str| {
            ClientError::Refused { status: StatusCode::from_u16(code).unwrap(), text: text.into() }.to_string()
        };
        assert_eq!(refused(400, "parse error : x"), "the server answered 400 Bad Request: parse error : x");
        assert!(refused(401, "no org id").ends_with("--org-id or LOKI_ORG_ID"));
        assert!(refused(400, "multiple org IDs present").contains("querier.multi_tenant_queries_enabled"));
        assert!(refused(429, "ingestion rate limit exceeded for user x").contains("limits_config.ingestion_rate_mb"));
        assert!(refused(500, "max concurrent tail requests limit exceeded").contains("max_concurrent_tail_requests"));
    }
}
