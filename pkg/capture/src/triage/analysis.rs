//! One pass over a capture that counts lines and errors by time, label and signature.
//!
//! Invariant: every map is bounded, and what is left out does not depend on the number of threads.

use std::collections::BTreeMap;

use hashbrown::HashMap;
use serde::Serialize;
use tailwater_meaning::Reading;
use tailwater_model::Timestamp;

use super::TriageOptions;
use super::classify::Classifier;
use crate::format::entry::{ByStream, Entry};
use crate::format::time::{Period, SECOND, Time};
use crate::{Capture, Error, Filter};

/// Correlations compare the errors of services per step.
pub(super) const STEP: i64 = 10 * SECOND;
const MAX_EXAMPLE_BYTES: usize = 1000;
const MAX_LABEL_VALUES: usize = 200_000;
const MAX_VALUES_PER_LABEL: usize = 20_000;
const MAX_LABELS: usize = 1000;
const MAX_WINDOWS: usize = 500_000;
const MAX_SERVICES: usize = 200;
const MAX_STEPS: usize = 500_000;
/// Stands for the values of a label beyond the bounds.
pub(super) const OTHER_VALUES: &str = "(other)";

#[derive(Clone, Copy, Debug, Default, Serialize)]
pub(crate) struct Counts {
    pub(crate) total_lines: u64,
    pub(crate) error_lines: u64,
}

impl Counts {
    pub(super) fn add(&mut self, other: Self) {
        self.total_lines += other.total_lines;
        self.error_lines += other.error_lines;
    }
}

/// Errors of one shape, or of one service.
#[derive(Clone, Debug)]
pub(super) struct Errors {
    pub(super) count: u64,
    pub(super) first_seen: Time,
    /// The first one.
    pub(super) example: String,
}

impl Errors {
    /// Creates a group without errors.
    fn new() -> Self {
        Self { count: 0, first_seen: Time::utc(i64::MAX), example: String::new() }
    }

    fn is_preceded_by(&self, time: Time) -> bool {
        self.count == 0 || time.nanos < self.first_seen.nanos
    }

    fn add(&mut self, count: u64, time: Time, line: &str) {
        if self.is_preceded_by(time) {
            self.first_seen = time;
            self.example = shortened(line).to_owned();
        }
        self.count += count;
    }

    fn join(&mut self, other: &Self) {
        self.add(other.count, other.first_seen, &other.example);
    }
}

#[derive(Debug)]
pub(super) struct Service {
    pub(super) errors: Errors,
    /// Errors by step since 1970.
    pub(super) steps: BTreeMap<i64, u64>,
}

impl Service {
    fn new() -> Self {
        Self { errors: Errors::new(), steps: BTreeMap::new() }
    }
}

/// Errors of one shape and level.
#[derive(Debug)]
pub(super) struct Group {
    /// The shape of the first one, with named placeholders.
    pub(super) signature: String,
    pub(super) errors: Errors,
}

impl Group {
    fn new() -> Self {
        Self { signature: String::new(), errors: Errors::new() }
    }

    fn join(&mut self, other: Self) {
        if self.errors.is_preceded_by(other.errors.first_seen) {
            self.signature = other.signature;
        }
        self.errors.join(&other.errors);
    }
}

/// A shape with a level, which is empty for lines without one.
type GroupKey = (String, &'static str);

/// The errors of one shape, whatever their levels.
pub(crate) struct Occurrences<'a> {
    pub(crate) signature: &'a str,
    pub(crate) count: u64,
    pub(crate) first_seen: Timestamp,
}

/// The counts of one chunk.
#[derive(Default)]
struct Chunk {
    period: Period,
    streams: ByStream<(Counts, Service)>,
    /// Runs of lines in one window.
    windows: Vec<(i64, Counts)>,
    signatures: HashMap<GroupKey, Group>,
}

impl Chunk {
    #[inline]
    fn add(&mut self, entry: &Entry<'_>, classifier: &Classifier, window: i64) {
        let level = classifier.error_level(entry);
        let counts = Counts { total_lines: 1, error_lines: level.is_some().into() };
        self.period.add(entry.time);

        match self.windows.last_mut() {
            Some((start, sum)) if (*start..start.saturating_add(window)).contains(&entry.time.nanos) => sum.add(counts),
            _ => self.windows.push((floor(entry.time.nanos, window), counts)),
        }

        let (sum, service) = self.streams.entry(entry.stream, || (Counts::default(), Service::new()));
        sum.add(counts);

        let Some(level) = level else { return };
        service.errors.add(1, entry.time, entry.line);
        *service.steps.entry(entry.time.nanos.div_euclid(STEP)).or_default() += 1;

        let reading = Reading::of(entry.line.as_bytes(), &Vec::from_iter(entry.meta_pairs()));
        let group = self.signatures.entry((reading.shape(), level)).or_insert_with(Group::new);
        if group.errors.is_preceded_by(entry.time) {
            group.signature = reading.signature();
        }
        group.errors.add(1, entry.time, entry.line);
    }
}

fn shortened(text: &str) -> &str {
    &text[..text.floor_char_boundary(MAX_EXAMPLE_BYTES)]
}

pub(super) fn floor(nanos: i64, window: i64) -> i64 {
    nanos.saturating_sub(nanos.rem_euclid(window))
}

