//! Changes of the summary of a day: new lines, lines that are gone, and merged blocks.
//!
//! Its object is stored before the head names it, and deleted after that has ceased to. Only the
//! times that have changed are counted again.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use tailwater_model::LogId;
use tailwater_visibility::View;
use tokio::runtime::Handle;
use ulid::Ulid;

use super::CompactionWorker;
use crate::Error;
use crate::block_reader::BlockReader;
use crate::catalog::BlockMeta;
use crate::deletes::Deletion;
use crate::derived::summary::{Outline, Resolution, Sources, Summary};
use crate::derived::{Head, TenantDay};
use crate::scan::{Summarizer, SummaryFailure, touched_times};
use crate::spans::{Spans, Times};

/// Number of lines from which no more are counted in one step. Tests use few.
pub(super) const STEP_LINES: u64 = if cfg!(test) { 300 } else { 8_000_000 };

/// A summary is written whole. That of a day that goes on waits until it lacks a line for so many
/// of its bytes, or that many lines.
const BYTES_PER_WAITING_LINE: u64 = if cfg!(test) { 256 } else { 4 };
const MAX_WAITING_LINES: u64 = 250_000;

/// Usual time from the timestamp of a line to its acceptance.
const SENDING_TIME: Duration = Duration::from_secs(30);

/// Longest wait for lines that are not in blocks yet.
const MAX_FLUSH_WAIT: Duration = Duration::from_secs(3600);

/// Size of the cache for footers and tables of streams during a step, in bytes.
const CACHE_BYTES: usize = 16 << 20;

/// A summary as it is, and as it should be.
#[derive(Clone)]
pub(super) struct SummaryWork {
    day: TenantDay,
    stored: Option<Outline>,
    blocks: Vec<Arc<BlockMeta>>,
    deletions: Arc<[Deletion]>,
    detect_level: bool,
    sources: Sources,
    /// The times that should be counted.
    wanted: Times,
    is_over: bool,
}

impl SummaryWork {
    /// Returns the blocks that the summary still tells of, although they are gone.
    pub(super) fn gone_blocks(&self) -> impl Iterator<Item = &Ulid> {
        let counted = self.stored.iter().flat_map(|outline| outline.sources.blocks.keys());
        counted.filter(|id| !self.sources.blocks.contains_key(id))
    }

    /// Estimates the lines that are left to count.
    pub(super) fn waiting_lines(&self) -> u64 {
        let valid = self.stored.as_ref().map(|outline| outline.valid_times(&self.sources)).unwrap_or_default();
        let wanted = Spans::of(self.wanted);
        let uncounted = wanted.without(&valid);

        let lines = self.blocks.iter().map(|block| {
            let is_known = self.stored.as_ref().is_some_and(|outline| outline.has_block(block.id));
            if is_known { &uncounted } else { &wanted }.share_of((block.min, block.max), block.lines)
        });
        lines.fold(0, u64::saturating_add)
    }

    pub(super) fn is_due(&self) -> bool {
        match &self.stored {
            Some(outline) if self.is_over => !outline.is_final || self.waiting_lines() > 0,
            Some(outline) => self.waiting_lines() > (outline.bytes() / BYTES_PER_WAITING_LINE).min(MAX_WAITING_LINES),
            None => self.waiting_lines() > 0,
        }
    }

    /// Returns the first time at which blocks may have lines that are too young to be counted.
    pub(super) fn deferred_from(&self) -> Option<i64> {
        self.sources.occupied().without(&Spans::of(self.wanted)).iter().next().map(|(first, _)| first)
    }

    /// Returns the new summary, and the number of lines that were counted. Blocks the thread.
    fn run(&self, summarizer: &Summarizer, content: &[u8], max_lines: u64) -> Result<(Summary, u64), SummaryFailure> {
        let mut summary = Summary::default();
        // One that cannot be decoded is counted anew.
        if let Some(outline) = &self.stored
            && let Ok(stored) = Summary::decode(outline, content, &outline.path(&self.day))
        {
            let Summarizer { log, view, units, cancel, .. } = summarizer;
            let new = self.blocks.iter().zip(units).filter(|(block, _)| !outline.has_block(block.id));
            let valid = outline.valid_times(&self.sources);
            let touched = touched_times(*log, view, new.map(|(_, unit)| unit.clone()), &valid, cancel);

            summary = stored;
            summary.forget(&outline.counted.without(&valid).union(&touched));
        }

        let lines = summarizer.extend(&mut summary, self.wanted, max_lines)?;
        Ok((summary, lines))
    }
}

impl CompactionWorker {
    /// Returns the last time that summaries count. Earlier lines seldom reach blocks any more, and
    /// each that does makes a summary count its hour again.
    pub(super) fn summary_horizon(&self) -> i64 {
        let now = self.clock.now();
        let flushed = (self.flushed_until)().clamp(now.saturating_sub(MAX_FLUSH_WAIT), now);
        let settled = flushed.saturating_sub(SENDING_TIME).nanos();
        settled.saturating_sub(settled.rem_euclid(Resolution::FINEST.nanos()) + 1)
    }

