//! The services of files. The rotations of a log share one.

use std::collections::{BTreeSet, HashMap};
use std::path::{Path, PathBuf};
use std::sync::LazyLock;

use regex::Regex;
use tailwater_source::{pod_service, service_name};

/// Later names are not told apart by their folders.
const MAX_NAMES: usize = 100_000;

/// Folders into which rotation moves files.
static ROTATION_FOLDER: LazyLock<Regex> = LazyLock::new(|| {
    Regex::new(r"(?i)^(?:old|archived?|archives|rotated|backups?|[-_.\d]+)$").expect("the pattern is valid")
});

/// The folder of the log to which a file belongs.
fn home(path: &Path) -> PathBuf {
    let is_rotation =
        |folder: &&Path| folder.file_name().is_some_and(|name| ROTATION_FOLDER.is_match(&name.to_string_lossy()));
    path.ancestors().skip(1).find(|folder| !is_rotation(folder)).map(Path::to_owned).unwrap_or_default()
}

/// The service of a member of an archive. The other members are not known before they are read, so
/// it begins with all folders that say something.
pub(super) fn of_member(path: &Path) -> String {
    if let Some(service) = pod_service(path) {
        return service;
    }

    let folders = path.parent().into_iter().flatten().map(|folder| folder.to_string_lossy());
    let mut parts: Vec<_> = folders.collect();
    parts.retain(|folder| !ROTATION_FOLDER.is_match(folder) && !matches!(&**folder, "var" | "log" | "logs"));
    parts.push(service_name(path).into());
    parts.join("/")
}

/// The folders in which each name of a log occurs.
#[derive(Default)]
pub(super) struct Services(HashMap<String, BTreeSet<PathBuf>>);

impl Services {
    pub(super) fn add(&mut self, path: &Path) {
        if self.0.len() < MAX_NAMES {
            self.0.entry(service_name(path)).or_default().insert(home(path));
        }
    }

    /// The service of a file. If logs in several folders have its name, it begins with the first
    /// folder that differs.
    pub(super) fn name_of(&mut self, path: &Path) -> String {
        if let Some(service) = pod_service(path) {
            return service;
        }

        self.add(path);
        let name = service_name(path);
        let own = home(path);
        let Some(homes) = self.0.get(&name).filter(|homes| homes.len() > 1) else { return name };

        // The set is sorted, so the first and the last differ earliest.
        let ends = homes.first().into_iter().zip(homes.last());
        let shared = ends.flat_map(|(first, last)| first.iter().zip(last)).take_while(|(a, b)| a == b).count();
        match own.iter().nth(shared) {
            Some(folder) => format!("{}/{name}", folder.to_string_lossy()),
            None => name,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn equal_names_in_other_folders_are_other_services() {
        let files =
            ["/srv/api/logs/app.log", "/srv/api/logs/archive/app.log.1", "/srv/web/logs/app.log", "/srv/web/db.log"]
                .map(Path::new);
        let mut services = Services::default();
        for file in files {
            services.add(file);
        }

        assert_eq!(files.map(|file| services.name_of(file)), ["api/app", "api/app", "web/app", "db"]);
    }
}
