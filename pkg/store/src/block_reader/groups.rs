//! A block of version 2 in a scan: selection of its row groups, and fetches of their parts.
//!
//! Groups are excluded by time, position and stream. For a remote store, the parts that the scan
//! will probably read are fetched ahead, together with those of neighbouring groups.

use std::ops::Range;
use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use tailwater_model::LogId;

use super::block::{Block, BlockPredicate, GroupUse};
use super::cache::{BlockPart, CachedPart};
use super::group_parts::GroupParts;
use super::parts::{FetchHints, ScanCounters};
use crate::Error;
use crate::block::{StripeExtent, StripedFooter, decode_header, decode_streams};
use crate::deletes::Deletion;
use crate::group::{
    ColumnQuery, GroupHeader, GroupInfo, GroupReader, Part, RowNumber, RunBounds, Screening, StreamCache, StreamTable,
};
use crate::objects::ObjectFile;

/// A stripe with the streams that a scan selects.
pub(crate) struct OpenStripe {
    pub(crate) table: Arc<StreamTable>,
    pub(crate) is_selected: Vec<bool>,
    pub(crate) streams: StreamCache,
    /// Earliest and latest timestamp.
    pub(crate) times: (i64, i64),
}

/// A group selected for a scan, or the totals of a whole stripe.
pub(crate) struct GroupSelection {
    pub(crate) stripe: Arc<OpenStripe>,
    /// Number in the block; `None` for totals.
    pub(super) group: Option<u32>,
    /// `None` if the scan needs only what the footer says.
    header: Option<Arc<GroupHeader>>,
    /// True if all positions of the group are in scope.
    is_whole: bool,
    /// Parts to fetch ahead.
    forecast: Vec<Part>,
    /// The grams that the forecast has read. A full cache would lose them before the scan.
    grams: Option<Bytes>,
}

/// The part of a group that the query of a scan may see before the scan.
enum Access {
    Unrestricted,
    Screened(Arc<Screening>),
    /// Nothing, because the view has not been applied yet.
    Pending,
}

impl Access {
    fn has_grams(&self) -> bool {
        match self {
            Self::Unrestricted => true,
            Self::Screened(screening) => screening.shows_all(),
            Self::Pending => false,
        }
    }
}

/// Block with its footer, and the groups selected for a scan in the order of the object.
pub(crate) struct OpenGroups {
    pub(super) block: Arc<Block>,
    footer: Arc<StripedFooter>,
    pub(crate) selected: Vec<GroupSelection>,
    /// True if the forecast parts are a few columns, and not those that a search of lines reads all
    /// over a stripe.
    is_sparse: bool,
    /// The block in a folder, once a worker has read from it.
    pub(super) file: OnceLock<Option<ObjectFile>>,
}

impl OpenGroups {
    /// Selects the groups of a block. Blocks the thread. Damaged stripes and groups are left out
    /// and passed to `report`.
    pub(super) fn open(
        block: &Arc<Block>,
        footer: Arc<StripedFooter>,
        predicate: &dyn BlockPredicate,
        counters: &ScanCounters,
        report: &dyn Fn(Error),
    ) -> Result<Self, Error> {
        let file = OnceLock::new();
        let mut opened = Self { block: Arc::clone(block), footer, selected: Vec::new(), is_sparse: true, file };
        let runtime = block.reader().runtime();
        runtime.block_on(opened.select(predicate, counters, report))?;

        let pruned = opened.footer.groups.len().saturating_sub(opened.selected.len());
        counters.add(|t| {
            t.blocks += 1;
            t.pruned_by_streams += pruned as u64;
        });

        if predicate.group_use() != GroupUse::Extent {
            runtime.block_on(opened.read_headers(counters, report))?;
            if !block.reader().is_near() {
                opened.forecast(predicate, counters);
            }
        }
        Ok(opened)
    }

