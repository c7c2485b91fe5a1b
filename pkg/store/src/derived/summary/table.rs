//! A table of a summary. A **row** is the lines of a stream that are of one class, and a **cell**
//! is those of a row in a span of time.
//!
//! The instant between two spans has a cell of its own, because some windows include their start
//! and others their end.

use std::sync::Arc;

use smallvec::SmallVec;
use tailwater_model::Labels;

use super::rows::{NumberedRow, ReducedStreams, Rows};
use super::{DecodedTable, NameSet};
use tailwater_model::spans::{Spans, Times};

/// The purpose of a table, which decides the detail that it gives up first.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    /// All labels.
    Streams,
    /// Short spans of time, but only the labels with few values.
    Services,
    /// The shapes of errors, and few labels.
    Errors,
}

impl Kind {
    pub(super) const ALL: [Self; 3] = [Self::Streams, Self::Services, Self::Errors];
}

/// The length of cells in minutes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Resolution(pub(super) u32);

impl Resolution {
    pub(crate) const FINEST: Self = Self(5);
    pub(super) const HOUR: Self = Self(60);
    pub(super) const DAY: Self = Self(24 * 60);
    /// Each divides the next.
    pub(super) const ALL: [Self; 5] = [Self::FINEST, Self(30), Self::HOUR, Self(6 * 60), Self::DAY];

    pub(crate) const fn nanos(self) -> i64 {
        self.0 as i64 * 60_000_000_000
    }

    /// Returns the number of the cell of a timestamp. Instants have the even numbers.
    #[inline]
    pub(crate) fn slot_of(self, timestamp: i64) -> i32 {
        timestamp.div_euclid(self.nanos()) as i32 * 2 + i32::from(timestamp.rem_euclid(self.nanos()) != 0)
    }

    pub(crate) fn times_of(self, slot: i32) -> Times {
        let instant = i128::from(slot >> 1) * i128::from(self.nanos());
        let ends = if slot % 2 == 0 { [instant; 2] } else { [instant + 1, instant + i128::from(self.nanos()) - 1] };
        ends.map(|end| end.clamp(i64::MIN.into(), i64::MAX.into()) as i64).into()
    }
}

/// The detail that a table has.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Detail {
    pub(crate) kind: Kind,
    pub(crate) resolution: Resolution,
    /// Labels that were removed from the streams.
    pub(crate) omitted: NameSet,
}

/// All that a table knows of a line, besides its stream, time and size.
#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub(crate) struct Class {
    /// The level that the line has for a tenant that detects levels.
    pub(crate) detected_level: Arc<str>,
    /// The value of the metadata [`Class::LEVEL`].
    pub(crate) level: Option<Arc<str>>,
    /// `detected_group`, the shape with its cause, where it is known.
    pub(crate) shape: Option<Arc<str>>,
    /// True for a repeat of another entry. Counts leave it out, whereas volumes do not.
    pub(crate) is_duplicate: bool,
}

impl Class {
    /// The one name of metadata whose values are kept. Grafana's chart of the volume groups by it.
    pub(crate) const LEVEL: &str = "level";

    pub(crate) fn text_bytes(&self) -> usize {
        self.texts().into_iter().flatten().map(str::len).sum()
    }

