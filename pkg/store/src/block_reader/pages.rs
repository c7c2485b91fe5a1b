//! A block of version 1 in a scan: selection of the pages to read, and their decoding.
//!
//! Pages are excluded in the order of growing cost: by stream, time and position with the footer,
//! by structured metadata with the index, by text with the grams.
//!
//! Invariant: an excluded page has no line that matches the query. Damaged indexes and grams
//! exclude nothing.

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use tailwater_logql::{AnyOf, Prefilter};
use tailwater_model::SeqRange;

use super::block::{Block, BlockPredicate, Projection};
use super::cache::BlockPart;
use super::parts::{PAGES_PER_GRAMS_GROUP, ScanCounters};
use crate::block::{Columns, Footer, Index, PageInfo, PageSet, Probe, decode_columns, decode_page};
use crate::catalog::BatchRange;
use crate::entries::{Entries, EntryPosition};
use crate::{Error, ErrorKind, Stream};

/// Maximum fraction of non-matching pages that the grams are expected to pass. Above it, grams are
/// not fetched.
const MAX_FALSE_POSITIVES: f64 = 0.5;

/// Page selected for a scan.
#[derive(Clone, Copy, Debug)]
pub(crate) struct PageSelection {
    /// Number in the block.
    pub(crate) page: u32,
    pub(crate) projection: Projection,
    /// True if all positions of the page are in scope.
    is_whole: bool,
}

/// Block with its footer, and the pages selected for a scan in the order of the object.
pub(crate) struct OpenPages {
    pub(super) block: Arc<Block>,
    footer: Arc<Footer>,
    pub(crate) selected: Vec<PageSelection>,
}

impl Block {
    /// Selects pages by stream, time and position.
    fn select_pages(
        &self,
        footer: &Footer,
        predicate: &dyn BlockPredicate,
        counters: &ScanCounters,
    ) -> Result<Vec<PageSelection>, Error> {
        let (first, last) = predicate.time_range();
        // With very many streams, the index finds the selected ones faster than a test of each.
        let mut by_index = None;
        if let Some(matchers) = predicate.matchers().filter(|matchers| footer.index_selects(matchers))
            && let Some(index) = self.index(footer, counters)?
        {
            by_index =
                index.select(footer, matchers).map_err(|error| self.reader().unusable_index(self.meta(), error)).ok();
        }
        let mut selection = Vec::new();
        for (entry, number) in footer.streams.iter().zip(0..) {
            if by_index.as_ref().is_some_and(|streams| streams.binary_search(&number).is_err()) {
                continue;
            }
            let pages = entry.pages.clone();
            let stream_pages = footer.pages.get(pages.start as usize..pages.end as usize).unwrap_or_default();
            let mut is_selected = None;
            for (info, page) in stream_pages.iter().zip(pages) {
                if !info.overlaps(first, last) {
                    continue;
                }
                let Some(is_whole) = self.covers_page(footer, info) else { continue };
                if !*is_selected.get_or_insert_with(|| predicate.selects(&entry.stream)) {
                    break;
                }
                if let Some(projection) = page_projection(predicate, &entry.stream, info, is_whole) {
                    selection.push(PageSelection { page, projection, is_whole });
                }
            }
        }
        Ok(selection)
    }

    /// Returns whether all positions of a page are in scope, or `None` if none is or may match.
    fn covers_page(&self, footer: &Footer, page: &PageInfo) -> Option<bool> {
        let Some(covered) = footer.logs.get(usize::from(page.log)) else {
            return self.scope().other_logs.then_some(true);
        };
        let range = self.scope().range_of(covered.log)?;
        let batches = BatchRange { log: covered.log, first: page.min_seq, last: page.max_seq };
        let overlaps = page.max_seq > range.after
            && page.min_seq <= range.through
            && self.may_match((page.min, page.max), &[batches], None);
        overlaps.then_some(page.min_seq > range.after && page.max_seq <= range.through)
    }

    /// Returns the index, or `None` if it is damaged or has an unknown format.
    fn index(&self, footer: &Footer, counters: &ScanCounters) -> Result<Option<Arc<Index>>, Error> {
        match self.reader().runtime().block_on(self.reader().0.index(self.meta(), footer, counters)) {
            Ok(index) => Ok(Some(index)),
            Err(error) if error.kind() == ErrorKind::Corrupt => {
                self.reader().unusable_index(self.meta(), error);
                Ok(None)
            }
            Err(error) => Err(self.damage(error)),
        }
    }
}

