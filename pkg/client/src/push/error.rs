//! The classification of failed pushes.
//!
//! Invariant: this is the only place where a server's text bears on the fate of lines. It is read
//! only where Loki and proxies use the status 400 or 429 for different things.

use std::fmt;
use std::time::Duration;

use hyper::StatusCode;
use tailwater_model::format::format_bytes;
use tailwater_model::parse::parse_size;
use tailwater_wire::push::{BACKFILL_HEADER, PushMode, TOO_OLD_FOR_BACKFILL};

use crate::{ClientError, HttpResponse, RefusalCause, hint};

/// The header in which Tailwater counts the refused lines of a push.
const REFUSED_LINES_HEADER: &str = "x-tailwater-refused-lines";
const MAX_REASON_CHARS: usize = 400;
const GROUP_MARK: &str = " errors like: ";

const BACKFILL_DENIED: &str = "old lines need backfill, which requires a token with the `admin` or `backfill` \
     permission; without it, the server's limits_config.reject_old_samples_max_age and ingester.max_chunk_age \
     determine which lines are accepted";
const BACKFILL_UNKNOWN: &str = "old lines need backfill, which this server does not support; its \
     limits_config.reject_old_samples_max_age and the newer lines of the stream determine which lines are accepted";
const BACKFILL_NEEDS_UPGRADE: &str = "old lines need backfill, which the ingesters of this cluster do not support; \
     upgrade them, and send these lines again";
const BEYOND_RETENTION: &str = "`tailwater open FILE` shows files of any age without this server";

/// The reason why a push is not stored, or only in part.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PushErrorKind {
    /// No response has arrived. This includes a proxy's refusal of the tunnel.
    Connection,
    /// The TLS handshake has failed.
    Tls,
    /// 5xx.
    Unavailable,
    /// 429, except for the limit of streams.
    Throttled,
    /// 429 for streams beyond the tenant's limit. The server may have stored the others.
    StreamLimit,
    /// 413.
    TooLarge,
    /// 400, for a body that is too large once it is decompressed.
    TooLargeDecompressed,
    /// 400 or 422, for lines that can never be stored. The server has stored the others.
    InvalidLines,
    /// Any other 4xx, and a 400 that is not about lines: address, tenant or credentials are wrong.
    Denied,
    /// 408, a redirect, or a status that no push should get.
    Unexpected,
}

/// A failed push. Its text may be a server's, and must be escaped for a terminal.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PushError {
    /// The class that a [`RetryPolicy`](super::RetryPolicy) decides on.
    pub kind: PushErrorKind,
    /// `None` if no response has arrived.
    pub status: Option<StatusCode>,
    /// The body of the response, or the error of the connection.
    pub text: String,
    /// The delay that the server asks for.
    pub retry_after: Option<Duration>,
    /// The number of refused lines, if it is known.
    pub refused_lines: Option<u64>,
    /// The reason why old lines were not stored as backfill. It holds for all later pushes too.
    pub backfill_advice: Option<&'static str>,
}

impl PushError {
    /// A push that has got no response.
    pub fn connection(text: String) -> Self {
        Self {
            kind: PushErrorKind::Connection,
            status: None,
            text,
            retry_after: None,
            refused_lines: None,
            backfill_advice: None,
        }
    }

    /// Classifies a response.
    ///
    /// # Errors
    /// Its status is not 2xx.
    pub fn check(response: &HttpResponse) -> Result<(), Self> {
        if response.status.is_success() {
            return Ok(());
        }

        let number = |name: &str| response.headers.get(name)?.to_str().ok()?.parse::<u64>().ok();
        let refused_lines = number(REFUSED_LINES_HEADER);
        let retry_after = response.retry_after();

        let text = response.text();
        let kind = classify(response.status, &text, refused_lines);
        Err(Self { kind, status: Some(response.status), text, retry_after, refused_lines, backfill_advice: None })
    }

