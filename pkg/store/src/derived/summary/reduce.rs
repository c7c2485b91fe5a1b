//! The bounds of tables, and the detail that they give up to keep them.

use std::cmp::Reverse;

use hashbrown::{HashMap, HashSet};
use tailwater_model::{Labels, SERVICE_LABEL};

use super::table::{Cells, Kind, Resolution, Table};

/// Most services of a table. Their label is omitted last, because the page and Grafana's Drilldown
/// group by it.
const MAX_SERVICES: usize = 4096;

/// Number of streams beyond which a label must not divide those of a table. Tests use few.
const MAX_SERVICE_STREAMS: usize = if cfg!(test) { 6 } else { 512 };
const MAX_ERROR_STREAMS: usize = if cfg!(test) { 5 } else { 64 };

/// Number of labels that are tried for such a table. The others are omitted.
const MAX_TRIED_LABELS: usize = 64;

/// Bounds of a table in memory. One with more rows or text is given up.
pub(super) const MAX_CELLS: usize = 1 << 20;
const MAX_ROWS: usize = MAX_CELLS / 2;
const MAX_TEXT_BYTES: usize = 64 << 20;

/// Most bytes of shapes in a table, with [`SHAPE_OVERHEAD`] for each.
const MAX_SHAPE_BYTES: usize = 4 << 20;
const SHAPE_OVERHEAD: usize = 32;

/// A final table may have this many bytes of shapes, or else that many for each line of its day.
const MIN_SHAPE_BYTES: usize = if cfg!(test) { 2048 } else { 512 << 10 };
const SHAPE_BYTES_PER_LINE: usize = 2;

/// Fewest lines of its day for each cell of a final table. Cells of errors are larger.
const LINES_PER_CELL: usize = 12;
const LINES_PER_ERROR_CELL: usize = 64;

/// Number of cells that cost too little to save any. Tests use few.
const FEW_CELLS: usize = if cfg!(test) { 64 } else { 4096 };

/// Factor by which a coarser copy of a table must be smaller to be stored too.
const MIN_ROLL_UP_FACTOR: usize = 4;

impl Table {
    /// Returns false if the table must be given up.
    pub(super) fn fit_into_memory(&mut self) -> bool {
        match self.detail.kind {
            Kind::Streams => {}
            Kind::Services => self.omit_labels(MAX_SERVICE_STREAMS),
            Kind::Errors => self.omit_labels(MAX_ERROR_STREAMS),
        }
        self.limit_shapes(MAX_SHAPE_BYTES);
        self.limit_cells(MAX_CELLS);

        let labels = self.streams().into_iter().map(Labels::heap_bytes);
        let text_bytes: usize = labels.chain(self.rows.keys().map(|row| row.class.text_bytes())).sum();
        self.rows.len() <= MAX_ROWS && text_bytes <= MAX_TEXT_BYTES
    }

    /// Makes the table small beside the blocks of its day.
    pub(super) fn fit_into_store(&mut self) {
        let lines = self.lines() as usize;
        let lines_per_cell = if self.detail.kind == Kind::Errors { LINES_PER_ERROR_CELL } else { LINES_PER_CELL };

        self.limit_shapes(lines.saturating_mul(SHAPE_BYTES_PER_LINE).max(MIN_SHAPE_BYTES));
        self.limit_cells((lines / lines_per_cell).max(FEW_CELLS));
    }

    /// Changes to the resolution that queries over many days need. Returns true if that spares them
    /// enough to store both.
    pub(super) fn roll_up(&mut self) -> bool {
        let before = self.cell_count();
        let wanted = if self.detail.kind == Kind::Services { Resolution::HOUR } else { Resolution::DAY };
        self.coarsen(wanted.max(self.detail.resolution));
        before > FEW_CELLS && self.cell_count() * MIN_ROLL_UP_FACTOR <= before
    }

