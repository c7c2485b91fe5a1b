//! The outcome of a push, in the terms of Loki's API and of OTLP.

use axum::http::{HeaderMap, HeaderValue, StatusCode};
use tailwater_wire::otlp::OtlpEncoding;
use tailwater_wire::push::{
    BACKFILL_HEADER, BACKFILL_LINES_HEADER, Flaw, PushMode, PushReport, WARNING_HEADER, deleted_lines_warning,
};

use crate::api_error::ApiError;

pub(crate) struct PushOutcome {
    /// Number of decoded entries.
    pub(super) entries: u64,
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
}

impl From<ApiError> for PushOutcome {
    fn from(error: ApiError) -> Self {
        Self {
            entries: 0,
            report: PushReport::default(),
            stored: Err(error),
            mode: PushMode::Live,
            backfill_lines: 0,
            deleted_lines: 0,
        }
    }
}

impl PushOutcome {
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
        if self.deleted_lines > 0
            && let Ok(warning) = HeaderValue::try_from(self.warning())
        {
            headers.insert(WARNING_HEADER, warning);
        }
        headers
    }

    /// The repairs and the deleted lines. Empty if there are none.
    fn warning(&self) -> String {
        self.with_deleted_lines(self.report.summary())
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
        if let Some(warning) = HeaderValue::try_from(self.warning()).ok().filter(|text| !text.is_empty()) {
            headers.insert(WARNING_HEADER, warning);
        }
        Ok(headers)
    }

    /// The response message of OTLP. A partial success forbids a retry, so it is used only if the
    /// missing records can never be stored.
    pub(super) fn into_otlp(self, encoding: OtlpEncoding) -> Result<Vec<u8>, ApiError> {
        let Some(mut error) = self.error() else { return Ok(encoding.response(0, &self.warning())) };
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
