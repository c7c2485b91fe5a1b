//! The viewer's requests to its server. Each runs as a task, and reports through one channel.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::Duration;

use hyper::StatusCode;
use tailwater_client::query::batches::{Direction, QueryBatches};
use tailwater_client::query::pages::{Pages, decode_response};
use tailwater_client::response::{MetricSeries, QueryResult};
use tailwater_client::tail::event::TailEvent;
use tailwater_client::tail::feed::{Feed, Item};
use tailwater_client::{ClientError, Endpoint, Error, HttpClient};
use tailwater_model::Timestamp;
use tailwater_terminal::Screen;
use tailwater_terminal::report::printed_warnings;
use tokio::sync::mpsc;
use tokio::task::AbortHandle;

use super::fields::ID_NAMES;
use super::filter::{Kind, Schema, Term, escape_regex, label_name, quote, to_logql};
use super::line::{LEVEL_LABEL, LEVELS, Line, Lines, MILLISECOND, MINUTE, SECOND, rank_of};
use super::overview::Summary;
use super::window::Side;

/// Lines may come from a clock that is ahead.
const CLOCK_LEAD: i64 = 10 * MINUTE;
const PAGE_LINES: u64 = 5000;
/// Lets a frame's lines gather, so that they are merged at once.
const BATCH_DELAY: Duration = Duration::from_millis(5);
const POLL_INTERVAL: Duration = Duration::from_secs(2);
const POLL_OVERLAP: i64 = 10 * SECOND;
const MAX_POLLED_LINES: usize = 50_000;
const MAX_STEPS: i64 = 120;
const STEP_SECONDS: [i64; 15] = [1, 2, 5, 10, 15, 30, 60, 120, 300, 600, 1800, 3600, 10_800, 21_600, 86_400];

/// Lines by rank.
pub(super) type Counts = [u64; LEVELS.len()];

/// Counts by the end of their step.
pub(super) type Steps = BTreeMap<i64, Counts>;

/// Why a request failed.
#[derive(Clone, Debug)]
pub(super) struct Trouble {
    pub(super) text: String,
    /// A retry cannot help.
    pub(super) is_invalid: bool,
}

impl From<Error> for Trouble {
    fn from(error: Error) -> Self {
        let text = match &error {
            Error::Client(ClientError::Refused { status: StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN, text }) => {
                format!("You are signed out. The lines here stay. The server says: {text}")
            }
            Error::Client(ClientError::Refused { text, .. }) => format!("The server says: {text}"),
            Error::Client(ClientError::Connect { address, reason }) => {
                format!("No connection to {address}, trying again: {reason}")
            }
            other => other.to_string().lines().next().unwrap_or_default().to_owned(),
        };
        Self {
            text,
            is_invalid: matches!(error, Error::Client(ClientError::Refused { status: StatusCode::BAD_REQUEST, .. })),
        }
    }
}

pub(super) struct Page {
    /// In order of time.
    pub(super) lines: Vec<Line>,
    pub(super) side: Side,
    pub(super) has_more: bool,
}

pub(super) enum News {
    /// The filter is translated, and its tail is connected if it has one.
    Opened {
        schema: Schema,
        query: String,
    },
    Tailed(Vec<Line>),
    /// The tail was refused with this text, so new lines are polled.
    Polling(String),
    /// Filters, and the lines that there are without each.
    Alternatives(Vec<(String, u64)>),
    Event(TailEvent),
    Pages(Vec<Page>),
    Counted {
        steps: Steps,
        total: Counts,
    },
    /// The next match beyond the loaded lines.
    Found(Option<Line>),
    Summary(Box<Summary>),
    /// The values of labels, as pairs.
    Labels(Vec<(String, String)>),
    Alert(Box<Line>),
    Note(String),
    Failed(Trouble),
}

/// Ends its task when it is dropped.
pub(super) struct Task(AbortHandle);

impl Task {
    pub(super) fn is_running(&self) -> bool {
        !self.0.is_finished()
    }
}

