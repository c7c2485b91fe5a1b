//! Finds a rise in the numbers of errors per step, by cumulative sums (CUSUM).
//!
//! Invariants:
//! * Each step is judged by the calm steps before it, never by later ones or by the peak. So the
//!   start and the end of a rise stay where they are as time passes.
//! * This module and the web page decide the cases of pkg/ui/tests/rise-cases.json alike.

/// The usual level is that of this many calm steps.
pub(super) const HISTORY_STEPS: usize = 30;
/// A rise needs this many calm steps before it, and is over after as many.
const CALM_STEPS: usize = 4;
/// Errors have a new usual level once they have kept it for this many steps.
const SETTLED_STEPS: usize = 7;
/// A rise has at least this many errors above the limit.
const MIN_EXCESS: f64 = 8.0;
/// Where so many errors per step are usual, a step without any line is a gap in the logs.
const MIN_STEADY_ERRORS: f64 = 2.0;

/// A run of steps with unusually many errors.
#[derive(Clone, Copy, Debug)]
pub(super) struct Rise {
    /// The first step.
    pub(super) start: usize,
    /// The step after the last one.
    pub(super) end: usize,
    pub(super) is_over: bool,
    /// The errors per step before it.
    pub(super) usual: f64,
}

/// The counts of consecutive steps.
#[derive(Clone, Copy)]
pub(super) struct Series<'a> {
    pub(super) errors: &'a [f64],
    /// The lines of all levels. There are at least as many steps as of errors.
    pub(super) lines: &'a [f64],
    /// The steps before the range. A rise that began there counts while it lasts.
    pub(super) lead: usize,
}

/// The thresholds that calm steps set.
struct Level {
    usual: f64,
    /// Counts above it add to the excess.
    limit: f64,
    /// An excess above it is no chance.
    proof: f64,
}

fn sum(counts: &[f64]) -> f64 {
    counts.iter().sum()
}

fn mean(counts: &[f64]) -> f64 {
    sum(counts) / counts.len().max(1) as f64
}

fn highest(counts: &[f64]) -> f64 {
    counts.iter().copied().fold(0.0, f64::max)
}

fn last(counts: &[f64], steps: usize) -> &[f64] {
    &counts[counts.len().saturating_sub(steps)..]
}

impl Level {
    fn of(calm: &[f64]) -> Self {
        let usual = mean(calm);
        let squares: Vec<_> = calm.iter().map(|count| (count - usual).powi(2)).collect();

        // Errors often come in clumps, and then vary more than independent ones. Few steps may hide
        // that.
        let variance = usual.max(mean(&squares));
        let spread = variance.sqrt() * (1.0 + CALM_STEPS as f64 / calm.len() as f64);
        let clump = if usual > 0.0 { variance / usual } else { 0.0 };

        let limit = usual + highest(&[0.5, usual / 2.0, spread]);
        Self { usual, limit, proof: highest(&[MIN_EXCESS, usual, 8.0 * spread, 7.0 * clump]) }
    }
}

/// Returns the rise that begins at a step, if the counts prove one before they fall back.
fn rise_at(errors: &[f64], first: usize, calm: &[f64]) -> Option<Rise> {
    let Level { usual, limit, proof } = Level::of(calm);

    let mut proven = first;
    let mut excess = 0.0;
    while excess <= proof {
        excess += errors.get(proven)? - limit;
        if excess <= 0.0 {
            return None;
        }
        proven += 1;
    }

    // Stray errors just before a steep rise are no part of it.
    let height = highest(&errors[proven - 1..errors.len().min(proven + 1)]) - usual;
    let start = (first..proven).find(|step| errors[*step] - usual >= height / 8.0).unwrap_or(proven - 1);

    // The last step may have just begun, so it cannot tell that a rise is over.
    let mut end = proven;
    let mut lack = 0.0_f64;
    for step in proven..errors.len() - 1 {
        lack = (lack + limit - errors[step]).max(0.0);
        if lack <= 0.0 {
            end = step + 1;
        }

        let since = &errors[end..=step];
        let missing = since.len() as f64 * mean(&errors[start..end]) - sum(since);
        if since.len() >= CALM_STEPS && missing > 2.0 * proof && mean(since) < (usual + 2.0 * limit) / 3.0 {
            return Some(Rise { start, end, is_over: true, usual });
        }
    }
    Some(Rise { start, end: errors.len(), is_over: false, usual })
}