    pub(super) async fn plan_summary(
        &self,
        day: &TenantDay,
        head: &Head,
        blocks: &[Arc<BlockMeta>],
        is_over: bool,
    ) -> Result<SummaryWork, Error> {
        let deletions = self.deletes.filter(&day.tenant).await?;
        let detect_level = self.deletes.detects_levels(&day.tenant);
        let (first, last) = day.times();

        Ok(SummaryWork {
            day: day.clone(),
            stored: head.summary.clone(),
            blocks: blocks.to_vec(),
            sources: Sources::new(day, blocks.iter().map(Arc::as_ref), &deletions, detect_level),
            deletions,
            detect_level,
            wanted: (first, if is_over { last } else { last.min(self.summary_horizon()) }),
            is_over,
        })
    }

    /// Removes what no longer holds from a summary, and counts up to about `max_lines` more.
    /// Nothing is changed if another has changed the summary meanwhile, or if a block turns out to
    /// be damaged.
    pub(super) async fn summarize(&self, work: &SummaryWork, max_lines: u64) -> Result<(), Error> {
        let mut content = Bytes::new();
        if let Some(outline) = &work.stored {
            content = self.catalog.objects().get(&outline.path(&work.day)).await?.unzip().0.unwrap_or_default();
        }

        let summarizer = Summarizer {
            deletions: Arc::clone(&work.deletions),
            detect_level: work.detect_level,
            ..self.summarizer(&work.day, &work.blocks)
        };
        let job = work.clone();
        let step = self.indexer.step(0, move || {
            let (summary, lines) = job.run(&summarizer, &content, max_lines)?;
            let is_final = job.is_over && summary.counted().contains(job.wanted);
            Ok((summary.encode(job.sources, is_final)?, lines))
        });

        match step.await {
            Ok(((outline, content), lines)) => {
                self.metrics.derived.summarized_lines.inc_by(lines);
                self.replace_summary(work, outline, content).await
            }
            Err(SummaryFailure::Damaged(index, warning)) => {
                self.mark_damaged_if_listed(&work.day, &work.blocks[index], &Error::corrupt("a block", warning)).await
            }
            Err(SummaryFailure::Other(error)) => Err(error),
        }
    }

    async fn replace_summary(&self, work: &SummaryWork, outline: Outline, content: Vec<u8>) -> Result<(), Error> {
        let objects = self.catalog.objects();
        if !self.ensure_room(outline.bytes()) {
            return Ok(());
        }

        objects.put(&outline.path(&work.day), vec![content.into()]).await?;
        let head = Head::update(objects, &work.day, |head| {
            if head.summary == work.stored {
                head.summary = Some(outline.clone());
            }
        });

        let used = head.await?.summary.map(|outline| outline.id);
        for unused in work.stored.iter().chain([&outline]).filter(|outline| Some(outline.id) != used) {
            objects.delete(&unused.path(&work.day)).await?;
        }
        Ok(())
    }

    /// Makes a summary hold for blocks that have exactly the entries of the `inputs`, which spares
    /// counting those once per merge.
    pub(super) async fn inherit_summary(
        &self,
        day: &TenantDay,
        inputs: &[Arc<BlockMeta>],
        outputs: &[BlockMeta],
    ) -> Result<(), Error> {
        let objects = self.catalog.objects();
        let Some(known) = Head::read(objects, day).await?.summary else { return Ok(()) };
        let new: Vec<_> = inputs.iter().filter(|block| !known.has_block(block.id)).cloned().collect();
        if new.len() == inputs.len() {
            return Ok(());
        }

        let Summarizer { log, view, units, cancel, .. } = self.summarizer(day, &new);
        let counted = known.counted.clone();
        let search =
            tokio::task::spawn_blocking(move || touched_times(log, &view, units.into_iter(), &counted, &cancel));
        let Ok(touched) = search.await else { return Ok(()) };

        let times: HashMap<Ulid, Times> = inputs.iter().map(|block| (block.id, (block.min, block.max))).collect();
        let ids: Vec<Ulid> = times.keys().copied().collect();
        let update = Head::update(objects, day, |head| {
            let outline = head.summary.as_mut().filter(|outline| ids.iter().any(|id| outline.has_block(*id)));
            let Some(outline) = outline else { return };

            // A pass may have counted other blocks and times since the search.
            let uncounted = times.iter().filter(|(id, _)| !outline.has_block(**id)).map(|(_, times)| *times);
            let changed = if *outline == known { touched.clone() } else { uncounted.collect() };
            outline.pass_on(&ids, outputs, &changed);
        });
        update.await.map(drop)
    }

    fn summarizer(&self, day: &TenantDay, blocks: &[Arc<BlockMeta>]) -> Summarizer {
        let reader = BlockReader::new(Arc::clone(&self.catalog), None, CACHE_BYTES, Handle::current());
        // Counts do not depend on the log whose positions a scan keeps.
        let log = LogId::from_u128(0);

        Summarizer {
            log,
            view: View::unrestricted(day.tenant.clone()),
            units: blocks.iter().map(|block| reader.whole_block(&day.tenant, block, log)).collect(),
            deletions: Arc::default(),
            detect_level: false,
            cancel: Arc::clone(&self.stop).into(),
        }
    }
}