/// Returns what a scan needs of a page. Only its lines tell which of them a request deletes.
fn page_projection(
    predicate: &dyn BlockPredicate,
    stream: &Stream,
    page: &PageInfo,
    is_whole: bool,
) -> Option<Projection> {
    let mut projection = predicate.projection(stream, page, is_whole)?;
    for deletion in predicate.deletions() {
        if !deletion.names(&stream.labels, page.min, page.max) {
            continue;
        }
        if deletion.empties(page.min, page.max) {
            return None;
        }
        projection = Projection::Lines;
    }
    Some(projection)
}

impl OpenPages {
    /// Selects the pages of a block, with its index and grams if they help. Blocks the thread.
    pub(super) fn open(
        block: &Arc<Block>,
        footer: Arc<Footer>,
        predicate: &dyn BlockPredicate,
        counters: &ScanCounters,
    ) -> Result<Self, Error> {
        let selected = block.select_pages(&footer, predicate, counters)?;
        let pruned = footer.pages.len() - selected.len();
        counters.add(|t| {
            t.blocks += 1;
            t.pruned_by_streams += pruned as u64;
        });
        let mut opened = Self { block: Arc::clone(block), footer, selected };
        if let Some(prefilter) = predicate.prefilter() {
            opened.prune_by_fields(prefilter, counters)?;
            opened.prune_by_grams(prefilter, counters)?;
        }
        Ok(opened)
    }

    /// Returns stream and row of a page.
    pub(crate) fn page(&self, selected: &PageSelection) -> Option<(&Arc<Stream>, &PageInfo)> {
        let info = self.footer.pages.get(selected.page as usize)?;
        Some((&self.footer.streams.get(info.stream as usize)?.stream, info))
    }

    /// Removes pages that have a required field neither as stream label nor as structured metadata.
    fn prune_by_fields(&mut self, prefilter: &Prefilter, counters: &ScanCounters) -> Result<(), Error> {
        if prefilter.fields.is_empty() {
            return Ok(());
        }
        let footer = Arc::clone(&self.footer);
        let before = self.selected.len();
        let fields: Vec<_> = prefilter.fields.iter().map(|(name, value)| (name.as_str(), value.as_str())).collect();
        // Pages that may have each field as structured metadata.
        let mut sets: Vec<_> = fields.iter().map(|field| footer.pages_without_index(&[*field])).collect();
        let is_open = |selected: &PageSelection, sets: &[PageSet]| {
            let Some(info) = footer.pages.get(selected.page as usize) else { return false };
            let Some(entry) = footer.streams.get(info.stream as usize) else { return false };
            let mut fields = fields.iter().zip(sets);
            fields.all(|((name, value), set)| {
                entry.stream.labels.get(name) == Some(*value) || (info.has_metadata && set.contains(selected.page))
            })
        };
        self.selected.retain(|selected| is_open(selected, &sets));
        // The index is fetched only if it may exclude one of the remaining pages.
        let prunes = |field: &(&str, &str)| footer.index_prunes(&[*field]);
        if !self.selected.is_empty()
            && fields.iter().any(prunes)
            && let Some(index) = self.block.index(&footer, counters)?
        {
            for (field, set) in fields.iter().zip(&mut sets).filter(|(field, _)| prunes(field)) {
                match index.pages_with(&footer, &[*field]) {
                    Ok(pages) => *set = pages,
                    Err(error) => self.block.reader().unusable_index(self.block.meta(), error),
                }
            }
            self.selected.retain(|selected| is_open(selected, &sets));
        }
        counters.add(|t| t.pruned_by_fields += (before - self.selected.len()) as u64);
        Ok(())
    }

