//! Work on all lines of one stored block, outside of queries and merges.

use tailwater_model::{Labels, LogId};
use tokio::runtime::Handle;

use super::{BlockOptions, BlockWriter, BuiltBlock, Entry, LogEntries, SequentialReader};
use crate::Error;
use crate::entries::{EntryPosition, Run};
use crate::objects::Objects;

/// The time and origin of a line. Older lines sort first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct LineId {
    pub(crate) timestamp: i64,
    pub(crate) log: LogId,
    pub(crate) position: EntryPosition,
}

impl LogEntries {
    /// Returns the IDs of all entries in their order.
    pub(crate) fn ids(&self) -> impl Iterator<Item = LineId> {
        let Self { log, entries } = self;
        let lines = entries.runs.iter().flat_map(|run| entries.entries(run).iter().zip(entries.positions(run)));
        lines.map(|(span, position)| LineId { timestamp: span.timestamp, log: *log, position })
    }
}

/// The treatment of a page or row group that is damaged.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum OnDamage {
    Fail,
    /// Its lines are left out, as in a query.
    Skip,
}

/// The pages or row groups of a block. Each is fetched when it is needed, which blocks the thread.
pub(crate) struct Units {
    reader: SequentialReader,
    runtime: Handle,
}

impl Units {
    /// Returns true if the entries of some stream pass a test of their labels and times.
    pub(crate) fn has_run(&self, mut test: impl FnMut(&Run) -> bool) -> Result<bool, Error> {
        let mut has_run = false;
        self.runtime.block_on(self.reader.visit_runs(|run| has_run = has_run || test(run)))?;
        Ok(has_run)
    }

    /// Calls `visit` with the entries of each unit.
    pub(crate) fn visit(mut self, on_damage: OnDamage, mut visit: impl FnMut(&LogEntries)) -> Result<(), Error> {
        for unit in 0..self.reader.units() {
            match self.runtime.block_on(self.reader.unit(unit)) {
                Err(Error::Corrupt { .. }) if on_damage == OnDamage::Skip => {}
                read => read?.iter().for_each(&mut visit),
            }
        }
        Ok(())
    }
}

/// Opens a block, and runs `work` on a thread that may block.
///
/// # Errors
/// The block cannot be read, or `work` fails.
pub(crate) async fn read_units<T: Send + 'static>(
    objects: &Objects,
    path: &str,
    work: impl FnOnce(Units) -> Result<T, Error> + Send + 'static,
) -> Result<T, Error> {
    let reader = Box::pin(SequentialReader::open(objects, path)).await?;
    let units = Units { reader, runtime: Handle::current() };
    match tokio::task::spawn_blocking(move || work(units)).await {
        Ok(result) => result,
        Err(error) => Err(Error::Io { what: format!("decoding {path}"), source: std::io::Error::other(error) }),
    }
}

/// Encodes some lines of a block as a new one of the same version, which may be empty.
///
/// # Errors
/// The block cannot be read.
pub(crate) async fn copy_lines(
    objects: &Objects,
    path: &str,
    on_damage: OnDamage,
    keeps: impl Fn(LineId) -> bool + Send + 'static,
) -> Result<BuiltBlock, Error> {
    read_units(objects, path, move |units| {
        let version = units.reader.footer.version();
        let mut writer = BlockWriter::new(BlockOptions { version, ..BlockOptions::default() });
        let mut stream = None;
        units.visit(on_damage, |unit| write_kept(unit, &keeps, &mut writer, &mut stream))?;
        writer.finish()
    })
    .await
}

/// `stream` is the one that the writer has begun last.
fn write_kept(
    unit: &LogEntries,
    keeps: &dyn Fn(LineId) -> bool,
    writer: &mut BlockWriter,
    stream: &mut Option<(Labels, LogId)>,
) {
    let kept: Vec<bool> = unit.ids().map(keeps).collect();
    let Some(entries) = unit.entries.keep(&kept) else { return };
    for run in &entries.runs {
        let next = Some((run.stream.labels.clone(), unit.log));
        if *stream != next {
            writer.stream(&run.stream.labels, unit.log);
            *stream = next;
        }
        for (span, position) in entries.entries(run).iter().zip(entries.positions(run)) {
            let metadata = entries.metadata(span);
            writer.entry(&Entry { timestamp: span.timestamp, line: entries.line(span), metadata: &metadata, position });
        }
    }
}
