//! Check of the catalog at startup.

use std::collections::BTreeSet;

use futures_util::future::BoxFuture;
use futures_util::stream::{StreamExt, iter};
use tailwater_model::TenantId;

use super::{Catalog, Day, Freshness, names};
use crate::{Error, ErrorKind};

/// Number of tenants that are read concurrently. Further requests are left to flushes and queries.
const MAX_CONCURRENT_TENANTS: usize = 64;

/// Number of failed tenants in a row after which the whole storage counts as unavailable.
const MAX_FAILED_TENANTS: usize = 2 * MAX_CONCURRENT_TENANTS;

/// Result of [`Catalog::load`].
#[derive(Debug, Default)]
pub struct LoadSummary {
    /// Number of tenants.
    pub tenants: usize,
    /// Number of days of all tenants.
    pub days: usize,
    /// Number of days that were missing in `tenant.json` and have been added.
    pub repaired: usize,
    /// An error of the kind [`ErrorKind::Corrupt`] for each tenant whose days could not be read.
    pub corrupt: Vec<Error>,
}

impl Catalog {
    /// Reads the days of all tenants at startup. Adds days to `tenant.json` that have a folder but
    /// are not listed, because the file was lost, corrupted or restored. A tenant whose folder is
    /// unavailable is logged and skipped.
    ///
    /// # Errors
    /// [`Error::Unavailable`].
    pub fn load(&self) -> BoxFuture<'_, Result<LoadSummary, Error>> {
        Box::pin(async move {
            let mut loaded = LoadSummary::default();
            let mut tenants = iter(self.tenants().await?)
                .map(|tenant| async move {
                    let days = self.load_tenant(&tenant).await;
                    (tenant, days)
                })
                .buffer_unordered(MAX_CONCURRENT_TENANTS);
            let mut failed = 0;
            while let Some((tenant, days)) = tenants.next().await {
                match days {
                    Ok((days, repaired)) => {
                        failed = 0;
                        loaded.tenants += 1;
                        loaded.days += days;
                        loaded.repaired += repaired;
                        if repaired > 0 {
                            tracing::warn!(%tenant, days = repaired, "the list of days lacked some that are in storage");
                        }
                    }
                    Err(error) if error.kind() == ErrorKind::Corrupt => loaded.corrupt.push(error),
                    Err(error) if failed >= MAX_FAILED_TENANTS => return Err(error),
                    Err(error) => {
                        failed += 1;
                        tracing::warn!(%tenant, %error, "the days of a tenant cannot be read");
                    }
                }
            }
            Ok(loaded)
        })
    }

    pub(crate) async fn has_objects(&self, tenant: &TenantId, day: Day) -> Result<bool, Error> {
        Ok(self.objects.list(&names::day_folder(tenant, day)).next().await.transpose()?.is_some())
    }

    /// Returns the number of days of a tenant, and how many of them were added to its list.
    async fn load_tenant(&self, tenant: &TenantId) -> Result<(usize, usize), Error> {
        let stored = self.stored_days(tenant).await?;
        let (listed, is_valid) = match self.read_days(tenant, Freshness::Now).await {
            Ok(days) => (days.0.clone(), true),
            // It is repaired below.
            Err(Error::Corrupt { .. }) if !self.objects.read_only() => (BTreeSet::new(), false),
            Err(error) => return Err(error),
        };
        let mut missing = BTreeSet::new();
        for day in stored.difference(&listed) {
            // A failed upload leaves an empty folder, which an audit would take for a lost day.
            if self.has_objects(tenant, *day).await? {
                missing.insert(*day);
            }
        }
        let all = listed.len() + missing.len();
        if (missing.is_empty() && is_valid) || self.objects.read_only() {
            return Ok((all, 0));
        }
        self.list_days(tenant, &missing).await?;
        Ok((all, missing.len()))
    }
}
