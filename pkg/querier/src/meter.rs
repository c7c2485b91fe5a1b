//! The interface through which reads count for a tenant's usage, and for the limits of a cluster.

use std::fmt::Debug;

use futures_util::future::BoxFuture;
use tailwater_model::TenantId;

/// The place of a tail in the count of a cluster. Dropping it frees the place.
pub type TailPlace = Box<dyn Debug + Send + Sync>;

/// Counts what tenants read.
pub trait ReadMeter: Send + Sync + 'static {
    /// Counts the bytes of the lines that a read has scanned.
    fn add_scanned(&self, tenant: &TenantId, bytes: u64);

    /// Counts a new tail that this process has room for. A limit of 0 is none.
    ///
    /// # Errors
    /// The number of tails that the tenant would have in the cluster, if that exceeds the limit.
    fn admit_tail<'a>(&'a self, tenant: &'a TenantId, limit: u32) -> BoxFuture<'a, Result<TailPlace, u32>>;
}
