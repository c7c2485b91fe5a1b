//! Single requests to one server, within the limits that its refusals reveal.
//!
//! Invariants:
//! * A request that is refused for its size is repeated smaller, and one that fails is repeated
//!   after a delay. Both end: sizes have a minimum, and retries a maximum.
//! * A span that the server cannot return, or of which it warns, becomes a [`Gap`]. A server that
//!   is away or denies access is an error, because all other requests would fail too.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use serde::Deserialize;
use tailwater_client::query::pages::QUERY_RANGE_PATH;
use tailwater_client::response::{LogEntry, QueryResult, decode_query_response};
use tailwater_client::{ClientError, Endpoint, HttpClient, RefusalCause, StatusCode, TransportError};
use tailwater_model::parse::parse_duration;
use tailwater_model::{Backoff, Labels, Timestamp};
use tailwater_wire::response::OTHER_TENANTS_HINT;

use crate::entry::is_internal;
use crate::error::describe;
use crate::query::Query;
use crate::spans::{self, Span};
use crate::steps::{Limits, Step, Steps};
use crate::{Error, Progress, Side};

const LABELS_PATH: &str = "/loki/api/v1/labels";
const SERIES_PATH: &str = "/loki/api/v1/series";
const QUERY_PATH: &str = "/loki/api/v1/query";
/// Every release serves this path to readers, and Loki does not.
const TAILS_PATH: &str = "/api/v1/tails";
/// The beginning of a warning of Loki that is about its engine, and not about the answer.
const ENGINE_NOTICE: &str = "Query was executed using";
/// A larger answer is asked for again with fewer lines.
pub(crate) const MAX_ANSWER_BYTES: usize = 32 << 20;
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(250), Duration::from_secs(10));
/// Retries of an answer with a warning. Most causes of warnings last.
const MAX_WARNING_RETRIES: u32 = 2;
/// The distance that requests keep from the lookback, for their duration and for the clocks.
pub(crate) const LOOKBACK_MARGIN: Duration = Duration::from_secs(30);
/// The status with which Loki answers when it has cancelled a query itself.
const CANCELLED: u16 = 499;

/// Further gaps widen the last one, until these have been taken.
const MAX_GAPS: usize = 10;

/// A span of which lines may be missing.
#[derive(Debug)]
pub(crate) struct Gap {
    pub(crate) span: Span,
    pub(crate) reason: String,
    /// True if requests have failed, which some of their streams may have caused.
    pub(crate) is_fault: bool,
}