    async fn select(
        &mut self,
        predicate: &dyn BlockPredicate,
        counters: &ScanCounters,
        report: &dyn Fn(Error),
    ) -> Result<(), Error> {
        let footer = Arc::clone(&self.footer);
        let (first, last) = predicate.time_range();
        let coverage = |group: &GroupInfo, stripe: StripeExtent| {
            if group.overlaps(first, last)
                && predicate.selects_group(group)
                && self.block.may_match((group.min, group.max), &group.logs, Some(stripe))
            {
                self.block.covers(&group.logs)
            } else {
                None
            }
        };
        let is_needed = |number: &u32| {
            let info = &footer.stripes[*number as usize];
            let extent = footer.extent_of(info);
            footer.groups_of(info).any(|(_, group)| coverage(group, extent).is_some())
        };
        let numbers: Vec<u32> = (0..footer.stripes.len() as u32).filter(is_needed).collect();

        let request =
            |number: &u32| (BlockPart::Streams(*number), footer.stripes[*number as usize].table.range.clone());
        let mut requests: Vec<_> = numbers.iter().map(request).collect();
        // The headers are stored before the tables. With them, a round trip is saved.
        if !self.block.reader().is_near() {
            for number in &numbers {
                let stripe = &footer.stripes[*number as usize];
                let is_cold = !self.block.reader().0.cache.contains(&self.block.key(BlockPart::Streams(*number)));
                if is_cold && !predicate.takes_totals(footer.times_of(stripe)) {
                    requests.push((BlockPart::StoredHeaders(*number), footer.headers_of(stripe)));
                }
            }
        }
        let tables = self.sections(requests, counters, report).await?;

        let mut selected = Vec::new();
        for (number, table) in numbers.into_iter().zip(tables) {
            let Some(CachedPart::Streams(table)) = table else { continue };
            let info = &footer.stripes[number as usize];
            let extent = footer.extent_of(info);
            let streams = StreamCache::default();
            let is_selected = predicate.select_streams(&table, &streams);
            let stripe = Arc::new(OpenStripe { table, is_selected, streams, times: extent.times });
            let selection = |group, is_whole| GroupSelection {
                stripe: Arc::clone(&stripe),
                group,
                header: None,
                is_whole,
                forecast: Vec::new(),
                grams: None,
            };

            if predicate.takes_totals(stripe.times)
                && !predicate.deletions().iter().any(|deletion| stripe.is_named_by(deletion))
                && footer.groups_of(info).all(|(_, group)| coverage(group, extent) == Some(true))
            {
                selected.push(selection(None, true));
                continue;
            }
            for (number, group) in
                footer.groups_of(info).filter(|(_, group)| stripe.selection_of(group).contains(&true))
            {
                selected.extend(coverage(group, extent).map(|is_whole| selection(Some(number), is_whole)));
            }
        }
        self.selected = selected;
        Ok(())
    }

    async fn read_headers(&mut self, counters: &ScanCounters, report: &dyn Fn(Error)) -> Result<(), Error> {
        let numbers: Vec<u32> = self.selected.iter().filter_map(|selected| selected.group).collect();
        let mut headers = self.headers(&numbers, counters, report).await?.into_iter();
        self.selected.retain_mut(|selected| {
            selected.header = selected.group.and_then(|_| headers.next().flatten());
            selected.group.is_none() || selected.header.is_some()
        });
        Ok(())
    }

    async fn headers(
        &self,
        groups: &[u32],
        counters: &ScanCounters,
        report: &dyn Fn(Error),
    ) -> Result<Vec<Option<Arc<GroupHeader>>>, Error> {
        let request =
            |group: &u32| (BlockPart::Header(*group), self.footer.groups[*group as usize].header.range.clone());
        let parts = self.sections(groups.iter().map(request).collect(), counters, report).await?;
        Ok(parts
            .into_iter()
            .map(|part| if let Some(CachedPart::Header(header)) = part { Some(header) } else { None })
            .collect())
    }

    /// Returns decoded headers or tables of streams; `None` for damaged ones, which are reported.
    async fn sections(
        &self,
        requests: Vec<(BlockPart, Range<u64>)>,
        counters: &ScanCounters,
        report: &dyn Fn(Error),
    ) -> Result<Vec<Option<CachedPart>>, Error> {
        let footer = &self.footer;
        let decode = |part: BlockPart, bytes: Bytes| match part {
            BlockPart::Streams(number) => {
                Ok(CachedPart::Streams(decode_streams(&bytes, &footer.stripes[number as usize])?.into()))
            }
            BlockPart::Header(number) => {
                Ok(CachedPart::Header(decode_header(&bytes, &footer.groups[number as usize])?.into()))
            }
            _ => Ok(CachedPart::Bytes(bytes)),
        };
        let at_hand = |range: &Range<u64>| footer.at_hand(range).or_else(|| self.stored_header(range));
        let fetch = async |requests, hints| {
            self.block.reader().0.parts(self.block.meta(), requests, hints, decode, counters).await
        };

        match fetch(requests.clone(), FetchHints { at_hand: Some(&at_hand), is_sparse: false }).await {
            Ok(parts) => return Ok(parts.into_iter().map(Some).collect()),
            Err(error) if error.kind() == crate::ErrorKind::Corrupt => {}
            Err(error) => return Err(self.block.damage(error)),
        }
        // The intact ones are still of use.
        let mut parts = Vec::with_capacity(requests.len());
        for request in requests {
            let part =
                fetch(vec![request], FetchHints::default()).await.map_err(|error| report(self.block.damage(error)));
            parts.push(part.ok().and_then(|mut parts| parts.pop()));
        }
        Ok(parts)
    }