    /// Explains the refusal of old lines in a push that has asked for backfill.
    pub(super) fn with_backfill_advice(self, response: &HttpResponse) -> Self {
        let mode = response.headers.get(BACKFILL_HEADER).and_then(|value| PushMode::from_header(value.as_bytes()));
        let has_old_lines =
            ["timestamp too old", "too far behind", "out of order"].iter().any(|part| self.text.contains(part));

        let backfill_advice = match mode {
            None if has_old_lines && self.text.contains(TOO_OLD_FOR_BACKFILL) => Some(BACKFILL_NEEDS_UPGRADE),
            None if has_old_lines => Some(BACKFILL_UNKNOWN),
            Some(PushMode::Denied) if has_old_lines => Some(BACKFILL_DENIED),
            _ if self.text.contains("is beyond retention") => Some(BEYOND_RETENTION),
            _ => None,
        };
        Self { backfill_advice, ..self }
    }

    /// Words the rate limit that holds a push back. `None` for any other failure. The server's text
    /// would list lines as ignored that a retry then delivers.
    pub fn slowdown(&self) -> Option<String> {
        let cause = RefusalCause::of(self.status?, &self.text);
        if self.kind != PushErrorKind::Throttled
            || !matches!(cause, RefusalCause::StreamRateLimit | RefusalCause::TenantRateLimit)
        {
            return None;
        }

        let limit = self.text.split_once("(limit: ").and_then(|(_, rest)| rest.split_once("/sec"));
        Some(match limit.and_then(|(size, _)| parse_size(size.trim_end_matches(" bytes"))) {
            Some(bytes) => format!("slowed to {}/s by the server's limit", format_bytes(bytes)),
            None => "slowed by the server's limit".to_owned(),
        })
    }

    /// Advice for the server's text, on a new line. Empty without advice.
    pub fn hint(&self) -> String {
        self.status.map(|status| hint(status, &self.text)).unwrap_or_default()
    }

    /// The beginning of the first line of the text.
    pub fn reason(&self) -> String {
        self.text.lines().next().unwrap_or_default().chars().take(MAX_REASON_CHARS).collect()
    }

    /// Each reason of a text that groups several as `2 errors like: …; 1 errors like: …`.
    pub fn reasons(&self) -> impl Iterator<Item = &str> {
        let is_grouped = self.text.contains(GROUP_MARK);
        let groups = self.text.split(GROUP_MARK).skip(usize::from(is_grouped));

        // A group ends with the count of the next one.
        groups.map(|group| match group.rsplit_once("; ") {
            Some((reason, count)) if count.trim_end_matches(" other errors").parse::<u64>().is_ok() => reason,
            _ => group,
        })
    }

    /// The status, the reason and advice, for a notice.
    pub fn one_line(&self) -> String {
        let reason = self.slowdown().unwrap_or_else(|| self.reason());
        match self.status {
            Some(status) => format!("{status}: {reason}{}", self.hint().replace("\n ", ";")),
            None => reason,
        }
    }
}

fn classify(status: StatusCode, text: &str, refused_lines: Option<u64>) -> PushErrorKind {
    match status {
        // The text may quote labels of the push, so our server's header comes first.
        StatusCode::BAD_REQUEST | StatusCode::UNPROCESSABLE_ENTITY if refused_lines.is_some() => {
            PushErrorKind::InvalidLines
        }
        StatusCode::BAD_REQUEST if text.contains("message size too large") => PushErrorKind::TooLargeDecompressed,
        StatusCode::BAD_REQUEST | StatusCode::UNPROCESSABLE_ENTITY if !is_misdirected(text) => {
            PushErrorKind::InvalidLines
        }
        StatusCode::REQUEST_TIMEOUT => PushErrorKind::Unexpected,
        StatusCode::PAYLOAD_TOO_LARGE => PushErrorKind::TooLarge,
        StatusCode::TOO_MANY_REQUESTS if RefusalCause::of(status, text) == RefusalCause::StreamLimit => {
            PushErrorKind::StreamLimit
        }
        StatusCode::TOO_MANY_REQUESTS => PushErrorKind::Throttled,
        _ if status.is_client_error() => PushErrorKind::Denied,
        _ if status.is_server_error() => PushErrorKind::Unavailable,
        _ => PushErrorKind::Unexpected,
    }
}

