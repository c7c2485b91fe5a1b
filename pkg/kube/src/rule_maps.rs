//! The copy of ConfigMaps with rules in a folder, at `TENANT/NAMESPACE_NAME_KEY`.
//!
//! Invariants:
//! * The folder changes only after a complete list, so an outage of the cluster deletes no rule.
//! * A file is replaced in one step, so the server never reads a part of one.
//! * Files are removed only from a folder that was empty at the first run.
//! * A key that is not copied leaves a file with the reason, which the server lists as a problem.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::{fs, io};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use futures_util::future::LocalBoxFuture;
use ring::digest::{SHA256, digest};
use serde_json::Value;
use tailwater_model::TenantId;
use tailwater_private::files::{self, Durability, Replacement};
use tailwater_source::kubernetes::path;
use tailwater_source::request_target;

use crate::cluster::{items, name_of, text};
use crate::{Cluster, Error, ErrorKind};

/// A ConfigMap has up to 1 MiB, so this bounds the size of a response.
const PAGE_SIZE: &str = "20";
/// Largest size of all files and their names.
const MAX_BYTES: usize = 32 << 20;
/// Further room for the files with reasons. Beyond it, only the log has them.
const MAX_REASON_BYTES: usize = 1 << 20;
/// The limit of file systems.
const MAX_NAME_BYTES: usize = 255;
/// The server takes the text after this as the problem of a file.
const NOT_COPIED: &str = "# tailwater rules mirror: ";
/// The server skips names that begin with a dot.
const MARKER: &str = ".mirror";
const TEMPORARY: &str = ".new";

/// The ConfigMaps to copy, and their place.
#[derive(Debug)]
pub struct RuleMaps {
    /// The folder that the server reads.
    pub folder: PathBuf,
    /// A selector of labels.
    pub selector: String,
    /// The annotation with a folder, whose last part is the tenant.
    pub folder_annotation: String,
    /// The tenant of ConfigMaps without that annotation.
    pub tenant: TenantId,
    /// In a search of all namespaces, those whose ConfigMaps may name another tenant. `*` is all.
    pub trusted_namespaces: Option<Vec<String>>,
}

/// The result of one run.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Mirrored {
    /// The files that were written or removed, as sentences.
    pub changes: Vec<String>,
    /// The reasons why rules do not run. They concern single ConfigMaps.
    pub problems: Vec<String>,
}

/// The files that the folder should have.
#[derive(Default)]
struct Wanted {
    /// Contents by their path below the folder.
    files: BTreeMap<PathBuf, Vec<u8>>,
    bytes: usize,
    problems: Vec<String>,
}

impl Wanted {
    /// Adds a file, unless all would then be larger than `limit`.
    fn insert(&mut self, file: &Path, content: Vec<u8>, limit: usize) -> bool {
        let bytes = self.bytes + file.as_os_str().len() + content.len();
        if bytes > limit {
            return false;
        }

        self.bytes = bytes;
        self.files.insert(file.to_owned(), content);
        true
    }

    fn leave_out(&mut self, file: &Path, reason: &str) {
        self.problems.push(format!("{} is not copied: {reason}", file.display()));
        self.insert(file, format!("{NOT_COPIED}{reason}\n").into_bytes(), MAX_BYTES + MAX_REASON_BYTES);
    }
}

/// The keys of a ConfigMap with their contents. The server reads UTF-16, which is `binaryData`.
fn contents_of(map: &Value) -> impl Iterator<Item = (&String, Option<Vec<u8>>)> {
    let keys = |field: &str| map[field].as_object().into_iter().flatten();
    let texts = keys("data").map(|(key, content)| (key, Some(text(content).as_bytes().to_vec())));

    texts.chain(keys("binaryData").map(|(key, content)| (key, STANDARD.decode(text(content)).ok())))
}

/// Namespaces and names have no underscore, so each key has a file of its own.
fn file_name(namespace: &str, name: &str, key: &str) -> String {
    let whole = format!("{namespace}_{name}_{key}").replace('/', "_");
    if whole.len() <= MAX_NAME_BYTES {
        return whole;
    }

    let hash = digest(&SHA256, whole.as_bytes());
    let suffix = format!("~{:016x}", hash.as_ref().first_chunk().map_or(0, |first| u64::from_be_bytes(*first)));
    let start: String = whole.chars().take(MAX_NAME_BYTES - suffix.len()).collect();
    start + &suffix
}

impl RuleMaps {
    /// Creates the folder, and marks it as a copy.
    ///
    /// # Errors
    /// It cannot be written, or has files of somebody else.
    pub fn claim_folder(&self) -> Result<(), Error> {
        let marker = self.folder.join(MARKER);
        if marker.exists() {
            return Ok(());
        }

        files::create_folder(&self.folder).map_err(|error| self.failure(&error))?;
        if !self.present_files().map_err(|error| self.failure(&error))?.is_empty() {
            let folder = self.folder.display();
            let text = format!("{folder} has files, which would be removed; specify an empty directory");
            return Err(Error::new(ErrorKind::Usage, text));
        }
        files::write(&marker, "").map_err(|error| self.failure(&error))
    }

