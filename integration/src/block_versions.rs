//! The versions of the blocks in a store, and the version that a server writes.

use std::collections::BTreeSet;
use std::path::Path;

use serde_json::Value;

use crate::{Server, client, eventually, read, s3};

/// Beginning of the log line of a server whose store waits for `storage.block_version`.
pub const STAYS_AT_VERSION_1: &str = "this store stays at block version 1";

const MARKER: &str = ".block-version";

/// Returns the versions of the blocks that the manifests below a folder list.
///
/// # Panics
/// If a manifest or block is malformed.
#[must_use]
pub fn listed_versions(folder: &Path) -> BTreeSet<u8> {
    // A running compactor may delete a block after its manifest was read.
    loop {
        let manifests = s3::files(folder, "manifest.json");
        let versions: Option<Vec<_>> = manifests.iter().map(|manifest| versions_of_day(manifest)).collect();
        if let Some(versions) = versions {
            return versions.into_iter().flatten().collect();
        }
    }
}

/// Returns the versions of a manifest's blocks, or `None` if it has changed meanwhile.
fn versions_of_day(manifest: &Path) -> Option<Vec<u8>> {
    let content = std::fs::read(manifest).ok()?;
    let listed: Value = serde_json::from_slice(&content).expect("a manifest is JSON");

    let mut versions = Vec::new();
    for block in listed["blocks"].as_array().expect("a manifest lists blocks") {
        let name = format!("{}-{}-{}.blk", block["min"], block["max"], client::text(&block["id"]));
        let Ok(bytes) = std::fs::read(manifest.with_file_name(&name)) else {
            assert!(std::fs::read(manifest).ok()? != content, "{name} is missing");
            return None;
        };

        // A block ends with `TWBLK00` and its version.
        versions.push(bytes.last().expect("a block is not empty") - b'0');
    }
    Some(versions)
}

/// Returns the version that a server writes now.
pub async fn written_version(server: &Server) -> Option<f64> {
    read::metric(&server.client(), "tailwater_block_version").await
}

/// Waits until a server writes this version.
///
/// # Panics
/// After [`crate::DEADLINE`].
pub async fn wait_for_version(server: &Server, version: u8) {
    let what = format!("block version {version} to be written");
    eventually(&what, async || written_version(server).await == Some(version.into())).await;
}

/// Puts a marker into the folder of a store.
///
/// # Panics
/// If it cannot be written.
pub fn write_marker(store: &Path, content: &Value) {
    std::fs::create_dir_all(store).expect("the folder is writable");
    std::fs::write(store.join(MARKER), content.to_string()).expect("the folder is writable");
}
