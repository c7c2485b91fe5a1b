//! The series of samples, from the labels of their rows.

use smallvec::SmallVec;
use tailwater_logql::columnar::SamplePlan;
use tailwater_logql::metric::SeriesNumber;

use super::labels::{Printer, Source, Sources, sources_of};
use super::numbered::NumberedSeries;
use super::tasks::Task;
use crate::Error;
use crate::group::RowNumber;
use crate::group::reader::GroupReader;

/// Returns the number of the series with these labels, which are sorted by name.
pub(crate) type SeriesLookup<'a> = dyn FnMut(&[(&str, &str)]) -> SeriesNumber + 'a;

/// The series of each row of a list.
#[derive(Debug)]
pub(crate) enum RowSeries {
    Each(Vec<SeriesNumber>),
    /// For labels that are the same in a whole stream. Counts then take no step per row.
    Runs(Vec<SeriesRun>),
}

/// Consecutive rows of a list that have one series.
#[derive(Clone, Copy, Debug)]
pub(crate) struct SeriesRun {
    pub(crate) len: usize,
    pub(crate) series: SeriesNumber,
}

impl RowSeries {
    /// Finds the series of rows, given in ascending order.
    pub(super) fn new<'q>(
        reader: &GroupReader<'_>,
        task: &Task<'q>,
        sources: &Sources<'_>,
        plan: &SamplePlan<'_>,
        rows: &[RowNumber],
        lookup: &mut SeriesLookup<'_>,
        numbered: &mut NumberedSeries<'q>,
    ) -> Result<Self, Error> {
        let mut texts = vec![String::new(); plan.series.len()];
        let mut series_of = |printer: &mut Printer<'_>, row| {
            for (label, text) in plan.series.iter().zip(&mut texts) {
                text.clear();
                printer.print(&label.value, row, text);
            }
            let present =
                plan.series.iter().zip(&texts).filter(|(label, text)| !(label.is_optional && text.is_empty()));
            let pairs = present.map(|(label, text)| (&*label.name, text.as_str()));
            lookup(&pairs.collect::<SmallVec<_, 4>>())
        };

        let values = plan.series.iter().map(|label| &label.value);
        let mut printer = Printer::new(reader, sources, values.clone())?;
        let used: Vec<Source> = values.flat_map(|value| sources_of(value, sources)).collect();
        if let [Source::Column(column)] = used[..]
            && let Some(series) =
                numbered.of_rows(reader, &task.plan, column, rows, |row| series_of(&mut printer, row))?
        {
            return Ok(Self::Each(series));
        }
        if !used.iter().all(|source| matches!(source, Source::StreamLabel(_))) {
            return Ok(Self::Each(printer.map(rows, series_of)));
        }

        let runs = if used.is_empty() { vec![rows] } else { split_by_stream(reader, rows)? };
        let first_rows: Vec<RowNumber> = runs.iter().filter_map(|run| run.first().copied()).collect();
        let series = printer.map(&first_rows, series_of);
        Ok(Self::Runs(runs.iter().zip(series).map(|(run, series)| SeriesRun { len: run.len(), series }).collect()))
    }

    /// Returns one series per row.
    pub(crate) fn into_each(self) -> Vec<SeriesNumber> {
        match self {
            Self::Each(series) => series,
            Self::Runs(runs) => {
                let mut series = Vec::with_capacity(runs.iter().map(|run| run.len).sum());
                for run in runs {
                    series.resize(series.len() + run.len, run.series);
                }
                series
            }
        }
    }
}

/// Returns the rows of each stream that has some.
pub(super) fn split_by_stream<'r>(
    reader: &GroupReader<'_>,
    mut rows: &'r [RowNumber],
) -> Result<Vec<&'r [RowNumber]>, Error> {
    let mut all = Vec::new();
    for run in reader.runs()? {
        let len = rows[..rows.len().min(run.rows.len())].partition_point(|row| *row < run.rows.end);
        all.extend(rows.split_off(..len).filter(|rows| !rows.is_empty()));
    }
    Ok(all)
}
