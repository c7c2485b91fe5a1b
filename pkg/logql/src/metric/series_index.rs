//! The series of a runner, found by their labels and by the grouping keys of lines.
//!
//! Invariants:
//! * Series have dense numbers in order of first occurrence. Equal labels have one number.
//! * The keys are a cache of about [`MAX_REMEMBERED_BYTES`], which is cleared when it is full.
//! * Different grouping keys have different labels. As long as all keys are of that kind and none
//!   is forgotten, a new key is a new series, and labels need no index.

use std::hash::BuildHasher as _;

use hashbrown::hash_table::Entry;
use hashbrown::{DefaultHashBuilder, HashTable};
use tailwater_model::Labels;

use super::sample::SeriesNumber;
use crate::pipeline::LineLabels;
use crate::pipeline::names::NameId;

/// Maximum size of the keys that map lines to series, in bytes.
pub(super) const MAX_REMEMBERED_BYTES: usize = 16 << 20;

/// Assigns numbers to series.
#[derive(Debug, Default)]
pub(super) struct SeriesIndex {
    series: Vec<Labels>,
    /// Empty until `compares_labels` is set.
    by_labels: HashTable<LabelsSlot>,
    /// Set once a new key may belong to a known series.
    compares_labels: bool,
    hasher: DefaultHashBuilder,
    by_key: HashTable<KeySlot>,
    /// The long keys of `by_key`, one after the other.
    keys: Vec<u8>,
    /// Epoch of the label numbers in `by_key`, if it contains any.
    epoch: u64,
    /// Grouping key of the current line, for [`SeriesIndex::known_group`].
    pub(super) key: Vec<u8>,
    /// Grouping key and series of the previous line, because similar lines often follow each other.
    last_key: Vec<u8>,
    last: Option<SeriesNumber>,
}

/// A series with the hash of its labels, so that the table grows without reading them.
#[derive(Clone, Copy, Debug)]
struct LabelsSlot {
    hash: u64,
    number: SeriesNumber,
}

/// Length up to which a key is in its slot. With many series, each further access misses the cache.
const SHORT_KEY_BYTES: usize = 18;

/// A series with one of its keys.
#[derive(Clone, Copy, Debug)]
enum KeySlot {
    Short {
        len: u8,
        bytes: [u8; SHORT_KEY_BYTES],
        number: SeriesNumber,
    },
    /// The key is a range of [`SeriesIndex::keys`].
    Long {
        start: u32,
        end: u32,
        number: SeriesNumber,
    },
}

impl KeySlot {
    /// Creates a slot, and appends a long key to `keys`.
    fn new(key: &[u8], number: SeriesNumber, keys: &mut Vec<u8>) -> Self {
        let mut bytes = [0; SHORT_KEY_BYTES];
        if let Some(start) = bytes.get_mut(..key.len()) {
            start.copy_from_slice(key);
            return Self::Short { len: key.len() as u8, bytes, number };
        }

        let start = keys.len() as u32;
        keys.extend_from_slice(key);
        Self::Long { start, end: keys.len() as u32, number }
    }

    #[inline]
    fn key<'a>(&'a self, keys: &'a [u8]) -> &'a [u8] {
        match self {
            Self::Short { len, bytes, .. } => &bytes[..usize::from(*len)],
            Self::Long { start, end, .. } => &keys[*start as usize..*end as usize],
        }
    }

    #[inline]
    fn number(&self) -> SeriesNumber {
        let (Self::Short { number, .. } | Self::Long { number, .. }) = self;
        *number
    }
}

impl SeriesIndex {
    /// Returns the labels of all series, by number.
    pub(super) fn series(&self) -> &[Labels] {
        &self.series
    }

    pub(super) fn into_series(self) -> Vec<Labels> {
        self.series
    }

    /// Returns the series of a grouping key in the format of [`LineLabels::write_group_value`].
    /// `labels` is called for a key that is new or forgotten, and returns the labels of just that
    /// key.
    #[inline]
    fn of_key(&mut self, key: &[u8], labels: impl FnOnce() -> Labels) -> SeriesNumber {
        if let Some(number) = self.find(key) {
            return number;
        }
        let number = self.number(labels());
        self.remember(key, number);
        number
    }

