//! Tells a new store from one that an earlier release has used. Neither has a marker.
//!
//! Invariants:
//! * Only objects that Tailwater writes count, because a bucket may also hold Loki's.
//! * The number of requests is bounded. A store that is too large to examine counts as used, which
//!   keeps its way back to the earlier release open.

use futures_util::{StreamExt as _, TryStreamExt as _};
use tailwater_model::{TenantId, Timestamp};

use crate::Error;
use crate::catalog::names::{self, BlockName};
use crate::objects::Objects;

/// Objects that servers write outside the folders of tenants.
const ROOT_OBJECTS: [&str; 4] = [names::RESUME_SECRET_PATH, ".roster", names::HELD_INDEX_PATH, names::PROBE_PATH];

/// Maximum number of folders that are examined.
const MAX_FOLDERS: usize = 256;

/// Maximum number of objects that are listed in each folder.
const MAX_OBJECTS_PER_FOLDER: usize = 1000;

/// Returns true if the store has an object of a server that was written before `time`, by the
/// store's clock.
///
/// # Errors
/// The store fails.
pub async fn was_used_before(objects: &Objects, time: Timestamp) -> Result<bool, Error> {
    for path in ROOT_OBJECTS {
        if objects.modified(path).await?.is_some_and(|modified| modified < time) {
            return Ok(true);
        }
    }

    let folders = objects.list_folders("").await?;
    let tenants: Vec<_> = folders.iter().filter_map(|folder| names::tenant_from_folder(folder)).collect();
    if tenants.len() > MAX_FOLDERS {
        return Ok(true);
    }

    for tenant in &tenants {
        if was_tenant_used_before(objects, tenant, time).await? {
            return Ok(true);
        }
    }
    Ok(false)
}

async fn was_tenant_used_before(objects: &Objects, tenant: &TenantId, time: Timestamp) -> Result<bool, Error> {
    // The listing may end before it reaches these objects.
    for path in [names::tenant_path(tenant), names::deletes_path(tenant)] {
        if objects.modified(&path).await?.is_some_and(|modified| modified < time) {
            return Ok(true);
        }
    }

    let mut listing = objects.list(&names::tenant_folder(tenant)).take(MAX_OBJECTS_PER_FOLDER);
    while let Some(object) = listing.try_next().await? {
        if object.modified < time && BlockName::parse(&object.path).is_some() {
            return Ok(true);
        }
    }
    Ok(false)
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;
    use crate::objects::Options;

    async fn store_with(path: &str) -> Objects {
        let objects = Objects::open("memory:", &Options::default()).unwrap();
        objects.put(path, vec![Bytes::from_static(b"x")]).await.unwrap();
        objects
    }

    #[tokio::test]
    async fn any_object_of_a_server_is_a_trace() {
        let block = "a/1970-01-01/1-2-01MAEX7FE3WSYJN9726GFDND22.blk";
        for path in [".resume-secret", ".roster", ".held/index.json", "a/tenant.json", "a/deletes.json", block] {
            let objects = store_with(path).await;

            assert!(was_used_before(&objects, Timestamp::MAX).await.unwrap(), "{path}");
            assert!(!was_used_before(&objects, Timestamp(0)).await.unwrap(), "{path}");
        }
    }

    #[tokio::test]
    async fn objects_of_other_programs_are_no_traces() {
        for path in ["loki_cluster_seed.json", "fake/9f3a/18c:18d:1a2b", "index/index_20000/1.tsdb.gz"] {
            let objects = store_with(path).await;

            assert!(!was_used_before(&objects, Timestamp::MAX).await.unwrap(), "{path}");
        }
    }
}
