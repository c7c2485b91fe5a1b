//! Finds the containers of a compose project. They are recognised by their labels, because their
//! names differ between versions of Compose and change while they are recreated.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::LazyLock;

use regex::{Captures, Regex};
use serde::Deserialize;
use serde::de::IgnoredAny;

use super::address::variable;
use super::engine::{LabelMap, label};
use crate::{DockerOptions, Error, read_text, read_yaml};

/// The names of compose files, in order of preference.
pub const COMPOSE_FILES: [&str; 4] = ["compose.yaml", "compose.yml", "docker-compose.yaml", "docker-compose.yml"];

pub(super) const PROJECT: &str = "com.docker.compose.project";
pub(super) const SERVICE: &str = "com.docker.compose.service";
pub(super) const NUMBER: &str = "com.docker.compose.container-number";

static VARIABLE: LazyLock<Regex> = LazyLock::new(|| {
    Regex::new(r"\$(?:(\w+)|\{(\w+)(?::?-([^}]*)|[^}]*)\})")
        .expect("the expression is a constant that the tests compile")
});

pub(super) fn is_oneoff(labels: &LabelMap) -> bool {
    label(labels, "com.docker.compose.oneoff").eq_ignore_ascii_case("true")
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct ComposeFile {
    name: Option<String>,
    services: Option<BTreeMap<String, IgnoredAny>>,
    include: Option<IgnoredAny>,
}

pub(crate) struct Project {
    pub(super) name: String,
    /// The file whose containers belong to the project under any name. `None` with `--project`.
    file: Option<PathBuf>,
    /// The services of the files. `None` if there may be others.
    pub(super) declared: Option<BTreeSet<String>>,
    /// The services to read. If empty, all are read.
    pub(super) selected: Vec<String>,
    oneoff: bool,
}

/// The value of a variable in the environment, or else in the folder's `.env`.
fn setting(folder: &Path, name: &str) -> Option<String> {
    variable(name).or_else(|| {
        let text = read_text(&folder.join(".env")).ok()?;
        let mut pairs = text.lines().filter_map(|line| line.trim().trim_start_matches("export ").split_once('='));
        let (_, written) = pairs.rfind(|(key, _)| key.trim() == name)?;
        let without_comment = written.split(" #").next()?;
        let value = without_comment.trim().trim_matches(['"', '\'']);
        (!value.is_empty()).then(|| value.to_owned())
    })
}

fn default_files() -> Vec<PathBuf> {
    let here = std::env::current_dir().unwrap_or_default();
    if let Some(files) = setting(&here, "COMPOSE_FILE") {
        return std::env::split_paths(&files).collect();
    }

    let found =
        here.ancestors().flat_map(|folder| COMPOSE_FILES.map(|name| folder.join(name))).find(|file| file.is_file());
    let with_overrides = found
        .iter()
        .flat_map(|file| [file.clone(), file.with_extension("override.yaml"), file.with_extension("override.yml")]);
    with_overrides.filter(|file| file.is_file()).collect()
}

impl Project {
    pub(super) fn find(selected: Vec<String>, options: &DockerOptions) -> Result<Self, Error> {
        let files = if options.compose_files.is_empty() { default_files() } else { options.compose_files.clone() };
        let mut name = None;
        let mut declared = Some(BTreeSet::new());
        for path in &files {
            let file: ComposeFile =
                read_yaml(path).map_err(|error| Error::Usage(format!("the compose file {error}")))?;
            name = file.name.or(name);
            if file.include.is_some() {
                declared = None;
            }
            if let Some(declared) = &mut declared {
                declared.extend(file.services.unwrap_or_default().into_keys());
            }
        }

        let (name, file) = match (&options.project, files.first().and_then(|file| std::path::absolute(file).ok())) {
            (Some(name), _) => (name.clone(), None),
            (None, Some(file)) => (project_name(&file, name.as_deref()), file.canonicalize().ok()),
            (None, None) => {
                let names = COMPOSE_FILES.join(", ");
                return Err(Error::Usage(format!(
                    "no compose file in this directory or its parents ({names}); specify one with -f FILE, or a \
                     project with --project NAME"
                )));
            }
        };

        Ok(Self {
            name,
            file,
            declared: declared.filter(|services| !services.is_empty()),
            selected,
            oneoff: options.oneoff,
        })
    }

    /// Returns true if a container was created from the project's file.
    pub(super) fn is_from_file(&self, labels: &LabelMap) -> bool {
        let folder = Path::new(label(labels, "com.docker.compose.project.working_dir"));
        let mut files =
            label(labels, "com.docker.compose.project.config_files").split(',').filter(|file| !file.is_empty());
        self.file.is_some() && files.any(|file| folder.join(file).canonicalize().ok() == self.file)
    }

    pub(super) fn contains(&self, labels: &LabelMap) -> bool {
        (label(labels, PROJECT) == self.name || self.is_from_file(labels)) && (self.oneoff || !is_oneoff(labels))
    }
}

fn project_name(file: &Path, in_file: Option<&str>) -> String {
    let folder = file.parent().unwrap_or(file);
    let expand = |found: &Captures<'_>| {
        let group = |index| found.get(index).map(|group| group.as_str());
        group(1).or(group(2)).and_then(|name| setting(folder, name)).unwrap_or(group(3).unwrap_or_default().to_owned())
    };

    let name = setting(folder, "COMPOSE_PROJECT_NAME")
        .or_else(|| Some(VARIABLE.replace_all(in_file?, expand).into_owned()).filter(|name| !name.is_empty()))
        .or_else(|| Some(folder.canonicalize().ok()?.file_name()?.to_string_lossy().into_owned()));
    let name = name.unwrap_or_default().to_lowercase();
    name.chars().filter(|c| c.is_ascii_alphanumeric() || "_-".contains(*c)).skip_while(|c| "_-".contains(*c)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_name_comes_from_variables_then_the_file_then_the_folder() {
        let parent = tempfile::tempdir().unwrap();
        let folder = parent.path().join("My Shop.v2");
        std::fs::create_dir(&folder).unwrap();

        let name = |dotenv: &str, in_file| {
            std::fs::write(folder.join(".env"), dotenv).unwrap();
            project_name(&folder.join("compose.yaml"), in_file)
        };
        assert_eq!(name("", None), "myshopv2");
        assert_eq!(name("SHOP_STAGE=dev", Some("${SHOP_NAME:-shop}-$SHOP_STAGE")), "shop-dev");
        assert_eq!(name("\u{feff}export COMPOSE_PROJECT_NAME=\"own\" # comment\r\n", Some("shop")), "own");
    }
}