    /// Returns the bytes of a header if those of its stripe are cached.
    fn stored_header(&self, range: &Range<u64>) -> Option<Bytes> {
        let footer = &self.footer;
        let number = footer.stripes.partition_point(|stripe| footer.headers_of(stripe).end < range.end);
        let start = range.start.checked_sub(footer.headers_of(footer.stripes.get(number)?).start)? as usize;
        let end = start + (range.end - range.start) as usize;

        let key = self.block.key(BlockPart::StoredHeaders(number as u32));
        let headers = self.block.reader().0.cache.peek(&key)?.into_bytes();
        (end <= headers.len()).then(|| headers.slice(start..end))
    }

    /// Notes the parts that the scan will probably read. Errors are left to the scan.
    fn forecast(&mut self, predicate: &dyn BlockPredicate, counters: &ScanCounters) {
        let mut query = predicate.column_query();
        self.is_sparse = !query.as_ref().is_some_and(ColumnQuery::only_searches_lines);

        let accesses: Vec<Access> =
            self.selected.iter().map(|selected| self.access(selected, predicate, query.as_ref())).collect();

        if query.as_ref().is_some_and(|query| query.uses_grams()) {
            let numbers: Vec<usize> = (0..accesses.len()).filter(|number| accesses[*number].has_grams()).collect();
            let wanted: Vec<_> = numbers.iter().map(|number| (&self.selected[*number], &[Part::GRAMS][..])).collect();
            let grams = self.block.reader().runtime().block_on(self.fetch_parts(&wanted, counters)).unwrap_or_default();
            for (number, grams) in numbers.into_iter().zip(grams) {
                self.selected[number].grams = Some(grams);
            }
        }

        let (first, last) = predicate.time_range();
        let mut forecasts = Vec::with_capacity(self.selected.len());
        for (selected, access) in self.selected.iter().zip(&accesses) {
            let forecast = self.read(selected, (&[], &[]), counters, |reader| {
                let mut for_rows = predicate.group_parts(reader.info);
                for_rows.extend(selected.parts_for_rows(reader.info, first, last));
                let mut parts = match (&mut query, access) {
                    (Some(query), Access::Unrestricted) => query.forecast(reader, &for_rows)?,
                    (Some(query), Access::Screened(screening)) => screening.forecast(reader, query, &for_rows)?,
                    (Some(_), Access::Pending) => reader.header.parts().collect(),
                    (None, _) if predicate.group_use() == GroupUse::Entries => reader.all_rebuild_parts(),
                    (None, _) => for_rows,
                };
                parts.retain(|part| !reader.header.place(*part).is_empty());
                parts.sort_unstable();
                parts.dedup();
                Ok::<_, Error>(parts)
            });
            forecasts.push(forecast.and_then(Result::ok).unwrap_or_default());
        }

        for (selected, forecast) in self.selected.iter_mut().zip(forecasts) {
            selected.forecast = forecast;
        }
    }

    fn access(
        &self,
        selected: &GroupSelection,
        predicate: &dyn BlockPredicate,
        query: Option<&ColumnQuery<'_>>,
    ) -> Access {
        let Some(screen) = predicate.screen() else { return Access::Unrestricted };
        let cached = query.and_then(|query| self.screening(selected, screen, query, &|_| Ok(None)).ok()?);
        cached.map_or(Access::Pending, Access::Screened)
    }

    /// Returns what the footer says about a selected group.
    pub(crate) fn info(&self, selected: &GroupSelection) -> Option<&GroupInfo> {
        self.footer.groups.get(selected.group? as usize)
    }

    /// Returns true if the scan reads a small share of the groups, so that fetching too much costs
    /// little.
    pub(super) fn is_narrow(&self) -> bool {
        let is_rebuilt = |selected: &GroupSelection| selected.forecast.contains(&Part::POSITIONS);
        !self.block.reader().is_near()
            && self.selected.iter().filter(|selected| is_rebuilt(selected)).count() * 2 < self.selected.len()
    }