impl Drop for Task {
    fn drop(&mut self) {
        self.0.abort();
    }
}

/// News with the task that sent it. A task's news may outlive the task.
pub(super) type Letter = (tokio::task::Id, News);

impl PartialEq<tokio::task::Id> for Task {
    fn eq(&self, id: &tokio::task::Id) -> bool {
        self.0.id() == *id
    }
}

/// The first nanosecond after a millisecond. LogQL counts in milliseconds, and includes the end.
pub(super) fn now() -> i64 {
    Timestamp::now().nanos() / MILLISECOND * MILLISECOND + 1
}

/// The end of queries over a range that may be live.
pub(super) fn end_of(to: Option<i64>) -> i64 {
    to.unwrap_or_else(|| now() + CLOCK_LEAD)
}

pub(super) fn step_for(length: i64) -> i64 {
    let steps = STEP_SECONDS.into_iter().map(|seconds| seconds * SECOND);
    steps
        .into_iter()
        .find(|step| length / step <= MAX_STEPS)
        .unwrap_or((length / MAX_STEPS / (1440 * MINUTE) + 1) * 1440 * MINUTE)
}

/// The end of the step that has this time. As in LogQL, a step includes its end.
pub(super) fn step_end(time: i64, step: i64) -> i64 {
    (time.saturating_sub(1).div_euclid(step) + 1).saturating_mul(step)
}

#[derive(Clone)]
pub(super) struct Source {
    pub(super) endpoint: Arc<Endpoint>,
    pub(super) news: mpsc::Sender<Letter>,
}

impl Source {
    /// Runs a request, and reports its result.
    pub(super) fn spawn<F>(&self, request: impl FnOnce(Self) -> F) -> Task
    where
        F: Future<Output = Result<News, Error>> + Send + 'static,
    {
        let (source, request) = (self.clone(), Box::pin(request(self.clone())));
        Task(
            tokio::spawn(
                async move { source.send(request.await.unwrap_or_else(|error| News::Failed(error.into()))).await },
            )
            .abort_handle(),
        )
    }

    /// Must be called in a task of [`Self::spawn`].
    pub(super) async fn send(&self, news: News) {
        if let Some(task) = tokio::task::try_id() {
            drop(self.news.send((task, news)).await);
        }
    }

    fn http(&self) -> HttpClient {
        HttpClient::new(Arc::clone(&self.endpoint))
    }

    /// The names of labels, or the values of one.
    pub(super) async fn list(&self, path: &str, start: i64, end: i64) -> Result<Vec<String>, Error> {
        let body = self
            .http()
            .get(&format!("/loki/api/v1/{path}"), &[("start", &start.to_string()), ("end", &end.to_string())])
            .await?;
        let mut answer: serde_json::Value = serde_json::from_slice(&body).unwrap_or_default();
        Ok(answer.get_mut("data").and_then(|data| serde_json::from_value(data.take()).ok()).unwrap_or_default())
    }

