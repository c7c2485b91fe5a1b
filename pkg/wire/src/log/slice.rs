//! Slices: the parts of a query that members scan for each other.
//!
//! Invariant: a slice names all that its scan reads. The result therefore does not depend on the
//! member that scans it, nor on the age of that member's catalog and delete requests.

use std::sync::Arc;

use tailwater_model::{LogId, Seq, Timestamp};

use super::{ActiveDelete, LogFuture, SampledSeries, SamplesRequest, SelectRequest, SelectedLines};

/// SHA-256 of all that the result of a slice depends on.
pub type SliceKey = [u8; 32];

/// A time range of a query, with the blocks that have its entries.
#[derive(Clone, Debug)]
pub struct Slice {
    /// Earliest timestamp, inclusive.
    pub first: Timestamp,
    /// Latest timestamp, inclusive.
    pub last: Timestamp,
    /// Blocks that may have entries in the range.
    pub blocks: Vec<SliceBlock>,
    /// Log whose entries keep their positions.
    pub own_log: LogId,
    /// Last batch of `own_log` that is read.
    pub own_through: Seq,
    /// Read boundaries. Logs without one are read entirely.
    pub boundaries: Arc<[(LogId, Seq)]>,
    /// Delete requests that concern the range.
    pub deletes: Vec<ActiveDelete>,
    /// Key of the result in the cache. `None`: the cache is neither read nor filled.
    pub cache_key: Option<SliceKey>,
}

/// A block of a [`Slice`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SliceBlock {
    /// Path of the object in the store.
    pub path: Arc<str>,
    /// Earliest timestamp.
    pub first: Timestamp,
    /// Latest timestamp.
    pub last: Timestamp,
    /// Number of entries.
    pub lines: u64,
}

/// Scans slices, in this process or on another member. Dropping a future cancels its scan.
pub trait SliceScanner: Send + Sync + 'static {
    /// Answers a request from the entries of a slice alone.
    fn select(&self, request: SelectRequest, slice: Slice) -> LogFuture<SelectedLines>;

    /// Answers a request from the entries of a slice alone. Panes are those of the request's grid.
    fn samples(&self, request: SamplesRequest, slice: Slice) -> LogFuture<SampledSeries>;
}

/// A member that takes slices.
#[derive(Clone)]
pub struct SliceMember {
    /// Name in the cluster, which decides the slices that the member prefers.
    pub name: String,
    /// `None` for this process.
    pub scanner: Option<Arc<dyn SliceScanner>>,
}

/// The members of a cluster that take slices.
pub trait SliceMembers: Send + Sync + 'static {
    /// Returns them as they are now. This process is among them only if others would use it too.
    fn current(&self) -> Vec<SliceMember>;
}