    /// Removes pages whose grams exclude a required literal.
    fn prune_by_grams(&mut self, prefilter: &Prefilter, counters: &ScanCounters) -> Result<(), Error> {
        let probes: Vec<AnyOfProbe> = prefilter.literals.iter().filter_map(AnyOfProbe::new).collect();
        let mut parsed_probes = Vec::new();
        for literals in &prefilter.parsed {
            parsed_probes.extend(AnyOfProbe::new(&literals.to_any_of()).map(|probe| (literals, probe)));
        }
        if probes.is_empty() && parsed_probes.is_empty() {
            return Ok(());
        }
        let Self { block, footer, selected } = self;
        let reader = block.reader();
        // A label of the stream or of structured metadata need not be in the text.
        let probes_of = |info: &PageInfo| {
            let stream = if info.has_metadata { None } else { footer.streams.get(info.stream as usize) };
            let applicable = parsed_probes.iter().filter(move |(literals, _)| {
                stream.is_some_and(|entry| !literals.exempts_stream(&entry.stream.labels))
            });
            probes.iter().chain(applicable.map(|(_, probe)| probe))
        };
        let requested = |selected: &PageSelection| {
            let info = footer.pages.get(selected.page as usize)?;
            let worth = info.grams_bits > 0
                && expected_false_positives(probes_of(info), info.grams_fill) <= MAX_FALSE_POSITIVES
                && !reader.0.cache.contains(&block.key(BlockPart::Page(selected.page)));
            worth.then_some(selected.page / PAGES_PER_GRAMS_GROUP)
        };
        let mut groups: Vec<u32> = selected.iter().filter_map(requested).collect();
        groups.dedup();
        if groups.is_empty() {
            return Ok(());
        }
        let grams = match reader.runtime().block_on(reader.0.grams(block.meta(), footer, &groups, counters)) {
            Ok(grams) => grams,
            Err(error) if error.kind() == ErrorKind::Corrupt => {
                // The pages may be intact, so they are read.
                block.damage(error);
                return Ok(());
            }
            Err(error) => return Err(block.damage(error)),
        };
        let before = selected.len();
        selected.retain(|selected| {
            let group =
                groups.binary_search(&(selected.page / PAGES_PER_GRAMS_GROUP)).ok().and_then(|at| grams.get(at));
            let grams = group.and_then(|group| group.get((selected.page % PAGES_PER_GRAMS_GROUP) as usize)?.as_ref());
            let Some(info) = footer.pages.get(selected.page as usize) else { return true };
            grams.is_none_or(|grams| probes_of(info).all(|any| any.0.iter().any(|probe| grams.may_match(probe))))
        });
        let pruned = (before - selected.len()) as u64;
        counters.add(|t| t.pruned_by_grams += pruned);
        Ok(())
    }

    /// Returns the byte range to fetch for a page.
    pub(crate) fn range(&self, selected: &PageSelection) -> Range<u64> {
        let Some((_, info)) = self.page(selected) else { return 0..0 };
        match selected.projection {
            Projection::Table => info.offset..info.offset,
            Projection::Columns => info.offset..info.offset.saturating_add(info.columns_len),
            Projection::Lines => info.range(),
        }
    }

    /// Fetches the required bytes of pages, in the same order.
    ///
    /// # Errors
    /// Same as [`Block::open`].
    pub(crate) async fn fetch(&self, pages: &[PageSelection], counters: &ScanCounters) -> Result<Vec<Bytes>, Error> {
        let part_range = |selected: &PageSelection| {
            // The columns are the first bytes of the page.
            let is_whole = PageSelection { projection: Projection::Lines, ..*selected };
            let is_there = self.block.reader().0.cache.contains(&self.block.key(BlockPart::Page(selected.page)));
            match selected.projection {
                Projection::Columns if !is_there => (BlockPart::Columns(selected.page), self.range(selected)),
                Projection::Table | Projection::Columns | Projection::Lines => {
                    (BlockPart::Page(selected.page), self.range(&is_whole))
                }
            }
        };
        let part_ranges: Vec<_> =
            pages.iter().filter(|selected| selected.projection > Projection::Table).map(part_range).collect();
        let fetched = self.block.reader().0.bytes(self.block.meta(), part_ranges, counters).await;
        let mut fetched = fetched.map_err(|error| self.block.damage(error))?.into_iter();
        let bytes = |selected: &PageSelection| {
            if selected.projection > Projection::Table { fetched.next().unwrap_or_default() } else { Bytes::new() }
        };
        Ok(pages.iter().map(bytes).collect())
    }

    /// Fetches a whole page, whatever its projection. Blocks the thread.
    ///
    /// # Errors
    /// Same as [`Block::open`].
    pub(crate) fn fetch_lines(
        &self,
        selected: &PageSelection,
        counters: &ScanCounters,
    ) -> Result<Option<Entries>, Error> {
        let selected = PageSelection { projection: Projection::Lines, ..*selected };
        let bytes = self.block.reader().runtime().block_on(self.fetch(&[selected], counters))?;
        self.entries(&selected, &bytes.into_iter().next().unwrap_or_default(), counters)
    }

