//! Cache of compiled queries from other nodes. Many calls contain the same queries.
//!
//! Invariants: a cache holds at most [`MAX_QUERIES`] queries of each type, and [`MAX_BYTES`] of
//! their encodings. A query is compiled once for all calls that wait for it, and compiling blocks
//! no others.

use std::fmt::Display;
use std::sync::Arc;

use bytes::Bytes;
use quick_cache::Weighter;
use quick_cache::sync::Cache;
use tailwater_logql::LogQuery;
use tailwater_logql::matchers::Matchers;
use tailwater_logql::metric::SampleQuery;
use tailwater_visibility::Restriction;
use tonic::Status;

/// Maximum number of cached queries of a type.
const MAX_QUERIES: usize = 128;

/// Maximum length of the cached queries of a type together. Each read for the stage `in` has other
/// partners, so such queries would fill all places.
const MAX_BYTES: usize = 4 << 20;

/// Maximum length of a cached query in bytes. Longer ones have the partners of the stage `in`, and
/// seldom come again.
const MAX_CACHED_BYTES: usize = 1 << 20;

#[derive(Clone)]
struct KeyWeighter;

impl<T> Weighter<Bytes, T> for KeyWeighter {
    fn weight(&self, key: &Bytes, _: &T) -> u64 {
        key.len().max(MAX_BYTES / MAX_QUERIES) as u64
    }
}

/// Compiled queries of one type by their encoding.
struct QueryCache<T>(Cache<Bytes, Arc<T>, KeyWeighter>);

impl<T> Default for QueryCache<T> {
    fn default() -> Self {
        Self(Cache::with_weighter(MAX_QUERIES, MAX_BYTES as u64, KeyWeighter))
    }
}

impl<T: Send + Sync + 'static> QueryCache<T> {
    async fn get<E: Display + Send + 'static>(
        &self,
        bytes: Bytes,
        compile: fn(&[u8]) -> Result<T, E>,
    ) -> Result<Arc<T>, Status> {
        if let Some(cached) = self.0.get(&bytes) {
            return Ok(cached);
        }
        // The received bytes are a part of a message, which they would keep in memory.
        let key = (bytes.len() <= MAX_CACHED_BYTES).then(|| Bytes::copy_from_slice(&bytes));
        let compiled = async move {
            let compiled = tokio::task::spawn_blocking(move || compile(&bytes)).await;
            let compiled = compiled.map_err(|_| Status::internal("the query was abandoned"))?;
            compiled.map(Arc::new).map_err(|error| Status::invalid_argument(format!("the query is refused: {error}")))
        };
        match key {
            Some(key) => self.0.get_or_insert_async(&key, compiled).await,
            None => compiled.await,
        }
    }
}

/// Compiled queries of all types.
#[derive(Default)]
pub(super) struct CompiledQueries {
    log: QueryCache<LogQuery>,
    sample: QueryCache<SampleQuery>,
    matchers: QueryCache<Matchers>,
    restrictions: QueryCache<Restriction>,
}

impl CompiledQueries {
    pub(super) async fn log(&self, bytes: Bytes) -> Result<Arc<LogQuery>, Status> {
        self.log.get(bytes, LogQuery::from_bytes).await
    }

    pub(super) async fn sample(&self, bytes: Bytes) -> Result<Arc<SampleQuery>, Status> {
        self.sample.get(bytes, SampleQuery::from_bytes).await
    }

    pub(super) async fn restriction(&self, bytes: Bytes) -> Result<Arc<Restriction>, Status> {
        self.restrictions.get(bytes, Restriction::from_bytes).await
    }

    pub(super) async fn matchers(&self, bytes: Bytes) -> Result<Arc<Matchers>, Status> {
        self.matchers.get(bytes, Matchers::from_bytes).await
    }
}

#[cfg(test)]
mod tests {
    use std::convert::Infallible;

    use super::*;

    #[tokio::test]
    async fn long_queries_are_cached_within_a_bound_of_bytes() {
        let cache = QueryCache::<Vec<u8>>::default();
        let mut compiled = Vec::new();
        for number in 0..100 {
            let query = cache.get(vec![number; 300_000].into(), |bytes| Ok::<_, Infallible>(bytes.to_vec())).await;
            compiled.push(Arc::downgrade(&query.unwrap()));
        }

        let kept: usize = compiled.iter().filter_map(|query| Some(query.upgrade()?.len())).sum();
        assert!((1..=MAX_BYTES).contains(&kept), "{kept} bytes");
    }
}
