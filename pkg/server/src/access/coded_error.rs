//! Errors with a code for programs, as plain text or as JSON.

use std::time::Duration;

use axum::http::header::{CONTENT_TYPE, SET_COOKIE};
use axum::http::{HeaderValue, StatusCode};
use axum::response::{IntoResponse, Response};
use serde_json::json;
use tailwater_access::CredentialError;
use tailwater_model::format::format_time;

use super::caller::Via;
use super::sign_in::EXPIRED_COOKIE;
use crate::api_error::ApiError;

/// An [`ApiError`] with a code that tells programs its cause.
#[derive(Clone, Debug)]
pub(crate) struct CodedError {
    error: Box<ApiError>,
    /// The cause for programs, and the label in `tailwater_auth_failures_total`.
    pub(crate) code: &'static str,
    /// True if the browser should forget its cookie.
    clears_cookie: bool,
    /// A further field of the JSON.
    detail: Option<(&'static str, String)>,
}

impl CodedError {
    pub(crate) fn new(status: StatusCode, code: &'static str, text: impl Into<String>) -> Self {
        Self::with_code(ApiError::new(status, text), code)
    }

    pub(super) fn unauthorized(code: &'static str, text: impl Into<String>) -> Self {
        Self::new(StatusCode::UNAUTHORIZED, code, text)
    }

    pub(crate) fn forbidden(text: String) -> Self {
        Self::new(StatusCode::FORBIDDEN, "forbidden", text)
    }

    pub(crate) fn bad_request(text: &str) -> Self {
        Self::new(StatusCode::BAD_REQUEST, "bad_request", text)
    }

    pub(super) fn blocked(wait: Duration) -> Self {
        let error = ApiError::new(StatusCode::TOO_MANY_REQUESTS, "too many failed attempts from this address");
        Self::with_code(error.retry_after(wait.as_secs_f64().ceil() as u32), "too_many_failures")
    }

    pub(crate) fn with_code(error: ApiError, code: &'static str) -> Self {
        Self { error: Box::new(error), code, clears_cookie: false, detail: None }
    }

    pub(crate) fn of_querier(error: tailwater_querier::Error) -> Self {
        match error {
            tailwater_querier::Error::TooManyTails { .. } => {
                let error = Self::new(StatusCode::TOO_MANY_REQUESTS, "too_many_sessions", error.to_string());
                error.with("limit", "limits_config.max_concurrent_tail_requests")
            }
            tailwater_querier::Error::NoIngester => {
                Self::new(StatusCode::SERVICE_UNAVAILABLE, "not_ready", error.to_string())
            }
            error => ApiError::from(error).into(),
        }
    }

    /// Adds a field to the JSON.
    pub(crate) fn with(self, name: &'static str, value: impl Into<String>) -> Self {
        Self { detail: Some((name, value.into())), ..self }
    }

    pub(crate) fn text(&self) -> &str {
        &self.error.text
    }

    /// Names the place of the refused credential.
    pub(super) fn via(self, via: Via) -> Self {
        // Whatever has ended the token of `tailwater login`, its user can only sign in again.
        if via == Via::Login && self.error.status == StatusCode::UNAUTHORIZED {
            return Self::unauthorized("token_expired", "the sign-in has ended");
        }
        Self { clears_cookie: via == Via::Cookie, ..self }
    }

    /// The response on Loki's routes.
    pub(crate) fn into_text(self) -> Response {
        let cookie = self.clears_cookie.then_some([(SET_COOKIE, EXPIRED_COOKIE)]);
        (cookie, *self.error).into_response()
    }

    /// The response on routes whose errors are JSON.
    pub(crate) fn into_json(mut self) -> Response {
        let detail = match &self.detail {
            Some((name, value)) => format!(r#","{name}":{}"#, json!(value)),
            None => String::new(),
        };
        self.error.text = format!(r#"{{"error":{},"code":"{}"{detail}}}"#, json!(self.error.text), self.code);

        let mut response = self.into_text();
        response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("application/json"));
        response
    }
}

impl From<CredentialError> for CodedError {
    fn from(error: CredentialError) -> Self {
        match error {
            CredentialError::Invalid(_) => Self::unauthorized("token_invalid", "the token is not valid"),
            CredentialError::Expired(time) => {
                Self::unauthorized("token_expired", format!("the token expired on {:.10}", format_time(time)))
            }
            CredentialError::Revoked => Self::unauthorized("token_revoked", "the token is revoked"),
            CredentialError::NotEntitled(text) => Self::forbidden(text),
        }
    }
}

impl From<CodedError> for ApiError {
    fn from(coded: CodedError) -> Self {
        *coded.error
    }
}

impl From<ApiError> for CodedError {
    fn from(error: ApiError) -> Self {
        let code = match error.status {
            StatusCode::UNAUTHORIZED => "no_tenant",
            StatusCode::FORBIDDEN => "forbidden",
            StatusCode::TOO_MANY_REQUESTS => "too_many_sessions",
            status if status.is_server_error() => "not_ready",
            _ => "bad_request",
        };
        Self::with_code(error, code)
    }
}

impl IntoResponse for CodedError {
    fn into_response(self) -> Response {
        self.into_json()
    }
}
