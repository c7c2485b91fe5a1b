//! The first screen: errors, and the services with the worst first.

use std::collections::BTreeSet;
use std::time::Duration;

use tailwater_client::Error;
use tailwater_filter::language::{Schema, Term, to_logql};
use tailwater_filter::ranks::ERROR;
use tailwater_meaning::level;
use tailwater_model::Timestamp;

use crate::backend::{Backend, Event, RequestError, Task};
use crate::counts::{Counts, RiseTimes, Steps, errors_of, lines_of, ranked, rise_of, sum_counts, sum_steps};
use crate::line::Line;
use crate::rise::HISTORY_STEPS;
use crate::route::Route;
use crate::time::{DAY, MINUTE, NANOSECOND, SECOND, TimeRange, multiple, round_down, step_end};
use crate::window::Side;

const DEFAULT_SINCE: Duration = Duration::from_mins(15);
const REFRESH_INTERVAL: Duration = Duration::from_secs(15);
/// The interval while there is nothing to show.
const RETRY_INTERVAL: Duration = Duration::from_secs(2);
const SAMPLE_LINES: usize = 1000;
const RISE_SAMPLE_LINES: usize = 300;
/// A rise may begin this many steps before its counts stand out.
const LEAD_STEPS: u32 = 3;
/// A shape is frequent if one in this many errors has it.
const FREQUENT_SHARE: usize = 10;
/// An error belongs to a rise if fewer stray errors than this are expected so shortly before it.
const MAX_CHANCE: f64 = 0.05;
const SHOWN_SHAPES: usize = 3;

pub(crate) struct Service {
    pub(crate) name: String,
    pub(crate) steps: Steps,
    errors: u64,
    pub(crate) errors_per_minute: f64,
    pub(crate) lines_per_second: f64,
    pub(crate) newest: Option<Line>,
}

/// The time and the service of the first error of a rise.
pub(crate) struct Rise {
    pub(crate) time: Timestamp,
    pub(crate) service: String,
    /// The end of its last step, once it is over.
    pub(crate) end: Option<Timestamp>,
}

pub(crate) struct Summary {
    /// The label that names a service.
    pub(crate) label: String,
    pub(crate) labels: Vec<String>,
    pub(crate) range: TimeRange,
    pub(crate) step: Duration,
    pub(crate) steps: Steps,
    pub(crate) total: Counts,
    pub(crate) rise: Option<Rise>,
    /// The most frequent shapes of the newest errors, with their counts.
    pub(crate) shapes: Vec<(String, u64)>,
    /// The number of those errors, if there are more.
    pub(crate) sample: Option<usize>,
    pub(crate) services: Vec<Service>,
}

pub(crate) struct Overview {
    pub(crate) route: Route,
    pub(crate) summary: Option<Summary>,
    pub(crate) error: Option<RequestError>,
    /// The name of a service. Without one, the cursor is on the errors, or else on the first
    /// service.
    chosen: Option<String>,
    pub(crate) collected: BTreeSet<String>,
    pub(crate) task: Task,
}

async fn summarize(backend: &Backend, route: &Route) -> Result<Summary, Error> {
    let range = route.range(DEFAULT_SINCE);
    let step = range.step();
    let schema = backend.lookup(range).schema().await?;

    let all_query = to_logql(&[], &schema);
    let error_query = to_logql(&[Term::minimum_level(ERROR)], &schema);
    let (steps_by_service, errors, newest) = tokio::try_join!(
        Box::pin(backend.count_steps(&all_query, &schema.service, range, step)),
        Box::pin(backend.page(&error_query, range, SAMPLE_LINES, Side::Older)),
        Box::pin(backend.page(&all_query, range, SAMPLE_LINES, Side::Older)),
    )?;
    let steps = sum_steps(steps_by_service.values());

    // Rates are those of about the last minute, or of all of a past range.
    let mut recent = range;
    let mut first_recent_step = range.start;
    if route.to.is_none() {
        recent.start = step_end(range.end.saturating_sub(MINUTE), step).saturating_sub(step).max(range.start);
        first_recent_step = recent.start.saturating_add(NANOSECOND);
    }
    let seconds = recent.length().max(SECOND).as_secs_f64();

    let mut services = Vec::new();
    for (name, steps) in steps_by_service {
        let recent_counts = sum_counts(steps.range(first_recent_step..).map(|(_, counts)| counts));
        let is_own = |line: &&Line| line.labels.get(&schema.service) == Some(&name);
        let newest = newest.lines.iter().rfind(is_own).or_else(|| errors.lines.iter().rfind(is_own));
        services.push(Service {
            errors: steps.values().map(errors_of).sum(),
            errors_per_minute: errors_of(&recent_counts) as f64 * 60.0 / seconds,
            lines_per_second: lines_of(&recent_counts) as f64 / seconds,
            newest: newest.cloned(),
            name,
            steps,
        });
    }
    services.sort_by(|a, b| b.errors.cmp(&a.errors).then(b.lines_per_second.total_cmp(&a.lines_per_second)));

    let has_errors = !errors.lines.is_empty();
    let rise = if has_errors { Box::pin(find_rise(backend, &schema, &steps, range)).await? } else { None };

    let mut shapes = ranked(errors.lines.iter().map(shape_of));
    shapes.truncate(SHOWN_SHAPES);

    let total = sum_counts(steps.values());
    let sample = (errors_of(&total) > errors.lines.len() as u64).then_some(errors.lines.len());
    Ok(Summary {
        label: schema.service,
        labels: schema.labels,
        range,
        step,
        steps,
        total,
        rise,
        shapes,
        sample,
        services,
    })
}

