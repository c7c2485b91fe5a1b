//! The lines behind the alerts of a metric query.
//!
//! They come from the standing query. A series for which that has none is searched for once while
//! its alert lasts, so a firing rule reads no more than a quiet one.
//!
//! Invariant: a slow or failed search delays an alert only briefly, and never withholds it.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use tailwater_model::{LabelSet, Timestamp};
use tailwater_querier::{CountedLine, LogsRequest, Lookback, NewestLines, run_blocking};
use tailwater_rules::{CompiledRule, MAX_LINE_BYTES, MAX_LINES, Pairs, Quotes, SeriesLines};
use tailwater_wire::log::Direction;
use tokio::time::{Instant, timeout_at};

use super::context::Context;
use super::history::Vector;

/// Time for which an alert waits for its lines at a turn.
pub(super) const SEARCH_TIMEOUT: Duration = Duration::from_secs(3);

/// The same out of turn, and while its group is behind.
pub(super) const HURRIED_SEARCH_TIMEOUT: Duration = Duration::from_millis(700);

/// Returns the start of a line as text.
pub(super) fn shorten(line: &str) -> String {
    let end = line.floor_char_boundary(MAX_LINE_BYTES);
    if end == line.len() {
        return line.to_owned();
    }
    format!("{}…", &line[..line.floor_char_boundary(MAX_LINE_BYTES - '…'.len_utf8())])
}

/// Parameters of [`Evidence::fetch`].
#[derive(Clone, Copy)]
pub(super) struct Fetch {
    pub(super) turn: Timestamp,
    pub(super) timeout: Duration,
}

/// See the module documentation.
#[derive(Default)]
pub(super) struct Evidence {
    /// The lines of each range aggregation, from the left.
    pub(super) standing: Vec<Arc<NewestLines>>,
    by_series: BTreeMap<Pairs, Known>,
}

#[derive(Default)]
struct Known {
    /// Oldest first.
    lines: Vec<CountedLine>,
    quotes: Quotes,
    /// The timeout of the search for them. A hurried one that has found nothing is repeated.
    searched_for: Duration,
}

impl Evidence {
    pub(super) fn quotes_of(&self, series: &Pairs) -> &Quotes {
        self.by_series.get(series).map_or(Quotes::NONE, |known| &known.quotes)
    }

    pub(super) fn retain(&mut self, is_needed: impl Fn(&Pairs) -> bool) {
        self.by_series.retain(|series, _| is_needed(series));
    }

    /// Replaces the lines of a series.
    pub(super) fn set(&mut self, series: &Pairs, found: Found, timeout: Duration) {
        let searched_for = match found.end {
            SearchEnd::Complete => Duration::MAX,
            SearchEnd::TimedOut => timeout,
            SearchEnd::Failed => Duration::ZERO,
        };
        let mut known = Known { searched_for, ..Known::default() };
        known.add(found.lines, Timestamp::MIN);
        self.by_series.insert(series.clone(), known);
    }

    /// Finds the lines of some series in the window of a turn.
    pub(super) async fn fetch(&mut self, context: &Context, rule: &CompiledRule, vector: &Vector, fetch: Fetch) {
        let mut wanted: Vec<_> =
            vector.iter().filter_map(|(series, _)| Some((series, rule.lines_of(series)?))).collect();
        wanted.sort_by_key(|(_, behind)| behind.leaf);
        for of_leaf in wanted.chunk_by(|a, b| a.1.leaf == b.1.leaf) {
            run_blocking(|| self.take_standing(context, of_leaf, fetch.turn));
        }

        wanted.retain(|(series, _)| {
            self.by_series.get(*series).is_none_or(|known| known.lines.is_empty() && known.searched_for < fetch.timeout)
        });
        let deadline = Instant::now() + fetch.timeout;
        let mut searches = Vec::new();
        for (_, behind) in &wanted {
            searches.push(search(context, &behind.query, window_at(context, behind, fetch.turn), deadline));
        }
        for (found, (series, _)) in join_all(searches).await.into_iter().zip(&wanted) {
            self.set(series, found, fetch.timeout);
        }
    }

