//! The first screen: errors, and the services with the worst first.

use std::collections::BTreeSet;
use std::time::Duration;

use tailwater_client::Error;
use tailwater_filter::language::{Term, to_logql};
use tailwater_filter::ranks::ERROR;
use tailwater_model::Timestamp;

use crate::backend::{Backend, Event, RequestError, Task};
use crate::counts::{Counts, Steps, errors_of, lines_of, ranked, rise_of, sum_counts, sum_steps};
use crate::line::Line;
use crate::route::Route;
use crate::time::{MINUTE, NANOSECOND, SECOND, TimeRange, step_end};
use crate::window::Side;

const DEFAULT_SINCE: Duration = Duration::from_mins(15);
const REFRESH_INTERVAL: Duration = Duration::from_secs(15);
/// The interval while there is nothing to show.
const RETRY_INTERVAL: Duration = Duration::from_secs(2);
const SAMPLE_LINES: usize = 1000;
const RISE_SAMPLE_LINES: usize = 300;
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

    let mut rise = None;
    if let Some(end) = rise_of(&steps, range, step) {
        let begin = end.saturating_sub(step);
        let start = begin.saturating_sub(step).max(range.start);
        let sample = |range, side| Box::pin(backend.page(&error_query, range, RISE_SAMPLE_LINES, side));
        let (before, during) = tokio::try_join!(
            sample(TimeRange::new(range.start, start), Side::Older),
            sample(TimeRange::new(start, range.end), Side::Newer),
        )?;

        let count: u64 = steps.range(..=start).map(|(_, counts)| errors_of(counts)).sum();
        let per_second = count as f64 / start.since(range.start).max(SECOND).as_secs_f64();
        let strays = Strays { shapes: before.lines.iter().map(shape_of).collect(), per_second };
        rise = first_of_rise(&during.lines, begin, &strays).map(|line| Rise {
            time: line.time,
            service: line.labels.get(&schema.service).unwrap_or_default().to_owned(),
        });
    }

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

/// The errors before a rise.
struct Strays {
    shapes: BTreeSet<String>,
    per_second: f64,
}

/// Finds the first error of a rise whose counts stand out from `begin` on. As in the page, that is
/// the first of a frequent shape, unless a new one precedes it too closely to be chance.
fn first_of_rise<'a>(errors: &'a [Line], begin: Timestamp, strays: &Strays) -> Option<&'a Line> {
    let shapes: Vec<_> = errors.iter().map(shape_of).collect();
    let is_frequent =
        |shape: &String| shapes.iter().filter(|other| *other == shape).count() * FREQUENT_SHARE >= shapes.len();

    let mut during = errors.iter().zip(&shapes).filter(|(line, _)| line.time > begin);
    let (frequent, _) = during.clone().find(|(_, shape)| is_frequent(shape)).or_else(|| during.next())?;

    let mut earlier = errors.iter().zip(&shapes).take_while(|(line, _)| line.time < frequent.time);
    let cause = earlier.find(|(line, shape)| {
        let chance = frequent.time.since(line.time).as_secs_f64() * strays.per_second;
        chance < MAX_CHANCE && !strays.shapes.contains(*shape)
    });
    Some(cause.map_or(frequent, |(line, _)| line))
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
        let mut errors = vec![at(95, "disk full")];
        errors.extend((100..130).map(|second| at(second, "bad gateway")));
        let first = |shape: &str, per_second| {
            let strays = Strays { shapes: [shape.to_owned()].into(), per_second };
            &*first_of_rise(&errors, Timestamp(0), &strays).unwrap().text
        };

        assert_eq!(first("slow query", 0.001), "disk full");
        assert_eq!(first("slow query", 0.1), "bad gateway");
        assert_eq!(first("disk full", 0.001), "bad gateway");
    }
}