    /// Returns the series with these labels, whose names are unique and sorted. `grouped` are the
    /// names that lines are grouped by, if they are.
    #[inline]
    pub(super) fn of_pairs<'a>(
        &mut self,
        pairs: &[(&str, &str)],
        grouped: Option<impl Iterator<Item = &'a str>>,
    ) -> SeriesNumber {
        self.key.clear();
        if let Some(names) = grouped {
            // The same key as for a line of that group.
            let mut pairs = pairs.iter().peekable();
            for name in names {
                let value = pairs.next_if(|(known, _)| *known == name).map(|(_, value)| value.as_bytes());
                LineLabels::write_group_value(value, &mut self.key);
            }
        } else {
            // No other key starts with these bytes, and no text has the separator.
            self.compares_labels = true;
            self.key.extend_from_slice(b"\xfc\xff\xff\xff");
            for text in pairs.iter().flat_map(|(name, value)| [name, value]) {
                self.key.extend_from_slice(text.as_bytes());
                self.key.push(0xff);
            }
        }

        self.of_current_key(|| Labels::from_sorted(pairs.iter().copied()))
    }

    /// Returns the series of a line grouped by `names`.
    #[inline]
    pub(super) fn group(&mut self, labels: &LineLabels, names: &[NameId]) -> SeriesNumber {
        self.key.clear();
        labels.write_group(names, &mut self.key);
        self.known_group().unwrap_or_else(|| self.of_current_key(|| labels.group(names)))
    }

    /// Returns the series of the group in `key`, if a line of it has been seen.
    #[inline]
    pub(super) fn known_group(&mut self) -> Option<SeriesNumber> {
        if self.last.is_none() || self.key != self.last_key {
            self.last = Some(self.find(&self.key)?);
            std::mem::swap(&mut self.key, &mut self.last_key);
        }
        self.last
    }

    /// Returns the series of a line by all labels except `names`.
    pub(super) fn without(&mut self, labels: &mut LineLabels, names: &[Box<str>]) -> SeriesNumber {
        self.compares_labels = true;
        let has_error = !labels.error().is_empty();
        if self.epoch != labels.epoch() {
            self.forget();
            self.epoch = labels.epoch();
        }

        self.key.clear();
        // No grouping key starts with these bytes. Lines with an error keep all labels.
        self.key.extend_from_slice(if has_error { b"\xfe\xff\xff\xff" } else { b"\xfd\xff\xff\xff" });
        self.key.extend_from_slice(labels.key());

        self.of_current_key(|| {
            let set = labels.finish();
            let kept = set.pairs().iter().filter(|pair| !names.contains(&pair.name));
            Labels::from_sorted(kept.map(|pair| (pair.name.as_ref(), pair.value.as_ref())))
        })
    }

    fn of_current_key(&mut self, labels: impl FnOnce() -> Labels) -> SeriesNumber {
        let key = std::mem::take(&mut self.key);
        let number = self.of_key(&key, labels);
        self.key = key;
        number
    }

    #[inline]
    fn find(&self, key: &[u8]) -> Option<SeriesNumber> {
        let slot = self.by_key.find(self.hasher.hash_one(key), |slot| slot.key(&self.keys) == key)?;
        Some(slot.number())
    }

    fn number(&mut self, labels: Labels) -> SeriesNumber {
        if !self.compares_labels {
            self.series.push(labels);
            return (self.series.len() - 1) as SeriesNumber;
        }
        for at in self.by_labels.len()..self.series.len() {
            let hash = self.hasher.hash_one(&self.series[at]);
            let number = at as SeriesNumber;
            self.by_labels.insert_unique(hash, LabelsSlot { hash, number }, |slot| slot.hash);
        }

        let hash = self.hasher.hash_one(&labels);
        let is_equal = |slot: &LabelsSlot| slot.hash == hash && self.series[slot.number as usize] == labels;

        match self.by_labels.entry(hash, is_equal, |slot| slot.hash) {
            Entry::Occupied(entry) => entry.get().number,
            Entry::Vacant(entry) => {
                let number = self.series.len() as SeriesNumber;
                entry.insert(LabelsSlot { hash, number });
                self.series.push(labels);
                number
            }
        }
    }

    fn remember(&mut self, key: &[u8], number: SeriesNumber) {
        if key.len() > MAX_REMEMBERED_BYTES {
            self.compares_labels = true;
            return;
        }
        if self.remembered_bytes() > MAX_REMEMBERED_BYTES {
            self.forget();
        }

        let slot = KeySlot::new(key, number, &mut self.keys);
        let rehash = |slot: &KeySlot| self.hasher.hash_one(slot.key(&self.keys));
        self.by_key.insert_unique(self.hasher.hash_one(key), slot, rehash);
    }

    pub(super) fn remembered_bytes(&self) -> usize {
        self.keys.len() + self.by_key.len() * size_of::<KeySlot>()
    }

    fn forget(&mut self) {
        self.compares_labels = true;
        self.by_key.clear();
        self.keys.clear();
        self.last = None;
    }
}