    fn take_standing(&mut self, context: &Context, of_leaf: &[(&Pairs, SeriesLines)], turn: Timestamp) {
        let Some((_, behind)) = of_leaf.first() else { return };
        let Some(standing) = self.standing.get(behind.leaf) else { return };
        let window = window_at(context, behind, turn);
        let labels: Vec<_> = of_leaf.iter().map(|(_, behind)| &behind.labels).collect();
        let found = standing.find(&labels, &window, context.query_limits().detects_levels());

        for (lines, (series, _)) in found.into_iter().zip(of_leaf).filter(|(lines, _)| !lines.is_empty()) {
            self.by_series.entry((*series).clone()).or_default().add(lines, window.start);
        }
    }
}

impl Known {
    /// Adds lines, and forgets those before a time.
    fn add(&mut self, mut lines: Vec<CountedLine>, start: Timestamp) {
        for line in &mut lines {
            line.text = shorten(&line.text);
        }
        self.lines.retain(|line| line.timestamp >= start && !lines.contains(line));
        self.lines.append(&mut lines);
        self.lines.sort_by_key(|line| (line.timestamp, Reverse(line.stream_hash)));
        self.lines.drain(..self.lines.len().saturating_sub(MAX_LINES));
        self.quotes = Quotes::of(self.lines.iter().map(|line| line.text.clone()).collect());
    }
}

fn window_at(context: &Context, behind: &SeriesLines, turn: Timestamp) -> Range<Timestamp> {
    // A window includes its end and not its start, and a log query the other way round.
    let end = turn.saturating_sub(context.offset + behind.offset).saturating_add(Duration::from_nanos(1));
    end.saturating_sub(behind.window)..end
}

/// The result of a [`search`].
pub(super) struct Found {
    /// Oldest first.
    pub(super) lines: Vec<CountedLine>,
    /// The labels of the newest.
    pub(super) labels: Option<LabelSet>,
    pub(super) end: SearchEnd,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum SearchEnd {
    Complete,
    TimedOut,
    /// It has not begun in time, or could not read all lines.
    Failed,
}

impl Found {
    pub(super) fn proves_none(&self) -> bool {
        self.lines.is_empty() && self.end == SearchEnd::Complete
    }
}

/// Returns the newest lines of a query, as far as they are found in time.
pub(super) async fn search(context: &Context, query: &str, range: Range<Timestamp>, deadline: Instant) -> Found {
    let mut found = Found { lines: Vec::new(), labels: None, end: SearchEnd::Failed };
    if let Ok(_permit) = timeout_at(deadline, context.ruler.lookups.acquire()).await
        && Instant::now() < deadline
    {
        let outcome = timeout_at(deadline, Box::pin(read_newest(context, query, range, &mut found))).await;
        found.end = match outcome {
            Ok(Some(())) => SearchEnd::Complete,
            Ok(None) => SearchEnd::Failed,
            Err(_elapsed) => SearchEnd::TimedOut,
        };
    }

    context.ruler.metrics.evidence_searches.inc();
    context.ruler.metrics.evidence_failures.inc_by((found.end != SearchEnd::Complete).into());
    found
}

/// Returns `None` if lines may be missing.
async fn read_newest(context: &Context, query: &str, range: Range<Timestamp>, found: &mut Found) -> Option<()> {
    let start = Lookback::new(&context.query_limits(), context.now()).cut(range.start).unwrap_or(range.start);
    let mut end = range.end;
    if start >= end {
        return Some(());
    }

    // The newest comes first, because the search for more of a rare line reads the whole range.
    for limit in [1, MAX_LINES] {
        let request = LogsRequest {
            views: context.views.clone().ok()?,
            expr: tailwater_logql::parse_log(query).ok()?.without_context(),
            start,
            end,
            limit,
            direction: Direction::Backward,
            interval: Duration::ZERO,
        };
        let answer = context.ruler.environment.querier.select_logs(request).await.ok()?;
        let Some((newest, _)) = answer.lines.first() else { return answer.warnings.is_empty().then_some(()) };

        end = newest.timestamp.saturating_add(Duration::from_nanos(1));
        found.labels = Some(newest.labels.clone());
        found.lines.clear();
        for (line, text) in answer.lines.iter().rev() {
            let text = shorten(&String::from_utf8_lossy(text));
            found.lines.push(CountedLine { timestamp: line.timestamp, stream_hash: line.stream_hash, text });
        }
    }
    Some(())
}
