//! `issuer-keys.json` in `data_dir`: the keys that were last fetched, so that a server can restart
//! while their issuer is away (pkg/access/FORMAT.md).
//!
//! Invariant: a file of a newer version is neither read nor replaced.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};
use serde_json::Value;

const FILE_NAME: &str = "issuer-keys.json";
const VERSION: u64 = 1;

#[derive(Default, Serialize, Deserialize)]
struct Document {
    version: u64,
    /// The JWKS document of each `keys_url`.
    keys: BTreeMap<String, Value>,
}

pub(super) struct KeyCache {
    /// `None` if the file must not be replaced.
    path: Option<PathBuf>,
    keys: BTreeMap<String, Value>,
}

impl KeyCache {
    /// Reads the keys of these addresses. A damaged file counts as empty. Blocks.
    pub(super) fn open(data_dir: &Path, urls: &[&str]) -> Self {
        let path = data_dir.join(FILE_NAME);
        let json: Value = serde_json::from_slice(&std::fs::read(&path).unwrap_or_default()).unwrap_or_default();
        if json["version"].as_u64().is_some_and(|version| version > VERSION) {
            tracing::warn!("a newer version wrote {FILE_NAME} in data_dir; it stays, and no keys are saved");
            return Self { path: None, keys: BTreeMap::new() };
        }

        let Document { mut keys, .. } = serde_json::from_value(json).unwrap_or_default();
        keys.retain(|url, _| urls.contains(&url.as_str()));
        Self { path: Some(path), keys }
    }

    pub(super) fn get(&self, url: &str) -> Option<&Value> {
        self.keys.get(url)
    }

    /// Saves the keys of an address. Blocks.
    pub(super) fn set(&mut self, url: &str, keys: Value) {
        self.keys.insert(url.to_owned(), keys);
        let Some(path) = &self.path else { return };

        let document = Document { version: VERSION, keys: self.keys.clone() };
        let json = serde_json::to_vec(&document).expect("JSON can be encoded");
        if let Err(error) = tailwater_private::files::replace_secret(path, &json) {
            tracing::warn!(%error, "{FILE_NAME} in data_dir cannot be written, so a restart needs the issuer");
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn keys_of_configured_addresses_outlast_a_restart() {
        let folder = tempfile::tempdir().unwrap();
        std::fs::write(folder.path().join(FILE_NAME), "damaged").unwrap();

        let mut cache = KeyCache::open(folder.path(), &["a", "b"]);
        cache.set("a", json!({"keys": [1]}));
        cache.set("b", json!({"keys": [2]}));

        let reopened = KeyCache::open(folder.path(), &["a"]);
        assert_eq!(reopened.get("a"), Some(&json!({"keys": [1]})));
        assert_eq!(reopened.get("b"), None);
    }

    #[test]
    fn file_of_a_newer_version_stays() {
        let folder = tempfile::tempdir().unwrap();
        let newer = r#"{"version":2,"keys":{"a":{"keys":[]}}}"#;
        std::fs::write(folder.path().join(FILE_NAME), newer).unwrap();

        let mut cache = KeyCache::open(folder.path(), &["a"]);
        assert_eq!(cache.get("a"), None);
        cache.set("a", json!({"keys": [1]}));

        assert_eq!(std::fs::read_to_string(folder.path().join(FILE_NAME)).unwrap(), newer);
    }
}
