//! Inspection of stored blocks: verification of every byte, and export of lines. Blocks are read in
//! pieces, without cache and without changes, so inspection is safe beside a running server.

use std::ops::ControlFlow;
use std::sync::Arc;

use futures_util::future::BoxFuture;
use tailwater_logql::LogQuery;
use tailwater_model::{LabelSet, Timestamp};

use crate::block::{BlockFooter, Footer, GroupInfo, Index, PageInfo, SequentialReader, decode_grams};
use crate::catalog::BlockMeta;
use crate::catalog::names::BlockName;
use crate::entries::Entries;
use crate::objects::Objects;
use crate::scan::Evaluator;
use crate::{Error, ErrorKind};

/// Result of [`check`].
#[derive(Debug, Default)]
pub struct BlockReport {
    /// Number of bytes that were verified.
    pub bytes: u64,
    /// Number of entries that were decoded.
    pub lines: u64,
    /// Damage, and differences from the manifest. Empty for an intact block.
    pub problems: Vec<Error>,
}

/// Line of a block that matches a query.
#[derive(Debug)]
pub struct BlockLine<'a> {
    /// Timestamp set by the sender.
    pub timestamp: Timestamp,
    /// Line after the pipeline of the query.
    pub text: &'a [u8],
    /// Labels of the stream and structured metadata.
    pub labels: LabelSet,
}

/// Parses a log query for [`lines`].
///
/// # Errors
/// The query is invalid.
pub fn parse(query: &str) -> Result<Arc<LogQuery>, tailwater_logql::Error> {
    LogQuery::parse(query).map(Arc::new)
}

/// Verifies every byte of a block, and compares it with its manifest.
///
/// # Errors
/// The object store is unavailable. Damage is reported in [`BlockReport::problems`].
pub fn check<'a>(objects: &'a Objects, path: String, meta: &'a BlockMeta) -> BoxFuture<'a, Result<BlockReport, Error>> {
    Box::pin(async move {
        let mut checked = BlockReport::default();
        let mut reader = match SequentialReader::open(objects, &path).await {
            Ok(reader) => reader,
            Err(error) => return checked.with_problem(error),
        };

        let layout = Layout::of(&reader.footer);
        let same = [
            ("bytes", reader.len, meta.bytes),
            ("lines", layout.units.iter().map(|unit| unit.lines).sum(), meta.lines),
            ("bytes of lines", layout.units.iter().map(|unit| unit.bytes).sum(), meta.raw_bytes),
            ("streams", layout.streams, meta.streams),
        ];
        for (what, found, expected) in same.into_iter().filter(|(_, found, expected)| found != expected) {
            let reason = format!("it has {found} {what}, and its manifest says {expected}");
            checked.problems.push(Error::corrupt(path.as_str(), reason));
        }
        if layout.units.iter().any(|unit| unit.min < meta.min || unit.max > meta.max) {
            checked
                .problems
                .push(Error::corrupt(path.as_str(), "it has pages outside the time that its manifest says"));
        }

        // The rest is the footer, and what is verified below or together with the units.
        checked.bytes += reader.len.saturating_sub(layout.units_end);
        if let Some(footer) = reader.footer.pages() {
            check_filters(&reader, footer, &mut checked).await?;
        }
        for (number, unit) in (0..).zip(&layout.units) {
            match reader.verify(number).await {
                Ok(bytes) => {
                    checked.bytes += bytes;
                    checked.lines += unit.lines;
                }
                Err(error) if error.kind() == ErrorKind::NotFound => return checked.with_problem(error),
                Err(error) => checked.add_problem(error)?,
            }
        }
        Ok(checked)
    })
}

/// Returns the entry of a manifest for a block. Its level is not stored, and is given as 0.
///
/// # Errors
/// The footer cannot be read, or contradicts the name.
pub(crate) async fn describe(objects: &Objects, path: &str, name: &BlockName) -> Result<BlockMeta, Error> {
    let reader = SequentialReader::open(objects, path).await?;
    let Layout { units, streams, .. } = Layout::of(&reader.footer);
    let BlockName { id, day, min, max, .. } = *name;
    let is_in_day = min <= max && day.range().contains(&min) && day.range().contains(&max);
    if !is_in_day || units.iter().any(|unit| unit.min < min || unit.max > max) {
        return Err(Error::corrupt(path, "it has lines outside the time that its name says"));
    }

    let lines = units.iter().map(|unit| unit.lines).sum();
    let raw_bytes = units.iter().map(|unit| unit.bytes).sum();
    let created = name.created().nanos();
    Ok(BlockMeta {
        id,
        day,
        min,
        max,
        lines,
        raw_bytes,
        bytes: reader.len,
        streams,
        level: 0,
        created,
        logs: reader.logs(),
    })
}

