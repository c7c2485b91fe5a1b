//! Builds the index of some blocks from their columns, or else from their entries.
//!
//! Memory: one compressed stripe, one decoded row group, twice [`MAX_ZONE_KEYS`] keys, and
//! [`MAX_POSTINGS`] postings.

use std::ops::Range;

use tailwater_logql::Disguises;

use super::extract::{depends_on_digits, find_disguises, for_each_key, is_in_words, key_of_name};
use super::{Key, Posting, RunStore};
use crate::Error;
use crate::block::{BlockFooter, LogEntries, SequentialReader};
use crate::catalog::{BatchRange, BlockMeta};
use crate::derived::{Head, Zone};
use crate::group::{FragmentSink, GroupReader};

/// Maximum number of postings that are sorted at once. Tests use few.
const MAX_POSTINGS: usize = if cfg!(test) { 512 } else { 1 << 21 };

/// Usual size of a stored posting in bytes.
const POSTING_BYTES: u64 = 2;

/// Size of the lines of a zone in a block without stripes, in bytes. Tests use few.
const PAGES_ZONE_BYTES: u64 = if cfg!(test) { 1024 } else { 48 << 20 };

/// A zone with more keys per 100 stored bytes is saturated. The index of the others is at most
/// about two thirds of their size.
const MAX_KEYS_PER_100_BYTES: u64 = 30;

/// Number of keys that every zone may have. The words of a few lines cost more than the lines.
const MIN_ZONE_KEYS: u64 = 4096;
const MAX_ZONE_KEYS: u64 = 1 << 21;

/// Number of recent keys that are remembered, which spares the sort nearly all repeats.
const RECENT_KEYS: usize = 1 << 15;

/// An index that is being built. Its methods block the thread.
pub(crate) struct IndexBuilder {
    store: RunStore,
    head: Head,
    /// The postings of the next run.
    postings: Vec<Posting>,
    /// Number of the zones of the next run.
    zones: u32,
}

/// The pages or row groups that become a zone.
struct ZoneUnits {
    units: Range<u32>,
    stored_bytes: u64,
}

impl IndexBuilder {
    pub(crate) fn new(store: RunStore) -> Self {
        Self { store, head: Head::default(), postings: Vec::new(), zones: 0 }
    }

    /// Adds a block. If that turns out to be damaged, its zones are dead and others may follow.
    pub(crate) fn add(&mut self, block: &BlockMeta) -> Result<(), Error> {
        let path = block.path(&self.store.day.tenant);
        let mut reader = self.store.runtime.block_on(SequentialReader::open(&self.store.objects, &path))?;

        let mut zones = Vec::new();
        for ZoneUnits { units, stored_bytes } in cut_into_zones(&reader.footer) {
            let mut builder = ZoneBuilder::new(self.head.next_zone() + self.zones, stored_bytes);
            if let Some(loaded) = self.store.runtime.block_on(reader.stripe_from(units.start))? {
                builder.zone.is_stripe = true;
                for group in loaded.groups {
                    self.store.yield_now()?;
                    loaded.stripe.read(group, |group| builder.add_group(group))?;
                }
            } else {
                for page in units {
                    self.store.yield_now()?;
                    for entries in self.store.runtime.block_on(reader.unit(page))? {
                        builder.add(&entries);
                    }
                }
            }
            builder.drop_repeats();

            if self.postings.len() + builder.keys.len() > MAX_POSTINGS {
                self.write_run()?;
            }
            self.postings.extend(builder.keys.iter().map(|key| Posting::new(*key, self.zones)));
            self.zones += 1;
            zones.push(builder.zone);
        }

        self.head.blocks.insert(block.id, zones);
        Ok(())
    }

    /// Returns the head of the added blocks. Its runs are stored.
    pub(crate) fn finish(mut self) -> Result<Head, Error> {
        self.write_run()?;
        Ok(self.head)
    }

    fn write_run(&mut self) -> Result<(), Error> {
        if self.zones == 0 {
            return Ok(());
        }

        // This sort merges the sorted postings of the zones.
        self.postings.sort();
        let first = self.head.next_zone();
        let bytes = self.postings.len() as u64 * POSTING_BYTES;
        let mut rest = self.postings.as_slice();
        let run = self.store.write(first..first + self.zones, self.zones, bytes, |bound, page| {
            let len = rest.partition_point(|posting| u64::from(posting.key()) < bound);
            page.extend_from_slice(rest.split_off(..len).unwrap_or_default());
            Ok(())
        })?;

        self.head.runs.push(run);
        self.postings.clear();
        self.zones = 0;
        Ok(())
    }
}

