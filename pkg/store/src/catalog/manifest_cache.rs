//! Cache of catalog objects, with bounded memory.
//!
//! Invariants:
//! * An object has at most one slot while any task uses it. The holder of the slot's lock is
//!   therefore the only task of this process that reads or writes the object.
//! * A slot contains the content that the object had at `read_at`. It is empty while the outcome of
//!   a write is unknown.
//!
//! The cache does not use `quick_cache`, which evicts only for new entries, because manifests grow
//! while they are cached.

use std::collections::{BTreeMap, HashMap};
use std::hash::Hash;
use std::sync::Arc;
use std::time::Instant;

use parking_lot::Mutex;
use ulid::Ulid;

use super::commit::CommitQueue;
use super::manifest::{Document, DocumentError, DocumentKey};
use crate::Error;
use crate::objects::{Objects, PutOutcome, ReadOutcome, Version};

/// Approximate memory of a slot with its keys, its version and an empty document, in bytes.
pub(super) const SLOT_MEMORY: usize = 768;

/// Content of an object, parsed.
#[derive(Debug)]
pub(super) struct CachedDocument<T> {
    /// Parsed content; the default value if the object does not exist.
    pub(super) value: Arc<T>,
    /// Version; `None` if the object does not exist.
    pub(super) version: Option<Version>,
    /// Start of the read. The content is at least as new.
    pub(super) read_at: Instant,
}

impl<T> Clone for CachedDocument<T> {
    fn clone(&self) -> Self {
        Self { value: Arc::clone(&self.value), version: self.version.clone(), read_at: self.read_at }
    }
}

/// Cache slot of one object.
#[derive(Debug)]
pub(super) struct ManifestSlot<T> {
    cached: Mutex<Option<CachedDocument<T>>>,
    /// Held during reads and writes of the object.
    pub(super) lock: tokio::sync::Mutex<()>,
    /// Changes that wait for the object, if it is a manifest.
    pub(super) queue: CommitQueue,
}

/// Result of reading an object.
#[derive(Debug)]
pub(super) enum Fetched<T> {
    /// The object is valid, or does not exist.
    Valid(CachedDocument<T>),
    /// The object cannot be parsed.
    Invalid(DocumentError, Version),
}

impl<T: Document> ManifestSlot<T> {
    pub(super) fn new() -> Self {
        Self { cached: Mutex::new(None), lock: tokio::sync::Mutex::default(), queue: CommitQueue::default() }
    }

    /// Returns the cached content.
    pub(super) fn cached(&self) -> Option<CachedDocument<T>> {
        self.cached.lock().clone()
    }

    /// Removes the cached content.
    pub(super) fn invalidate(&self) {
        *self.cached.lock() = None;
    }

    /// Removes the cached content, including that of a read under way.
    pub(super) async fn clear(&self) {
        let _guard = self.lock.lock().await;
        self.invalidate();
    }

    /// Reads the object unless the cached version is current. The caller must hold the lock.
    ///
    /// # Errors
    /// [`Error::Unavailable`].
    pub(super) async fn fetch(&self, objects: &Objects, path: &str, key: DocumentKey<'_>) -> Result<Fetched<T>, Error> {
        let read_at = Instant::now();
        let previous = self.cached();
        let version = previous.as_ref().and_then(|cached| cached.version.as_ref());
        let fresh = match version {
            Some(version) => objects.get_if_changed(path, version).await?,
            None => objects
                .get(path)
                .await?
                .map_or(ReadOutcome::Missing, |(bytes, version)| ReadOutcome::Changed(bytes, version)),
        };
        let cached = match (fresh, previous) {
            (ReadOutcome::Unchanged, Some(previous)) => CachedDocument { read_at, ..previous },
            (ReadOutcome::Unchanged | ReadOutcome::Missing, _) => {
                CachedDocument { value: Arc::default(), version: None, read_at }
            }
            (ReadOutcome::Changed(bytes, version), _) => match T::parse(&bytes, key) {
                Ok(value) => CachedDocument { value: Arc::new(value), version: Some(version), read_at },
                Err(fault) => {
                    self.invalidate();
                    return Ok(Fetched::Invalid(fault, version));
                }
            },
        };
        *self.cached.lock() = Some(cached.clone());
        Ok(Fetched::Valid(cached))
    }

    /// Replaces the object if it still has the given version; `None` if it does not. The caller
    /// must hold the lock.
    ///
    /// # Errors
    /// As [`Objects::put_if`]. The object may have been replaced, or be replaced later.
    pub(super) async fn replace(
        &self,
        objects: &Objects,
        path: &str,
        key: DocumentKey<'_>,
        value: T,
        version: Option<&Version>,
    ) -> Result<Option<CachedDocument<T>>, Error> {
        let invalidate = InvalidateOnDrop(self);
        let read_at = Instant::now();
        let bytes = value.to_bytes(key, Ulid::generate());
        match objects.put_if(path, bytes, version).await? {
            PutOutcome::Done(version) => {
                let cached = CachedDocument { value: Arc::new(value), version: Some(version), read_at };
                *self.cached.lock() = Some(cached.clone());
                std::mem::forget(invalidate);
                Ok(Some(cached))
            }
            PutOutcome::Conflict => Ok(None),
        }
    }
}

