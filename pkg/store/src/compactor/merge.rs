//! Rewrite of blocks of version 1 as blocks of version 1, by an exact merge of their pages.
//!
//! Invariants:
//! * Retained entries are unchanged: line, metadata, timestamp, position and log. Omitted entries
//!   are counted.
//! * The output is sorted like the input: by stream labels, log, then (timestamp, sequence number,
//!   index). Entries with the same position in the same log are written once.
//! * Memory: one [`SequentialReader`] and one page per input, and the compressed output of one
//!   block, which ends at [`RewriteOptions::block_bytes`].
//!
//! The functions block the thread.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BinaryHeap};
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use tailwater_model::{Labels, LogId, Seq};
use tokio::runtime::Handle;

use super::rewrite::{Dropped, RewriteFilter, RewriteOptions};
use crate::Error;
use crate::block::{BlockWriter, BuiltBlock, Entry, Footer, SequentialReader};
use crate::deletes::DeletedLines;
use crate::entries::{Entries, EntryPosition};

/// Number of entries between checks for cancellation.
const ENTRIES_PER_CANCEL_CHECK: u32 = 8192;

/// Index of an input and a range of its pages, with entries of one stream and log.
type InputPages = (usize, Range<u32>);

/// Rewrite in progress.
pub(super) struct PageMerge {
    inputs: Vec<SequentialReader>,
    filter: RewriteFilter,
    options: RewriteOptions,
    cancel: Arc<AtomicBool>,
    /// Streams and logs that are not started, last one first.
    pending: Vec<(Labels, LogId, Vec<InputPages>)>,
    merge: Option<StreamMerge>,
    runtime: Handle,
    pub(super) dropped: Dropped,
    unchecked_entries: u32,
    /// Index of the input that is damaged.
    pub(super) unreadable: Option<usize>,
}

/// Merge of the entries of one stream and log from several inputs.
struct StreamMerge {
    labels: Labels,
    log: LogId,
    sources: Vec<MergeInput>,
    /// Next entry of each source that has one.
    next: BinaryHeap<Reverse<(SortKey, usize)>>,
    /// Last entry written.
    last: Option<SortKey>,
}

/// Sort key within a stream and log: timestamp, sequence number, index.
type SortKey = (i64, Seq, u32);

/// Pages of one input.
struct MergeInput {
    input: usize,
    pages: Range<u32>,
    page: Option<OpenPage>,
}

/// Page with the index of its next entry.
struct OpenPage {
    entries: Entries,
    at: u32,
    deleted: DeletedLines,
}

impl PageMerge {
    /// Creates a rewrite. Setting `cancel` ends it with an error.
    pub(super) fn new(
        inputs: Vec<SequentialReader>,
        filter: RewriteFilter,
        options: RewriteOptions,
        cancel: Arc<AtomicBool>,
    ) -> Self {
        let mut dropped = Dropped::default();
        let mut all: BTreeMap<(Labels, LogId), Vec<InputPages>> = BTreeMap::new();
        for (number, input) in inputs.iter().enumerate() {
            let Some(footer) = input.footer.pages() else { continue };
            for of in &footer.streams {
                let pages = footer.pages.get(of.pages.start as usize..of.pages.end as usize).unwrap_or_default();
                if !(filter.keeps)(&of.stream.labels) {
                    dropped.lines += pages.iter().map(|p| u64::from(p.lines)).sum::<u64>();
                    dropped.bytes += pages.iter().map(|p| p.bytes).sum::<u64>();
                    continue;
                }
                for (page, info) in (of.pages.start..).zip(pages) {
                    let Some(covered) = footer.logs.get(usize::from(info.log)) else { continue };
                    let found = all.entry((of.stream.labels.clone(), covered.log)).or_default();
                    match found.last_mut() {
                        // The pages of a log are sorted by time, unless the input was unsorted.
                        // Then each page is a separate source.
                        Some((of, range)) if *of == number && range.end == page && follows(footer, page) => {
                            range.end = page + 1;
                        }
                        _ => found.push((number, page..page + 1)),
                    }
                }
            }
        }
        let pending = all.into_iter().rev().map(|((labels, log), pages)| (labels, log, pages)).collect();
        Self {
            inputs,
            filter,
            options,
            cancel,
            runtime: Handle::current(),
            pending,
            merge: None,
            dropped,
            unchecked_entries: 0,
            unreadable: None,
        }
    }

    /// Returns the next block, or `None` at the end. Blocks the thread.
    ///
    /// # Errors
    /// An input cannot be read, encoding fails, or the rewrite was cancelled.
    pub(super) fn next_block(&mut self) -> Result<Option<BuiltBlock>, Error> {
        let mut writer = BlockWriter::new(self.options.block);
        let mut lines = 0_u64;
        let mut bytes = 0_u64;
        while bytes < self.options.block_bytes {
            let Some(mut merge) = self.next_merge() else { break };
            writer.stream(&merge.labels, merge.log);
            let more = self.write(&mut merge, &mut writer, &mut lines, &mut bytes)?;
            self.merge = more.then_some(merge);
        }
        if lines == 0 { Ok(None) } else { writer.finish().map(Some) }
    }

    fn next_merge(&mut self) -> Option<StreamMerge> {
        if self.merge.is_some() {
            return self.merge.take();
        }
        let (labels, log, pages) = self.pending.pop()?;
        let sources = pages.into_iter().map(|(input, pages)| MergeInput { input, pages, page: None }).collect();
        let mut merge = StreamMerge { labels, log, sources, next: BinaryHeap::new(), last: None };
        for number in 0..merge.sources.len() {
            self.enqueue(&mut merge, number);
        }
        Some(merge)
    }