fn cut_into_zones(footer: &BlockFooter) -> Vec<ZoneUnits> {
    let mut zones = Vec::new();
    match footer {
        BlockFooter::Stripes(footer) => {
            for stripe in &footer.stripes {
                let ranges = [stripe.parts.clone(), footer.headers_of(stripe), stripe.table.range.clone()];
                let stored_bytes = ranges.iter().map(|range| range.end - range.start).sum();
                zones.push(ZoneUnits { units: stripe.groups.clone(), stored_bytes });
            }
        }
        BlockFooter::Pages(footer) => {
            let mut bytes = 0;
            for (page, info) in (0..).zip(&footer.pages) {
                bytes += info.bytes;
                if let Some(zone) = zones.last_mut().filter(|_| bytes <= PAGES_ZONE_BYTES) {
                    zone.units.end += 1;
                    zone.stored_bytes += info.len;
                } else {
                    zones.push(ZoneUnits { units: page..page + 1, stored_bytes: info.len });
                    bytes = info.bytes;
                }
            }
        }
    }
    zones
}

struct ZoneBuilder {
    zone: Zone,
    keys: Vec<Key>,
    max_keys: usize,
    /// Some of the keys, each at the index that its low bits give.
    recent: Vec<Key>,
}

impl ZoneBuilder {
    fn new(number: u32, stored_bytes: u64) -> Self {
        Self {
            zone: Zone {
                number,
                min: i64::MAX,
                max: i64::MIN,
                lines: 0,
                logs: Vec::new(),
                is_saturated: false,
                disguises: Disguises::default(),
                covers_labels: true,
                is_stripe: false,
            },
            keys: Vec::new(),
            max_keys: (stored_bytes / 100 * MAX_KEYS_PER_100_BYTES).clamp(MIN_ZONE_KEYS, MAX_ZONE_KEYS) as usize,
            // None of these is at its own index, so no key counts as seen.
            recent: (1..=RECENT_KEYS as Key).collect(),
        }
    }

    /// Adds the entries of a page.
    fn add(&mut self, page: &LogEntries) {
        let LogEntries { log, entries } = page;
        self.zone.min = self.zone.min.min(entries.min);
        self.zone.max = self.zone.max.max(entries.max);
        self.zone.lines += entries.lines();

        for run in &entries.runs {
            for (name, value) in run.stream.labels.iter() {
                self.add_stream_label(name, value);
            }
            for position in entries.positions(run) {
                BatchRange { log: *log, first: position.seq, last: position.seq }.add_to(&mut self.zone.logs);
            }
        }
        self.add_entries(page);
    }

    fn add_group(&mut self, group: &GroupReader<'_>) -> Result<(), Error> {
        self.zone.min = self.zone.min.min(group.info.min);
        self.zone.max = self.zone.max.max(group.info.max);
        self.zone.lines += u64::from(group.info.rows);
        for range in &group.info.logs {
            range.add_to(&mut self.zone.logs);
        }

        for run in group.runs()? {
            for code in group.streams.label_codes(run.stream) {
                let (name, value) = group.streams.label(code);
                self.add_stream_label(name, value);
            }
        }
        group.visit_fragments(self)
    }

    fn add_stream_label(&mut self, name: &str, value: &str) {
        self.add_name(name.as_bytes());
        self.add_text(value.as_bytes());
        if value.bytes().any(|byte| !byte.is_ascii_graphic() || byte == b'\\') {
            self.note_disguises(value.as_bytes());
        }
    }

    fn note_disguises(&mut self, text: &[u8]) {
        self.zone.disguises = self.zone.disguises.union(find_disguises(text));
    }

    fn add_name(&mut self, name: &[u8]) {
        if !self.zone.is_saturated {
            self.add_key(key_of_name(name));
        }
    }

    #[inline]
    fn add_key(&mut self, key: Key) {
        if std::mem::replace(&mut self.recent[key as usize % RECENT_KEYS], key) != key {
            self.keys.push(key);
        }
    }

    fn add_text(&mut self, text: &[u8]) {
        if self.zone.is_saturated {
            return;
        }

        for_each_key(text, |key, _| self.add_key(key));
        if self.keys.len() > 2 * self.max_keys {
            self.drop_repeats();
        }
    }

    /// Sorts the keys and keeps one of each, or none if that leaves too many.
    fn drop_repeats(&mut self) {
        self.keys.sort_unstable();
        self.keys.dedup();
        if self.keys.len() > self.max_keys {
            self.zone.is_saturated = true;
            self.keys = Vec::new();
        }
    }
}

impl FragmentSink for ZoneBuilder {
    fn is_in_words(byte: u8) -> bool {
        is_in_words(byte)
    }