    /// The query of a filter. An id that some lines have only as metadata needs a slower one.
    pub(super) async fn translate(&self, terms: &[Term], start: i64, end: i64) -> Result<(Schema, String), Error> {
        let schema = Schema::new(self.list("labels", start, end).await?);
        if let Some(id) = terms.iter().find_map(|term| term.value_of(Kind::Id)) {
            let in_metadata = ID_NAMES.map(|name| format!("{}={}", label_name(name), quote(id))).join(" or ");
            let others = to_logql(
                &Vec::from_iter(terms.iter().filter(|term| term.value_of(Kind::Id) != Some(id)).cloned()),
                &schema,
            );
            if !self
                .page(&format!("{others} != {} | {in_metadata}", quote(id)), start, end, 1, Side::Older)
                .await?
                .lines
                .is_empty()
            {
                let in_line = quote(&format!("(?P<id_in_line>{})", escape_regex(id)));
                return Ok((
                    schema,
                    format!(r#"{others} | regexp {in_line} | id_in_line!="" or {in_metadata} | drop id_in_line"#),
                ));
            }
        }
        let query = to_logql(terms, &schema);
        Ok((schema, query))
    }

    pub(super) fn pages<'q>(
        &self,
        query: &'q str,
        start: i64,
        end: i64,
        limit: u64,
        direction: Direction,
    ) -> Pages<'q> {
        Pages::new(
            self.http(),
            query,
            QueryBatches::new(Timestamp(start), Timestamp(end), limit, PAGE_LINES, direction),
            printed_warnings(Screen::detect(true)),
        )
    }

    /// Up to `limit` lines of a range, from its end for older ones and from its start for newer
    /// ones.
    pub(super) async fn page(
        &self,
        query: &str,
        start: i64,
        end: i64,
        limit: usize,
        side: Side,
    ) -> Result<Page, Error> {
        let direction = if side == Side::Older { Direction::Backward } else { Direction::Forward };
        let (mut pages, mut lines, mut maker) =
            (self.pages(query, start, end, limit as u64, direction), Vec::new(), Lines::default());
        while start < end
            && let Some(entries) = pages.next().await?
        {
            lines.extend(entries.into_iter().map(|entry| maker.make(entry)));
        }
        if side == Side::Older {
            lines.reverse();
        }
        Ok(Page { has_more: lines.len() >= limit, lines, side })
    }

    /// Sends the lines of a tail for ever.
    pub(super) async fn follow(&self, mut feed: Feed) -> Result<News, Error> {
        let (mut maker, mut items) = (Lines::default(), Vec::new());
        loop {
            feed.next_many(&mut items).await?;
            let mut lines = Vec::with_capacity(items.len());
            for item in items.drain(..) {
                match item {
                    Item::Line(entry) => lines.push(maker.make(entry)),
                    Item::Event(event) => self.send(News::Event(event)).await,
                }
            }
            if !lines.is_empty() {
                self.send(News::Tailed(lines)).await;
            }
            if feed.is_empty() {
                tokio::time::sleep(BATCH_DELAY).await;
            }
        }
    }

    /// Stands in for a tail. It misses lines that arrive more than [`POLL_OVERLAP`] late.
    pub(super) async fn poll(&self, query: &str, opened: i64, refusal: String) -> Result<News, Error> {
        self.send(News::Polling(refusal)).await;
        let (mut start, mut known) = (opened, HashMap::<u64, usize>::new());
        loop {
            let asked = now();
            let Page { mut lines, has_more, .. } =
                self.page(query, start, end_of(None), MAX_POLLED_LINES, Side::Newer).await?;
            let (last, mut counts) = (lines.last().map_or(start, |line| line.time), HashMap::<u64, usize>::new());
            lines.retain(|line| {
                let count = counts.entry(line.identity).or_default();
                *count += 1;
                *count > known.get(&line.identity).copied().unwrap_or(0)
            });
            (start, known) = (if has_more { last.max(start + 1) } else { start.max(asked - POLL_OVERLAP) }, counts);
            if !lines.is_empty() {
                self.send(News::Tailed(lines)).await;
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    async fn series(&self, path: &str, parameters: &[(&str, &str)]) -> Result<Vec<MetricSeries>, Error> {
        let mut http = self.http();
        let body = http.get(path, parameters).await?;
        match decode_response(&http, &body, &mut printed_warnings(Screen::detect(true)))? {
            QueryResult::Vector(series) | QueryResult::Matrix(series) => Ok(series),
            _ => Ok(Vec::new()),
        }
    }

    /// Counts by the value of `label`, which may be the level's, from `start` to before `end`.
    pub(super) async fn count(
        &self,
        query: &str,
        label: &str,
        start: i64,
        end: i64,
    ) -> Result<BTreeMap<String, Counts>, Error> {
        let query = counting(query, label, &format!("{}ms", (end.saturating_sub(start).max(1) - 1) / MILLISECOND + 1));
        let series = if start < end {
            self.series("/loki/api/v1/query", &[("query", &query), ("time", &(end - 1).to_string())]).await?
        } else {
            Vec::new()
        };
        let mut counts = BTreeMap::<String, Counts>::new();
        samples(&series, label)
            .for_each(|(value, _, rank, lines)| counts.entry(value.to_owned()).or_default()[rank] += lines);
        Ok(counts)
    }

    /// The same by steps. The first step is whole, and the last one ends at `end`.
    pub(super) async fn count_steps(
        &self,
        query: &str,
        label: &str,
        (start, end): (i64, i64),
        step: i64,
    ) -> Result<BTreeMap<String, Steps>, Error> {
        let (first, last, mut steps) =
            (step_end(start + 1, step), step_end(end - 1, step), BTreeMap::<String, Steps>::new());
        if first < last {
            let seconds = format!("{}s", step / SECOND);
            let (query, range) = (counting(query, label, &seconds), [first, last - step].map(|time| time.to_string()));
            let series = self
                .series(
                    "/loki/api/v1/query_range",
                    &[("query", &query), ("start", &range[0]), ("end", &range[1]), ("step", &seconds)],
                )
                .await?;
            for (value, time, rank, lines) in samples(&series, label) {
                steps.entry(value.to_owned()).or_default().entry(step_end(time, step)).or_default()[rank] += lines;
            }
        }
        for (value, counts) in self.count(query, label, start.max(last - step + 1), end).await? {
            steps.entry(value).or_default().insert(last, counts);
        }
        Ok(steps)
    }
}

fn counting(query: &str, label: &str, length: &str) -> String {
    let by = if label == LEVEL_LABEL { label.to_owned() } else { format!("{label}, {LEVEL_LABEL}") };
    // The line break ends a comment, and a line with a parser's error would fail the count.
    format!("sum by ({by}) (count_over_time({query}\n| drop __error__, __error_details__ [{length}]))")
}

/// The value of `label`, the time, the rank and the lines of each sample.
fn samples<'a>(series: &'a [MetricSeries], label: &'a str) -> impl Iterator<Item = (&'a str, i64, usize, u64)> {
    series.iter().flat_map(move |MetricSeries { labels, samples }| {
        let (value, rank) =
            (labels.get(label).unwrap_or_default(), rank_of(labels.get(LEVEL_LABEL).unwrap_or_default()));
        samples.iter().map(move |sample| {
            (
                value,
                (sample.seconds.round() as i64).saturating_mul(SECOND),
                rank,
                sample.value.parse::<f64>().unwrap_or(0.0) as u64,
            )
        })
    })
}

pub(super) fn add_counts(sum: &mut Counts, counts: &Counts) {
    sum.iter_mut().zip(counts).for_each(|(sum, lines)| *sum += lines);
}

pub(super) fn sum_steps<'a>(all: impl Iterator<Item = &'a Steps>) -> Steps {
    let mut sum = Steps::new();
    all.flatten().for_each(|(time, counts)| add_counts(sum.entry(*time).or_default(), counts));
    sum
}

pub(super) fn errors_of(counts: &Counts) -> u64 {
    counts[0] + counts[1]
}

/// The end of the step in which errors began to rise: the start of the run of steps around their
/// peak that have more than twice the median.
pub(super) fn rise_of(steps: &Steps, (start, end): (i64, i64), step: i64) -> Option<i64> {
    let errors = |time: i64| steps.get(&time).map_or(0, errors_of);
    let times = Vec::from_iter(
        (step_end(start, step)..=step_end(end, step)).step_by(step as usize).take(100 * MAX_STEPS as usize),
    );
    let mut sorted = Vec::from_iter(times.iter().map(|time| errors(*time)));
    sorted.sort_unstable();
    let (usual, peak) =
        (2 * sorted.get(sorted.len() / 2)?, times.iter().rposition(|time| Some(&errors(*time)) == sorted.last())?);
    times[..=peak].iter().rev().take_while(|time| errors(**time) > usual.max(errors(times[peak]) / 10)).last().copied()
}
