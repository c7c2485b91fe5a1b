//! The copy of ConfigMaps with rules in a folder, at `TENANT/NAMESPACE_NAME_KEY`.
//!
//! Invariants:
//! * The folder changes only after a complete list, so an outage of the cluster deletes no rule.
//! * A file is replaced in one step, so the server never reads a part of one.
//! * Files are removed only from a folder that was empty at the first run.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::{fs, io};

use serde_json::Value;
use tailwater_model::TenantId;
use tailwater_private::files;
use tailwater_source::kubernetes::path;
use tailwater_source::request_target;

use crate::cluster::{items, name_of, text};
use crate::{Cluster, Error, ErrorKind};

/// A ConfigMap has up to 1 MiB, so this bounds the size of a response.
const PAGE_SIZE: &str = "20";
/// Largest size of all files and their names.
const MAX_BYTES: usize = 32 << 20;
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
    /// Texts by their path below the folder.
    files: BTreeMap<PathBuf, String>,
    bytes: usize,
    problems: Vec<String>,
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
            let text = format!("{folder} has files, which would be removed; name an empty folder");
            return Err(Error::new(ErrorKind::Usage, text));
        }
        files::write(&marker, "").map_err(|error| self.failure(&error))
    }

    /// Makes the claimed folder equal to the ConfigMaps.
    ///
    /// # Errors
    /// The ConfigMaps cannot be listed, or the folder cannot be read.
    pub async fn mirror(&self, cluster: &Cluster) -> Result<Mirrored, Error> {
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
    }

    fn add(&self, map: &Value, wanted: &mut Wanted) {
        let namespace = text(&map["metadata"]["namespace"]);
        let name = name_of(map);
        let mut report = |problem: &str| wanted.problems.push(format!("the ConfigMap {namespace}/{name} {problem}"));

        // The server lists a file outside the tenants' folders as a problem, so people see it.
        let tenant = self.tenant_of(map).unwrap_or_else(|| {
            report(&format!("names no tenant; end its annotation {} with one", self.folder_annotation));
            PathBuf::new()
        });
        if map["binaryData"].as_object().is_some_and(|keys| !keys.is_empty()) {
            report("has binaryData, which is left out; save its files as UTF-8");
        }

        for (key, content) in map["data"].as_object().into_iter().flatten() {
            // Namespaces and names have no underscore, so each key has a file of its own.
            let file = format!("{namespace}_{name}_{key}").replace('/', "_");
            let bytes = wanted.bytes + file.len() + text(content).len();
            if bytes > MAX_BYTES {
                report(&format!("is not copied whole, because all rules may have {} MiB", MAX_BYTES >> 20));
                return;
            }

            wanted.bytes = bytes;
            wanted.files.insert(tenant.join(file), text(content).to_owned());
        }
    }

    /// The name of the tenant's folder, unless the annotation is invalid.
    fn tenant_of(&self, map: &Value) -> Option<PathBuf> {
        let Some(folder) = map["metadata"]["annotations"][&self.folder_annotation].as_str() else {
            return Some(self.tenant.as_str().into());
        };

        let tenant = TenantId::parse(folder.trim().trim_end_matches('/').rsplit('/').next()?).ok()?;
        (!tenant.as_str().starts_with('.')).then(|| tenant.as_str().into())
    }

    fn apply(&self, wanted: Wanted) -> io::Result<Mirrored> {
        let mut result = Mirrored { changes: Vec::new(), problems: wanted.problems };

        for (file, content) in &wanted.files {
            let place = self.folder.join(file);
            if fs::read(&place).is_ok_and(|present| present == content.as_bytes()) {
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

    fn replace(&self, place: &Path, content: &str) -> io::Result<()> {
        files::create_folder(place.parent().unwrap_or(&self.folder))?;

        let temporary = self.folder.join(TEMPORARY);
        files::write(&temporary, content)?;
        fs::rename(temporary, place)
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
        Error::failed(format!("the folder {} cannot be used: {error}", self.folder.display()))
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

            assert_eq!(result.changes, ["wrote ns_a_rules.yaml"], "{annotation}");
            assert_eq!(result.problems, ["the ConfigMap ns/a names no tenant; end its annotation folder with one"]);
        }
    }

    #[test]
    fn unfit_config_maps_affect_only_themselves() {
        let folder = tempfile::tempdir().unwrap();
        let binary = json!({"metadata": {"namespace": "ns", "name": "binary"}, "binaryData": {"rules.yaml": "/w=="}});
        let large = map("large", None, &"x".repeat(MAX_BYTES));
        let maps = [binary, large, map(&"n".repeat(253), None, "1"), map("z", None, "1")];

        let result = mirror(&rule_maps(folder.path()), &maps);

        assert_eq!(result.changes, ["wrote fake/ns_z_rules.yaml"]);
        assert_eq!(result.problems.len(), 3);
        for (problem, part) in result.problems.iter().zip(["has binaryData", "32 MiB", "cannot be written"]) {
            assert!(problem.contains(part), "{problem}");
        }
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