fn shape_of(line: &Line) -> String {
    line.reading().shape()
}

/// Also counts the steps before the range, or a rise would move as its calm steps leave the range.
async fn find_rise(backend: &Backend, schema: &Schema, steps: &Steps, range: TimeRange) -> Result<Option<Rise>, Error> {
    let step = range.step();
    let first_step = round_down(range.start, step).saturating_add(NANOSECOND);
    let start = first_step.saturating_sub(multiple(step, HISTORY_STEPS as u64)).max(Timestamp(0));
    let history = TimeRange::new(start, first_step.saturating_add(step).min(range.end));

    // The server may refuse to look so far back, and the rule can do without.
    let earlier = backend.count_steps(&to_logql(&[], schema), level::LABEL, history, step).await.unwrap_or_default();
    let mut steps = steps.clone();
    steps.extend(sum_steps(earlier.values()));
    let Some(times) = rise_of(&steps, range, step, HISTORY_STEPS) else { return Ok(None) };

    let query = to_logql(&[Term::minimum_level(ERROR)], schema);
    let lead = step * LEAD_STEPS;
    let sample = |range, side| Box::pin(backend.page(&query, range, RISE_SAMPLE_LINES, side));
    let (before, during) = tokio::try_join!(
        sample(TimeRange::new(times.begin.saturating_sub(2 * lead), times.begin), Side::Older),
        sample(TimeRange::new(times.begin, times.begin.saturating_add(lead)), Side::Newer),
    )?;

    let first = first_of_rise(&before.lines, &during.lines, &times, step, &schema.service);
    let service_of = |line: &Line| line.labels.get(&schema.service).unwrap_or_default().to_owned();
    Ok(first.map(|line| Rise { time: line.time, service: service_of(line), end: times.end }))
}

/// Finds the first error of a rise among the errors around its begin. As in the page, that is the
/// first of a frequent shape, unless a new one precedes it too closely to be chance.
fn first_of_rise<'a>(
    before: &'a [Line],
    during: &'a [Line],
    times: &RiseTimes,
    step: Duration,
    label: &str,
) -> Option<&'a Line> {
    let is_cut = before.len() >= RISE_SAMPLE_LINES;
    let shapes_until =
        |end: Timestamp| -> BTreeSet<_> { before.iter().filter(|line| line.time < end).map(shape_of).collect() };

    // A shape that occurred well before the rise does not tell when that began.
    let old = shapes_until(if is_cut { times.begin } else { times.begin.saturating_sub(step * LEAD_STEPS) });
    let mut shapes = ranked(during.iter().map(shape_of));
    shapes.retain(|(shape, lines)| *lines as usize * FREQUENT_SHARE >= during.len() && !old.contains(shape));

    let lines = (if is_cut { &[] } else { before }).iter().chain(during);
    let is_frequent = |line: &&Line| {
        let own = shape_of(line);
        shapes.iter().any(|(shape, _)| *shape == own)
    };
    let frequent = lines.clone().find(is_frequent).or_else(|| first_of_grown(before, during, label))?;

    // A cause is often logged once. It counts if it is new, and too close to be chance.
    let window = Duration::try_from_secs_f64(MAX_CHANCE * step.as_secs_f64() / times.usual).unwrap_or(DAY);
    let earliest = times.begin.saturating_sub(step).max(frequent.time.saturating_sub(window));
    let known = shapes_until(earliest);
    let mut earlier = lines.take_while(|line| line.time < frequent.time);
    earlier.find(|line| line.time >= earliest && !known.contains(&shape_of(line))).or(Some(frequent))
}

