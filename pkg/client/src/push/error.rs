//! The classification of failed pushes.
//!
//! Invariant: this is the only place where a server's text bears on the fate of lines. It is read
//! only where Loki and proxies use the status 400 for different things.

use std::fmt;
use std::time::Duration;

use hyper::StatusCode;

use crate::{ClientError, HttpResponse, hint};

/// The header in which Tailwater counts the refused lines of a push.
const REFUSED_LINES_HEADER: &str = "x-tailwater-refused-lines";
const MAX_RETRY_AFTER_SECONDS: u64 = 300;
const MAX_REASON_CHARS: usize = 400;

/// The reason why a push is not stored, or only in part.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PushErrorKind {
    /// No response has arrived. This includes a proxy's refusal of the tunnel.
    Connection,
    /// The TLS handshake has failed.
    Tls,
    /// 5xx.
    Unavailable,
    /// 429.
    Throttled,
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
}

impl PushError {
    /// A push that has got no response.
    pub fn connection(text: String) -> Self {
        Self { kind: PushErrorKind::Connection, status: None, text, retry_after: None, refused_lines: None }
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
        let retry_after =
            number("retry-after").map(|seconds| Duration::from_secs(seconds.clamp(1, MAX_RETRY_AFTER_SECONDS)));

        let text = response.text();
        let kind = classify(response.status, &text, refused_lines);
        Err(Self { kind, status: Some(response.status), text, retry_after, refused_lines })
    }

    /// The beginning of the first line of the text.
    pub fn reason(&self) -> String {
        self.text.lines().next().unwrap_or_default().chars().take(MAX_REASON_CHARS).collect()
    }

    /// The status, the reason and advice, for a notice.
    pub fn one_line(&self) -> String {
        match self.status {
            Some(status) => format!("{status}: {}{}", self.reason(), hint(status, &self.text).replace("\n ", ";")),
            None => self.reason(),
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
            Some(status) => write!(f, "the server answered {status}: {}{}", self.text, hint(status, &self.text)),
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
    fn retry_after_is_bounded() {
        for (asked, seconds) in [(0, 1), (7, 7), (u64::MAX, MAX_RETRY_AFTER_SECONDS)] {
            assert_eq!(error(429, "", Some(("retry-after", asked))).retry_after, Some(Duration::from_secs(seconds)));
        }
    }
}
