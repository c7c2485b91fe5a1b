//! Paging of log queries with `cursor`.
//!
//! A cursor is the timestamp of the last line returned, and the number of lines returned with that
//! timestamp (pkg/server/FORMAT.md). It grants nothing that `start`, `end` and `skip` do
//! not, so it has a checksum instead of a signature.
//!
//! If the query has context, the cursor counts only matches. It also has the near end of the first
//! page's range, because that decides which lines earlier pages had.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use ring::digest::{SHA256, digest};
use tailwater_model::Timestamp;
use tailwater_querier::PageCursor;
use tailwater_wire::log::Direction;

use super::logs::MAX_SKIP;
use crate::api_error::ApiError;
use crate::http::form::Form;
use crate::params::RangeParams;

const VERSION: u8 = 1;
const CHECKSUM_BYTES: usize = 7;

const INVALID: &str = "invalid cursor, expected true or the cursor of a response with the same query and direction";

/// A request that asks for cursors.
pub(super) struct Paging<'a> {
    query: &'a str,
    direction: Direction,
    /// `None` for the first page.
    after: Option<PageCursor>,
    /// The near end of the first page's range, if the query has context.
    origin: Option<Timestamp>,
}

impl<'a> Paging<'a> {
    /// Returns `None` if the request does not ask for cursors.
    ///
    /// # Errors
    /// 400 for an invalid cursor, and for parameters that leave out lines.
    pub(super) fn parse(form: &'a Form, params: &RangeParams, has_context: bool) -> Result<Option<Self>, ApiError> {
        let near_end = match params.direction {
            Direction::Forward => params.start,
            Direction::Backward => params.end,
        };
        let origin = has_context.then_some(near_end);
        let mut paging = Self { query: form.get("query"), direction: params.direction, after: None, origin };
        match form.get("cursor") {
            "" | "0" | "false" => return Ok(None),
            "1" | "true" => {}
            text => paging = paging.decode(text).ok_or_else(|| ApiError::bad_request(INVALID))?,
        }

        if !form.get("skip").is_empty() || !params.interval.is_zero() {
            return Err(ApiError::bad_request("cursor cannot be combined with skip or interval"));
        }
        if paging.after.is_some_and(|after| after.skip > MAX_SKIP) {
            let text = format!("a cursor cannot pass more than {MAX_SKIP} lines of one timestamp; narrow the query");
            return Err(ApiError::bad_request(text));
        }
        Ok(Some(paging))
    }

    /// Returns the range from the cursor to the far end of the request, or `None` if it is empty.
    /// The near end is ignored, because a relative time moves between pages.
    pub(super) fn remaining(&self, start: Timestamp, end: Timestamp) -> Option<(Timestamp, Timestamp)> {
        let Some(PageCursor { timestamp, .. }) = self.after else { return Some((start, end)) };
        match self.direction {
            // `start == end` queries that instant.
            Direction::Forward => (timestamp < end || timestamp == start).then_some((timestamp, end)),
            Direction::Backward => {
                (timestamp >= start).then(|| (start, Timestamp(timestamp.nanos().saturating_add(1))))
            }
        }
    }

    /// Returns the near end of the first page's range, if this is a later page with context.
    pub(super) fn origin(&self) -> Option<Timestamp> {
        self.after.and(self.origin)
    }

    /// Returns the number of lines to skip. `max_query_lookback` may have moved `start` past them.
    pub(super) fn skip(&self, start: Timestamp) -> usize {
        self.after.filter(|after| after.timestamp >= start).map_or(0, |after| after.skip)
    }

    /// Adds the cursor after a page to its JSON response.
    pub(super) fn add_cursor(&self, cursor: PageCursor, body: &mut Vec<u8>) {
        if let Some(end) = body.iter().rposition(|b| *b == b'}') {
            body.splice(end..end, format!(r#","cursor":"{}""#, self.encode(cursor)).into_bytes());
        }
    }

    fn encode(&self, cursor: PageCursor) -> String {
        let timestamp = cursor.timestamp.nanos().to_be_bytes();
        let lines = (cursor.skip as u64).to_be_bytes();
        let mut fields = [&[VERSION][..], &timestamp, &lines].concat();
        if let Some(origin) = self.origin {
            fields.extend(origin.nanos().to_be_bytes());
        }

        let direction = [u8::from(self.direction == Direction::Backward)];
        let checksum = digest(&SHA256, &[&fields[..], &direction, self.query.as_bytes()].concat());
        URL_SAFE_NO_PAD.encode([&fields, &checksum.as_ref()[..CHECKSUM_BYTES]].concat())
    }

    fn decode(mut self, text: &str) -> Option<Self> {
        let bytes = URL_SAFE_NO_PAD.decode(text).ok()?;
        let (timestamp, rest) = bytes.strip_prefix(&[VERSION])?.split_first_chunk()?;
        let (lines, rest) = rest.split_first_chunk()?;
        let skip = u64::from_be_bytes(*lines).try_into().ok()?;
        if let Some(origin) = &mut self.origin {
            *origin = Timestamp(i64::from_be_bytes(*rest.first_chunk()?));
        }

        let cursor = PageCursor { timestamp: Timestamp(i64::from_be_bytes(*timestamp)), skip };
        (self.encode(cursor) == text).then_some(Self { after: Some(cursor), ..self })
    }
}
