//! The file targets of a job: fixed ones, those listed in files, and those of pods.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::path::PathBuf;
use std::time::Duration;

use parking_lot::Mutex;
use tailwater_model::format::format_count;
use tailwater_relabel::Relabel;
use tailwater_source::scrape::{self, Discovered, FileTarget};
use tailwater_source::{KubernetesOptions, NoticeKind, Sink};
use tailwater_yaml::Dialect;
use tokio::sync::watch;
use tokio::task::block_in_place;

use crate::config::item::{Findings, Item};
use crate::relabel;

/// Interval at which the files of `file_sd_configs` are read.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
const MAX_NAMED_PATTERNS: usize = 3;

/// A cluster with a namespace, and the selectors for labels and fields.
pub(crate) type Pods = (KubernetesOptions, String, String);

#[derive(Default)]
pub(crate) struct Discovery {
    pub(crate) fixed: Vec<Discovered>,
    /// Patterns of files that list targets.
    pub(crate) files: Vec<String>,
    pub(crate) pods: Vec<Pods>,
}

/// The name of this machine, or of the node of this pod.
pub(crate) fn host_name() -> String {
    let given = std::env::var("HOSTNAME").ok().filter(|name| !name.is_empty());
    given.unwrap_or_else(tailwater_os::host::name)
}

/// The labels of each target of a group.
pub(crate) fn targets_of(group: &Item<'_>) -> Vec<Discovered> {
    let mut addresses = group.keys("targets labels").get("targets").texts();
    if addresses.is_empty() {
        addresses.push("localhost".to_owned());
    }

    let labels = group.get("labels").labels();
    let target = |address| std::iter::once(("__address__".to_owned(), address)).chain(labels.clone()).collect();
    addresses.into_iter().map(target).collect()
}

/// Applies the rules. `None` if they drop the target, or it is one of another machine.
///
/// # Errors
/// A text for the user if it has no path.
pub(crate) fn resolve(target: Discovered, rules: &Relabel) -> Result<Option<FileTarget>, &'static str> {
    let is_here = |labels: &Discovered| labels.get("__host__").is_none_or(|host| *host == host_name());
    let Some(mut labels) = relabel::apply(rules, target).filter(is_here) else { return Ok(None) };

    let path = labels.remove("__path__").ok_or("a target has no __path__, so nothing is read for it")?;
    let exclude = labels.remove("__path_exclude__").unwrap_or_default();
    Ok(Some(FileTarget { path, exclude, labels: relabel::public(labels) }))
}

/// The place from which targets are known. Their union has this order.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Origin {
    Fixed,
    Files,
    /// An index of [`Discovery::pods`].
    #[cfg(feature = "kubernetes")]
    Pods(usize),
}

/// A file that lists targets.
#[derive(Default)]
struct ListFile {
    text: String,
    /// The targets of the last valid text.
    targets: Vec<Discovered>,
}

/// The targets of each origin, and their union.
struct Merged<'a> {
    name: &'a str,
    rules: &'a Relabel,
    sink: &'a Sink,
    parts: Mutex<BTreeMap<Origin, Vec<FileTarget>>>,
    targets: &'a watch::Sender<Vec<FileTarget>>,
}

impl Merged<'_> {
    fn set(&self, origin: Origin, found: Vec<Discovered>) {
        let mut resolved = Vec::new();
        for target in found {
            match resolve(target, self.rules) {
                Ok(target) => resolved.extend(target),
                // The check of the file has reported it.
                Err(_) if origin == Origin::Fixed => {}
                Err(problem) => self.sink.notify(NoticeKind::Warning, self.name, problem),
            }
        }

        let mut parts = self.parts.lock();
        parts.insert(origin, resolved);
        let mut all: Vec<_> = parts.values().flatten().cloned().collect();
        all.dedup();

        self.targets.send_if_modified(|known| {
            let is_modified = *known != all;
            *known = all;
            is_modified
        });
    }
}

