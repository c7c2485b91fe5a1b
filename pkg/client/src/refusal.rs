//! The meaning of a server's refusals and close reasons.
//!
//! Loki has no error codes, so its texts are all that tells causes apart. This file is the only one
//! that reads them, except for the outcome of a push, which `push` classifies.

use std::time::Duration;

use hyper::StatusCode;
use tailwater_model::parse::parse_duration;

const TOO_MANY_TAILS: &str = "max concurrent tail requests limit exceeded";
const METRIC_TAIL: &str = "only log selector is supported";
const COSTLY_QUERY: [&str; 5] = [
    "would read too many bytes",
    "too large to execute on a single querier",
    "max number of chunks",
    "maximum number of series",
    // The wording of earlier releases of Loki.
    "maximum of series",
];
/// Parts of close reasons that a retry cannot change.
const PERMANENT_CLOSE_REASONS: [&str; 7] = [
    "the token is revoked",
    METRIC_TAIL,
    "max streams matchers",
    "exceeds the limit",
    "no longer available",
    "parse error",
    "could not parse",
];

/// Returns true if a retry after `status` may succeed.
pub fn is_temporary(status: StatusCode) -> bool {
    status == StatusCode::TOO_MANY_REQUESTS || status.is_server_error()
}

/// Returns the advice for a refusal, on a new line. Empty if the server's text is sufficient.
pub fn hint(status: StatusCode, text: &str) -> String {
    RefusalCause::of(status, text).hint()
}

/// The cause of a response outside of 2xx.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RefusalCause {
    /// The server needs a tenant.
    TenantMissing,
    /// The token is for other tenants.
    TenantForbidden,
    /// The request names several tenants.
    SeveralTenants,
    /// The server needs a token.
    TokenMissing,
    /// The token of `tailwater login` has expired or is revoked.
    SignInEnded,
    /// The token or its role does not allow the request.
    TokenInsufficient,
    /// The role lacks the right `stream`.
    StreamForbidden,
    /// Another token has connected with the agent's ID before.
    AgentIdTaken,
    /// The session belongs to somebody else.
    NotOwner,
    /// Any other 401 or 403.
    NotLoggedIn,
    /// A session asks for more history than agents keep.
    HistoryTooLong,
    /// No session has this ID.
    UnknownSession,
    /// The tenant has reached its limit of open tails.
    TooManyTails,
    /// The server cannot tail a metric query.
    MetricTail,
    /// The resume token belongs to a tail of another query.
    ResumeTokenOfOtherQuery,
    /// The resume token is unusable for another reason.
    ResumeTokenInvalid,
    /// One stream gets lines too fast.
    StreamRateLimit,
    /// The tenant gets lines too fast.
    TenantRateLimit,
    /// The tenant has reached its limit of active streams.
    StreamLimit,
    /// A query asks for more lines than the server returns at once.
    TooManyEntries {
        /// The server's limit, if its text has one.
        limit: Option<u64>,
    },
    /// The lines of a query exceed the server's memory for it.
    QueryMemory,
    /// The answer exceeds the size of messages between the server's components.
    MessageTooLarge,
    /// The time range of a query is longer than the server allows.
    RangeTooLong,
    /// A query would read more bytes, chunks or series than the server allows.
    QueryTooCostly,
    /// The server has given up a query for its duration.
    QueryTimeout,
    /// A query lies before the oldest time that the server shows.
    BeyondLookback {
        /// The server's `max_query_lookback`, if its text has it.
        lookback: Option<Duration>,
    },
    /// A metric query has met a line with the label `__error__`.
    PipelineError,
    /// The server cannot parse the query.
    InvalidQuery,
    /// A flush has written all lines into blocks, some of them into held ones.
    LinesHeld,
    /// The server does not know the path.
    UnknownPath,
    /// The server's text is all that is known.
    Other,
}

