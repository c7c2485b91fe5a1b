//! Look-ups of the names and values of labels.
//!
//! They work on the codes in tables of streams, and read the text of each wanted label once. Label
//! sets are built only for a view or a delete request, which decide by whole streams.

use std::sync::Arc;

use tailwater_logql::matchers::Matchers;
use tailwater_model::{Labels, Seq, SeqRange};
use tailwater_visibility::View;
use tailwater_wire::log::{LabelValues, LabelsRequest, LogError, Partial, SeriesRequest, add_warnings};

use super::filters::Filters;
use super::group_visit::GroupVisit;
use super::predicates::{StreamDetail, StreamPredicate};
use super::streams::{MatchedRun, RunScan, RunVisitor, find_streams, remaining_parts};
use super::{Cancel, EntrySource, summarized};
use crate::Error;
use crate::block_reader::OpenStripe;
use crate::group::{LabelCode, RowNumber, StreamTable};
use tailwater_model::spans::Times;

/// The labels that a look-up asks for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Wanted {
    /// Each name, with any one value.
    Names,
    ValuesOf(String),
    All,
}

/// The wanted labels of the streams that were added.
#[derive(Clone)]
pub(super) struct FoundLabels {
    pub(super) wanted: Wanted,
    labels: LabelValues,
}

impl Wanted {
    /// Returns a filter of the wanted labels of a table. If only names are wanted, it gives all
    /// labels of a name the same code.
    fn codes_in(&self, table: &StreamTable) -> impl Fn(LabelCode) -> Option<LabelCode> {
        let only_name = if let Self::ValuesOf(name) = self { table.find_name(name) } else { None };
        move |code| match self {
            Self::Names => Some(table.first_label(code.name)),
            Self::ValuesOf(_) => (only_name == Some(code.name)).then_some(code),
            Self::All => Some(code),
        }
    }
}

impl FoundLabels {
    fn new(wanted: Wanted) -> Self {
        Self { wanted, labels: LabelValues::default() }
    }

    /// Returns true if a label is wanted and not found yet.
    fn lacks(&self, name: &str, value: &str) -> bool {
        match &self.wanted {
            Wanted::Names => self.labels.get(name).is_none(),
            Wanted::ValuesOf(wanted) if wanted != name => false,
            Wanted::ValuesOf(_) | Wanted::All => self.labels.get(name).is_none_or(|values| !values.contains(value)),
        }
    }

    fn add_stream(&mut self, stream: &Labels) {
        for (name, value) in stream.iter() {
            if self.lacks(name, value) {
                self.labels.insert(name, value);
            }
        }
    }

    /// Adds streams of a table.
    pub(super) fn add_table(&mut self, table: &StreamTable, streams: impl Iterator<Item = u32>) {
        let mut is_seen = vec![false; table.label_count()];
        for code in streams.flat_map(|stream| table.label_codes(stream)).filter_map(self.wanted.codes_in(table)) {
            if !std::mem::replace(&mut is_seen[code.value as usize], true) {
                let (name, value) = table.label(code);
                self.labels.insert(name, value);
            }
        }
    }

    /// Deselects the streams of a table that would add nothing.
    pub(super) fn deselect_known(&self, table: &StreamTable, selected: &mut [bool]) {
        let wanted_code = self.wanted.codes_in(table);
        let mut is_lacking: Vec<Option<bool>> = vec![None; table.label_count()];
        for (stream, is_selected) in (0..).zip(selected).filter(|(_, is_selected)| **is_selected) {
            *is_selected = table.label_codes(stream).filter_map(&wanted_code).any(|code| {
                *is_lacking[code.value as usize].get_or_insert_with(|| {
                    let (name, value) = table.label(code);
                    self.lacks(name, value)
                })
            });
        }
    }
}

/// A scan of one time range, through a view that shows the stored labels of selected streams.
struct LabelScan<'a> {
    found: &'a mut FoundLabels,
    times: Times,
}

