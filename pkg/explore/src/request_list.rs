//! The requests that have a line of a query, as `/api/v1/requests` sums them up.

use std::time::Duration;

use serde::{Deserialize, Deserializer};
use tailwater_client::{ClientError, Error, RefusalCause, StatusCode};
use tailwater_model::Timestamp;

use crate::lookup::Lookup;

const REQUESTS_PATH: &str = "/api/v1/requests";
/// The limit that stands for all rows. A server answers it with its own.
const MAX_ROWS: u64 = 1_000_000;

/// The property by which the server sorts all requests of a range.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum SortKey {
    /// The time of the first line.
    #[default]
    Start,
    /// The duration.
    Duration,
    /// The number of services.
    Services,
    /// The number of lines.
    Lines,
    /// Failure, status and level.
    Outcome,
}

impl SortKey {
    /// All keys.
    pub const ALL: [Self; 5] = [Self::Start, Self::Duration, Self::Services, Self::Lines, Self::Outcome];

    /// Returns its name in the API and in arguments.
    pub fn name(self) -> &'static str {
        match self {
            Self::Start => "start",
            Self::Duration => "duration",
            Self::Services => "services",
            Self::Lines => "lines",
            Self::Outcome => "outcome",
        }
    }

    /// Reads a name.
    ///
    /// # Errors
    /// It is unknown. The text lists the names.
    pub fn parse(name: &str) -> Result<Self, String> {
        let key = Self::ALL.into_iter().find(|key| key.name().eq_ignore_ascii_case(name));
        key.ok_or_else(|| format!("write one of {}", Self::ALL.map(Self::name).join(", ")))
    }
}

/// The order of a list of requests.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RequestOrder {
    /// The property.
    pub key: SortKey,
    /// True if the smallest value is first.
    pub is_ascending: bool,
}

impl RequestOrder {
    /// Returns words such as `slowest first`.
    pub fn describe(self) -> &'static str {
        match (self.key, self.is_ascending) {
            (SortKey::Start, false) => "newest first",
            (SortKey::Start, true) => "oldest first",
            (SortKey::Duration, false) => "slowest first",
            (SortKey::Duration, true) => "fastest first",
            (SortKey::Services, false) => "most services first",
            (SortKey::Services, true) => "fewest services first",
            (SortKey::Lines, false) => "most lines first",
            (SortKey::Lines, true) => "fewest lines first",
            (SortKey::Outcome, false) => "failed first",
            (SortKey::Outcome, true) => "successful first",
        }
    }
}

/// One request. Its texts come from logs, and must be escaped for a terminal.
#[derive(Clone, Debug, Deserialize)]
pub struct RequestSummary {
    /// The ID that its lines share.
    pub id: String,
    /// The time of its first line.
    #[serde(deserialize_with = "timestamp")]
    pub start: Timestamp,
    /// The time of its last line.
    #[serde(deserialize_with = "timestamp")]
    pub end: Timestamp,
    /// The time between those less any rounding to seconds, or a longer one that a line reports.
    pub duration_seconds: f64,
    /// The number of its lines.
    pub lines: u64,
    /// The services that have logged them.
    pub services: Vec<String>,
    /// The method and route.
    pub operation: Option<String>,
    /// True if a line is an error, or the status is 500 or more.
    pub failed: bool,
    /// The highest HTTP status.
    pub status: Option<u16>,
    /// The most severe level.
    pub level: String,
    /// Set only in queries of several tenants.
    pub tenant: Option<String>,
}

fn timestamp<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Timestamp, D::Error> {
    String::deserialize(deserializer)?.parse().map(Timestamp).map_err(serde::de::Error::custom)
}

impl RequestSummary {
    /// Returns [`Self::duration_seconds`].
    pub fn duration(&self) -> Duration {
        Duration::try_from_secs_f64(self.duration_seconds).unwrap_or_default()
    }

    /// Returns `ok` or `failed`, with the status if there is one.
    pub fn outcome(&self) -> String {
        let word = if self.failed { "failed" } else { "ok" };
        self.status.map_or_else(|| word.to_owned(), |status| format!("{word} {status}"))
    }
}

/// The first requests of a range.
#[derive(Debug, Deserialize)]
pub struct RequestList {
    /// The rows, in the wanted order.
    pub requests: Vec<RequestSummary>,
    /// The number of all requests in the range.
    pub total: u64,
}

impl RequestList {
    /// Returns the number of requests beyond the limit.
    pub fn left_out(&self) -> u64 {
        self.total.saturating_sub(self.requests.len() as u64)
    }
}

#[derive(Deserialize)]
struct Envelope {
    data: RequestList,
    warnings: Option<Vec<String>>,
}

/// The choice of requests.
#[derive(Clone, Copy, Debug, Default)]
pub struct RequestQuery<'a> {
    /// A log query, which one line of each request matches.
    pub logql: &'a str,
    /// The streams with the other lines, by default those of all services.
    pub selector: Option<&'a str>,
    /// The longest distance of a line from a matching one, by default the server's.
    pub within: Option<Duration>,
    /// The order, which also decides what the limit leaves out.
    pub order: RequestOrder,
    /// The most rows, or 0 for all. The server may allow fewer.
    pub limit: u64,
}

impl Lookup {
    /// Lists the requests of the range.
    ///
    /// # Errors
    /// [`Error::Failed`] if the server has no such list, and otherwise [`Error::Client`].
    pub async fn requests(&mut self, query: RequestQuery<'_>) -> Result<RequestList, Error> {
        let mut limit = if query.limit == 0 { MAX_ROWS } else { query.limit.min(MAX_ROWS) };
        loop {
            let error = match self.first_requests(query, limit).await {
                Ok(list) => return Ok(list),
                Err(error) => error,
            };

            match error.refusal_cause() {
                Some(RefusalCause::TooManyEntries { limit: Some(most) }) if (1..limit).contains(&most) => limit = most,
                _ if matches!(error, ClientError::Refused { status: StatusCode::NOT_FOUND, .. }) => {
                    return Err(Error::Failed(format!(
                        "{} cannot list requests, which needs Tailwater 0.5.0 or later\n  it does not know \
                         {REQUESTS_PATH}; a proxy must pass on /api/v1/",
                        self.http.endpoint().address()
                    )));
                }
                _ => return Err(error.into()),
            }
        }
    }

    async fn first_requests(&mut self, query: RequestQuery<'_>, limit: u64) -> Result<RequestList, ClientError> {
        let limit = limit.to_string();
        let within = query.within.map(|within| format!("{}ms", within.as_millis()));
        let order = if query.order.is_ascending { "asc" } else { "desc" };

        let mut parameters =
            vec![("query", query.logql), ("sort", query.order.key.name()), ("order", order), ("limit", &limit)];
        parameters.extend(query.selector.map(|selector| ("selector", selector)));
        parameters.extend(within.as_deref().map(|within| ("within", within)));

        let body = self.get(REQUESTS_PATH, &parameters).await?;
        let envelope: Envelope = serde_json::from_slice(body.as_ref()).map_err(|error| {
            ClientError::InvalidResponse { address: self.http.endpoint().address(), reason: error.to_string() }
        })?;
        for text in envelope.warnings.unwrap_or_default() {
            self.warnings.add(text);
        }
        Ok(envelope.data)
    }
}