impl RefusalCause {
    /// Classifies a response. The first rule that applies wins.
    pub fn of(status: StatusCode, text: &str) -> Self {
        let has = |part: &str| text.contains(part);
        let blames_token = text.starts_with("the role '") || text.starts_with("the token ");

        match status {
            StatusCode::UNAUTHORIZED if has("no org id") => Self::TenantMissing,
            StatusCode::FORBIDDEN if has("not for tenant") => Self::TenantForbidden,
            StatusCode::FORBIDDEN if has("may not stream") => Self::StreamForbidden,
            _ if has("history_seconds must be") => Self::HistoryTooLong,
            _ if has("there is no such session") => Self::UnknownSession,
            _ if status.is_client_error() && blames_token => Self::TokenInsufficient,
            _ if has("a token is needed") => Self::TokenMissing,
            StatusCode::UNAUTHORIZED if has("the sign-in has ended") => Self::SignInEnded,
            _ if has("belongs to another token") => Self::AgentIdTaken,
            _ if has("owner or an administrator") => Self::NotOwner,
            StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN => Self::NotLoggedIn,
            _ if has("multiple org IDs present") => Self::SeveralTenants,
            _ if has(TOO_MANY_TAILS) => Self::TooManyTails,
            _ if has(METRIC_TAIL) => Self::MetricTail,
            _ if has("Per stream rate limit exceeded") => Self::StreamRateLimit,
            _ if has("ingestion rate limit exceeded") => Self::TenantRateLimit,
            // The case of the first letter differs between releases of Loki.
            _ if has("aximum active stream limit exceeded") => Self::StreamLimit,
            _ if has("max entries limit per query exceeded") => Self::TooManyEntries { limit: quoted_limit(text) },
            StatusCode::NOT_FOUND if has("404 page not found") => Self::UnknownPath,
            _ if has("the lines of the query need more than") => Self::QueryMemory,
            _ if has("the resume token is of another query") => Self::ResumeTokenOfOtherQuery,
            _ if has("the resume token is") => Self::ResumeTokenInvalid,
            _ if has("lines are held back") => Self::LinesHeld,
            StatusCode::BAD_REQUEST if text.starts_with("parse error") => Self::InvalidQuery,
            _ if has("pipeline error: ") => Self::PipelineError,
            _ if has("larger than max") || has("larger than the max message size") => Self::MessageTooLarge,
            _ if has("time range exceeds the limit") || has("[interval] value exceeds limit") => Self::RangeTooLong,
            _ if COSTLY_QUERY.iter().any(|part| has(part)) => Self::QueryTooCostly,
            _ if has("max_query_lookback") => Self::BeyondLookback { lookback: quoted_lookback(text) },
            _ if status == StatusCode::GATEWAY_TIMEOUT || has("deadline exceeded") => Self::QueryTimeout,
            _ => Self::Other,
        }
    }

    /// Returns what the user can do, or `None` if the server's text is sufficient.
    pub fn advice(self) -> Option<&'static str> {
        let advice = match self {
            Self::TenantMissing => {
                "this server needs a tenant: set it with --org-id or LOKI_ORG_ID; lines without one are in `fake`"
            }
            Self::TenantForbidden => "specify one of the token's tenants with --org-id or LOKI_ORG_ID",
            Self::SeveralTenants => {
                "specify a single tenant; to read several together, set querier.multi_tenant_queries_enabled to true \
                 in the server's configuration"
            }
            Self::TokenMissing => {
                "pass the token with LOKI_BEARER_TOKEN, --bearer-token or --bearer-token-file, or sign in with \
                 `tailwater login`"
            }
            Self::SignInEnded => "sign in again with `tailwater login`",
            Self::TokenInsufficient => "use a different token; see `tailwater token create --help` to create one",
            Self::StreamForbidden => {
                "sessions and the agent list require the `stream` permission, which the `read` role has"
            }
            Self::AgentIdTaken => {
                "revoke that token and give the new one its name, take the ID over with a token of `tailwater token \
                 create --agent ID`, or choose another with --agent-id"
            }
            Self::NotLoggedIn => "log in with --username and --password, or --bearer-token",
            Self::HistoryTooLong => "--history takes at most 15m",
            Self::UnknownSession => "name a session by its ID, such as sess_…; `tailwater sessions` lists them",
            Self::TooManyTails => {
                "the tenant has reached its limit of open tails; close some, or raise \
                 limits_config.max_concurrent_tail_requests in the server's configuration (0 = no limit)"
            }
            Self::MetricTail => "tail a log query; for the values of a metric query use `tailwater query`",
            Self::StreamRateLimit => {
                "spread the lines over more streams (--label), or raise limits_config.per_stream_rate_limit and \
                 per_stream_rate_limit_burst in the server's configuration (default 3MB and 15MB)"
            }
            Self::TenantRateLimit => {
                "push less at a time, or raise limits_config.ingestion_rate_mb and ingestion_burst_size_mb in the \
                 server's configuration (default 4 and 6)"
            }
            Self::StreamLimit => {
                "use fewer labels or label values, or raise limits_config.max_global_streams_per_user in the server's \
                 configuration"
            }
            Self::TooManyEntries { .. } => {
                "use a smaller --limit; limits_config.max_entries_limit_per_query sets the maximum"
            }
            Self::UnknownPath => "check --addr: is it a Loki-compatible server, and is the path correct?",
            Self::NotOwner
            | Self::ResumeTokenOfOtherQuery
            | Self::ResumeTokenInvalid
            | Self::QueryMemory
            | Self::MessageTooLarge
            | Self::RangeTooLong
            | Self::QueryTooCostly
            | Self::QueryTimeout
            | Self::BeyondLookback { .. }
            | Self::PipelineError
            | Self::InvalidQuery
            | Self::LinesHeld
            | Self::Other => return None,
        };
        Some(advice)
    }

    /// Returns the advice on a new line, to be appended to a message. Empty without advice.
    pub fn hint(self) -> String {
        self.advice().map(|advice| format!("\n  {advice}")).unwrap_or_default()
    }
}

