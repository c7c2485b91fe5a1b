//! Refusals of access control, as plain text or as JSON.

use std::time::Duration;

use axum::http::header::{CONTENT_TYPE, SET_COOKIE};
use axum::http::{HeaderValue, StatusCode};
use axum::response::{IntoResponse, Response};
use serde_json::json;
use tailwater_access::{Refusal, format_time};

use super::caller::Via;
use super::session::EXPIRED_COOKIE;
use crate::api_error::ApiError;

/// A refused request.
#[derive(Clone, Debug)]
pub(crate) struct Denial {
    error: ApiError,
    /// The cause for programs, and the label in `tailwater_auth_failures_total`.
    pub(super) code: &'static str,
    /// True if the browser should forget its cookie.
    clears_cookie: bool,
}

impl Denial {
    pub(super) fn new(status: StatusCode, code: &'static str, text: impl Into<String>) -> Self {
        Self { error: ApiError::new(status, text), code, clears_cookie: false }
    }

    pub(super) fn unauthorized(code: &'static str, text: impl Into<String>) -> Self {
        Self::new(StatusCode::UNAUTHORIZED, code, text)
    }

    pub(super) fn forbidden(text: String) -> Self {
        Self::new(StatusCode::FORBIDDEN, "forbidden", text)
    }

    pub(super) fn bad_request(text: &str) -> Self {
        Self::new(StatusCode::BAD_REQUEST, "bad_request", text)
    }

    pub(super) fn blocked(wait: Duration) -> Self {
        let error = ApiError::new(StatusCode::TOO_MANY_REQUESTS, "too many failed attempts from this address");
        Self::with_code(error.retry_after(wait.as_secs_f64().ceil() as u32), "too_many_failures")
    }

    pub(super) fn with_code(error: ApiError, code: &'static str) -> Self {
        Self { error, code, clears_cookie: false }
    }

    /// Names the place of the refused credential.
    pub(super) fn of(self, via: Via) -> Self {
        Self { clears_cookie: via == Via::Cookie, ..self }
    }

    /// The response on Loki's routes.
    pub(crate) fn into_text(self) -> Response {
        (self.clears_cookie.then_some([(SET_COOKIE, EXPIRED_COOKIE)]), self.error).into_response()
    }

    /// The response on routes whose errors are JSON.
    pub(crate) fn into_json(mut self) -> Response {
        self.error.text = json!({ "error": self.error.text, "code": self.code }).to_string();
        let mut response = self.into_text();
        response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("application/json"));
        response
    }
}

impl From<Refusal> for Denial {
    fn from(refusal: Refusal) -> Self {
        match refusal {
            Refusal::Invalid => Self::unauthorized("token_invalid", "the token is not valid"),
            Refusal::Expired(time) => {
                Self::unauthorized("token_expired", format!("the token expired on {:.10}", format_time(time)))
            }
            Refusal::Revoked => Self::unauthorized("token_revoked", "the token is revoked"),
            Refusal::NotEntitled(text) => Self::forbidden(text),
        }
    }
}

impl From<Denial> for ApiError {
    fn from(denial: Denial) -> Self {
        denial.error
    }
}
