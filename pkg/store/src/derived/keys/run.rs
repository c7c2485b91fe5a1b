//! A run: the postings of consecutive zones, in objects that never change. The leading bits of a
//! key are the number of its page, so a look-up is one request whatever the size of the run.

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use tokio::runtime::Handle;
use ulid::Ulid;

use super::page::PageLayout;
use super::{Key, Posting};
use crate::Error;
use crate::block::frame::write_checked;
use crate::derived::TenantDay;
use crate::objects::Objects;

/// Size in bytes that pages stay below until there are [`MAX_PAGES`]. Tests use small ones.
const PAGE_BYTES: u64 = if cfg!(test) { 64 } else { 8 << 10 };

/// Maximum number of pages of a run. Every cold search reads their sizes with the head.
pub(in crate::derived) const MAX_PAGES: usize = 1 << 14;

pub(super) const PAGES_PER_OBJECT: usize = 256;

/// A run as the head lists it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct KeyRun {
    pub(in crate::derived) id: Ulid,
    /// Numbers of its zones.
    pub(crate) zones: Range<u32>,
    /// Number of these zones that belonged to a block when it was written.
    pub(in crate::derived) live_zones: u32,
    /// Size of each page in bytes. Their number is a power of two.
    pub(in crate::derived) page_sizes: Vec<u32>,
}

impl KeyRun {
    pub(crate) fn bytes(&self) -> u64 {
        self.bytes_of(0..self.page_sizes.len())
    }

    fn bytes_of(&self, pages: Range<usize>) -> u64 {
        self.page_sizes[pages].iter().copied().map(u64::from).sum()
    }

    /// Returns the number of the page that has a key, if any does.
    pub(crate) fn page_of(&self, key: Key) -> usize {
        ((u64::from(key) * self.page_sizes.len() as u64) >> Key::BITS) as usize
    }

    /// Returns the path of the object that has a page.
    pub(crate) fn path(&self, day: &TenantDay, page: usize) -> String {
        format!("{}/{}-{}.keys", day.folder(), self.id, page / PAGES_PER_OBJECT)
    }

    pub(crate) fn paths(&self, day: &TenantDay) -> impl Iterator<Item = String> {
        (0..self.page_sizes.len()).step_by(PAGES_PER_OBJECT).map(|page| self.path(day, page))
    }

    /// Returns the place of a page in its object, including its checksum.
    pub(crate) fn place(&self, page: usize) -> Range<u64> {
        let start = self.bytes_of(page - page % PAGES_PER_OBJECT..page);
        start..start + u64::from(self.page_sizes[page])
    }

    pub(super) fn layout(&self, page: usize) -> PageLayout {
        let key_span = (1 << Key::BITS) / self.page_sizes.len() as u64;
        PageLayout { first_key: key_span * page as u64, key_span, zones: self.zones.len() as u32 }
    }

    /// Returns the zones of a key in ascending order, given its page without the checksum.
    pub(crate) fn zones_of(&self, key: Key, page: &[u8]) -> Result<Vec<u32>, Error> {
        let mut zones = Vec::new();
        let decoded = self.layout(self.page_of(key)).decode(page, |posting| {
            if posting.key() == key {
                zones.push(self.zones.start + posting.zone());
            }
        });
        decoded.map_err(|error| error.in_part("a run of keys"))?;
        Ok(zones)
    }
}

/// Access to the runs of a day for a thread that may block.
pub(crate) struct RunStore {
    pub(crate) objects: Objects,
    pub(crate) day: TenantDay,
    pub(crate) runtime: Handle,
    /// Ends the work with an error once it is set.
    pub(crate) cancel: Arc<AtomicBool>,
}

impl RunStore {
    /// Lets the threads of pushes and queries go first, and fails if the work is cancelled.
    pub(super) fn yield_now(&self) -> Result<(), Error> {
        std::thread::yield_now();
        if self.cancel.load(Ordering::Relaxed) {
            return Err(Error::Unavailable { what: "indexing".into(), reason: "it is stopped".into() });
        }
        Ok(())
    }

    /// Stores a run of about `bytes`. `take_below` appends the next postings in their order, as far
    /// as their keys are below a bound.
    pub(super) fn write(
        &self,
        zones: Range<u32>,
        live_zones: u32,
        bytes: u64,
        mut take_below: impl FnMut(u64, &mut Vec<Posting>) -> Result<(), Error>,
    ) -> Result<KeyRun, Error> {
        let pages = bytes.div_ceil(PAGE_BYTES).min(MAX_PAGES as u64).next_power_of_two() as usize;
        let mut run = KeyRun { id: Ulid::generate(), zones, live_zones, page_sizes: vec![0; pages] };

        let mut postings = Vec::new();
        for first in (0..pages).step_by(PAGES_PER_OBJECT) {
            self.yield_now()?;
            let mut object = Vec::new();
            for page in first..pages.min(first + PAGES_PER_OBJECT) {
                let layout = run.layout(page);
                postings.clear();
                take_below(layout.end_key(), &mut postings)?;
                run.page_sizes[page] = write_checked(&layout.encode(&postings), &mut object) as u32;
            }
            self.runtime.block_on(self.objects.put(&run.path(&self.day, first), vec![object.into()]))?;
        }
        Ok(run)
    }
}
