//! The file targets of a job: fixed ones, those listed in files, and those of pods.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::path::PathBuf;
use std::time::Duration;

use parking_lot::Mutex;
use tailwater_model::format::format_count;
use tailwater_source::scrape::{self, Discovered, FileTarget};
use tailwater_source::{KubernetesOptions, NoticeKind, Sink};
use tailwater_yaml::Dialect;
use tokio::sync::watch;
use tokio::task::block_in_place;

use crate::config::item::{Findings, Item};
use crate::relabel::{self, Rules};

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
    given.unwrap_or_else(|| rustix::system::uname().nodename().to_string_lossy().into_owned())
}

/// The labels of each target of a group.
pub(crate) fn targets_of(group: &Item<'_>) -> Vec<Discovered> {
    let (mut addresses, labels) = (group.keys("targets labels").get("targets").texts(), group.get("labels").labels());
    addresses.extend(addresses.is_empty().then(|| "localhost".to_owned()));
    let target = |address| std::iter::once(("__address__".to_owned(), address)).chain(labels.clone()).collect();
    addresses.into_iter().map(target).collect()
}

/// Applies the rules. `None` if they drop the target, or it is one of another machine.
///
/// # Errors
/// A text for the user if it has no path.
pub(crate) fn resolve(target: Discovered, rules: &Rules) -> Result<Option<FileTarget>, &'static str> {
    let is_here = |labels: &Discovered| labels.get("__host__").is_none_or(|host| *host == host_name());
    let Some(mut labels) = rules.apply(target).filter(is_here) else { return Ok(None) };
    let path = labels.remove("__path__").ok_or("a target has no __path__, so nothing is read for it")?;
    let exclude = labels.remove("__path_exclude__").unwrap_or_default();
    Ok(Some(FileTarget { path, exclude, labels: relabel::public(labels) }))
}

/// The targets of each origin, and their union.
struct Merged<'a> {
    name: &'a str,
    rules: &'a Rules,
    sink: &'a Sink,
    parts: Mutex<BTreeMap<usize, Vec<FileTarget>>>,
    targets: &'a watch::Sender<Vec<FileTarget>>,
}

impl Merged<'_> {
    fn set(&self, origin: usize, found: Vec<Discovered>) {
        let resolved = found.into_iter().filter_map(|target| {
            // The check of the file has reported the fixed ones.
            let report =
                |problem: &&str| (origin > 0).then(|| self.sink.notify(NoticeKind::Warning, self.name, *problem));
            resolve(target, self.rules).map_err(|problem| report(&problem)).ok()?
        });
        let mut parts = self.parts.lock();
        parts.insert(origin, resolved.collect());
        let mut all: Vec<_> = parts.values().flatten().cloned().collect();
        all.dedup();
        self.targets.send_if_modified(|known| std::mem::replace(known, all) != *known);
    }
}

impl Discovery {
    pub(crate) fn describe(&self, rules: &Rules) -> String {
        let fixed = self.fixed.iter().filter_map(|target| Some(resolve(target.clone(), rules).ok()??.path));
        let mut parts: Vec<_> = fixed.collect();
        parts.dedup();
        let count = parts.iter().map(|pattern| scrape::list_files(pattern).len() as u64).sum();
        if parts.len() > MAX_NAMED_PATTERNS {
            let more = parts.drain(MAX_NAMED_PATTERNS..).count();
            parts.push(format!("{more} more"));
        }
        parts.last_mut().into_iter().for_each(|last| last.push_str(&format!(" ({} now)", format_count(count, "file"))));
        parts.extend(self.files.iter().map(|pattern| format!("the targets in {pattern}")));
        parts.extend((!self.pods.is_empty()).then(|| format!("the files of the pods on the node {}", host_name())));
        if parts.is_empty() { "no files".to_owned() } else { parts.join(", ") }
    }

    /// Keeps `targets` up to date. The fixed and listed ones are set before it first waits.
    pub(crate) async fn run(
        &self,
        name: &str,
        rules: &Rules,
        sink: &Sink,
        targets: &watch::Sender<Vec<FileTarget>>,
    ) -> Infallible {
        let merged = &Merged { name, rules, sink, parts: Mutex::default(), targets };
        merged.set(0, self.fixed.clone());
        let files = async {
            let mut known = BTreeMap::new();
            while !self.files.is_empty() {
                if block_in_place(|| self.read_files(&mut known, sink)) {
                    merged.set(1, known.values().flat_map(|(_, targets)| targets.clone()).collect());
                }
                tokio::time::sleep(POLL_INTERVAL).await;
            }
        };
        #[cfg(feature = "kubernetes")]
        let files = {
            use tailwater_source::kubernetes::{PodDiscovery, discover_pods};
            let pods = self.pods.iter().cloned().zip(2..).map(|((options, labels, fields), origin)| async move {
                discover_pods(&PodDiscovery { options, labels, fields }, sink, name, |found| merged.set(origin, found))
                    .await
            });
            futures_util::future::join(files, futures_util::future::join_all(pods))
        };
        files.await;
        std::future::pending().await
    }

    /// Returns true if a file has changed. An invalid one keeps its targets.
    fn read_files(&self, known: &mut BTreeMap<PathBuf, (String, Vec<Discovered>)>, sink: &Sink) -> bool {
        let (paths, before) =
            (Vec::from_iter(self.files.iter().flat_map(|pattern| scrape::list_files(pattern))), known.len());
        known.retain(|path, _| paths.contains(path));
        let mut has_changed = known.len() != before;
        for path in paths {
            let (name, text) = (path.display().to_string(), tailwater_source::read_text(&path));
            let report = |problem: String| sink.notify(NoticeKind::Error, "file_sd_configs", problem);
            let (Ok(text), (last, targets)) =
                (text.map_err(|error| report(error.to_string())), known.entry(path).or_default())
            else {
                continue;
            };
            if std::mem::replace(last, text) == *last {
                continue;
            }
            match listed_targets(&name, last) {
                Ok(listed) => (*targets, has_changed) = (listed, true),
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
    targets.iter_mut().for_each(|target| drop(target.insert("__meta_filepath".to_owned(), file.to_owned())));
    findings.finish().first().map_or(Ok(targets), |finding| Err(finding.to_string()))
}
