//! Cache of streams by label text, so that frequently read payloads are not parsed repeatedly.

use std::sync::Arc;

use quick_cache::Weighter;
use quick_cache::unsync::Cache;
use tailwater_store::Stream;

use crate::validate::accepted_labels;

/// Maximum number of entries. (Small in tests.)
const MAX_ENTRIES: usize = if cfg!(test) { 4 } else { 1 << 18 };

/// Maximum bytes of all keys.
const MAX_BYTES: usize = 64 << 20;

/// Maximum bytes of a key. Values with longer keys are not cached.
const MAX_KEY_BYTES: usize = 64 << 10;

/// Weighs entries by the bytes of their keys. Short keys have a minimum weight, so that
/// [`MAX_BYTES`] implies [`MAX_ENTRIES`].
#[derive(Debug)]
struct KeyWeighter;

impl<T> Weighter<Box<[u8]>, T> for KeyWeighter {
    fn weight(&self, key: &Box<[u8]>, _: &T) -> u64 {
        key.len().max(MAX_BYTES / MAX_ENTRIES) as u64
    }
}

/// Cache of one value per owner, label text and service name.
#[derive(Debug)]
pub(crate) struct StreamCache<T> {
    entries: Cache<Box<[u8]>, T, KeyWeighter>,
    /// Buffer for the key of a lookup.
    key: Vec<u8>,
}

impl<T> Default for StreamCache<T> {
    fn default() -> Self {
        Self { entries: Cache::with_weighter(MAX_BYTES as u64, KeyWeighter), key: Vec::new() }
    }
}

impl<T: Clone> StreamCache<T> {
    /// Returns the cached value, or creates it with `create`.
    pub(crate) fn get<E>(
        &mut self,
        owner: &str,
        text: &[u8],
        service_name: Option<&str>,
        create: impl FnOnce() -> Result<T, E>,
    ) -> Result<T, E> {
        self.key.clear();
        // The separator 0xff occurs in no UTF-8 text.
        self.key.extend_from_slice(owner.as_bytes());
        self.key.push(0xff);
        if let Some(service_name) = service_name {
            self.key.extend_from_slice(service_name.as_bytes());
            self.key.push(0xff);
        }
        self.key.extend_from_slice(text);
        if let Some(cached) = self.entries.get(self.key.as_slice()) {
            return Ok(cached.clone());
        }
        let value = create()?;
        if self.key.len() <= MAX_KEY_BYTES {
            self.entries.insert(self.key.as_slice().into(), value.clone());
        }
        Ok(value)
    }
}

impl StreamCache<Arc<Stream>> {
    /// Returns the stream for a label text.
    pub(super) fn stream(
        &mut self,
        text: &[u8],
        service_name: Option<&str>,
    ) -> Result<Arc<Stream>, tailwater_wire::Error> {
        self.get("", text, service_name, || {
            accepted_labels(text, service_name).map(|labels| Arc::new(Stream::new(labels)))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn streams_are_cached_by_text_and_service() {
        let mut stream_cache = StreamCache::default();
        let a = stream_cache.stream(br#"{a="1"}"#, None).unwrap();
        assert!(Arc::ptr_eq(&a, &stream_cache.stream(br#"{a="1"}"#, None).unwrap()));
        let with_service = stream_cache.stream(br#"{a="1"}"#, Some("s")).unwrap();
        assert_eq!(with_service.labels.to_string(), r#"{a="1", service_name="s"}"#);
        assert!(stream_cache.stream(b"{", None).is_err());
        for i in 0..MAX_ENTRIES {
            stream_cache.stream(format!("{{b=\"{i}\"}}").as_bytes(), None).unwrap();
        }
        assert_eq!(stream_cache.entries.len(), MAX_ENTRIES);
    }
}