    /// Fetches the forecast parts of groups, one group after the other.
    pub(super) async fn fetch(&self, numbers: Range<usize>, counters: &ScanCounters) -> Result<Vec<Bytes>, Error> {
        let wanted: Vec<_> = self.selected[numbers].iter().map(|selected| (selected, &selected.forecast[..])).collect();
        match self.fetch_parts(&wanted, counters).await {
            // Each group then fetches its own parts, and only the damaged one is lost.
            Err(error) if error.kind() == crate::ErrorKind::Corrupt => Ok(Vec::new()),
            result => result.map_err(|error| self.block.damage(error)),
        }
    }

    async fn fetch_parts(
        &self,
        wanted: &[(&GroupSelection, &[Part])],
        counters: &ScanCounters,
    ) -> Result<Vec<Bytes>, Error> {
        let mut places = Vec::new();
        for (selected, parts) in wanted {
            let place = |part: Part| selected.header.as_ref().map(|header| header.place(part)).unwrap_or_default();
            places.extend(parts.iter().map(|part| place(*part)));
        }
        // Rebuilding lines takes a piece of each column, and so would take a request for each.
        let is_rebuilt = wanted.iter().any(|(_, parts)| parts.contains(&Part::POSITIONS));
        self.fetch_places(&places, self.is_sparse && !is_rebuilt, counters).await
    }

    /// Calls `read` with a reader of a group whose header was read. `ahead` are parts with their
    /// bytes.
    pub(crate) fn read<T>(
        &self,
        selected: &GroupSelection,
        ahead: (&[Part], &[Bytes]),
        counters: &ScanCounters,
        read: impl FnOnce(&GroupReader<'_>) -> T,
    ) -> Option<T> {
        let header = selected.header.as_deref()?;
        let parts = GroupParts { opened: self, header, ahead, grams: selected.grams.as_ref(), counters };
        Some(read(&GroupReader::new(self.info(selected)?, header, &selected.stripe.table, &parts)))
    }

    /// Returns the time ranges that the streams have in scope, for some of the selected groups.
    /// Those of whole groups are cached, because every count compares the same groups at the
    /// borders of blocks.
    pub(crate) async fn bounds(
        &self,
        numbers: &[usize],
        counters: &ScanCounters,
    ) -> Result<Vec<Arc<[RunBounds]>>, Error> {
        let cache = &self.block.reader().0.cache;
        let groups: Vec<(&GroupSelection, u32)> = numbers
            .iter()
            .filter_map(|number| Some((&self.selected[*number], self.selected[*number].group?)))
            .collect();
        let key = |group: u32| self.block.key(BlockPart::Bounds(group));
        let cached = |(selected, group): &(&GroupSelection, u32)| match cache.peek(&key(*group)) {
            Some(CachedPart::Bounds(bounds)) if selected.is_whole => Some(bounds),
            _ => None,
        };
        let mut all: Vec<Option<Arc<[RunBounds]>>> = groups.iter().map(cached).collect();

        // The scan itself reports damage, and then leaves the group out.
        let missing: Vec<usize> = (0..all.len()).filter(|index| all[*index].is_none()).collect();
        let missing_groups: Vec<u32> = missing.iter().map(|index| groups[*index].1).collect();
        let headers = self.headers(&missing_groups, counters, &|_| {}).await?;
        let readable: Vec<(usize, Arc<GroupHeader>)> =
            missing.into_iter().zip(headers).filter_map(|(index, header)| Some((index, header?))).collect();

        let mut places = Vec::new();
        for (index, header) in &readable {
            places.extend(groups[*index].0.parts_for_bounds().iter().map(|part| header.place(*part)));
        }
        let fetched = match self.fetch_places(&places, false, counters).await {
            Err(error) if error.kind() == crate::ErrorKind::Corrupt => Vec::new(),
            result => result.map_err(|error| self.block.damage(error))?,
        };

        let mut rest = fetched.as_slice();
        for (index, header) in &readable {
            let (selected, group) = groups[*index];
            let wanted = selected.parts_for_bounds();
            let Some(bytes) = rest.split_off(..wanted.len()) else { break };
            let parts = GroupParts { opened: self, header, ahead: (wanted, bytes), grams: None, counters };
            let reader = GroupReader::new(&self.footer.groups[group as usize], header, &selected.stripe.table, &parts);

            let mut rows = (0..reader.info.rows).collect();
            let in_scope = self.retain_in_scope(selected, &reader, &mut rows);
            let Ok(bounds) = in_scope.and_then(|()| RunBounds::of_rows(&reader, &rows)) else { continue };
            let bounds: Arc<[RunBounds]> = bounds.into();
            if selected.is_whole {
                cache.offer(key(group), &CachedPart::Bounds(Arc::clone(&bounds)));
            }
            all[*index] = Some(bounds);
        }

        // Without its times, any stream of a group may have an entry at any time of it.
        let or_widest = |(bounds, (_, group)): (Option<Arc<[RunBounds]>>, &(&GroupSelection, u32))| {
            bounds.unwrap_or_else(|| RunBounds::widest(&self.footer.groups[*group as usize]).into())
        };
        Ok(all.into_iter().zip(&groups).map(or_widest).collect())
    }

    /// Returns the rows of the selected streams that are in scope and in `[first, last]`.
    pub(crate) fn rows(
        &self,
        selected: &GroupSelection,
        reader: &GroupReader<'_>,
        first: i64,
        last: i64,
    ) -> Result<Vec<RowNumber>, Error> {
        let info = reader.info;
        let mut rows: Vec<RowNumber> = Vec::with_capacity(info.rows as usize);
        if selected.stripe.selection_of(info).contains(&false) {
            for run in reader.runs()?.iter().filter(|run| selected.stripe.is_selected[run.stream as usize]) {
                rows.extend(run.rows.clone());
            }
        } else {
            rows.extend(0..info.rows);
        }

        self.retain_in_scope(selected, reader, &mut rows)?;
        reader.retain_times(&mut rows, first, last)?;
        Ok(rows)
    }

    /// Keeps the rows whose positions are in scope.
    fn retain_in_scope(
        &self,
        selected: &GroupSelection,
        reader: &GroupReader<'_>,
        rows: &mut Vec<RowNumber>,
    ) -> Result<(), Error> {
        if rows.is_empty() || selected.is_whole {
            return Ok(());
        }
        let positions = reader.positions()?;
        let scope = self.block.scope();
        let ranges: Vec<_> = reader.info.logs.iter().map(|of| scope.range_of(of.log).unwrap_or_default()).collect();
        rows.retain(|row| {
            let batch = positions.batch(*row);
            ranges[usize::from(batch.log)].contains(batch.seq)
        });
        Ok(())
    }

    /// Returns the runtime on which fetches run.
    pub(crate) fn runtime(&self) -> &tokio::runtime::Handle {
        self.block.reader().runtime()
    }

    /// Returns true if entries of this log keep their positions.
    pub(crate) fn is_own(&self, log: LogId) -> bool {
        log == self.block.scope().own_log
    }

    /// Logs and counts an error of a group. Returns it with the name of the block.
    pub(crate) fn damage(&self, error: Error) -> Error {
        self.block.damage(error)
    }
}

impl OpenStripe {
    /// Returns the numbers of the selected streams.
    pub(crate) fn selected_streams(&self) -> impl Iterator<Item = u32> {
        (0..self.table.len()).filter(|number| self.is_selected[*number as usize])
    }