impl Series<'_> {
    /// Returns the rise that matters.
    pub(super) fn rise(self) -> Option<Rise> {
        let Self { errors, lines, lead } = self;

        // The time before the first line tells nothing, unless the logs are mostly errors.
        let first_line = lines.iter().position(|count| *count > 0.0)?;
        let is_silence_calm = first_line >= lead + CALM_STEPS && 2.0 * errors[first_line] > lines[first_line];
        let mut rise = self.chief_rise(if is_silence_calm { lead } else { first_line })?;

        // A level that has settled is the base of a steep and larger rise on top of it.
        loop {
            let around = Self { errors: &errors[..errors.len().min(rise.end + CALM_STEPS + 1)], ..self };
            let inner = around.chief_rise(rise.start).filter(|inner| inner.start >= rise.start + SETTLED_STEPS);
            let Some(inner) = inner else { return Some(rise) };

            let base = &errors[rise.start..inner.start];
            let surge = &errors[inner.start..inner.end];
            if highest(&surge[..surge.len().min(2)]) < 3.0 * mean(last(base, SETTLED_STEPS)) || sum(surge) < sum(base) {
                return Some(rise);
            }
            rise = if inner.is_over { inner } else { Rise { start: inner.start, usual: inner.usual, ..rise } };
        }
    }

    /// Returns the rise that lasts, or else the newest one that no earlier one dwarfs. Steps from
    /// `first` on tell what is usual.
    fn chief_rise(self, first: usize) -> Option<Rise> {
        let Self { errors, lines, lead } = self;
        let size = |rise: Rise| sum(&errors[rise.start..rise.end]);

        let mut chief = None;
        let mut calm = Vec::new();
        let mut step = first;
        while step < errors.len() {
            // A rise at the very beginning would be judged by a few steps, and then last for long.
            let has_history = calm.len() >= CALM_STEPS && 3 * step >= 2 * lead;
            if has_history && let Some(rise) = rise_at(errors, step, &calm) {
                let is_notable = rise.start >= lead && chief.is_none_or(|chief| 5.0 * size(rise) > size(chief));
                if !rise.is_over || is_notable {
                    chief = Some(rise);
                }
                step = rise.end;
                continue;
            }

            if lines[step] > 0.0 || mean(&calm) < MIN_STEADY_ERRORS {
                calm = [last(&calm, HISTORY_STEPS - 1), &[errors[step]]].concat();
                // The range may begin within an earlier rise, whose counts are not usual.
                let recent = last(&calm, SETTLED_STEPS);
                if mean(&calm) > 2.0 * highest(recent) + MIN_EXCESS {
                    calm = recent.to_vec();
                }
            }
            step += 1;
        }
        chief
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, from_value, json};

    use super::*;

    #[test]
    fn cases_of_the_web_page_give_the_same_rise() {
        let file: Value = serde_json::from_str(include_str!("../../../ui/tests/rise-cases.json")).unwrap();

        for case in file["cases"].as_array().unwrap() {
            let errors: Vec<f64> = from_value(case["errors"].clone()).unwrap();
            let with_others = errors.iter().map(|count| count + 100.0).collect();
            let lines: Vec<f64> = from_value(case["lines"].clone()).unwrap_or(with_others);
            let lead = case["lead"].as_u64().unwrap_or(0) as usize;

            let rise = Series { errors: &errors, lines: &lines, lead }.rise();
            let found = rise.map(|rise| json!({"start": rise.start, "end": rise.end, "isOver": rise.is_over}));
            assert_eq!(json!(found), case["rise"], "{}", case["name"]);
        }
    }
}
