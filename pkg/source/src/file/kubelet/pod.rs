//! The runs of the containers of one pod, and the origin of their labels.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

use super::LABEL_WAIT;
use super::run::Run;
use crate::NoticeKind;
use crate::checkpoint::PodLabels;
use crate::context::Context;
use crate::file::names::file_name;
use crate::kubernetes::{NodePod, NodePods};

/// A watch that has not reported a pod within this time after its first log may be dead.
const WATCH_LAG: Duration = Duration::from_secs(5);

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct RunId {
    pub(super) container: String,
    /// The number of restarts before it.
    pub(super) number: u64,
}

pub(super) struct Pod {
    pub(super) runs: BTreeMap<RunId, Run>,
    /// The number of the run that is expected next, by container.
    next_runs: BTreeMap<String, u64>,
    /// The description from which the runs have their labels.
    description: Option<Arc<NodePod>>,
    found: Instant,
    has_requested_list: bool,
}

impl Pod {
    pub(super) fn new() -> Self {
        Self {
            runs: BTreeMap::new(),
            next_runs: BTreeMap::new(),
            description: None,
            found: Instant::now(),
            has_requested_list: false,
        }
    }

    /// The number of runs between the known ones and this one.
    pub(super) fn missed_runs(&self, id: &RunId) -> u64 {
        id.number.saturating_sub(self.next_runs.get(&id.container).copied().unwrap_or(0))
    }

    pub(super) fn add(&mut self, id: RunId, run: Run) {
        let next = self.next_runs.entry(id.container.clone()).or_default();
        *next = id.number.saturating_add(1).max(*next);
        self.runs.insert(id, run);
    }

    pub(super) fn lacks_labels(&self) -> bool {
        self.runs.values().any(|run| !run.has_labels())
    }

    /// Gives the runs the labels of the API server, else those of earlier files, else the path's.
    pub(super) fn update_labels(&mut self, folder: &Path, described: &NodePods, context: &Context) {
        // Read first, so that a list which arrives in between is not taken to lack the pod.
        let has_asked = described.has_asked();
        let name = file_name(folder);
        let latest = described.get(&name).or_else(|| self.description.clone());
        if latest == self.description && !self.lacks_labels() {
            return;
        }

        if let Some(pod) = &latest {
            for (id, run) in &mut self.runs {
                let is_excluded = pod.is_excluded || pod.excluded_containers.contains(&id.container);
                run.set_labels(PodLabels { labels: pod.labels.clone(), is_excluded });
            }
            self.description = latest;
            return;
        }

        // Even saved labels wait for the first answer, because the pod may be excluded by now.
        let is_overdue = self.found.elapsed() >= LABEL_WAIT || (has_asked && !context.options.follow);
        let known = self.runs.values().filter_map(Run::known_labels).max_by_key(|pod| pod.labels.len());
        match known.map(|pod| pod.labels.clone()) {
            Some(labels) if has_asked || is_overdue => self.complete_labels(&labels),
            None if is_overdue => {
                let text = "the API server has not described this pod, so its lines are sent with the labels of \
                            their path: without workload, and with a guess for app and service_name";
                context.sink.notify(NoticeKind::Warning, &name, text);
                self.complete_labels(&BTreeMap::new());
            }
            None if self.found.elapsed() >= WATCH_LAG && !self.has_requested_list => {
                self.has_requested_list = true;
                described.request_list();
            }
            _ => {}
        }
    }

    /// Gives labels to the runs that have none. An excluded container stays excluded.
    fn complete_labels(&mut self, labels: &BTreeMap<String, String>) {
        let mut excluded_container = None;
        for (id, run) in &mut self.runs {
            let is_excluded = match run.known_labels() {
                Some(known) => known.is_excluded,
                None => excluded_container == Some(&id.container),
            };
            excluded_container = is_excluded.then_some(&id.container);

            if !run.has_labels() {
                run.set_labels(PodLabels { labels: labels.clone(), is_excluded });
            }
        }
    }
}
