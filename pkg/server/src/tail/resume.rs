//! Resume tokens of tails. `resume=true` requests tokens; `resume=<token>` resumes a tail and
//! requests further tokens. The header [`RESUME_HEADER`] has the same meaning, because a token may
//! be longer than proxies allow in a URL.

use axum::http::HeaderMap;
use tailwater_querier::{ResumeMode, TailRequest};

use crate::api_error::ApiError;
use crate::app::App;
use crate::http::form::Form;

/// Alternative to the parameter `resume`, which takes precedence.
pub(super) const RESUME_HEADER: &str = "x-tailwater-resume";

/// The parameter `resume`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum ResumeParam {
    Off,
    /// The client wants tokens.
    Tokens,
    /// The client resumes with this token, and wants further tokens.
    From(String),
}

/// Reads the parameter or the header. A token is not validated yet.
pub(crate) fn from_request(form: &Form, headers: &HeaderMap) -> ResumeParam {
    let header = || headers.get(RESUME_HEADER).map(|value| String::from_utf8_lossy(value.as_bytes()).trim().to_owned());
    let text = match form.get("resume") {
        "" => header().unwrap_or_default(),
        text => text.to_owned(),
    };
    match text.as_str() {
        "" | "0" | "false" => ResumeParam::Off,
        "1" | "true" => ResumeParam::Tokens,
        _ => ResumeParam::From(text),
    }
}

impl ResumeParam {
    /// Checks the parameter of a metric tail. Metric tails have no tokens: a request for tokens is
    /// ignored.
    ///
    /// # Errors
    /// 400 if there is a token.
    pub(super) fn check_metric(&self) -> Result<(), ApiError> {
        match self {
            Self::From(_) => Err(ApiError::bad_request("resume tokens are for log queries, this is a metric query")),
            Self::Off | Self::Tokens => Ok(()),
        }
    }

    /// Adds the parameter to a request. The start and `delay_for` of a token replace those of the
    /// request.
    ///
    /// # Errors
    /// 400 if the token is invalid, or belongs to another query or another `delay_for`.
    pub(super) fn apply(self, app: &App, form: &Form, request: TailRequest) -> Result<TailRequest, ApiError> {
        let token = match self {
            Self::Off => return Ok(request),
            Self::Tokens => return Ok(TailRequest { resume: ResumeMode::WithTokens, ..request }),
            Self::From(token) => token,
        };

        let from = app.querier.verify_token(&request, &token)?;
        let delay_for = from.delay_for();
        if !form.get("delay_for").is_empty() && request.delay_for != delay_for {
            let seconds = delay_for.as_secs();
            return Err(ApiError::bad_request(format!("the resume token is of a tail with delay_for={seconds}")));
        }
        Ok(TailRequest { resume: ResumeMode::From(from), delay_for, ..request })
    }
}