/// Recognizes the 400 of a proxy, of a TLS port, and of a server for an invalid tenant.
fn is_misdirected(text: &str) -> bool {
    text.starts_with('<') || ["HTTPS", "tenant ID", "org ID"].iter().any(|word| text.contains(word))
}

impl From<ClientError> for PushError {
    fn from(error: ClientError) -> Self {
        let kind = match error {
            ClientError::Tls { .. } => PushErrorKind::Tls,
            _ => PushErrorKind::Connection,
        };
        Self { kind, ..Self::connection(error.to_string()) }
    }
}

impl fmt::Display for PushError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.status {
            Some(status) => write!(f, "the server returned {status}: {}{}", self.text, hint(status, &self.text)),
            None => f.write_str(&self.text),
        }
    }
}

impl std::error::Error for PushError {}

#[cfg(test)]
mod tests {
    use hyper::HeaderMap;

    use super::*;

    fn error(status: u16, text: &'static str, header: Option<(&'static str, u64)>) -> PushError {
        let mut headers = HeaderMap::new();
        if let Some((name, value)) = header {
            headers.insert(name, value.into());
        }
        let response = HttpResponse { status: StatusCode::from_u16(status).unwrap(), headers, body: text.into() };
        PushError::check(&response).unwrap_err()
    }

    #[test]
    fn responses_are_classified() {
        for (status, text, kind) in [
            (302, "", PushErrorKind::Unexpected),
            (400, "entry too far behind", PushErrorKind::InvalidLines),
            (400, "message size too large than max", PushErrorKind::TooLargeDecompressed),
            (400, "<html>Bad Request</html>", PushErrorKind::Denied),
            (400, "Client sent an HTTP request to an HTTPS server.", PushErrorKind::Denied),
            (401, "no org id", PushErrorKind::Denied),
            (408, "", PushErrorKind::Unexpected),
            (413, "", PushErrorKind::TooLarge),
            (422, "stream is blocked", PushErrorKind::InvalidLines),
            (429, "", PushErrorKind::Throttled),
            (429, "Maximum active stream limit exceeded, reduce the number", PushErrorKind::StreamLimit),
            (429, "maximum active stream limit exceeded when trying to create", PushErrorKind::StreamLimit),
            (429, "maximum active stream limit exceeded; Per stream rate limit exceeded", PushErrorKind::Throttled),
            (503, "message size too large", PushErrorKind::Unavailable),
        ] {
            assert_eq!(error(status, text, None).kind, kind, "{status} {text}");
        }
    }

    #[test]
    fn count_of_refused_lines_overrules_the_text() {
        let error = error(400, "entry of {scheme=\"HTTPS\"} is too old", Some((REFUSED_LINES_HEADER, 2)));
        assert_eq!(error.kind, PushErrorKind::InvalidLines);
        assert_eq!(error.refused_lines, Some(2));
    }

    #[test]
    fn slowdown_names_the_limit() {
        for (text, rate) in [
            ("entry ignored, reason: 'Per stream rate limit exceeded (limit: 3MB/sec) while", "3.0 MiB"),
            ("ingestion rate limit exceeded for user a (limit: 4194304 bytes/sec) while", "4.0 MiB"),
        ] {
            assert_eq!(error(429, text, None).slowdown(), Some(format!("slowed to {rate}/s by the server's limit")));
        }
        assert_eq!(error(429, "too many active tenants", None).slowdown(), None);
    }

    #[test]
    fn retry_after_is_bounded() {
        for (asked, seconds) in [(0, 1), (7, 7), (u64::MAX, 300)] {
            assert_eq!(error(429, "", Some(("retry-after", asked))).retry_after, Some(Duration::from_secs(seconds)));
        }
    }
}