    /// Adds a source to the queue with its next entry. If the page is not loaded, its earliest
    /// possible key is used.
    fn enqueue(&self, merge: &mut StreamMerge, number: usize) {
        let Some(source) = merge.sources.get_mut(number) else { return };
        let key = source.page.as_ref().and_then(OpenPage::key).or_else(|| {
            source.page = None;
            if source.pages.is_empty() {
                return None;
            }
            let input = self.inputs.get(source.input)?;
            input.footer.pages()?.pages.get(source.pages.start as usize).map(|info| (info.min, Seq::BEGINNING, 0))
        });
        if let Some(key) = key {
            merge.next.push(Reverse((key, number)));
        }
    }

    /// Loads the next page of a source, unless all of it is deleted.
    fn open(&mut self, source: &mut MergeInput) -> Result<(), Error> {
        let Some(number) = source.pages.next() else { return Ok(()) };
        let Some(input) = self.inputs.get_mut(source.input) else { return Ok(()) };
        let mut deleted = DeletedLines::None;
        if let Some(eraser) = &mut self.filter.eraser
            && let Some(run) = input.footer.pages().and_then(|footer| footer.run(number))
        {
            deleted = eraser.start_run(&run);
            if deleted == DeletedLines::All {
                self.dropped.lines += u64::from(run.len);
                self.dropped.bytes += run.bytes;
                return Ok(());
            }
        }
        let page =
            self.runtime.block_on(input.unit(number)).inspect_err(|_| self.unreadable = Some(source.input))?.pop();
        source.page = page.map(|page| OpenPage { entries: page.entries, at: 0, deleted });
        Ok(())
    }

    /// Writes entries until none is left or the block is full. Returns true if entries are left.
    fn write(
        &mut self,
        merge: &mut StreamMerge,
        writer: &mut BlockWriter,
        lines: &mut u64,
        bytes: &mut u64,
    ) -> Result<bool, Error> {
        while let Some(Reverse((key, number))) = merge.next.pop() {
            if *bytes >= self.options.block_bytes {
                merge.next.push(Reverse((key, number)));
                return Ok(true);
            }
            let Some(source) = merge.sources.get_mut(number) else { continue };
            if source.page.is_none() {
                self.open(source)?;
                self.enqueue(merge, number);
                continue;
            }
            // Many entries of one source usually precede the next entry of all others.
            let end = merge.next.peek().map(|Reverse((key, _))| *key);
            if let Some(page) = &mut source.page {
                self.write_from(page, key, end, &mut merge.last, writer, lines, bytes)?;
            }
            self.enqueue(merge, number);
        }
        Ok(false)
    }

    /// Writes entries of a page from `key` to `end`, both inclusive.
    #[expect(clippy::too_many_arguments, reason = "the counts belong to the block, the last key to the stream")]
    fn write_from(
        &mut self,
        page: &mut OpenPage,
        mut key: SortKey,
        end: Option<SortKey>,
        last: &mut Option<SortKey>,
        writer: &mut BlockWriter,
        lines: &mut u64,
        bytes: &mut u64,
    ) -> Result<(), Error> {
        let Some(run) = page.entries.runs.first() else { return Ok(()) };
        let mut eraser = if page.deleted == DeletedLines::Some { self.filter.eraser.as_mut() } else { None };
        if let Some(eraser) = &mut eraser {
            eraser.start_run(run);
        }
        while let Some(span) = page.entries.entries(run).get(page.at as usize) {
            check_cancel(&mut self.unchecked_entries, &self.cancel)?;
            let deleted = eraser.as_mut().is_some_and(|eraser| {
                eraser.deletes(run, &page.entries, span, page.entries.position(page.at).accepted_at)
            });
            let repeated = *last == Some(key);
            if deleted || repeated {
                self.dropped.lines += 1;
                self.dropped.bytes += u64::from(span.line_len);
                self.dropped.repeated += u64::from(repeated);
            } else {
                let metadata = page.entries.metadata(span);
                let line = page.entries.line(span);
                let position = page.entries.position(page.at);
                writer.entry(&Entry { timestamp: span.timestamp, line, metadata: &metadata, position });
                *lines += 1;
                *bytes += page.entries.bytes(span);
                *last = Some(key);
            }
            page.at += 1;
            match page.key() {
                Some(next) if end.is_none_or(|end| next <= end) && *bytes < self.options.block_bytes => key = next,
                _ => break,
            }
        }
        Ok(())
    }
}

fn check_cancel(unchecked_entries: &mut u32, cancel: &AtomicBool) -> Result<(), Error> {
    *unchecked_entries = unchecked_entries.wrapping_add(1);
    if unchecked_entries.is_multiple_of(ENTRIES_PER_CANCEL_CHECK) {
        std::thread::yield_now();
        if cancel.load(Ordering::Relaxed) {
            return Err(super::stopped());
        }
    }
    Ok(())
}

impl OpenPage {
    /// Returns the sort key of the next entry.
    fn key(&self) -> Option<SortKey> {
        let run = self.entries.runs.first()?;
        let span = self.entries.entries(run).get(self.at as usize)?;
        let EntryPosition { seq, index, .. } = self.entries.position(self.at);
        Some((span.timestamp, seq, index))
    }
}

/// Returns true if the page follows the previous one in log and time. Pages that share a timestamp
/// are in log order, because they were written so.
fn follows(footer: &Footer, page: u32) -> bool {
    let info = |number: u32| footer.pages.get(number as usize);
    match (page.checked_sub(1).and_then(info), info(page)) {
        (Some(before), Some(this)) => before.log == this.log && before.max <= this.min,
        _ => false,
    }
}