#[derive(Clone, Copy)]
enum Question<'a> {
    Names,
    Lines(&'a Query),
    Count(&'a Query),
}

/// The response to a failed request.
enum Remedy {
    /// The next request is smaller or other.
    Adapted,
    Wait,
    /// No request returns the step.
    Gap,
    None,
}

struct Failure {
    error: ClientError,
    retry_after: Option<Duration>,
}

struct SizedPage {
    entries: Vec<LogEntry>,
    /// The length of the answer.
    bytes: usize,
}

/// Reads a body, and returns its warnings too.
type Decode<T> = fn(&[u8]) -> Result<(T, Vec<String>), String>;

/// A connection to one tenant of a server.
pub(crate) struct Reader {
    pub(crate) side: Side,
    pub(crate) limits: Limits,
    pub(crate) progress: Arc<Progress>,
    /// The names that the server has listed as labels of streams.
    pub(crate) stream_labels: BTreeSet<String>,
    pub(crate) gaps: Vec<Gap>,
    /// True if the server has published its lookback, which may be none.
    pub(crate) knows_lookback: bool,
    pub(crate) max_retries: u32,
    http: HttpClient,
    /// Until the first answer, a failed connection means wrong arguments.
    has_answered: bool,
    /// True once a stored `__error__` has made a count fail.
    drops_errors: bool,
}

impl Reader {
    /// Checks that the server answers queries.
    pub(crate) async fn connect(
        side: Side,
        endpoint: Arc<Endpoint>,
        max_retries: u32,
        progress: Arc<Progress>,
    ) -> Result<Self, Error> {
        let mut reader = Self::new(side, endpoint, max_retries, progress);
        let now = Timestamp::now();
        reader.names(&mut Steps::new(now.saturating_sub(Duration::from_secs(1))..now)).await?;
        reader.take_gaps();

        // Servers answer as if older lines did not exist, so no refusal tells this limit.
        let mut backoff = BACKOFF;
        let mut retries = 0;
        let lookback = loop {
            match reader.http.published_limit("max_query_lookback").await {
                Err(error) if error.is_temporary() => reader.wait_for_retry(error, &mut backoff, &mut retries).await?,
                answer => break answer.ok().flatten(),
            }
        };
        reader.knows_lookback = lookback.is_some();
        reader.limits.lookback = lookback.and_then(|text| parse_duration(&text).ok()).filter(|age| !age.is_zero());
        Ok(reader)
    }

    /// Refuses any other server, which may be the source under another name.
    pub(crate) async fn require_tailwater(&mut self) -> Result<(), Error> {
        let mut backoff = BACKOFF;
        let mut retries = 0;
        let body = loop {
            match self.http.get(TAILS_PATH, &[]).await {
                Err(error) if error.is_temporary() => self.wait_for_retry(error, &mut backoff, &mut retries).await?,
                answer => break answer,
            }
        };

        let reason = match body {
            Ok(body) if lists_tails(&body) => return Ok(()),
            Ok(_) => "no list of tails".to_owned(),
            Err(ClientError::Refused { status, .. }) => status.to_string(),
            Err(error) => return Err(Error::Query(self.side, error)),
        };
        let url = self.http.endpoint().url();
        Err(Error::Usage(format!(
            "{url} does not respond like a Tailwater server: {TAILS_PATH} returned {reason}\n  specify the \
             destination with --addr; a proxy must forward that path"
        )))
    }

    /// Waits after a temporary error, or fails with it if no retry is left.
    async fn wait_for_retry(
        &mut self,
        error: ClientError,
        backoff: &mut Backoff,
        retries: &mut u32,
    ) -> Result<(), Error> {
        if *retries >= self.max_retries {
            return Err(Error::Query(self.side, error));
        }

        *retries += 1;
        self.announce_retry(&error);
        tokio::time::sleep(backoff.next_delay()).await;
        Ok(())
    }

    fn new(side: Side, endpoint: Arc<Endpoint>, max_retries: u32, progress: Arc<Progress>) -> Self {
        Self {
            side,
            limits: Limits::default(),
            progress,
            stream_labels: BTreeSet::new(),
            http: HttpClient::new(endpoint)
                .with_response_limit(MAX_ANSWER_BYTES)
                .with_gzip(matches!(side, Side::Source)),
            max_retries,
            knows_lookback: false,
            has_answered: false,
            drops_errors: false,
            gaps: Vec::new(),
        }
    }

    /// A reader of the same tenant with a connection of its own.
    pub(crate) fn another(&self) -> Self {
        let new = Self::new(self.side, self.endpoint(), self.max_retries, Arc::clone(&self.progress));
        Self { limits: self.limits, has_answered: self.has_answered, ..new }
    }

    pub(crate) fn endpoint(&self) -> Arc<Endpoint> {
        Arc::clone(self.http.endpoint())
    }

    /// The oldest time that the server is sure to show now.
    pub(crate) fn horizon(&self) -> Timestamp {
        let oldest = |lookback| Timestamp::now().saturating_sub(lookback).saturating_add(LOOKBACK_MARGIN);
        self.limits.lookback.map_or(Timestamp::MIN, oldest)
    }

    pub(crate) fn lookback_reason(&self) -> String {
        format!("{} shows no lines that are older than its limits_config.max_query_lookback", self.side)
    }

    pub(crate) fn add_gap(&mut self, span: Span, reason: String) {
        let is_full = self.gaps.len() >= MAX_GAPS;
        match self.gaps.last_mut() {
            Some(last) if is_full || (last.span.end == span.start && last.reason == reason) => {
                last.span = last.span.start.min(span.start)..last.span.end.max(span.end);
            }
            _ => self.gaps.push(Gap { span, reason, is_fault: false }),
        }
    }

    pub(crate) fn take_gaps(&mut self) -> Vec<Gap> {
        std::mem::take(&mut self.gaps)
    }

    /// The names of the labels of streams in the next step. `None` after the last step.
    pub(crate) async fn names(&mut self, steps: &mut Steps) -> Result<Option<(Step, Vec<String>)>, Error> {
        self.ask(Question::Names, steps, decode_names).await
    }

    /// The oldest lines of the next step, sorted by time.
    pub(crate) async fn lines(
        &mut self,
        query: &Query,
        steps: &mut Steps,
    ) -> Result<Option<(Step, Vec<LogEntry>)>, Error> {
        let Some((step, page)) = self.ask(Question::Lines(query), steps, decode_lines).await? else { return Ok(None) };

        self.limits.record_page(page.entries.len(), page.bytes);
        Ok(Some((step, page.entries)))
    }

    /// The number of lines in the next step, which must be a whole number of milliseconds.
    pub(crate) async fn count(&mut self, query: &Query, steps: &mut Steps) -> Result<Option<(Step, u64)>, Error> {
        self.ask(Question::Count(query), steps, decode_count).await
    }

    /// The streams of a selector, which the server finds without reading lines. `None` after a
    /// failure.
    pub(crate) async fn streams(&mut self, selector: &Query, span: &Span) -> Option<BTreeSet<Labels>> {
        #[derive(Deserialize)]
        struct Series {
            data: Vec<BTreeMap<String, String>>,
        }

        let [start, end] = [span.start, span.end].map(|time| format_nanos(time.nanos()));
        let parameters = [("match[]", &*selector.to_string()), ("start", &start), ("end", &end)];
        let series: Series = serde_json::from_slice(&self.http.get(SERIES_PATH, &parameters).await.ok()?).ok()?;

        let streams = series.data.iter().map(|labels| {
            Labels::from_sorted(
                labels.iter().map(|(name, value)| (&**name, &**value)).filter(|(name, _)| !is_internal(name)),
            )
        });
        Some(streams.collect())
    }

    /// Asks for the next step until it is answered. The caller moves the steps past the answer.
    async fn ask<T>(
        &mut self,
        question: Question<'_>,
        steps: &mut Steps,
        decode: Decode<T>,
    ) -> Result<Option<(Step, T)>, Error> {
        let mut backoff = BACKOFF;
        let mut retries = 0;
        let mut skipped = Duration::ZERO;

        while let Some(step) = self.next_step(steps) {
            let Failure { error, retry_after } = match self.send(question, &step, decode).await {
                Ok((_, warnings)) if !warnings.is_empty() && retries < MAX_WARNING_RETRIES.min(self.max_retries) => {
                    retries += 1;
                    tokio::time::sleep(backoff.next_delay()).await;
                    continue;
                }
                Ok((answer, warnings)) => {
                    for warning in warnings {
                        self.add_gap(step.span.clone(), format!("{} warns: {warning}", self.side));
                    }
                    self.has_answered = true;
                    steps.grow();
                    return Ok(Some((step, answer)));
                }
                Err(failure) => failure,
            };

            match self.remedy(&error, question, &step, steps, retries) {
                Remedy::Adapted => {}
                Remedy::Wait => {
                    retries += 1;
                    self.announce_retry(&error);
                    tokio::time::sleep(retry_after.unwrap_or_else(|| backoff.next_delay())).await;
                }
                Remedy::Gap => {
                    // One bad line costs little, and a long fault takes few requests.
                    skipped = (skipped * 2).max(spans::length(&step.span));
                    let lost = steps.skip_to(step.span.start.saturating_add(skipped));
                    self.add_gap(lost, describe(self.side, &error));
                    if let Some(gap) = self.gaps.last_mut() {
                        gap.is_fault = true;
                    }
                }
                Remedy::None => return Err(Error::Query(self.side, error)),
            }
        }
        Ok(None)
    }

    fn next_step(&mut self, steps: &mut Steps) -> Option<Step> {
        let horizon = self.horizon();
        if steps.rest.start < horizon && !steps.rest.is_empty() {
            let hidden = steps.skip_to(horizon.saturating_add(LOOKBACK_MARGIN));
            self.add_gap(hidden, self.lookback_reason());
        }
        steps.next(&self.limits)
    }

    async fn send<T>(
        &mut self,
        question: Question<'_>,
        step: &Step,
        decode: Decode<T>,
    ) -> Result<(T, Vec<String>), Failure> {
        let start = ("start", format_nanos(step.span.start.nanos()));
        let end = ("end", format_nanos(step.span.end.nanos()));
        let (path, parameters) = match question {
            Question::Names => (LABELS_PATH, vec![start, end]),
            Question::Lines(query) => {
                let limit = ("limit", step.lines.to_string());
                let direction = ("direction", "forward".to_owned());
                (QUERY_RANGE_PATH, vec![("query", query.to_string()), start, end, limit, direction])
            }
            Question::Count(query) => {
                // A range vector includes its end, and not its start.
                let time = ("time", format_nanos(step.span.end.nanos().saturating_sub(1)));
                let length = spans::length(&step.span).as_millis();
                let stage = if self.drops_errors { " | drop __error__, __error_details__" } else { "" };
                (QUERY_PATH, vec![("query", format!("sum(count_over_time({query}{stage} [{length}ms]))")), time])
            }
        };
        let parameters: Vec<_> = parameters.iter().map(|(name, value)| (*name, value.as_str())).collect();

        let response = self.http.get_uncached_response(path, &parameters).await;
        let retry_after = response.as_ref().ok().and_then(|response| response.retry_after());
        let invalid = |reason| ClientError::InvalidResponse { address: self.http.endpoint().address(), reason };

        let answer = response.and_then(|response| decode(&response.success_body()?).map_err(invalid));
        let (answer, mut warnings) = answer.map_err(|error| Failure { error, retry_after })?;

        warnings.retain(|warning| !warning.starts_with(OTHER_TENANTS_HINT) && !warning.starts_with(ENGINE_NOTICE));
        Ok((answer, warnings))
    }

    /// Learns from a failure, and makes the next request smaller if that may help.
    fn remedy(
        &mut self,
        error: &ClientError,
        question: Question<'_>,
        step: &Step,
        steps: &mut Steps,
        retries: u32,
    ) -> Remedy {
        let adapted_if = |is_adapted: bool| if is_adapted { Remedy::Adapted } else { Remedy::Gap };
        let cause = match error {
            ClientError::TooLarge => RefusalCause::MessageTooLarge,
            ClientError::Transport { reason: TransportError::Timeout(_), .. } => RefusalCause::QueryTimeout,
            _ => error.refusal_cause().unwrap_or(RefusalCause::Other),
        };

        match cause {
            RefusalCause::TooManyEntries { limit } => {
                self.limits.lines = limit.filter(|limit| *limit < step.lines).unwrap_or(step.lines / 2).max(1);
                adapted_if(self.limits.lines < step.lines)
            }
            RefusalCause::RangeTooLong => {
                self.limits.length = step.half_length().unwrap_or(self.limits.length);
                adapted_if(step.half_length().is_some())
            }
            RefusalCause::MessageTooLarge | RefusalCause::QueryMemory => {
                let has_fewer = matches!(question, Question::Lines(_)) && steps.ask_for_fewer(step);
                adapted_if(has_fewer || steps.shorten(step))
            }
            RefusalCause::QueryTooCostly => adapted_if(steps.shorten(step)),
            RefusalCause::BeyondLookback { lookback } => {
                self.limits.lookback = lookback.or(self.limits.lookback);
                adapted_if(step.span.start < self.horizon())
            }
            RefusalCause::PipelineError => adapted_if(!std::mem::replace(&mut self.drops_errors, true)),
            _ => self.remedy_of_fault(error, cause, step, steps, retries),
        }
    }

    /// The remedy for a failure that names no limit.
    fn remedy_of_fault(
        &self,
        error: &ClientError,
        cause: RefusalCause,
        step: &Step,
        steps: &mut Steps,
        retries: u32,
    ) -> Remedy {
        let status = status_of(error);
        // Loki breaks off an answer that it cannot finish.
        let is_unreadable = matches!(error, ClientError::InvalidResponse { .. });
        let is_temporary = error.is_temporary() || is_unreadable || status.is_some_and(|status| status == CANCELLED);
        if !is_temporary || (status.is_none() && !self.has_answered) {
            return Remedy::None;
        }

        let is_timeout = cause == RefusalCause::QueryTimeout;
        let is_about_lines = is_timeout || is_unreadable || status == Some(StatusCode::INTERNAL_SERVER_ERROR);
        if retries >= self.max_retries {
            return if is_about_lines && self.has_answered { Remedy::Gap } else { Remedy::None };
        }

        // Proxies and Loki's own write timeout end a slow query without saying why.
        let is_cut_off = matches!(error, ClientError::Transport { .. }) || status == Some(StatusCode::BAD_GATEWAY);
        if is_timeout || is_cut_off {
            steps.ask_for_far_fewer(step);
        }
        if is_timeout || ((is_about_lines || is_cut_off) && retries > 0) {
            steps.shorten(step);
        }
        Remedy::Wait
    }

    fn announce_retry(&self, error: &ClientError) {
        let side = self.side;
        let status = status_of(error);
        self.progress.slow_down(format!("waiting for {side}"));

        if status != Some(StatusCode::TOO_MANY_REQUESTS) {
            let text = format!("{}\n  retrying up to {} times (--retries)", describe(side, error), self.max_retries);
            self.progress.warn_of(&format!("retry {side} {status:?}"), &text);
        }
    }
}

fn lists_tails(body: &[u8]) -> bool {
    serde_json::from_slice::<serde_json::Value>(body).is_ok_and(|answer| answer["tails"].is_array())
}

fn status_of(error: &ClientError) -> Option<StatusCode> {
    match error {
        ClientError::Refused { status, .. } => Some(*status),
        _ => None,
    }
}

/// Servers tell the unit of a time by its number of digits.
fn format_nanos(nanos: i64) -> String {
    format!("{nanos:019}")
}

fn decode_names(body: &[u8]) -> Result<(Vec<String>, Vec<String>), String> {
    #[derive(Deserialize)]
    struct Names {
        status: String,
        data: Option<Vec<String>>,
        warnings: Option<Vec<String>>,
    }

    let names: Names = serde_json::from_slice(body).map_err(|error| error.to_string())?;
    if names.status != "success" {
        return Err(format!("its status is {:?}", names.status));
    }
    Ok((names.data.unwrap_or_default(), names.warnings.unwrap_or_default()))
}

fn decode_lines(body: &[u8]) -> Result<(SizedPage, Vec<String>), String> {
    // Loki repairs the UTF-8 of lines, but not that of metadata.
    let text = String::from_utf8_lossy(body);
    let (QueryResult::Streams(mut entries), warnings) = decode_query_response(text.as_bytes())? else {
        return Err("it has metrics in place of lines".to_owned());
    };

    entries.sort_by_key(|entry| entry.timestamp);
    Ok((SizedPage { entries, bytes: body.len() }, warnings))
}

fn decode_count(body: &[u8]) -> Result<(u64, Vec<String>), String> {
    let (QueryResult::Vector(series), warnings) = decode_query_response(body)? else {
        return Err("it has no vector".to_owned());
    };

    let value = series.first().and_then(|series| series.samples.first()).map_or("0", |sample| &sample.value);
    match value.parse::<f64>() {
        Ok(count) if count.is_finite() && count >= 0.0 => Ok((count.round() as u64, warnings)),
        _ => Err(format!("{value:?} is not a number of lines")),
    }
}