impl RunVisitor for LabelScan<'_> {
    fn add_run(&mut self, run: MatchedRun<'_>) {
        if run.has_entry(self.times.0, self.times.1) {
            self.found.add_stream(&run.stream().labels);
        }
    }

    fn add_stripe(&mut self, stripe: &OpenStripe, _: &mut Filters) {
        self.found.add_table(&stripe.table, stripe.selected_streams());
    }

    fn add_rows(
        &mut self,
        group: &mut GroupVisit<'_, '_>,
        rows: &[RowNumber],
        _: &StreamPredicate,
    ) -> Result<(), Error> {
        let runs = group.reader.runs()?;
        let run_of_row = group.reader.run_of_row()?;

        let by_run = rows.chunk_by(|a, b| run_of_row[*a as usize] == run_of_row[*b as usize]);
        let streams = by_run.map(|rows| runs[usize::from(run_of_row[rows[0] as usize])].stream);
        self.found.add_table(group.reader.streams, streams);
        Ok(())
    }
}

/// Returns the wanted labels of the selected streams with entries in a time range.
fn find_labels(
    source: &dyn EntrySource,
    (view, matchers): (&View, &[Arc<Matchers>]),
    times: Times,
    wanted: Wanted,
    cancel: &Cancel,
) -> Result<Partial<LabelValues>, LogError> {
    let mut found = FoundLabels::new(wanted);
    // The tables have the labels as they were before a redaction.
    if view.restriction().is_some_and(|restriction| restriction.is_opaque()) {
        let streams = find_streams(source, (view, matchers), times, cancel)?;
        for stream in &streams.value {
            found.add_stream(stream);
        }
        return Ok(Partial { value: found.labels, warnings: streams.warnings });
    }

    let log = source.log();
    let detect_level = source.detects_levels();
    let deletions = source.deletions()?;
    let units = source.collect(SeqRange::new(Seq::BEGINNING, Seq::MAX), times)?;

    let input = summarized::Input { log, units: &units, deletions: &deletions, detect_level, view, times, cancel };
    let mut of_summaries = found.clone();
    let covered = summarized::add_labels(&input, matchers, &mut of_summaries)?;
    let of_summaries = Arc::new(of_summaries);

    let mut warnings = Vec::new();
    for (times, units) in remaining_parts(&units, times, &covered) {
        let selection = StreamPredicate {
            known_labels: (!covered.is_empty()).then(|| Arc::clone(&of_summaries)),
            ..StreamPredicate::new(matchers, times, StreamDetail::Presence, &deletions)
        };
        let scan = RunScan::of_units(log, units, view, selection, detect_level, cancel)?;
        scan.work_for(&mut LabelScan { found: &mut found, times });
        add_warnings(&mut warnings, scan.finish()?);
    }

    found.labels.merge(Arc::unwrap_or_clone(of_summaries).labels);
    Ok(Partial { value: found.labels, warnings })
}

/// Implements [`LogReader::labels`](tailwater_wire::log::LogReader::labels).
///
/// # Errors
/// [`LogError::Unavailable`]: the log or the object store is unavailable.
pub fn labels(
    source: &dyn EntrySource,
    request: &LabelsRequest,
    cancel: &Cancel,
) -> Result<Partial<Vec<String>>, LogError> {
    let times = (request.start.nanos(), request.end.nanos());
    let wanted = request.name.clone().map_or(Wanted::Names, Wanted::ValuesOf);
    let found = find_labels(source, (&request.view, request.matchers.as_slice()), times, wanted, cancel)?;

    let mut texts: Vec<String> = match &request.name {
        Some(name) => found.value.get(name).into_iter().flatten().map(|value| value.as_ref().into()).collect(),
        None => found.value.iter().map(|(name, _)| name.into()).collect(),
    };
    texts.sort_unstable();
    Ok(Partial { value: texts, warnings: found.warnings })
}

/// Implements [`LogReader::label_values`](tailwater_wire::log::LogReader::label_values).
///
/// # Errors
/// [`LogError::Unavailable`]: the log or the object store is unavailable.
pub fn label_values(
    source: &dyn EntrySource,
    request: &SeriesRequest,
    cancel: &Cancel,
) -> Result<Partial<LabelValues>, LogError> {
    let times = (request.start.nanos(), request.end.nanos());
    find_labels(source, (&request.view, &request.matchers), times, Wanted::All, cancel)
}