/// Content of a block according to its footer.
struct Layout {
    units: Vec<UnitSize>,
    streams: u64,
    /// Offset after the last page, or after the parts of the last row group.
    units_end: u64,
}

/// Size of a page or row group.
struct UnitSize {
    lines: u64,
    bytes: u64,
    min: i64,
    max: i64,
}

impl Layout {
    fn of(footer: &BlockFooter) -> Self {
        match footer {
            BlockFooter::Pages(footer) => {
                let size =
                    |of: &PageInfo| UnitSize { lines: of.lines.into(), bytes: of.bytes, min: of.min, max: of.max };
                Self {
                    units: footer.pages.iter().map(size).collect(),
                    streams: footer.streams.len() as u64,
                    units_end: footer.grams().start,
                }
            }
            BlockFooter::Stripes(footer) => {
                let size =
                    |of: &GroupInfo| UnitSize { lines: of.rows.into(), bytes: of.bytes, min: of.min, max: of.max };
                let units_end = footer.stripes.last().map_or(0, |last| last.parts.end);
                Self { units: footer.groups.iter().map(size).collect(), streams: footer.streams.into(), units_end }
            }
        }
    }
}

/// Verifies the grams and the index of a block of version 1.
async fn check_filters(reader: &SequentialReader, footer: &Footer, checked: &mut BlockReport) -> Result<(), Error> {
    if let Err(error) = reader.read(footer.grams()).await.and_then(|bytes| decode_grams(&bytes, &footer.pages)) {
        checked.add_problem(error)?;
    }
    if footer.index.range.is_empty() {
        return Ok(());
    }

    let opened = reader.read(footer.index.range.clone()).await.and_then(|section| Index::open(&section, footer));
    // An index of another version is intact, and queries do without it.
    match opened.err().filter(|error| !error.is_unknown_format()) {
        Some(error) => checked.add_problem(error),
        None => Ok(()),
    }
}

/// Calls `f` for each line of a block that matches the query, until `f` breaks. The lines of a
/// stream and log are ordered by time within each page or row group.
///
/// # Errors
/// The block cannot be read, or it is corrupt ([`Error::Corrupt`]).
pub async fn lines(
    objects: &Objects,
    path: &str,
    query: &Arc<LogQuery>,
    mut f: impl FnMut(BlockLine<'_>) -> ControlFlow<()>,
) -> Result<(), Error> {
    let mut reader = SequentialReader::open(objects, path).await?;
    let mut evaluator = Evaluator::without_view(Arc::clone(query), false);
    for unit in 0..reader.units() {
        let page = reader.footer.pages().and_then(|footer| footer.run(unit));
        if page.is_some_and(|run| !evaluator.selects(&run)) {
            continue;
        }
        for of_log in reader.unit(unit).await? {
            if visit_lines(&of_log.entries, &mut evaluator, &mut f).is_break() {
                return Ok(());
            }
        }
    }
    Ok(())
}

fn visit_lines(
    entries: &Entries,
    evaluator: &mut Evaluator,
    f: &mut impl FnMut(BlockLine<'_>) -> ControlFlow<()>,
) -> ControlFlow<()> {
    for run in &entries.runs {
        if !evaluator.selects(run) {
            continue;
        }
        for entry in entries.entries(run) {
            let Some(hit) = evaluator.run(run, entries, entry) else { continue };
            f(BlockLine { timestamp: Timestamp(entry.timestamp), text: hit.line, labels: hit.labels })?;
        }
    }
    ControlFlow::Continue(())
}

impl BlockReport {
    /// Records damage of the block. Returns other errors, such as an unavailable object store.
    fn add_problem(&mut self, error: Error) -> Result<(), Error> {
        match error.kind() {
            ErrorKind::Corrupt | ErrorKind::NotFound => {
                // All groups of a stripe fail for the same reason if its table of streams is
                // damaged.
                if self.problems.last().is_none_or(|last| last.to_string() != error.to_string()) {
                    self.problems.push(error);
                }
                Ok(())
            }
            _ => Err(error),
        }
    }

    fn with_problem(mut self, error: Error) -> Result<Self, Error> {
        self.add_problem(error)?;
        Ok(self)
    }
}