/// Empties a slot unless the write is known to have succeeded, even if the write's future is
/// dropped.
struct InvalidateOnDrop<'a, T: Document>(&'a ManifestSlot<T>);

impl<T: Document> Drop for InvalidateOnDrop<'_, T> {
    fn drop(&mut self) {
        self.0.invalidate();
    }
}

/// Slots of all objects of one type, evicted in LRU order.
#[derive(Debug)]
pub(super) struct ManifestCache<K, T> {
    entries: Mutex<SlotTable<K, T>>,
    /// Maximum memory of the slots and their contents, in bytes.
    max_weight: usize,
}

#[derive(Debug)]
struct SlotTable<K, T> {
    by_key: HashMap<K, SlotEntry<T>>,
    /// Keys by time of last use.
    by_use: BTreeMap<u64, K>,
    uses: u64,
    weight: usize,
}

#[derive(Debug)]
struct SlotEntry<T> {
    slot: Arc<ManifestSlot<T>>,
    used: u64,
    weight: usize,
}

impl<K: Clone + Eq + Hash, T: Document> ManifestCache<K, T> {
    pub(super) fn new(max_weight: usize) -> Self {
        let entries = SlotTable { by_key: HashMap::new(), by_use: BTreeMap::new(), uses: 0, weight: 0 };
        Self { entries: Mutex::new(entries), max_weight }
    }

    /// Returns the slot of an object, creating it if missing.
    pub(super) fn slot(&self, key: &K) -> Arc<ManifestSlot<T>> {
        let mut entries = self.entries.lock();
        let entries = &mut *entries;
        entries.uses += 1;
        let used = entries.uses;
        let slot = if let Some(entry) = entries.by_key.get_mut(key) {
            entries.by_use.remove(&entry.used);
            entry.used = used;
            Arc::clone(&entry.slot)
        } else {
            let slot = Arc::new(ManifestSlot::new());
            let entry = SlotEntry { slot: Arc::clone(&slot), used, weight: SLOT_MEMORY };
            entries.by_key.insert(key.clone(), entry);
            entries.weight += SLOT_MEMORY;
            slot
        };
        entries.by_use.insert(used, key.clone());
        entries.evict(self.max_weight);
        slot
    }

    /// Updates the memory of a slot's content, in bytes.
    pub(super) fn set_weight(&self, key: &K, content: usize) {
        let weight = SLOT_MEMORY + content;
        let mut entries = self.entries.lock();
        let entries = &mut *entries;
        if let Some(entry) = entries.by_key.get_mut(key) {
            entries.weight = entries.weight - entry.weight + weight;
            entry.weight = weight;
        }
        entries.evict(self.max_weight);
    }

    /// Removes the content of all slots.
    pub(super) async fn clear(&self) {
        let slots: Vec<_> = self.entries.lock().by_key.values().map(|entry| Arc::clone(&entry.slot)).collect();
        for slot in slots {
            slot.clear().await;
        }
    }

    /// Number of slots and their memory in bytes.
    pub(super) fn size(&self) -> (usize, usize) {
        let entries = self.entries.lock();
        (entries.by_key.len(), entries.weight)
    }
}

impl<K: Clone + Eq + Hash, T> SlotTable<K, T> {
    /// Evicts the least recently used slots. Slots in use stay. No new use can start meanwhile,
    /// because the lock on the table is held.
    fn evict(&mut self, max_weight: usize) {
        let mut skipped = 0;
        while self.weight > max_weight {
            let Some((used, key)) = self.by_use.iter().nth(skipped).map(|(used, key)| (*used, key.clone())) else {
                return;
            };
            let in_use = self.by_key.get(&key).is_some_and(|entry| Arc::strong_count(&entry.slot) > 1);
            if in_use {
                skipped += 1;
                continue;
            }
            self.by_use.remove(&used);
            if let Some(entry) = self.by_key.remove(&key) {
                self.weight -= entry.weight;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::manifest::Days;
    use super::*;

    #[test]
    fn eviction_is_lru_and_keeps_slots_in_use() {
        let slots: ManifestCache<u32, Days> = ManifestCache::new(3 * SLOT_MEMORY + 100);
        let first = slots.slot(&1);
        for key in 2..10 {
            drop(slots.slot(&key));
        }
        assert_eq!(slots.size(), (3, 3 * SLOT_MEMORY));
        assert!(Arc::ptr_eq(&first, &slots.slot(&1)));
        drop(first);
        slots.set_weight(&1, 50);
        assert_eq!(slots.size(), (3, 3 * SLOT_MEMORY + 50));
        let ninth = slots.slot(&9);
        slots.set_weight(&9, 2 * SLOT_MEMORY);
        assert_eq!(slots.size(), (1, 3 * SLOT_MEMORY));
        drop(ninth);
        let all: Vec<_> = (20..30).map(|key| slots.slot(&key)).collect();
        assert_eq!(slots.size().0, 10);
        drop(all);
        drop(slots.slot(&30));
        assert_eq!(slots.size().0, 3);
    }
}