    pub(super) fn texts(&self) -> [Option<&str>; 3] {
        [Some(&self.detected_level), self.level.as_deref(), self.shape.as_deref()]
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub(crate) struct Row {
    pub(crate) stream: Labels,
    pub(crate) class: Class,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Cell {
    /// See [`Resolution::slot_of`].
    pub(crate) slot: i32,
    pub(crate) lines: u64,
    /// Bytes of the lines. Like the next, it is not stored in a table of errors.
    pub(crate) bytes: u64,
    /// Bytes of the names and values of structured metadata.
    pub(crate) metadata_bytes: u64,
    /// The times of the first and the last line. They are stored only for rows with a shape.
    pub(crate) times: Times,
}

impl Cell {
    /// Returns the cell of one line at the finest resolution.
    #[inline]
    pub(crate) fn of_line(timestamp: i64, bytes: u64, metadata_bytes: u64) -> Self {
        let slot = Resolution::FINEST.slot_of(timestamp);
        Self { slot, lines: 1, bytes, metadata_bytes, times: (timestamp, timestamp) }
    }

    #[inline]
    fn merge(&mut self, other: &Self) {
        self.lines = self.lines.saturating_add(other.lines);
        self.bytes = self.bytes.saturating_add(other.bytes);
        self.metadata_bytes = self.metadata_bytes.saturating_add(other.metadata_bytes);
        self.times = (self.times.0.min(other.times.0), self.times.1.max(other.times.1));
    }
}

/// The cells of a row that have lines, in the order of time. Short-lived streams have one.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Cells(pub(super) SmallVec<Cell, 1>);

impl Cells {
    pub(crate) fn as_slice(&self) -> &[Cell] {
        &self.0
    }

    #[inline]
    pub(crate) fn add(&mut self, cell: Cell) {
        let index = match self.0.last() {
            Some(last) if last.slot == cell.slot => Ok(self.0.len() - 1),
            Some(last) if last.slot > cell.slot => self.0.binary_search_by_key(&cell.slot, |known| known.slot),
            _ => Err(self.0.len()),
        };
        match index {
            Ok(index) => self.0[index].merge(&cell),
            Err(index) => self.0.insert(index, cell),
        }
    }

    /// Adds cells of the resolution `from` to those of the resolution `to`, which is not finer.
    pub(super) fn add_coarsened(&mut self, other: &Self, from: Resolution, to: Resolution) {
        for cell in &other.0 {
            self.add(Cell { slot: to.slot_of(from.times_of(cell.slot).0), ..*cell });
        }
    }
}

pub(crate) struct Table {
    pub(super) detail: Detail,
    pub(super) content: Rows,
}

impl Table {
    pub(super) fn new(kind: Kind) -> Self {
        let resolution = if kind == Kind::Streams { Resolution::HOUR } else { Resolution::FINEST };
        Self { detail: Detail { kind, resolution, omitted: NameSet::default() }, content: Rows::default() }
    }

    pub(super) fn of_decoded(detail: Detail, decoded: DecodedTable) -> Self {
        let mut table = Self { detail, content: Rows::default() };
        let streams = (0..decoded.streams.len()).map(|number| decoded.streams.labels(number)).collect::<Vec<_>>();
        table.add_own(&streams, decoded.rows);
        table
    }

    /// Adds rows that have all detail. Labels are omitted first, so that the rows which they would
    /// tell apart are never built.
    pub(super) fn add(&mut self, counted: &Rows) {
        let mut streams = ReducedStreams::new(&counted.streams, &self.detail.omitted);
        if self.omit_labels(&streams.distinct) {
            streams = ReducedStreams::new(&counted.streams, &self.detail.omitted);
        }
        self.add_reduced(&counted.rows, &streams, Resolution::FINEST);
    }

    /// Adds rows without the detail that this table lacks.
    pub(super) fn add_reduced(&mut self, rows: &[NumberedRow], streams: &ReducedStreams, from: Resolution) {
        self.content.reserve(streams.distinct.len());
        let numbers: Vec<u32> = streams.distinct.iter().map(|stream| self.content.add_stream(stream)).collect();

        for NumberedRow { stream, class, cells } in rows {
            let stream = numbers[streams.indexes[*stream as usize] as usize];
            let shape = class.shape.clone().filter(|_| self.detail.kind == Kind::Errors);
            let known = self.content.add_row(stream, Class { shape, ..class.clone() });
            known.add_coarsened(cells, from, self.detail.resolution);
        }
    }

    /// Adds those rows that have cells, all in the detail of this table.
    fn add_own(&mut self, streams: &[Labels], rows: Vec<NumberedRow>) {
        self.content.reserve(streams.len());
        for NumberedRow { stream, class, cells } in rows.into_iter().filter(|row| !row.cells.0.is_empty()) {
            let stream = self.content.add_stream(&streams[stream as usize]);
            let known = self.content.add_row(stream, class);
            for cell in cells.0 {
                known.add(cell);
            }
        }
    }

    /// Changes each row. Those that become equal are merged, and those without cells are removed.
    pub(super) fn change_rows(&mut self, mut change: impl FnMut(&mut NumberedRow)) {
        let (streams, mut rows) = std::mem::take(&mut self.content).into_parts();
        for row in &mut rows {
            change(row);
        }
        self.add_own(&streams, rows);
    }

    /// Removes the cells that touch some times, and the texts that only they had.
    pub(super) fn forget(&mut self, times: &Spans) {
        let resolution = self.detail.resolution;
        if !times.is_empty() {
            self.change_rows(|row| row.cells.0.retain(|cell| !times.overlaps(resolution.times_of(cell.slot))));
        }
    }
}