/// Reads the limit from a text that contains `(5001 > 5000)`.
fn quoted_limit(text: &str) -> Option<u64> {
    text.split(" > ").find_map(|part| part.split_once(')')?.0.parse().ok())
}

/// Reads the duration from a text that contains `max_query_lookback (30d)`.
fn quoted_lookback(text: &str) -> Option<Duration> {
    let (_, rest) = text.split_once("max_query_lookback (")?;
    parse_duration(rest.split_once(')')?.0).ok()
}

/// The cause of the end of a tail's connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CloseCause {
    /// The query or the credentials are refused, and will be refused again.
    Permanent,
    /// The tenant has reached its limit of open tails.
    TooManyTails,
    /// The tail has reached its maximum duration. The client may reconnect at once.
    MaxDuration,
    /// Another connection may succeed.
    Temporary,
}

impl CloseCause {
    /// Classifies the reason of a close frame, or the text of a failed attempt to reconnect.
    pub fn of(reason: &str) -> Self {
        if PERMANENT_CLOSE_REASONS.iter().any(|part| reason.contains(part)) {
            Self::Permanent
        } else if reason.contains(TOO_MANY_TAILS) {
            Self::TooManyTails
        } else if reason == "reached tail max duration limit" {
            Self::MaxDuration
        } else {
            Self::Temporary
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ClientError;

    fn status(code: u16) -> StatusCode {
        StatusCode::from_u16(code).unwrap()
    }

    #[test]
    fn retried_statuses_match_loki_clients() {
        for code in [429, 500, 503] {
            assert!(is_temporary(status(code)), "{code}");
        }
        for code in [204, 400, 401, 413] {
            assert!(!is_temporary(status(code)), "{code}");
        }
    }

    #[test]
    fn refusals_are_classified_by_status_and_text() {
        let too_many_entries =
            "max entries limit per query exceeded, limit > max_entries_limit_per_query (5001 > 5000)";
        for (code, text, cause) in [
            (401, "no org id", RefusalCause::TenantMissing),
            (400, "no org id", RefusalCause::Other),
            (401, "", RefusalCause::NotLoggedIn),
            (403, "the role 'push' may not stream", RefusalCause::StreamForbidden),
            (403, "the role 'push' may not read", RefusalCause::TokenInsufficient),
            (403, "only its owner or an administrator may", RefusalCause::NotOwner),
            (400, too_many_entries, RefusalCause::TooManyEntries { limit: Some(5000) }),
            (400, "the resume token is of another query", RefusalCause::ResumeTokenOfOtherQuery),
            (400, "the resume token is not valid", RefusalCause::ResumeTokenInvalid),
            (503, "lines are held back: the store is full", RefusalCause::LinesHeld),
            (400, "parse error : x", RefusalCause::InvalidQuery),
            (500, "grpc: received message larger than max (5002457 vs. 4194304)", RefusalCause::MessageTooLarge),
            (400, "the query time range exceeds the limit (query length: 2h, limit: 1h)", RefusalCause::RangeTooLong),
            (400, "the query would read too many bytes (query: 2 GB, limit: 1 GB)", RefusalCause::QueryTooCostly),
            (504, "", RefusalCause::QueryTimeout),
            (
                400,
                "it is past now - max_query_lookback (1d2h)",
                RefusalCause::BeyondLookback { lookback: Some(Duration::from_hours(26)) },
            ),
        ] {
            assert_eq!(RefusalCause::of(status(code), text), cause, "{code} {text}");
        }
    }

    #[test]
    fn refusal_shows_server_text_and_hint() {
        let refused = |code, text: &str| ClientError::Refused { status: status(code), text: text.into() }.to_string();

        assert_eq!(refused(400, "parse error : x"), "the server returned 400 Bad Request: parse error : x");
        assert!(refused(401, "no org id").contains("--org-id or LOKI_ORG_ID; lines without one are in `fake`"));
        assert!(refused(400, "multiple org IDs present").contains("querier.multi_tenant_queries_enabled"));
        assert!(refused(429, "ingestion rate limit exceeded for user x").contains("limits_config.ingestion_rate_mb"));
        assert!(refused(500, TOO_MANY_TAILS).contains("max_concurrent_tail_requests"));
    }
}
