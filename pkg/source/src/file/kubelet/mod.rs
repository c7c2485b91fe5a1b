//! The source `pods:`: follows the kubelet's folder `NAMESPACE_POD_UID/CONTAINER/RESTARTS.log`.
//!
//! Files are read as those of any source. Only the search for rotations is its own, because the
//! kubelet's names tell which files belong to a log.
//!
//! Invariants:
//! * Files are opened when they are found, also while lines wait for labels or for the server.
//! * Lines wait for the labels of the API server for at most [`LABEL_WAIT`].
//! * A run of a container is read only while its earlier runs have nothing to read.

mod log_file;
mod pod;
mod run;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use tailwater_model::format::{format_bytes, format_count};
use tailwater_os::file::Metadata;
use tokio::runtime::Handle;
use tokio::time::Instant;

use self::log_file::Place;
use self::pod::{Pod, RunId};
use self::run::{Backlog, Run};
use super::container::PodFile;
use super::problems::Problems;
use super::reader::Shared;
use super::scan::report_first_listing;
use super::{Pattern, TICK, scan_interval};
use crate::checkpoint::{FilePosition, Position};
use crate::context::Context;
use crate::kubernetes::NodePods;
use crate::lines::EncodingChoice;
use crate::{FileFormat, NoticeKind, Options, Progress, Start};

const DEFAULT_FOLDER: &str = "/var/log/pods";
const LABEL_WAIT: Duration = Duration::from_secs(30);
/// The kubelet's least `containerLogMonitorInterval`, and so the least time between two rotations.
const MIN_ROTATION_INTERVAL: Duration = Duration::from_secs(3);
/// Most bytes of deleted files that are kept open for their unread lines. A full disk evicts pods.
const MAX_HELD_BYTES: u64 = 1 << 30;
/// Most compressed files whose unpacked copies are read at a time.
const MAX_UNPACKING: usize = 4;

/// The folders of pods that a source reads, and their node.
pub(crate) struct Selection {
    pub(crate) pattern: Pattern,
    node: String,
}

impl Selection {
    /// Parses the text after `pods:`, which is a folder or a pattern of folders.
    pub(crate) fn parse(text: &str, options: &Options) -> Result<Self, String> {
        let node = std::env::var("NODE_NAME").unwrap_or_default().trim().to_owned();
        if node.is_empty() {
            return Err("set the variable NODE_NAME to the name of this node; a pod has it in spec.nodeName".to_owned());
        }

        let pattern = Pattern::parse(if text.is_empty() { DEFAULT_FOLDER } else { text }, &options.excludes)?;
        Ok(Self { pattern, node })
    }
}

/// The options with which the records of containers are read. A piece may end inside a character.
pub(crate) fn options(given: &Options) -> Options {
    Options { file_format: FileFormat::Container, encoding: EncodingChoice::Raw, own_times: None, ..given.clone() }
}

pub(crate) async fn run(context: Arc<Context>, Selection { pattern, node }: Selection) {
    let described = Arc::<NodePods>::default();
    let source = (pattern, Arc::clone(&context));
    let shared = Arc::clone(&described);
    let reading = tokio::task::spawn_blocking(move || PodLogs::new(source, shared).run());

    tokio::select! {
        result = reading => if let Err(error) = result {
            context.sink.notify(NoticeKind::Error, &context.name, format!("has ended early: {error}"));
        },
        never = described.follow(&context, &node) => match never {},
    }
}

/// The UID of the pod that this process runs in, from the path of the kubelet's `/etc/hosts`.
fn own_uid(mounts: &str) -> Option<&str> {
    mounts.split(' ').find_map(|path| path.strip_suffix("/etc-hosts")?.rsplit('/').next())
}

/// The newest file of each run, by the folder of its pod.
type Listing = BTreeMap<PathBuf, BTreeMap<RunId, (Place, Metadata)>>;

struct PodLogs {
    source: (Pattern, Arc<Context>),
    context: Arc<Context>,
    described: Arc<NodePods>,
    /// The pod that this process runs in.
    own_uid: Option<String>,
    /// By their folders.
    pods: BTreeMap<PathBuf, Pod>,
    problems: Problems,
    shared: Shared,
    has_scanned: bool,
    /// The beginning of the last scan.
    scanned_at: Instant,
}

