//! The size of the derived data, and how much of the blocks it covers.

use tailwater_model::TenantId;

use super::{TenantDay, is_worthwhile};
use crate::Error;
use crate::catalog::Catalog;
use crate::derived::Head;

/// The state of the derived data of some days. Days that are too small for any do not count.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Progress {
    /// Size of all its objects in bytes.
    pub bytes: u64,
    /// Number of lines whose keys are in an index.
    pub indexed_lines: u64,
    /// Number of lines in blocks that no readable index names.
    pub waiting_lines: u64,
    /// Number of lines that have too many keys for the index.
    pub saturated_lines: u64,
    /// Approximate number of lines that a summary has counted.
    pub summarized_lines: u64,
}

impl Progress {
    /// Reads the state of one tenant, or of all. Returns `None` if there is no derived data.
    ///
    /// # Errors
    /// The store fails. Days whose manifest cannot be read are left out.
    pub async fn read(catalog: &Catalog, tenant: Option<&TenantId>) -> Result<Option<Self>, Error> {
        let mut stored = super::list(catalog.objects()).await?;
        stored.retain(|day, _| tenant.is_none_or(|tenant| *tenant == day.tenant));
        if stored.is_empty() {
            return Ok(None);
        }

        let mut progress = Self { bytes: stored.values().flatten().map(|object| object.size).sum(), ..Self::default() };
        let tenants = match tenant {
            Some(tenant) => vec![tenant.clone()],
            None => catalog.tenants().await?,
        };
        for tenant in tenants {
            for day in &catalog.days(&tenant).await?.0 {
                progress.add_day(catalog, &TenantDay { tenant: tenant.clone(), day: *day }).await;
            }
        }
        Ok(Some(progress))
    }

    async fn add_day(&mut self, catalog: &Catalog, day: &TenantDay) {
        let manifest = catalog.manifest(&day.tenant, day.day).await.ok();
        let Some(manifest) = manifest.filter(|manifest| is_worthwhile(&manifest.blocks)) else { return };

        let head = Head::read(catalog.objects(), day).await.unwrap_or_default();
        for block in &manifest.blocks {
            if let Some(outline) =
                head.summary.as_ref().filter(|outline| outline.has_block(block.id) && !outline.tables.is_empty())
            {
                self.summarized_lines += outline.counted.share_of((block.min, block.max), block.lines);
            }

            let Some(zones) = head.blocks.get(&block.id) else {
                self.waiting_lines += block.lines;
                continue;
            };
            let saturated: u64 = zones.iter().filter(|zone| zone.is_saturated).map(|zone| zone.lines).sum();
            self.saturated_lines += saturated;
            self.indexed_lines += block.lines.saturating_sub(saturated);
        }
    }
}
