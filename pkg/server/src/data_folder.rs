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

    let wal = config.wal_dir();
    if config.ingester.wal.dir.as_os_str().is_empty() {
        close(&wal);
    }
    warn_if_exposed(&wal);

    let replicas = ReplicaStore::folder(&config.data_dir);
    close(&replicas);
    warn_if_exposed(&replicas);

    if let Some(store) = config.storage_folder() {
        if config.storage.url.is_empty() {
            close(&store);
        }
        warn_if_exposed(&store);
    }
}

fn warn_if_exposed(folder: &Path) {
    if files::is_exposed(folder) {
        tracing::warn!("all users of this machine can read the lines in {}; run chmod o= on it", folder.display());
    }
}

fn close(folder: &Path) {
    if folder.is_symlink() {
        return;
    }

    match files::close(folder) {
        Ok(true) => tracing::info!(folder = %folder.display(), "removed other users' access to a directory"),
        Ok(false) => {}
        Err(error) => {
            tracing::debug!(folder = %folder.display(), %error, "cannot remove other users' access to a directory")
        }
    }
}