    /// Returns true if a request may delete lines of a selected stream.
    fn is_named_by(&self, deletion: &Deletion) -> bool {
        if !deletion.overlaps(self.times.0, self.times.1) {
            return false;
        }
        let named = self.table.select(deletion.query.matchers());
        named.iter().zip(&self.is_selected).any(|(is_named, is_selected)| *is_named && *is_selected)
    }

    /// Returns for each stream that a group may have whether it is selected.
    fn selection_of(&self, group: &GroupInfo) -> &[bool] {
        self.is_selected.get(group.streams.start as usize..group.streams.end as usize).unwrap_or_default()
    }
}

impl GroupSelection {
    pub(crate) fn forecast(&self) -> &[Part] {
        &self.forecast
    }

    /// Returns the size of the forecast parts in bytes.
    pub(super) fn forecast_bytes(&self) -> u64 {
        let Some(header) = &self.header else { return 0 };
        self.forecast.iter().map(|part| header.place(*part)).map(|place| place.end - place.start).sum()
    }

    /// Returns the parts that [`OpenGroups::bounds`] reads, sorted.
    fn parts_for_bounds(&self) -> &'static [Part] {
        if self.is_whole {
            &[Part::RUNS, Part::SECONDS, Part::FRACTIONS]
        } else {
            &[Part::RUNS, Part::SECONDS, Part::FRACTIONS, Part::POSITIONS]
        }
    }

    /// Returns the parts that [`OpenGroups::rows`] reads, and that tell the size of these rows.
    fn parts_for_rows(&self, info: &GroupInfo, first: i64, last: i64) -> Vec<Part> {
        let mut parts = info.parts_for_times(first, last).to_vec();
        if !self.is_whole {
            parts.push(Part::POSITIONS);
        }
        if !parts.is_empty() {
            parts.extend([Part::RUNS, Part::LENGTHS]);
        } else if self.stripe.selection_of(info).contains(&false) {
            parts.push(Part::RUNS);
        }
        parts
    }
}