    /// Decodes the entries of a page that are in scope.
    ///
    /// # Errors
    /// [`Error::Corrupt`]
    pub(crate) fn entries(
        &self,
        selected: &PageSelection,
        bytes: &Bytes,
        counters: &ScanCounters,
    ) -> Result<Option<Entries>, Error> {
        let Some((stream, info)) = self.page(selected) else { return Ok(None) };
        let entries = decode_page(bytes, info, Arc::clone(stream)).map_err(|error| self.discard(selected, error))?;
        counters.add(|t| {
            t.pages += 1;
            t.compressed_bytes += info.len;
            t.decompressed_bytes += info.bytes;
            t.lines += u64::from(info.lines);
        });
        let requested = if selected.is_whole {
            Some(entries)
        } else {
            let range = self.requested(info);
            let keep: Vec<bool> = (0..info.lines).map(|number| is_within(range, entries.position(number))).collect();
            entries.keep(&keep)
        };
        Ok(requested.map(|entries| if self.is_own(info) { entries } else { entries.into_earlier_log() }))
    }

    /// Decodes times and lengths of the entries of a page that are in scope.
    ///
    /// # Errors
    /// [`Error::Corrupt`]
    pub(crate) fn columns(
        &self,
        selected: &PageSelection,
        bytes: &Bytes,
        counters: &ScanCounters,
    ) -> Result<Columns, Error> {
        let Some((_, info)) = self.page(selected) else { return Ok(Columns::default()) };
        let mut columns = decode_columns(bytes, info).map_err(|error| self.discard(selected, error))?;
        counters.add(|t| {
            t.pages += 1;
            t.compressed_bytes += info.columns_len;
            t.lines += u64::from(info.lines);
        });
        if !selected.is_whole {
            let range = self.requested(info);
            let mut position_runs = columns.position_runs.iter().peekable();
            let mut requested = false;
            let mut keep = (0..info.lines).map(|number| {
                while let Some((_, position)) = position_runs.next_if(|(first, _)| *first <= number) {
                    requested = is_within(range, *position);
                }
                requested
            });
            let keep: Vec<bool> = keep.by_ref().collect();
            let mut selected = keep.iter();
            columns.times.retain(|_| selected.next() == Some(&true));
            let mut selected = keep.iter();
            columns.lengths.retain(|_| selected.next() == Some(&true));
            columns.position_runs.clear();
        }
        Ok(columns)
    }

    fn is_own(&self, info: &PageInfo) -> bool {
        self.footer.logs.get(usize::from(info.log)).is_some_and(|covered| covered.log == self.block.scope().own_log)
    }

    /// Returns the batches in scope of the page's log.
    fn requested(&self, info: &PageInfo) -> SeqRange {
        let log = self.footer.logs.get(usize::from(info.log)).map(|covered| covered.log);
        log.and_then(|log| self.block.scope().range_of(log)).unwrap_or_default()
    }

    /// Removes a damaged page from the cache, because only the cached copy may be damaged.
    fn discard(&self, selected: &PageSelection, error: Error) -> Error {
        for part in [BlockPart::Columns(selected.page), BlockPart::Page(selected.page)] {
            self.block.reader().0.cache.remove(&self.block.key(part));
        }
        self.block.damage(error)
    }
}

fn is_within(range: SeqRange, position: EntryPosition) -> bool {
    range.contains(position.seq)
}

/// Probes for alternative literals, of which a matching line has at least one.
struct AnyOfProbe(Vec<Probe>);

impl AnyOfProbe {
    /// Returns `None` if one of the literals is too short to exclude a page.
    fn new(any_of: &AnyOf) -> Option<Self> {
        let probes: Vec<_> = any_of.literals().iter().map(|literal| Probe::new(literal)).collect();
        probes.iter().all(Probe::can_exclude).then_some(Self(probes))
    }
}

/// Returns the expected fraction of non-matching pages that pass all probes, for a bitmap with
/// `fill` 255ths of its bits set.
fn expected_false_positives<'a>(probes: impl Iterator<Item = &'a AnyOfProbe>, fill: u8) -> f64 {
    let fill = f64::from(fill) / 255.0;
    let one = |probe: &Probe| fill.powi(i32::try_from(probe.grams()).unwrap_or(i32::MAX));
    probes.map(|any| 1.0 - any.0.iter().map(|probe| 1.0 - one(probe)).product::<f64>()).product()
}
