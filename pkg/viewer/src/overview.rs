//! The first screen: errors, and the services with the worst first.

use std::collections::BTreeSet;
use std::time::Duration;

use tailwater_client::Error;

use super::backend::{
    self, Counts, News, Source, Steps, Task, Trouble, add_counts, errors_of, rise_of, step_end, sum_steps,
};
use super::filter::shape::{ranked, shape_of, title_of};
use super::filter::{Term, to_logql};
use super::line::{ERROR, Line, MINUTE, SECOND};
use super::route::Route;
use super::window::Side;

const SINCE: i64 = 15 * MINUTE;
const REFRESH_INTERVAL: Duration = Duration::from_secs(15);
/// While there is nothing to show.
const RETRY_INTERVAL: Duration = Duration::from_secs(2);
const SAMPLE_LINES: usize = 1000;
const SHOWN_SHAPES: usize = 3;

pub(super) struct Service {
    pub(super) name: String,
    pub(super) steps: Steps,
    pub(super) errors: u64,
    pub(super) errors_per_minute: f64,
    pub(super) lines_per_second: f64,
    pub(super) newest: Option<Line>,
}

pub(super) struct Summary {
    /// The label that names a service.
    pub(super) label: String,
    pub(super) range: (i64, i64),
    pub(super) step: i64,
    pub(super) steps: Steps,
    pub(super) total: Counts,
    /// When errors began to rise, and in which service.
    pub(super) rise: Option<(i64, String)>,
    /// The most frequent shapes of the newest errors.
    pub(super) shapes: Vec<(String, u64)>,
    pub(super) services: Vec<Service>,
}

pub(super) struct Overview {
    pub(super) route: Route,
    pub(super) summary: Option<Summary>,
    pub(super) trouble: Option<Trouble>,
    /// The name of a service. Without one, the cursor is on the errors, or else on the first
    /// service.
    chosen: Option<String>,
    pub(super) collected: BTreeSet<String>,
    pub(super) task: Task,
}

fn total_of<'a>(steps: impl Iterator<Item = &'a Counts>) -> Counts {
    let mut total = Counts::default();
    steps.for_each(|counts| add_counts(&mut total, counts));
    total
}

async fn summarize(source: &Source, route: &Route) -> Result<Summary, Error> {
    let end = route.to.unwrap_or_else(backend::now);
    let start = route.from.unwrap_or(end.saturating_sub(route.since.unwrap_or(SINCE)));
    let step = backend::step_for(end.saturating_sub(start));
    let (schema, all) = source.translate(&[], start, end).await?;
    let errors = to_logql(&[Term::minimum_level(ERROR)], &schema);
    let (counted, errors, newest) = tokio::try_join!(
        Box::pin(source.count_steps(&all, &schema.service, (start, end), step)),
        Box::pin(source.page(&errors, start, end, SAMPLE_LINES, Side::Older)),
        Box::pin(source.page(&all, start, end, SAMPLE_LINES, Side::Older)),
    )?;
    let steps = sum_steps(counted.values());
    // Rates are those of about the last minute, or of all of a past range.
    let recent = if route.to.is_some() { start } else { (step_end(end - MINUTE, step) - step).max(start) };
    let seconds = (end - recent).max(SECOND) as f64 / SECOND as f64;
    let service = |(name, steps): (String, Steps)| {
        let lately = total_of(steps.range(recent + i64::from(route.to.is_none())..).map(|(_, counts)| counts));
        let own = |lines: &[Line]| lines.iter().rfind(|line| line.labels.get(&schema.service) == Some(&name)).cloned();
        Service {
            errors: errors_of(&total_of(steps.values())),
            errors_per_minute: errors_of(&lately) as f64 * 60.0 / seconds,
            lines_per_second: lately.iter().sum::<u64>() as f64 / seconds,
            newest: own(&newest.lines).or_else(|| own(&errors.lines)),
            name,
            steps,
        }
    };
    let mut services: Vec<_> = counted.into_iter().map(service).collect();
    services.sort_by(|a, b| b.errors.cmp(&a.errors).then(b.lines_per_second.total_cmp(&a.lines_per_second)));
    let rise = rise_of(&steps, (start, end), step).and_then(|time| {
        let first = services.iter().rev().max_by_key(|service| service.steps.get(&time).map_or(0, errors_of))?;
        let line = errors
            .lines
            .iter()
            .find(|line| line.time > time - step)
            .filter(|_| errors.lines[0].time <= time - step || !errors.has_more);
        Some((line.map_or(time - step, |line| line.time), first.name.clone()))
    });
    let mut shapes = ranked(errors.lines.iter().map(|line| title_of(&shape_of(&line.text))));
    shapes.truncate(SHOWN_SHAPES);
    Ok(Summary {
        label: schema.service.clone(),
        range: (start, end),
        step,
        total: total_of(steps.values()),
        steps,
        rise,
        shapes,
        services,
    })
}

impl Overview {
    pub(super) fn open(source: &Source, route: Route) -> Self {
        let shown = route.clone();
        let task = source.spawn(|source| async move {
            loop {
                let summary = Box::pin(summarize(&source, &shown)).await;
                let has_lines = summary.as_ref().is_ok_and(|summary| !summary.services.is_empty());
                source
                    .send(
                        summary
                            .map_or_else(|error| News::Failed(error.into()), |summary| News::Summary(summary.into())),
                    )
                    .await;
                tokio::time::sleep(if has_lines { REFRESH_INTERVAL } else { RETRY_INTERVAL }).await;
            }
        });
        Self { route, summary: None, trouble: None, chosen: None, collected: BTreeSet::new(), task }
    }

    pub(super) fn since(&self) -> i64 {
        self.route.since.unwrap_or(SINCE)
    }

    fn services(&self) -> &[Service] {
        self.summary.as_ref().map_or(&[], |summary| &summary.services)
    }

    /// The row of the chosen service. `None` while the cursor is on the errors.
    pub(super) fn cursor(&self) -> Option<usize> {
        let chosen = self.services().iter().position(|service| Some(&service.name) == self.chosen.as_ref());
        chosen.or(self.services().first().filter(|worst| worst.errors == 0).map(|_| 0))
    }

    pub(super) fn move_cursor(&mut self, rows: isize) {
        let row =
            self.cursor().map_or(-1, |row| row as isize).saturating_add(rows).min(self.services().len() as isize - 1);
        self.chosen = usize::try_from(row).ok().map(|row| self.services()[row].name.clone());
    }

    /// On the errors, it collects the worst service.
    pub(super) fn collect(&mut self) {
        self.chosen = self.services().get(self.cursor().unwrap_or(0)).map(|service| service.name.clone());
        if let Some(name) = self.chosen.clone().filter(|name| !self.collected.remove(name)) {
            self.collected.insert(name);
        }
    }

    /// The filter that Enter opens.
    pub(super) fn choice(&self) -> Vec<Term> {
        let Some((summary, service)) = self.summary.as_ref().zip(self.services().get(self.cursor().unwrap_or(0)))
        else {
            return Vec::new();
        };
        if !self.collected.is_empty() {
            return vec![Term::field(&summary.label, self.collected.iter().cloned().collect())];
        }
        let errors = self.cursor().is_none().then(|| Term::minimum_level(ERROR));
        [Term::field(&summary.label, vec![service.name.clone()])].into_iter().chain(errors).collect()
    }
}