/// The counts of a capture.
#[derive(Debug, Default)]
pub(crate) struct Analysis {
    pub(crate) all: Counts,
    pub(super) period: Period,
    /// The length of a window. It grows if there are too many.
    pub(super) window: i64,
    /// By their start. Windows without lines are left out.
    pub(super) windows: BTreeMap<i64, Counts>,
    signatures: HashMap<GroupKey, Group>,
    /// Errors of signatures that were too rare to keep.
    pub(super) ungrouped_errors: u64,
    pub(super) talkers: BTreeMap<String, HashMap<String, Counts>>,
    label_values: usize,
    pub(super) services: BTreeMap<String, Service>,
    steps: usize,
}

impl Analysis {
    pub(crate) fn with_defaults(capture: &Capture) -> Result<Self, Error> {
        Self::new(capture, &Filter::default(), &TriageOptions::default())
    }

    pub(super) fn new(capture: &Capture, filter: &Filter, options: &TriageOptions) -> Result<Self, Error> {
        let classifier = Classifier::new(&options.errors, &options.non_errors)?;
        let window = i64::try_from(options.window.as_nanos()).unwrap_or(i64::MAX);
        let mut analysis = Self { window, ..Self::default() };

        let collect = |chunk: &mut Chunk, entry: &Entry<'_>| chunk.add(entry, &classifier, window);
        capture.scan(filter, &capture.selected_files(filter), options.jobs, collect, |part| {
            analysis.add(part.value);
            if analysis.signatures.len() > options.max_signatures.max(1000).saturating_mul(2) {
                analysis.keep_signatures(options.max_signatures.max(1000));
            }
            Ok(())
        })?;

        analysis.keep_signatures(options.max_signatures);
        Ok(analysis)
    }

    fn add(&mut self, chunk: Chunk) {
        self.period.join(chunk.period);
        for (start, counts) in chunk.windows {
            self.all.add(counts);
            self.windows.entry(floor(start, self.window)).or_default().add(counts);
        }
        self.limit_windows(MAX_WINDOWS);

        for (key, group) in chunk.signatures {
            self.signatures.entry(key).or_insert_with(Group::new).join(group);
        }

        let mut streams: Vec<_> = chunk.streams.iter().collect();
        streams.sort_by(|(a, (_, x)), (b, (_, y))| {
            a.labels.iter().cmp(b.labels.iter()).then(x.errors.example.cmp(&y.errors.example))
        });
        for (stream, (counts, service)) in streams {
            for (name, value) in stream.labels.iter() {
                self.add_talker(name, value, *counts);
            }
            if counts.error_lines > 0
                && let Some(name) = stream.name()
            {
                self.add_service(name, service);
            }
        }
    }

    fn add_talker(&mut self, name: &str, value: &str, counts: Counts) {
        let name = shortened(name);
        if !self.talkers.contains_key(name) && self.talkers.len() < MAX_LABELS {
            self.talkers.insert(name.to_owned(), HashMap::new());
        }
        let Some(values) = self.talkers.get_mut(name) else { return };

        let before = values.len();
        let is_full = before >= MAX_VALUES_PER_LABEL || self.label_values >= MAX_LABEL_VALUES;
        let value = shortened(value);
        let key = if is_full && !values.contains_key(value) { OTHER_VALUES } else { value };

        values.entry_ref(key).or_default().add(counts);
        self.label_values += values.len() - before;
    }

    fn add_service(&mut self, name: &str, more: &Service) {
        let name = shortened(name);
        if !self.services.contains_key(name) && self.services.len() < MAX_SERVICES {
            self.services.insert(name.to_owned(), Service::new());
        }
        if self.steps >= MAX_STEPS {
            return;
        }
        let Some(service) = self.services.get_mut(name) else { return };

        service.errors.join(&more.errors);
        self.steps -= service.steps.len();
        for (step, errors) in &more.steps {
            *service.steps.entry(*step).or_default() += errors;
        }
        self.steps += service.steps.len();
    }

    /// Doubles the length of windows until at most `max` have lines.
    pub(super) fn limit_windows(&mut self, max: usize) {
        while self.windows.len() > max {
            self.window = self.window.saturating_mul(2);
            for (start, counts) in std::mem::take(&mut self.windows) {
                self.windows.entry(floor(start, self.window)).or_default().add(counts);
            }
        }
    }

    fn keep_signatures(&mut self, max: usize) {
        let mut all: Vec<_> = self.signatures.drain().collect();
        all.sort_unstable_by(|(a, x), (b, y)| y.errors.count.cmp(&x.errors.count).then_with(|| a.cmp(b)));
        self.ungrouped_errors += all.drain(max.min(all.len())..).map(|(_, group)| group.errors.count).sum::<u64>();
        self.signatures.extend(all);
    }

    /// Signature, level and errors of each group, in no order.
    pub(super) fn groups(&self) -> impl Iterator<Item = (&str, &str, &Errors)> {
        self.signatures.iter().map(|((_, level), group)| (group.signature.as_str(), *level, &group.errors))
    }

    /// The errors by shape.
    pub(crate) fn patterns(&self) -> BTreeMap<&str, Occurrences<'_>> {
        let mut patterns = BTreeMap::new();
        for ((shape, _), Group { signature, errors }) in &self.signatures {
            let first_seen = errors.first_seen.timestamp();
            let sum = patterns.entry(shape.as_str()).or_insert(Occurrences { signature, count: 0, first_seen });
            sum.count += errors.count;
            sum.signature = sum.signature.min(signature);
            sum.first_seen = sum.first_seen.min(first_seen);
        }
        patterns
    }
}
