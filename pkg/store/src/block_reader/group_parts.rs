//! Reads of the parts of row groups, with their checksums verified.
//!
//! Parts from a folder are not cached here. The operating system does that, and the cache keeps its
//! room for the headers and tables, which take long to decode.

use std::ops::Range;
use std::time::Instant;

use bytes::Bytes;

use super::cache::{BlockPart, CachedPart};
use super::groups::OpenGroups;
use super::parts::{FetchHints, LOCAL_GAP_BYTES, ScanCounters, elapsed_nanos};
use crate::Error;
use crate::block::verify_part;
use crate::group::{GroupHeader, Part, PartSource};

/// The parts of one group.
pub(super) struct GroupParts<'a> {
    pub(super) opened: &'a OpenGroups,
    pub(super) header: &'a GroupHeader,
    /// Parts that were fetched ahead, sorted, with their bytes.
    pub(super) ahead: (&'a [Part], &'a [Bytes]),
    pub(super) grams: Option<&'a Bytes>,
    pub(super) counters: &'a ScanCounters,
}

impl OpenGroups {
    /// Fetches the parts at some places. Empty places give empty parts.
    pub(super) async fn fetch_places(
        &self,
        places: &[Range<u64>],
        is_sparse: bool,
        counters: &ScanCounters,
    ) -> Result<Vec<Bytes>, Error> {
        let reader = &self.block.reader().0;
        let stored: Vec<Range<u64>> = places.iter().filter(|place| !place.is_empty()).cloned().collect();

        let parts: Vec<Bytes> = if stored.is_empty() {
            Vec::new()
        } else if reader.objects.is_folder() {
            let fetched = reader.fetch(self.block.meta(), &stored, LOCAL_GAP_BYTES, counters).await?;
            verify_all(&fetched, &stored)?
        } else {
            let verify = |part: BlockPart, bytes: Bytes| match part {
                BlockPart::OfGroup { offset } => verify_part(&bytes, offset).map(CachedPart::Bytes),
                _ => Ok(CachedPart::Bytes(bytes)),
            };
            let requests = stored.into_iter().map(|place| (part_at(&place), place)).collect();
            let hints = FetchHints { at_hand: None, is_sparse };
            let cached = reader.parts(self.block.meta(), requests, hints, verify, counters).await?;
            cached.into_iter().map(CachedPart::into_bytes).collect()
        };

        let mut parts = parts.into_iter();
        let next = |place: &Range<u64>| if place.is_empty() { None } else { parts.next() };
        Ok(places.iter().map(next).map(Option::unwrap_or_default).collect())
    }

    /// Reads places of a block in a folder on this thread, if that is possible.
    fn read_file(&self, places: &[Range<u64>], counters: &ScanCounters) -> Option<Vec<Bytes>> {
        let open = || self.block.reader().0.objects.open_file(&self.block.meta().path);
        let file = self.file.get_or_init(open).as_ref()?;

        let start = Instant::now();
        let parts: Vec<Bytes> = places.iter().map(|place| file.read(place)).collect::<Option<_>>()?;
        counters.add(|t| {
            t.fetched_bytes += parts.iter().map(|part| part.len() as u64).sum::<u64>();
            t.fetch_nanos += elapsed_nanos(start);
        });
        Some(parts)
    }
}

fn part_at(place: &Range<u64>) -> BlockPart {
    BlockPart::OfGroup { offset: place.start }
}

fn verify_all(parts: &[Bytes], places: &[Range<u64>]) -> Result<Vec<Bytes>, Error> {
    parts.iter().zip(places).map(|(part, place)| verify_part(part, place.start)).collect()
}

impl GroupParts<'_> {
    /// Returns a part that was fetched ahead or is cached.
    fn at_hand(&self, part: Part) -> Option<Bytes> {
        if part == Part::GRAMS && self.grams.is_some() {
            return self.grams.cloned();
        }

        let (parts, bytes) = self.ahead;
        if let Some(bytes) = parts.binary_search(&part).ok().and_then(|index| bytes.get(index)) {
            return Some(bytes.clone());
        }

        let block = &self.opened.block;
        if block.reader().0.objects.is_folder() {
            return None;
        }
        let cached = block.reader().0.cache.peek(&block.key(part_at(&self.header.place(part))))?;
        self.counters.add(|t| t.cache_hits += 1);
        Some(cached.into_bytes())
    }

    /// Fetches the `missing` ones of the `wanted` parts. The result may go on with others.
    fn fetch_missing(&self, missing: &[Part], wanted: &[Part]) -> Result<Vec<Bytes>, Error> {
        let Self { opened, header, counters, .. } = *self;
        let mut places: Vec<Range<u64>> = missing.iter().map(|part| header.place(*part)).collect();
        if let Some(parts) = opened.read_file(&places, counters) {
            return verify_all(&parts, &places);
        }

        // One miss announces more, and each would be a round trip.
        let reader = opened.block.reader();
        if !reader.is_near() {
            let is_unasked =
                |part: &Part| *part != Part::GRAMS && !wanted.contains(part) && !self.ahead.0.contains(part);
            places.extend(header.parts().filter(is_unasked).map(|part| header.place(part)));
        }
        reader.runtime().block_on(opened.fetch_places(&places, false, counters))
    }
}

impl PartSource for GroupParts<'_> {
    fn fetch(&self, parts: &[Part]) -> Result<Vec<Bytes>, Error> {
        let mut found: Vec<Option<Bytes>> = parts.iter().map(|part| self.at_hand(*part)).collect();
        let missing: Vec<Part> =
            parts.iter().zip(&found).filter(|(_, bytes)| bytes.is_none()).map(|(part, _)| *part).collect();

        if !missing.is_empty() {
            let fetched = self.fetch_missing(&missing, parts)?;
            for (slot, bytes) in found.iter_mut().filter(|bytes| bytes.is_none()).zip(fetched) {
                *slot = Some(bytes);
            }
        }
        Ok(found.into_iter().flatten().collect())
    }
}