    /// Makes the claimed folder equal to the ConfigMaps.
    ///
    /// # Errors
    /// The ConfigMaps cannot be listed, or the folder cannot be read.
    pub fn mirror<'a>(&'a self, cluster: &'a Cluster) -> LocalBoxFuture<'a, Result<Mirrored, Error>> {
        Box::pin(async move {
            let collection = path("", cluster.namespace(), "configmaps");
            let mut wanted = Wanted::default();
            let mut next = String::new();
            loop {
                let query = [("labelSelector", self.selector.as_str()), ("limit", PAGE_SIZE), ("continue", &next)];
                let page = cluster.call("GET", &request_target(&collection, &query), None, "list configmaps").await?;
                for map in items(&page["items"]) {
                    self.add(map, &mut wanted);
                }

                text(&page["metadata"]["continue"]).clone_into(&mut next);
                if next.is_empty() {
                    return self.apply(wanted).map_err(|error| self.failure(&error));
                }
            }
        })
    }

    fn add(&self, map: &Value, wanted: &mut Wanted) {
        let namespace = text(&map["metadata"]["namespace"]);
        let tenant = self.tenant_of(map, namespace);
        let folder = Path::new(tenant.as_ref().unwrap_or(&self.tenant).as_str());

        for (key, content) in contents_of(map) {
            let file = folder.join(file_name(namespace, name_of(map), key));
            match (&tenant, content) {
                (Err(reason), _) => wanted.leave_out(&file, reason),
                (Ok(_), None) => wanted.leave_out(&file, "its binaryData is not Base64"),
                (Ok(_), Some(content)) => {
                    if !wanted.insert(&file, content, MAX_BYTES) {
                        let reason = format!("all ConfigMaps with rules together may have {} MiB", MAX_BYTES >> 20);
                        wanted.leave_out(&file, &reason);
                    }
                }
            }
        }
    }

    /// The tenant of a ConfigMap, or the reason why it has none.
    fn tenant_of(&self, map: &Value, namespace: &str) -> Result<TenantId, String> {
        let annotation = &self.folder_annotation;
        let Some(folder) = map["metadata"]["annotations"][annotation].as_str() else {
            return Ok(self.tenant.clone());
        };

        let name = folder.trim().trim_end_matches('/').rsplit('/').next().unwrap_or_default();
        let Some(tenant) = TenantId::parse(name).ok().filter(|tenant| !tenant.as_str().starts_with('.')) else {
            return Err(format!("the annotation {annotation} of its ConfigMap must end with a tenant"));
        };

        if tenant != self.tenant && !self.trusts(namespace) {
            return Err(format!(
                "the namespace {namespace} may not choose a tenant; add it to the trusted namespaces, or remove the \
                 annotation {annotation}"
            ));
        }
        Ok(tenant)
    }

    fn trusts(&self, namespace: &str) -> bool {
        self.trusted_namespaces.as_ref().is_none_or(|names| names.iter().any(|name| name == namespace || name == "*"))
    }

    fn apply(&self, wanted: Wanted) -> io::Result<Mirrored> {
        let mut result = Mirrored { changes: Vec::new(), problems: wanted.problems };

        for (file, content) in &wanted.files {
            let place = self.folder.join(file);
            if fs::read(&place).is_ok_and(|present| present == *content) {
                continue;
            }
            match self.replace(&place, content) {
                Ok(()) => result.changes.push(format!("wrote {}", file.display())),
                Err(error) => result.problems.push(format!("{} cannot be written: {error}", place.display())),
            }
        }

        for file in self.present_files()? {
            if !wanted.files.contains_key(&file) {
                fs::remove_file(self.folder.join(&file))?;
                result.changes.push(format!("removed {}", file.display()));
            }
        }
        Ok(result)
    }

    fn replace(&self, place: &Path, content: &[u8]) -> io::Result<()> {
        files::create_folder(place.parent().unwrap_or(&self.folder))?;

        let temporary = self.folder.join(TEMPORARY);
        Replacement::new(place, Durability::Unsynced).with_temporary(temporary).write(content)
    }

    /// The paths below the folder that the server would read. Links are not followed.
    fn present_files(&self) -> io::Result<Vec<PathBuf>> {
        let mut found = Vec::new();
        for entry in fs::read_dir(&self.folder)? {
            let entry = entry?;
            let name = PathBuf::from(entry.file_name());
            if name.to_string_lossy().starts_with('.') {
                continue;
            }

            if entry.file_type()?.is_dir() {
                for inner in fs::read_dir(entry.path())? {
                    found.push(name.join(inner?.file_name()));
                }
            } else {
                found.push(name);
            }
        }

        found.sort();
        Ok(found)
    }