    fn depends_on_digits(text: &[u8]) -> bool {
        depends_on_digits(text)
    }

    fn add_fragment(&mut self, text: &[u8]) {
        self.note_disguises(text);
        self.add_text(text);
    }

    fn add_metadata_name(&mut self, name: &[u8]) {
        self.add_name(name);
    }

    fn add_entries(&mut self, LogEntries { entries, .. }: &LogEntries) {
        self.note_disguises(entries.body());
        for entry in entries.runs.iter().flat_map(|run| entries.entries(run)) {
            self.add_text(entries.line(entry));
            for (name, value) in entries.push().metadata(entry) {
                self.add_name(name);
                self.add_text(value);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use fastrand::Rng;
    use proptest::prelude::*;

    use super::*;
    use crate::block::{BlockOptions, Stripe};
    use crate::group::testing::{self, TestEntry};

    /// Parts of lines that make keys and disguises only together with their neighbours. `#` stands
    /// for a number.
    const PARTS: [&str; 24] = [
        "#",
        "#",
        "#.5",
        "12:00:0#",
        "10.0.0.#",
        "order-of-may_",
        "abc",
        "de",
        "-",
        "_x",
        "\\u00",
        "\\",
        "u0041",
        "\u{17f}",
        "\u{9b}",
        "\x1b[",
        " ",
        " k=",
        "\"",
        "/",
        "\n",
        "{\"key\":\"",
        "\",\"n\":",
        "}",
    ];

    /// Gives all entries lines of a few formats.
    fn rewrite_lines(entries: &mut [TestEntry], rng: &mut Rng) {
        let mut formats = Vec::new();
        for _ in 0..rng.usize(1..4) {
            formats.push((0..rng.usize(1..10)).map(|_| testing::pick(rng, &PARTS)).collect::<String>());
        }

        let limit = 10_u64.pow(rng.u32(1..19));
        for entry in entries {
            let format = &formats[rng.usize(..formats.len())];
            entry.line = format.replace('#', &rng.u64(..limit).to_string()).into_bytes();
        }
    }

    fn find_exact_disguises(LogEntries { entries, .. }: &LogEntries) -> Disguises {
        let mut found = Disguises::default();
        for entry in entries.runs.iter().flat_map(|run| entries.entries(run)) {
            let values = entries.push().metadata(entry).map(|(_, value)| value);
            found = values.chain([entries.line(entry)]).map(find_disguises).fold(found, Disguises::union);
        }
        found
    }

    fn assert_columns_give_keys_of_text(entries: &[TestEntry], options: BlockOptions) {
        let object = testing::block(entries, options);
        let BlockFooter::Stripes(footer) = BlockFooter::of_object(&object).unwrap() else { panic!() };
        for info in &footer.stripes {
            let stripe = Stripe::of_object(&object, &footer, info).unwrap();
            for group in &footer.groups[info.groups.start as usize..info.groups.end as usize] {
                let mut of_columns = ZoneBuilder::new(0, u64::MAX);
                stripe.read(group, |reader| of_columns.add_group(reader)).unwrap();
                of_columns.drop_repeats();

                let mut of_text = ZoneBuilder::new(0, u64::MAX);
                let mut disguises = Disguises::default();
                for page in stripe.entries(group).unwrap() {
                    of_text.add(&page);
                    disguises = disguises.union(find_exact_disguises(&page));
                }
                of_text.drop_repeats();

                // A search in the whole body also finds escapes that span two texts.
                let found = of_columns.zone.disguises;
                assert_eq!(found.union(disguises), found);
                assert_eq!(found.union(of_text.zone.disguises), of_text.zone.disguises);
                of_text.zone.disguises = found;

                assert_eq!((of_columns.zone, of_columns.keys), (of_text.zone, of_text.keys));
            }
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(200))]

        #[test]
        fn columns_give_the_keys_of_the_text(seed: u64) {
            let rng = &mut Rng::with_seed(seed);
            let mut entries = testing::entries(rng);
            if rng.u8(..4) > 0 {
                rewrite_lines(&mut entries, rng);
            }
            assert_columns_give_keys_of_text(&entries, testing::options(rng));
        }
    }

    #[test]
    fn packed_metadata_has_its_keys() {
        let rng = &mut Rng::with_seed(1);
        let mut entries = vec![testing::entries(rng).swap_remove(0); 300];
        for (number, entry) in (0..).zip(&mut entries) {
            entry.position.index = number;
            entry.metadata = vec![(format!("name_{number}"), format!("value-of-number-{number}"))];
        }
        assert_columns_give_keys_of_text(
            &entries,
            BlockOptions { group_rows: 1000, stripe_bytes: 1 << 20, ..testing::options(rng) },
        );
    }
}
