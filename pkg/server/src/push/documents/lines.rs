//! `/insert/jsonline`: one document per line, and one status for all.

use std::sync::Arc;
use std::time::Duration;

use axum::extract::Request;
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use tailwater_wire::documents;

use super::{Refusal, Sent, Upload};
use crate::api_error::ApiError;
use crate::push::PushReceiver;
use crate::push::http::REFUSED_LINES_HEADER;

pub(crate) const PATH: &str = "/insert/jsonline";

/// The largest body passes the default limits in this time.
const MAX_WAIT: Duration = Duration::from_mins(1);
/// Further refusals are only counted.
const MAX_LISTED: usize = 5;

#[derive(Default)]
struct Totals {
    refused: usize,
    listed: Vec<String>,
    /// The status of the first refusal that a later attempt may overcome.
    temporary: Option<StatusCode>,
}

impl Totals {
    fn refuse(&mut self, number: usize, refusal: &Refusal, is_temporary: bool) {
        self.refused += 1;
        if self.listed.len() < MAX_LISTED || (is_temporary && self.temporary.is_none()) {
            self.listed.push(format!("line {number}: {}", refusal.reason));
        }
        if is_temporary {
            self.temporary.get_or_insert(refusal.status);
        }
    }

    fn into_response(self, accepted: usize) -> Response {
        if self.refused == 0 {
            return StatusCode::OK.into_response();
        }

        let text = format!("lines accepted: {accepted}, not stored: {}\n{}", self.refused, self.listed.join("\n"));
        let error = match self.temporary {
            Some(status) => ApiError::new(status, text).retry_after(1),
            None => ApiError::bad_request(text),
        };
        ([(REFUSED_LINES_HEADER, self.refused)], error.with_newline()).into_response()
    }
}

pub(crate) async fn respond(receiver: Arc<PushReceiver>, request: Request) -> Result<Response, ApiError> {
    let (mut upload, body) = Upload::begin(&receiver, request, MAX_WAIT).await.map_err(ApiError::with_newline)?;

    let mut lines = sent_lines(&body).peekable();
    let mut totals = Totals::default();
    while totals.temporary.is_none()
        && let Some(batch) = upload.next_batch(&mut lines)
    {
        for (number, refusal) in batch.invalid {
            totals.refuse(number, &refusal, false);
        }
        for (entry, refusal) in upload.push(batch.entries).await {
            // At the limit of streams, each retry would store the other lines again.
            let is_temporary = if upload.accepted == 0 { refusal.is_temporary() } else { refusal.may_end_soon() };
            totals.refuse(entry.number, &refusal, is_temporary);
        }
    }
    totals.refused += lines.count();
    Ok((upload.total.common_headers(), totals.into_response(upload.accepted)).into_response())
}

fn sent_lines(body: &[u8]) -> impl Iterator<Item = Sent<'_>> + Send {
    documents::lines(body).map(|(number, line)| Sent { number, line, index: "" })
}