    fn failure(&self, error: &io::Error) -> Error {
        Error::failed(format!("the directory {} cannot be used: {error}", self.folder.display()))
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn rule_maps(folder: &Path) -> RuleMaps {
        RuleMaps {
            folder: folder.to_owned(),
            selector: "loki_rule".to_owned(),
            folder_annotation: "folder".to_owned(),
            tenant: TenantId::parse("fake").unwrap(),
            trusted_namespaces: None,
        }
    }

    fn map(name: &str, folder: Option<&str>, content: &str) -> Value {
        let metadata = json!({"namespace": "ns", "name": name, "annotations": {"folder": folder}});
        json!({"metadata": metadata, "data": {"rules.yaml": content}})
    }

    fn mirror(rules: &RuleMaps, maps: &[Value]) -> Mirrored {
        let mut wanted = Wanted::default();
        for map in maps {
            rules.add(map, &mut wanted);
        }
        rules.apply(wanted).unwrap()
    }

    #[test]
    fn folder_follows_the_config_maps() {
        let folder = tempfile::tempdir().unwrap();
        let rules = rule_maps(folder.path());
        rules.claim_folder().unwrap();

        let first = [map("a", None, "1"), map("b", None, "2"), map("c", Some("/rules/shop/"), "3")];
        let written = ["wrote fake/ns_a_rules.yaml", "wrote fake/ns_b_rules.yaml", "wrote shop/ns_c_rules.yaml"];
        assert_eq!(mirror(&rules, &first).changes, written);
        assert_eq!(mirror(&rules, &first), Mirrored::default());

        rules.claim_folder().unwrap();
        let second = [map("a", None, "changed"), map("c", Some("bank"), "3")];
        let changes = [
            "wrote bank/ns_c_rules.yaml",
            "wrote fake/ns_a_rules.yaml",
            "removed fake/ns_b_rules.yaml",
            "removed shop/ns_c_rules.yaml",
        ];
        assert_eq!(mirror(&rules, &second).changes, changes);
        assert_eq!(fs::read_to_string(folder.path().join("fake/ns_a_rules.yaml")).unwrap(), "changed");
    }

    #[test]
    fn invalid_tenant_gets_no_folder() {
        for annotation in ["", "/", "..", "/rules/..", ".hidden", "two words", "a|b"] {
            let folder = tempfile::tempdir().unwrap();
            let result = mirror(&rule_maps(folder.path()), &[map("a", Some(annotation), "1")]);

            assert_eq!(result.changes, ["wrote fake/ns_a_rules.yaml"], "{annotation}");
            let reason = "# tailwater rules mirror: the annotation folder of its ConfigMap must end with a tenant\n";
            assert_eq!(fs::read_to_string(folder.path().join("fake/ns_a_rules.yaml")).unwrap(), reason);
        }
    }

    #[test]
    fn only_trusted_namespaces_choose_a_tenant() {
        for (trusted, tenant) in [("other", "fake"), ("ns", "bank"), ("*", "bank")] {
            let folder = tempfile::tempdir().unwrap();
            let rules = RuleMaps { trusted_namespaces: Some(vec![trusted.to_owned()]), ..rule_maps(folder.path()) };

            mirror(&rules, &[map("a", Some("bank"), "1"), map("b", Some("/rules/fake"), "2")]);

            let read = |file: &str| fs::read_to_string(folder.path().join(file)).unwrap();
            let chosen = read(&format!("{tenant}/ns_a_rules.yaml"));
            assert_eq!(chosen.contains("the namespace ns may not choose a tenant"), tenant == "fake");
            assert_eq!(folder.path().join("bank").exists(), tenant == "bank");
            assert_eq!(read("fake/ns_b_rules.yaml"), "2");
        }
    }

    #[test]
    fn binary_large_and_long_named_maps_get_files() {
        let folder = tempfile::tempdir().unwrap();
        let binary = json!({"metadata": {"namespace": "ns", "name": "binary"}, "binaryData": {"rules.yaml": "/w=="}});
        let large = map("large", None, &"x".repeat(MAX_BYTES));
        let long = "n".repeat(252);
        let maps = [binary, large, map(&format!("{long}a"), None, "1"), map(&format!("{long}b"), None, "1")];

        let result = mirror(&rule_maps(folder.path()), &maps);

        let reason = "all ConfigMaps with rules together may have 32 MiB";
        assert_eq!(result.changes.len(), 4);
        assert_eq!(result.problems, [format!("fake/ns_large_rules.yaml is not copied: {reason}")]);
        assert_eq!(fs::read(folder.path().join("fake/ns_binary_rules.yaml")).unwrap(), [0xff]);
        let left = fs::read_to_string(folder.path().join("fake/ns_large_rules.yaml")).unwrap();
        assert_eq!(left, format!("{NOT_COPIED}{reason}\n"));
    }

    #[test]
    fn folder_with_other_files_is_refused() {
        let folder = tempfile::tempdir().unwrap();
        fs::create_dir(folder.path().join("fake")).unwrap();
        fs::write(folder.path().join("fake/mine.yaml"), "").unwrap();

        let error = rule_maps(folder.path()).claim_folder().unwrap_err();

        assert_eq!(error.kind, ErrorKind::Usage);
        assert!(!folder.path().join(MARKER).exists());
    }
}