impl Discovery {
    pub(crate) fn describe(&self, rules: &Relabel) -> String {
        let fixed = self.fixed.iter().filter_map(|target| resolve(target.clone(), rules).ok().flatten());
        let mut parts: Vec<_> = fixed.map(|target| target.path).collect();
        parts.dedup();

        let files = parts.iter().map(|pattern| scrape::list_files(pattern).len() as u64).sum();
        if parts.len() > MAX_NAMED_PATTERNS {
            let more = parts.len() - MAX_NAMED_PATTERNS;
            parts.truncate(MAX_NAMED_PATTERNS);
            parts.push(format!("{more} more"));
        }
        if let Some(last) = parts.last_mut() {
            last.push_str(&format!(" ({} now)", format_count(files, "file")));
        }

        for pattern in &self.files {
            parts.push(format!("the targets in {pattern}"));
        }
        if !self.pods.is_empty() {
            parts.push(format!("the files of the pods on the node {}", host_name()));
        }
        if parts.is_empty() { "no files".to_owned() } else { parts.join(", ") }
    }

    /// Keeps `targets` up to date. The fixed and listed ones are set before it first waits.
    pub(crate) async fn run(
        &self,
        name: &str,
        rules: &Relabel,
        sink: &Sink,
        targets: &watch::Sender<Vec<FileTarget>>,
    ) -> Infallible {
        let merged = &Merged { name, rules, sink, parts: Mutex::default(), targets };
        merged.set(Origin::Fixed, self.fixed.clone());

        let watching = self.watch_files(merged);
        #[cfg(feature = "kubernetes")]
        let watching = futures_util::future::join(watching, self.watch_pods(merged));
        watching.await;

        std::future::pending().await
    }

    #[cfg(feature = "kubernetes")]
    async fn watch_pods(&self, merged: &Merged<'_>) {
        use tailwater_source::kubernetes::{PodDiscovery, discover_pods};

        let watchers = self.pods.iter().cloned().enumerate().map(|(index, (options, labels, fields))| async move {
            let discovery = PodDiscovery { options, labels, fields };
            discover_pods(&discovery, merged.sink, merged.name, |found| merged.set(Origin::Pods(index), found)).await
        });
        futures_util::future::join_all(watchers).await;
    }

    async fn watch_files(&self, merged: &Merged<'_>) {
        if self.files.is_empty() {
            return;
        }

        let mut known = BTreeMap::new();
        loop {
            if block_in_place(|| self.read_files(&mut known, merged.sink)) {
                merged.set(Origin::Files, known.values().flat_map(|file| file.targets.clone()).collect());
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// Returns true if a file has changed. An invalid one keeps its targets.
    fn read_files(&self, known: &mut BTreeMap<PathBuf, ListFile>, sink: &Sink) -> bool {
        let report = |problem: String| sink.notify(NoticeKind::Error, "file_sd_configs", problem);
        let paths: Vec<_> = self.files.iter().flat_map(|pattern| scrape::list_files(pattern)).collect();

        let files_before = known.len();
        known.retain(|path, _| paths.contains(path));
        let mut has_changed = known.len() != files_before;

        for path in paths {
            let file = known.entry(path.clone()).or_default();
            match tailwater_source::read_text(&path) {
                Ok(text) if text == file.text => continue,
                Ok(text) => file.text = text,
                Err(error) => {
                    report(error.to_string());
                    continue;
                }
            }

            match listed_targets(&path.display().to_string(), &file.text) {
                Ok(targets) => {
                    file.targets = targets;
                    has_changed = true;
                }
                Err(problem) => report(problem),
            }
        }
        has_changed
    }
}

fn listed_targets(file: &str, text: &str) -> Result<Vec<Discovered>, String> {
    let root = tailwater_yaml::parse(text, Dialect::Verbatim)
        .map_err(|error| format!("{file}:{}: {error}", error.position))?;
    let findings = Findings::new(file);
    let mut targets: Vec<_> = findings.root(&root).list().iter().flat_map(targets_of).collect();
    for target in &mut targets {
        target.insert("__meta_filepath".to_owned(), file.to_owned());
    }

    match findings.finish().first() {
        Some(finding) => Err(finding.to_string()),
        None => Ok(targets),
    }
}
