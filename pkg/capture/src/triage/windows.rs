//! The timeline of a triage, and its notable periods. Times are in UTC.

use std::collections::BTreeMap;

use serde::Serialize;
use tailwater_golang::duration::format_go;
use tailwater_model::format::capture::count;

use super::analysis::{Analysis, Counts, floor};
use crate::format::time::{MINUTE, Time};

/// A week of minutes.
pub(super) const MAX_POINTS: usize = 10_080;
const PEAK_LENGTH: i64 = 5 * MINUTE;
const MIN_STEADY_WINDOWS: usize = 3;

#[derive(Clone, Copy, Debug, Serialize)]
pub(super) struct Point {
    pub(super) time: Time,
    #[serde(flatten)]
    pub(super) counts: Counts,
}

/// From its start up to its end, which is the start of the next window.
#[derive(Clone, Debug, Serialize)]
pub(super) struct Window {
    pub(super) from: Time,
    pub(super) to: Time,
    pub(super) description: String,
}

#[derive(Clone, Debug, Serialize)]
pub(super) struct Windows {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) peak_error: Option<Window>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) incident_start: Option<Window>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) steady_state: Option<Window>,
}

/// Every window from the first to the last line. If they are too many, only those with lines.
pub(super) fn timeline(analysis: &Analysis) -> Vec<Point> {
    let windows = &analysis.windows;
    let length = analysis.window;
    let point = |start: i64| Point { time: Time::utc(start), counts: windows.get(&start).copied().unwrap_or_default() };

    match windows.keys().next().zip(windows.keys().next_back()) {
        Some((&first, &last)) if last.abs_diff(first) / (length as u64) < MAX_POINTS as u64 => {
            std::iter::successors(Some(first), |start| start.checked_add(length).filter(|next| *next <= last))
                .map(point)
                .collect()
        }
        _ => windows.keys().copied().map(point).collect(),
    }
}

impl Windows {
    pub(super) fn new(analysis: &Analysis, timeline: &[Point]) -> Self {
        let length = analysis.window;
        let window = |first: i64, last: i64, description| Window {
            from: Time::utc(first),
            to: Time::utc(last.saturating_add(length)),
            description,
        };
        let span = |points: &[Point], description| {
            Some(window(points.first()?.time.nanos, points.last()?.time.nanos, description))
        };
        let errors = |points: &[Point]| points.iter().map(|point| point.counts.error_lines).sum::<u64>();
        let duration = |points: &[Point]| {
            span(points, String::new()).map_or(0, |span| span.to.nanos.saturating_sub(span.from.nanos))
        };

        let from = |first: usize| {
            let points = &timeline[first..];
            let end = points[0].time.nanos.saturating_add(PEAK_LENGTH);
            &points[..points.partition_point(|point| point.time.nanos < end).max(1)]
        };
        let peak =
            (0..timeline.len()).rev().map(from).max_by_key(|points| errors(points)).filter(|points| errors(points) > 0);

        let mut first_seen = BTreeMap::<i64, u64>::new();
        for occurrences in analysis.patterns().values() {
            *first_seen.entry(floor(occurrences.first_seen.nanos(), length)).or_default() += 1;
        }
        let incident = first_seen.into_iter().rev().max_by_key(|(_, signatures)| *signatures);

        let mut sorted: Vec<_> = timeline.iter().map(|point| point.counts.error_lines).collect();
        sorted.sort_unstable();
        let median = sorted.get(sorted.len() / 2).copied().unwrap_or(0);
        let runs = timeline.rsplit(|point| point.counts.error_lines > median);
        let steady = runs.max_by_key(|run| run.len()).filter(|run| run.len() >= MIN_STEADY_WINDOWS);

        Self {
            peak_error: peak.and_then(|points| {
                span(points, format!("{} in {}", count(errors(points), "error"), short(duration(points))))
            }),
            incident_start: incident
                .map(|(start, signatures)| window(start, start, count(signatures, "new error signature"))),
            steady_state: steady
                .and_then(|run| span(run, format!("at most {} per {}", count(median, "error"), short(length)))),
        }
    }

    /// The windows that exist, with their names for people.
    pub(super) fn iter(&self) -> impl Iterator<Item = (&'static str, &Window)> {
        let all = [
            ("Incident start", &self.incident_start),
            ("Peak of errors", &self.peak_error),
            ("Steady state", &self.steady_state),
        ];
        all.into_iter().filter_map(|(name, window)| Some((name, window.as_ref()?)))
    }
}

/// `5m` rather than `5m0s`.
pub(super) fn short(nanos: i64) -> String {
    format_go(nanos).replace("m0s", "m").replace("h0m", "h")
}