impl PodLogs {
    fn new(source: (Pattern, Arc<Context>), described: Arc<NodePods>) -> Self {
        let (_, context) = &source;
        let context = Arc::clone(context);
        let mounts = tailwater_os::process::mounts().unwrap_or_default();
        let mut logs = Self {
            own_uid: own_uid(&mounts).map(str::to_owned),
            source,
            context,
            described,
            pods: BTreeMap::new(),
            problems: Problems::default(),
            shared: Shared::new(),
            has_scanned: false,
            scanned_at: Instant::now(),
        };

        for (key, position) in logs.context.sink.checkpoints.with_prefix(&format!("{}#", logs.context.key)) {
            let Position::File(position) = position else { continue };
            let path = Path::new(&position.path);
            let (pattern, _) = &logs.source;
            // A listing leaves out the files, containers and pods that are excluded.
            let is_excluded = path.ancestors().take(3).any(|part| pattern.is_excluded(part));
            match logs.select(path) {
                Some((folder, id, _)) if !is_excluded => logs.add_run(folder, id, key, position, None),
                _ => logs.context.sink.send(Progress::removal(&key)),
            }
        }
        logs
    }

    /// The folder of the pod, the run and the place of a file. `None` if it is not to be read.
    fn select(&self, path: &Path) -> Option<(PathBuf, RunId, Place)> {
        let (number, place) = Place::parse(path.file_name()?.to_str()?)?;
        let file = PodFile::parse(path)?;
        let folder = path.parent()?.parent()?;

        let options = &self.context.options.kubernetes;
        // Reading the pod that gets the printed lines would never end.
        let gets_output = self.context.sink.prints_lines() && self.own_uid.as_ref() == Some(&file.uid);
        let is_selected = options.namespace.as_ref().is_none_or(|namespace| *namespace == file.namespace)
            && (options.containers.is_empty() || options.containers.contains(&file.container))
            && !gets_output;
        is_selected.then(|| (folder.to_owned(), RunId { container: file.container, number }, place))
    }

    fn add_run(&mut self, folder: PathBuf, id: RunId, key: Arc<str>, position: FilePosition, start: Option<Start>) {
        let name = PodFile::parse(Path::new(&position.path)).map(|file| file.name()).unwrap_or_default();
        let mut run = Run::new(&self.source, name, id.number, key, position, start);
        run.is_found_late =
            if self.has_scanned { self.scanned_at.elapsed() >= MIN_ROTATION_INTERVAL } else { self.context.is_resumed };
        let pod = self.pods.entry(folder).or_insert_with(Pod::new);

        let missed = pod.missed_runs(&id);
        if missed > 0 && start.is_some() && (self.has_scanned || self.context.is_resumed) {
            run.first_gap =
                Some(format!("the kubelet has deleted the logs of {}", format_count(missed, "earlier run")));
        }
        pod.add(id, run);
    }

    /// Reads until the sink is stopped, or all files are read once. It blocks.
    fn run(mut self) {
        let sink = Arc::clone(&self.context.sink);
        let follows = self.context.options.follow;
        let mut next_scan = Instant::now();

        loop {
            let now = Instant::now();
            let is_last = sink.is_stopped();
            let is_due = (is_last || now >= next_scan) && (follows || self.pods.values().any(Pod::lacks_labels));
            if is_due || !self.has_scanned {
                self.scan();
                next_scan = now + scan_interval(now.elapsed());
            }
            if is_last {
                for run in self.runs() {
                    run.hurry(now);
                }
            }

            let backlog = self.look();
            if is_last || (!follows && backlog == Backlog::None) {
                return self.close();
            }

            let pause = async { if backlog == Backlog::Readable { sink.room().await } else { sink.stopped().await } };
            let _elapsed = Handle::current().block_on(async { tokio::time::timeout(TICK, pause).await });
        }
    }

    fn runs(&mut self) -> impl Iterator<Item = &mut Run> {
        self.pods.values_mut().flat_map(|pod| pod.runs.values_mut())
    }

    fn list(&mut self) -> Listing {
        let (pattern, context) = &self.source;
        let found = pattern.list();
        let mut listing = Listing::new();
        for (path, metadata) in found.files {
            let Some((folder, id, place)) = self.select(&path) else { continue };
            let runs = listing.entry(folder).or_default();
            if runs.get(&id).is_none_or(|(newest, _)| *newest < place) {
                runs.insert(id, (place, metadata));
            }
        }

        if !self.has_scanned && found.errors.is_empty() && listing.is_empty() {
            report_first_listing(pattern, context, 0);
        } else if !self.has_scanned && !listing.is_empty() {
            let text = format!("reading {} in {}", format_count(listing.len() as u64, "pod"), pattern.path.display());
            context.sink.notify(NoticeKind::Started, &context.name, text);
        }

        for (path, error) in found.errors {
            self.problems.report(&context.sink, path, &error);
        }
        for link in found.broken_links {
            let error = io::Error::other("the target of this link is missing; mount its directory at the same path");
            self.problems.report(&context.sink, link, &error);
        }
        listing
    }

