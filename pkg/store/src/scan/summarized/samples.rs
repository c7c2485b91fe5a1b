//! Counts, bytes and tallies from summaries.
//!
//! One line without text runs through the real pipeline for each row. Filters and groupings
//! therefore mean what they mean in a scan.

use smallvec::SmallVec;
use tailwater_logql::metric::{Column, ColumnFull, LabelUse, Pane, SampleRunner, memory_of_labels};
use tailwater_logql::tally::{Counter, Episode};
use tailwater_meaning::level;
use tailwater_model::Timestamp;
use tailwater_visibility::View;
use tailwater_wire::log::{LogError, SampledSeries, SamplesRequest, ScanStats};

use super::{Input, Question, Slots, by_stream, visible_rows};
use crate::derived::summary::{Cells, Class, DecodedTable, Detail, Kind, Outline, Row};
use tailwater_model::spans::{Spans, Times};

/// Returns the samples that summaries have, and the times that they are of. Blocks the thread.
pub(in crate::scan) fn samples(
    input: &Input<'_>,
    request: &SamplesRequest,
) -> Result<(SampledSeries, Spans), LogError> {
    let query = &request.query;
    let Some(labels) = query.label_use() else { return Ok(Default::default()) };

    let mut sampling = Sampling {
        request,
        labels,
        runner: query.runner(request.detect_level),
        counter: query.tally().map(|options| Counter::new(options, request.max_bytes / 2)),
        columns: Vec::new(),
        memory: request.max_bytes,
        matched: 0,
    };
    let answered = input.answer(&mut sampling)?;

    let scanned = ScanStats { blocks: answered.stats, ..ScanStats::default() };
    let series = sampling.runner.into_series(sampling.columns).collect();
    let tally = sampling.counter.map(Counter::finish).unwrap_or_default();
    Ok((SampledSeries { series, tally, scanned, ..SampledSeries::default() }, answered.covered))
}

struct Sampling<'a> {
    request: &'a SamplesRequest,
    labels: LabelUse,
    runner: SampleRunner,
    /// Set if the query asks for a tally. It then has no series.
    counter: Option<Counter>,
    columns: Vec<Column>,
    /// Bytes that series may still take.
    memory: usize,
    /// Number of the lines that have passed the pipeline.
    matched: u64,
}

impl Question for Sampling<'_> {
    fn accepts(&self, outline: &Outline, detail: &Detail) -> bool {
        let has_labels = match &self.labels {
            LabelUse::All => detail.omitted.is_empty() && outline.metadata_names.is_empty(),
            LabelUse::Only(names) => names.iter().all(|name| {
                let is_in_class = name == level::LABEL && self.request.detect_level;
                !detail.omitted.contains(name) && (is_in_class || !outline.metadata_names.contains(name))
            }),
        };

        // A tally of lines alone needs no shapes, but comparisons learn from it what one of
        // messages would have to read.
        has_labels
            && (detail.kind == Kind::Errors) == self.counter.is_some()
            && !self.request.query.matchers().iter().any(|matcher| detail.omitted.contains(&matcher.name))
    }

    fn is_uniform(&self, (first, last): Times) -> bool {
        // A cell knows only its first and its last line, so it must be too short for two episodes.
        let window = self.request.query.tally().and_then(|options| options.sightings);
        if window.is_some_and(|window| Timestamp(last).since(Timestamp(first)) > window) {
            return false;
        }

        let grid = &self.request.grid;
        match grid.pane(first) {
            Some(pane) => pane.contains(last),
            // No window fits between the ends.
            None => grid.pane(last).is_none() && last - first <= grid.range(),
        }
    }

    fn add(&mut self, table: DecodedTable, view: &View, slots: &Slots) -> Result<Option<u64>, LogError> {
        let request = self.request;
        let rows = visible_rows(table, view);
        let selected = by_stream(&rows).filter(|(stream, _)| request.query.matchers().matches(stream));
        let mut selected: Vec<_> = selected.flat_map(|(_, rows)| rows).collect();
        selected.retain(|(row, cells)| !row.class.is_duplicate && slots.used(cells).next().is_some());

        if self.counter.is_some() && selected.iter().any(|(row, _)| self.lacks_shape(row)) {
            return Ok(None);
        }

        let before = self.matched;
        for (row, cells) in selected {
            self.runner.set_stream(&row.stream);
            if self.counter.is_some() {
                self.add_messages(&row.class, cells, slots);
            } else {
                self.add_samples(&row.class, cells, slots)
                    .map_err(|ColumnFull { .. }| LogError::TooLarge { limit: request.max_bytes })?;
            }
        }
        Ok(Some(self.matched - before))
    }
}

impl Sampling<'_> {
    /// Returns metadata with which an empty line gets the labels of a class.
    fn metadata<'c>(&self, class: &'c Class) -> SmallVec<(&'c str, &'c str), 2> {
        let detected = self.request.detect_level.then_some((level::LABEL, &*class.detected_level));
        class.level.iter().map(|level| (Class::LEVEL, &**level)).chain(detected).collect()
    }

    fn lacks_shape(&mut self, row: &Row) -> bool {
        self.runner.set_stream(&row.stream);
        row.class.shape.is_none() && self.runner.message_of("", &self.metadata(&row.class)).is_some()
    }

    fn add_messages(&mut self, class: &Class, cells: &Cells, slots: &Slots) {
        let metadata = self.metadata(class);
        let message = class.shape.as_ref().and_then(|shape| self.runner.message_of(shape, &metadata));
        let (Some(counter), Some(message)) = (&mut self.counter, message) else { return };

        for (_, cell) in slots.used(cells).filter(|(time, _)| self.request.grid.pane(*time).is_some()) {
            let episode = Episode { first: Timestamp(cell.times.0), last: Timestamp(cell.times.1) };
            counter.add_equal_lines(message, episode, cell.lines);
            self.matched += cell.lines;
        }
    }

    fn add_samples(&mut self, class: &Class, cells: &Cells, slots: &Slots) -> Result<(), ColumnFull> {
        let series = self.runner.run(Timestamp(0), &[], &self.metadata(class)).map(|(series, _)| series);
        while let Some(labels) = self.runner.labels(self.columns.len() as u32) {
            let needed = memory_of_labels(labels);
            self.memory = self.memory.checked_sub(needed).ok_or(ColumnFull { needed })?;
            self.columns.push(self.request.query.column());
        }

        let mut pane: Option<Pane> = None;
        for (time, cell) in slots.used(cells) {
            pane = pane.filter(|pane| pane.contains(time)).or_else(|| self.request.grid.pane(time));
            let Some(pane) = pane else { continue };

            let Some(series) = series else { continue };
            let sum = self.runner.value_of_lines(cell.lines, cell.bytes);
            self.columns[series as usize].add_many(pane.number, cell.lines, sum, &mut self.memory)?;
            self.matched += cell.lines;
        }
        Ok(())
    }
}