/// Returns the first line of the service whose share of the errors has grown most.
fn first_of_grown<'a>(before: &[Line], during: &'a [Line], label: &str) -> Option<&'a Line> {
    let share = |lines: &[Line], of: &Line| {
        let own = lines.iter().filter(|line| line.labels.get(label) == of.labels.get(label));
        own.count() as f64 / lines.len().max(1) as f64
    };

    let growth = |line: &Line| share(during, line) - share(before, line);
    during.iter().min_by(|a, b| growth(b).total_cmp(&growth(a)))
}

async fn refresh_for_ever(backend: Backend, route: Route) -> Result<Event, Error> {
    loop {
        let summary = Box::pin(summarize(&backend, &route)).await;
        let has_lines = summary.as_ref().is_ok_and(|summary| !summary.services.is_empty());

        let event = match summary {
            Ok(summary) => Event::Summary(Box::new(summary)),
            Err(error) => Event::Failed(error.into()),
        };
        backend.send(event).await;

        tokio::time::sleep(if has_lines { REFRESH_INTERVAL } else { RETRY_INTERVAL }).await;
    }
}

impl Overview {
    pub(crate) fn open(backend: &Backend, route: Route) -> Self {
        let task = backend.spawn(|backend| refresh_for_ever(backend, route.clone()));
        Self { route, summary: None, error: None, chosen: None, collected: BTreeSet::new(), task }
    }

    pub(crate) fn handle(&mut self, event: Event) {
        match event {
            Event::Summary(summary) => {
                self.summary = Some(*summary);
                self.error = None;
            }
            Event::Failed(error) => self.error = Some(error),
            _ => {}
        }
    }

    pub(crate) fn since(&self) -> Duration {
        self.route.since.unwrap_or(DEFAULT_SINCE)
    }

    fn services(&self) -> &[Service] {
        self.summary.as_ref().map_or(&[], |summary| &summary.services)
    }

    /// Returns the row of the chosen service, or `None` while the cursor is on the errors.
    pub(crate) fn cursor(&self) -> Option<usize> {
        let chosen = self.services().iter().position(|service| Some(&service.name) == self.chosen.as_ref());
        let has_no_errors = self.services().first().is_some_and(|worst| worst.errors == 0);
        chosen.or(has_no_errors.then_some(0))
    }

    /// Returns the service under the cursor. On the errors, that is the worst one.
    fn chosen_service(&self) -> Option<&Service> {
        self.services().get(self.cursor().unwrap_or(0))
    }

    pub(crate) fn move_cursor(&mut self, rows: isize) {
        // The errors are in row -1.
        let current = self.cursor().map_or(-1, |row| row as isize);
        let last = self.services().len() as isize - 1;
        let row = current.saturating_add(rows).min(last);

        self.chosen = usize::try_from(row).ok().map(|row| self.services()[row].name.clone());
    }

    /// Adds the chosen service to the collected ones, or removes it.
    pub(crate) fn collect(&mut self) {
        self.chosen = self.chosen_service().map(|service| service.name.clone());

        let Some(name) = &self.chosen else { return };
        let was_collected = self.collected.remove(name);
        if !was_collected {
            self.collected.insert(name.clone());
        }
    }

    /// Returns the filter that Enter opens.
    pub(crate) fn choice(&self) -> Vec<Term> {
        let Some((summary, service)) = self.summary.as_ref().zip(self.chosen_service()) else { return Vec::new() };
        if !self.collected.is_empty() {
            return vec![Term::field(&summary.label, self.collected.iter().cloned().collect())];
        }

        let mut terms = vec![Term::field(&summary.label, vec![service.name.clone()])];
        if self.cursor().is_none() {
            terms.push(Term::minimum_level(ERROR));
        }
        terms
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_rare_error_begins_a_rise_only_if_it_is_no_chance() {
        let at = |second: i64, text| Line::of(second * 1_000_000_000, text);
        let during: Vec<_> = (100..130).map(|second| at(second, "bad gateway")).collect();
        let first = |old_shape, usual| {
            let before = [at(60, old_shape), at(95, "disk full")];
            let times = RiseTimes { begin: during[0].time, end: None, usual };
            first_of_rise(&before, &during, &times, 10 * SECOND, "app").unwrap().text.to_string()
        };

        assert_eq!(first("slow query", 0.01), "disk full");
        assert_eq!(first("slow query", 1.0), "bad gateway");
        assert_eq!(first("disk full", 0.01), "bad gateway");
    }
}
