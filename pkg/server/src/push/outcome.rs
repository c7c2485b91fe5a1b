//! The outcome of a push, in the terms of Loki's API and of OTLP.

use axum::http::{HeaderMap, HeaderValue, StatusCode};
use tailwater_wire::otlp::OtlpEncoding;
use tailwater_wire::push::{
    BACKFILL_HEADER, BACKFILL_LINES_HEADER, Flaw, PushMode, PushReport, WARNING_HEADER, deleted_lines_warning,
    dropped_lines_warning,
};

use super::drops::Dropped;
use crate::api_error::ApiError;

pub(crate) struct PushOutcome {
    /// Number of decoded entries.
    pub(super) entries: u64,
    /// True if the body is known to be empty, so that an error has cost no line.
    pub(super) is_blank: bool,
    /// The values that the decoder changed or left out.
    pub(super) report: PushReport,
    /// The result for the decoded entries.
    pub(super) stored: Result<(), ApiError>,
    /// The treatment of its old lines.
    pub(super) mode: PushMode,
    /// Number of entries that are stored as backfill.
    pub(super) backfill_lines: u64,
    /// Number of stored entries that a waiting delete request deletes.
    pub(super) deleted_lines: u64,
    /// The entries that rules have dropped. They are among `entries`.
    pub(super) dropped: Vec<Dropped>,
}

impl From<ApiError> for PushOutcome {
    fn from(error: ApiError) -> Self {
        Self { stored: Err(error), ..Self::empty(PushMode::Live) }
    }
}

impl PushOutcome {
    pub(super) fn empty(mode: PushMode) -> Self {
        Self {
            entries: 0,
            is_blank: false,
            report: PushReport::default(),
            stored: Ok(()),
            mode,
            backfill_lines: 0,
            deleted_lines: 0,
            dropped: Vec::new(),
        }
    }

    /// Returns true if senders repeat the push.
    pub(super) fn is_repeated(&self) -> bool {
        self.stored.as_ref().is_err_and(|error| {
            error.status.is_server_error()
                || (error.status == StatusCode::TOO_MANY_REQUESTS && error.refused_lines == 0)
        })
    }

    /// The headers of all protocols, also beside a refusal. They tell that this server knows
    /// backfill, and what has become of the stored lines.
    pub(super) fn common_headers(&self) -> HeaderMap {
        let mut headers = HeaderMap::new();
        if self.mode != PushMode::Live {
            headers.insert(BACKFILL_HEADER, HeaderValue::from_static(self.mode.header_value()));
        }
        if self.backfill_lines > 0 {
            headers.insert(BACKFILL_LINES_HEADER, self.backfill_lines.into());
        }
        if (self.deleted_lines > 0 || !self.dropped.is_empty())
            && let Ok(warning) = HeaderValue::from_bytes(self.warning().as_bytes())
        {
            headers.insert(WARNING_HEADER, warning);
        }
        headers
    }

    /// The repairs, and the deleted and dropped lines. Empty if there are none.
    fn warning(&self) -> String {
        let text = self.with_deleted_lines(self.report.summary());
        match self.dropped.iter().map(|dropped| dropped.lines).sum() {
            0 => text,
            lines if text.is_empty() => dropped_lines_warning(lines),
            lines => format!("{text}; {}", dropped_lines_warning(lines)),
        }
    }

    fn with_deleted_lines(&self, text: String) -> String {
        match self.deleted_lines {
            0 => text,
            lines if text.is_empty() => deleted_lines_warning(lines),
            lines => format!("{text}; {}", deleted_lines_warning(lines)),
        }
    }

    /// The errors of decoder and ingester as one. `None` if everything is stored.
    pub(super) fn error(&self) -> Option<ApiError> {
        let Some(cause) = self.report.error() else { return self.stored.clone().err() };
        let summary = self.report.summary();
        Some(match self.stored.clone() {
            Ok(()) => ApiError::bad_request(format!("{cause} (entries stored: {}; {summary})", self.entries)),
            Err(mut error) => {
                error.text = format!("{}; {cause} ({summary})", error.text);
                error
            }
        })
    }

    /// The headers of a successful response in Loki's protocols.
    pub(super) fn into_loki(self) -> Result<HeaderMap, ApiError> {
        if let Some(error) = self.error() {
            return Err(error);
        }

        let mut headers = HeaderMap::new();
        if let Some(warning) = HeaderValue::from_bytes(self.warning().as_bytes()).ok().filter(|text| !text.is_empty()) {
            headers.insert(WARNING_HEADER, warning);
        }
        Ok(headers)
    }

    /// The response message of OTLP. A partial success forbids a retry, so it is used only if the
    /// missing records can never be stored.
    pub(super) fn into_otlp(self, encoding: OtlpEncoding) -> Result<Vec<u8>, ApiError> {
        let Some(mut error) = self.error() else {
            return Ok(encoding.response(0, &self.with_deleted_lines(self.report.summary())));
        };
        let is_counted = self.stored.is_ok() || error.refused_lines > 0;
        if error.status == StatusCode::BAD_REQUEST && is_counted && error.refused_lines < self.entries {
            let rejected = error.refused_lines + self.report.count(Flaw::MalformedEntry);
            return Ok(encoding.response(rejected, &self.with_deleted_lines(error.text)));
        }

        // Exporters drop the data on 500 and retry on 503.
        if error.status == StatusCode::INTERNAL_SERVER_ERROR {
            error.status = StatusCode::SERVICE_UNAVAILABLE;
        }
        Err(error)
    }
}
