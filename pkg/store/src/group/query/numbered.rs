//! The series of rows that one column of numbers decides, such as the IDs of users.
//!
//! Few of those repeat within a group, but most do within a scan. Finding a series by its number
//! spares printing and hashing the labels of each row.

use std::sync::Arc;

use hashbrown::HashMap;
use tailwater_logql::columnar::Plan;
use tailwater_logql::metric::SeriesNumber;

use crate::Error;
use crate::group::form::Style;
use crate::group::header::Payload;
use crate::group::{GroupReader, RowNumber};

/// Most combinations of a plan and a form, and most small and large numbers of each. Tests use few.
const MAX_TABLES: usize = 4;
const MAX_NUMBERS: usize = if cfg!(test) { 256 } else { 1 << 21 };

/// Fewest possible values of a column for which that pays. Tests have few.
const MIN_VALUES: u64 = if cfg!(test) { 2 } else { 4096 };

const UNKNOWN: SeriesNumber = SeriesNumber::MAX;

/// The series that one worker has found by number.
#[derive(Debug, Default)]
pub(super) struct NumberedSeries<'q>(Vec<Table<'q>>);

#[derive(Debug)]
struct Table<'q> {
    plan: Arc<Plan<'q>>,
    prefix: Box<[u8]>,
    style: Style,
    suffix: Box<[u8]>,
    series: ByNumber,
}

/// Small numbers are indexes, which saves a branch and a cache miss for each row.
#[derive(Debug, Default)]
struct ByNumber {
    small: Vec<SeriesNumber>,
    large: HashMap<i64, SeriesNumber>,
}

impl ByNumber {
    #[inline]
    fn get(&self, number: i64) -> SeriesNumber {
        self.small.get(number as usize).or_else(|| self.large.get(&number)).copied().unwrap_or(UNKNOWN)
    }

    fn insert(&mut self, number: i64, series: SeriesNumber) {
        let index = number as usize;
        if index < MAX_NUMBERS {
            self.small.resize(self.small.len().max((index + 1).next_power_of_two()), UNKNOWN);
            self.small[index] = series;
        } else if self.large.len() < MAX_NUMBERS {
            self.large.insert(number, series);
        }
    }
}

impl<'q> NumberedSeries<'q> {
    /// Returns the series of rows whose labels depend only on a column, or `None` if that is not
    /// suitable. `find` is called for the first row with each value.
    pub(super) fn of_rows(
        &mut self,
        reader: &GroupReader<'_>,
        plan: &Arc<Plan<'q>>,
        column: u32,
        rows: &[RowNumber],
        mut find: impl FnMut(RowNumber) -> SeriesNumber,
    ) -> Result<Option<Vec<SeriesNumber>>, Error> {
        let Some(known) = self.table(reader, plan, column) else { return Ok(None) };
        let index = reader.index(column)?;
        let column = reader.column(column)?;
        let numbers = rows.iter().map(|row| column.number(index.of(*row)));

        // In a loop of their own, the lookups wait for memory together.
        let mut all: Vec<_> = numbers.clone().map(|number| known.get(number)).collect();
        for ((series, row), number) in all.iter_mut().zip(rows).zip(numbers) {
            if *series == UNKNOWN {
                *series = find(*row);
                known.insert(number, *series);
            }
        }
        Ok(Some(all))
    }

    fn table(&mut self, reader: &GroupReader<'_>, plan: &Arc<Plan<'q>>, column: u32) -> Option<&mut ByNumber> {
        let info = reader.header.column(column);
        let is_wide = matches!(info.payload, Payload::Numbers { min, max, .. } if max.abs_diff(min) >= MIN_VALUES);
        let mut forms = reader.header.forms(info);
        let form = forms.next().filter(|_| is_wide && forms.next().is_none())?;

        let found = self.0.iter().position(|table| {
            table.plan == *plan
                && (&*table.prefix, table.style, &*table.suffix) == (form.prefix, form.style, form.suffix)
        });
        let index = found.unwrap_or(self.0.len());
        if found.is_none() && index < MAX_TABLES {
            self.0.push(Table {
                plan: Arc::clone(plan),
                prefix: form.prefix.into(),
                style: form.style,
                suffix: form.suffix.into(),
                series: ByNumber::default(),
            });
        }
        Some(&mut self.0.get_mut(index)?.series)
    }
}