    /// Finds new pods, runs and rotations, and forgets the deleted ones that are read.
    fn scan(&mut self) {
        self.problems.forget_ended();
        let now = Instant::now();
        let listing = self.list();
        self.add_new_runs(&listing);
        self.scanned_at = now;

        let (pattern, context) = &self.source;
        for (folder, pod) in &mut self.pods {
            pod.update_labels(folder, &self.described, context);

            let mut later_container = None;
            for (id, run) in pod.runs.iter_mut().rev() {
                let has_later_run = later_container.replace(&id.container) == Some(&id.container);
                let newest = listing.get(folder).and_then(|runs| runs.get(id)).map(|(_, metadata)| metadata);
                // The folder may be mounted later.
                if newest.is_none() && !run.has_been_open() && pattern.is_unavailable(run.path()) {
                    continue;
                }
                if let Err(error) = run.update(newest, has_later_run) {
                    self.problems.report(&context.sink, run.path().to_owned(), &error);
                }
            }

            for (_, mut run) in pod.runs.extract_if(.., |_, run| run.is_finished()) {
                run.forget();
            }
        }
        self.pods.retain(|folder, pod| !pod.runs.is_empty() || folder.exists());
        self.limit_held_files();

        if !std::mem::replace(&mut self.has_scanned, true) {
            self.context.mark_started();
        }
    }

    fn add_new_runs(&mut self, listing: &Listing) {
        let is_first_start = !self.has_scanned && !self.context.is_resumed;
        let start = if is_first_start { self.context.start } else { Start::default() };

        for (folder, runs) in listing {
            for id in runs.keys() {
                if self.pods.get(folder).is_none_or(|pod| !pod.runs.contains_key(id)) {
                    let path = folder.join(&id.container).join(format!("{}.log", id.number));
                    let position =
                        FilePosition { path: path.to_string_lossy().into_owned(), ..FilePosition::default() };
                    let key = format!("{}#{:016x}", self.context.key, fastrand::u64(..));
                    self.add_run(folder.clone(), id.clone(), key.into(), position, Some(start));
                }
            }
        }
    }

    /// Gives up the oldest deleted files of the containers that have the most.
    fn limit_held_files(&mut self) {
        let runs = self.pods.values_mut().flat_map(|pod| pod.runs.values_mut());
        let mut held: Vec<_> = runs.map(|run| (run.held_bytes(), run)).collect();

        while held.iter().map(|(bytes, _)| bytes).sum::<u64>() > MAX_HELD_BYTES
            && let Some((bytes, run)) = held.iter_mut().max_by_key(|(bytes, _)| *bytes)
        {
            run.drop_oldest(&mut self.shared);
            *bytes = run.held_bytes();
        }
    }

    /// Reads once from each container that is due.
    fn look(&mut self) -> Backlog {
        let now = Instant::now();
        let sink = &self.context.sink;
        let mut unpacking = 0;
        self.shared.changes.update();
        for run in self.pods.values_mut().flat_map(|pod| pod.runs.values_mut()) {
            run.take_hint(&self.shared, now);
            unpacking += usize::from(run.is_unpacking());
        }

        // Pods take turns when there is not room for all.
        let mut pods: Vec<_> = self.pods.values_mut().collect();
        fastrand::shuffle(&mut pods);

        let mut most = Backlog::None;
        for pod in pods {
            let mut behind = BTreeSet::new();
            for (id, run) in &mut pod.runs {
                if !sink.has_room() {
                    return Backlog::Readable;
                }
                if behind.contains(&id.container) {
                    continue;
                }

                unpacking -= usize::from(run.is_unpacking());
                match run.look(&mut self.shared, unpacking < MAX_UNPACKING, now) {
                    Ok(Backlog::None) => {}
                    Ok(backlog) => {
                        behind.insert(&id.container);
                        most = most.max(backlog);
                    }
                    Err(error) => self.problems.report(sink, run.path().to_owned(), &error),
                }
                unpacking += usize::from(run.is_unpacking());
            }
        }
        most
    }

    fn close(&mut self) {
        // Its own log gets only the final summary. The next agent must not miss that as a gap.
        for pod in self.pods.values_mut() {
            // The other containers of its pod may write on.
            let is_alone = pod.runs.keys().map(|id| &id.container).collect::<BTreeSet<_>>().len() == 1;
            for run in pod.runs.values_mut() {
                if is_alone && PodFile::parse(run.path()).map(|file| file.uid) == self.own_uid {
                    run.mark_ended();
                }
            }
        }

        let unread: u64 = self.runs().map(Run::close).sum();
        if unread > 0 {
            let text = format!("{} are left for the next run", format_bytes(unread));
            self.context.sink.notify(NoticeKind::Info, &self.context.name, text);
        }
    }
}