    pub(super) fn lines(&self) -> u64 {
        self.rows.values().flat_map(Cells::as_slice).map(|cell| cell.lines).fold(0, u64::saturating_add)
    }

    fn cell_count(&self) -> usize {
        self.rows.values().map(|cells| cells.0.len()).sum()
    }

    fn streams(&self) -> HashSet<&Labels> {
        self.rows.keys().map(|row| &row.stream).collect()
    }

    fn limit_cells(&mut self, max_cells: usize) {
        for resolution in Resolution::ALL {
            if resolution > self.detail.resolution && self.cell_count() > max_cells {
                self.coarsen(resolution);
            }
        }
    }

    fn coarsen(&mut self, resolution: Resolution) {
        for cells in self.rows.values_mut() {
            let fine = std::mem::take(cells);
            cells.add_coarsened(&fine, self.detail.resolution, resolution);
        }
        self.detail.resolution = resolution;
    }

    fn omit_labels(&mut self, max_streams: usize) {
        let streams = Vec::from_iter(self.streams());
        let names = if streams.len() > max_streams { labels_to_omit(&streams, max_streams) } else { Vec::new() };
        if names.is_empty() {
            return;
        }

        for name in &names {
            self.detail.omitted.insert(name);
        }
        let rows = std::mem::take(&mut self.rows);
        self.add_from(&rows, self.detail.resolution);
    }

    /// Forgets the shapes of the streams that have most, so that those of the others stay complete.
    fn limit_shapes(&mut self, max_bytes: usize) {
        let mut sizes: HashMap<Labels, usize> = HashMap::new();
        for row in self.rows.keys() {
            if let Some(shape) = &row.class.shape {
                *sizes.entry(row.stream.clone()).or_default() += shape.len() + SHAPE_OVERHEAD;
            }
        }

        let mut bytes: usize = sizes.values().sum();
        let mut sizes = Vec::from_iter(sizes);
        sizes.sort_unstable_by_key(|(_, size)| *size);
        let mut shapeless = HashSet::new();
        while bytes > max_bytes
            && let Some((stream, size)) = sizes.pop()
        {
            bytes -= size;
            shapeless.insert(stream);
        }

        let resolution = self.detail.resolution;
        let rows: Vec<_> = self.rows.extract_if(|row, _| shapeless.contains(&row.stream)).collect();
        for (mut row, cells) in rows {
            row.class.shape = None;
            self.rows.entry(row).or_default().add_coarsened(&cells, resolution, resolution);
        }
    }
}

/// Returns the labels without which few distinct streams are left. Labels with few values are kept
/// first, and so are all that follow from the kept ones.
fn labels_to_omit(streams: &[&Labels], max_streams: usize) -> Vec<String> {
    let mut values: HashMap<&str, HashSet<&str>> = HashMap::new();
    for (name, value) in streams.iter().flat_map(|stream| stream.iter()) {
        values.entry(name).or_default().insert(value);
    }
    let mut names: Vec<&str> = values.keys().copied().collect();
    names.sort_unstable_by_key(|name| (Reverse(*name == SERVICE_LABEL), values[name].len(), *name));
    let mut omitted = names.split_off(names.len().min(MAX_TRIED_LABELS));

    // Streams have the same group as long as the kept labels do not tell them apart.
    let mut groups = vec![0; streams.len()];
    let mut allowed = max_streams;
    for name in names {
        let mut numbers = HashMap::new();
        let mut divided = Vec::with_capacity(streams.len());
        for (stream, group) in streams.iter().zip(&groups) {
            let next = numbers.len();
            divided.push(*numbers.entry((*group, stream.get(name))).or_insert(next));
        }

        if numbers.len() <= if name == SERVICE_LABEL { MAX_SERVICES } else { allowed } {
            allowed = allowed.max(numbers.len());
            groups = divided;
        } else {
            omitted.push(name);
        }
    }
    omitted.into_iter().map(str::to_owned).collect()
}
