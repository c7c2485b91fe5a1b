//! Closes the folders with lines that earlier releases have left open to all users.

use std::path::Path;

use tailwater_config::Config;
use tailwater_ingester::ReplicaStore;
use tailwater_private::files;

/// Closes the server's own folders in `data_dir`, and warns of others. A folder that the
/// configuration or a link names may have further uses, so its mode is the operator's matter.
pub(crate) fn protect(config: &Config) {
    if !config.target.ingests() || !config.ingester.wal.enabled {
        return;
    }

    let replicas = ReplicaStore::folder(&config.data_dir);
    let is_store_named = !config.storage.url.is_empty();
    let is_wal_named = !config.ingester.wal.dir.as_os_str().is_empty();
    let folders =
        [(Some(config.wal_dir()), is_wal_named), (Some(replicas), false), (config.storage_folder(), is_store_named)];

    for (folder, is_named) in folders {
        let Some(folder) = folder else { continue };
        if !is_named && !folder.is_symlink() {
            close(&folder);
        }

        if files::is_exposed(&folder) {
            tracing::warn!("all users of this machine can read the lines in {}; run chmod o= on it", folder.display());
        }
    }
}

fn close(folder: &Path) {
    match files::close(folder) {
        Ok(true) => tracing::info!(folder = %folder.display(), "closed a folder to other users"),
        Ok(false) => {}
        Err(error) => tracing::debug!(folder = %folder.display(), %error, "cannot close a folder to other users"),
    }
}
