//! Follows files by polling, on one thread. Notifications of the kernel are only hints: they end at
//! a rotation, miss new folders, and do not exist on network file systems.
//!
//! Invariants:
//! * An inode has at most one reader, however many patterns and links lead to it.
//! * A file is read only while its older rotations have nothing to read.
//! * Files are found and opened also while the server is away, so rotation cannot take them away.

pub(crate) mod compressed;
pub(crate) mod container;
mod folders;
pub(crate) mod identity;
#[cfg(feature = "kubernetes")]
pub(crate) mod kubelet;
pub(crate) mod listing;
mod missed;
mod names;
mod overlap;
mod packed;
mod packed_reader;
mod pattern;
mod problems;
mod reader;
mod rotation;
mod scan;
mod service;
mod targets;
mod times;
mod tracked;
mod zeros;

use std::collections::{HashMap, HashSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use tailwater_model::format::format_bytes;
use tokio::runtime::Handle;
use tokio::time::Instant;

use self::folders::Found;
use self::identity::Version;
use self::overlap::Selection;
use self::packed::PackedFiles;
pub(crate) use self::pattern::Pattern;
use self::problems::Problems;
use self::reader::Shared;
use self::scan::Candidate;
pub use self::service::service_name;
pub(crate) use self::targets::Targets;
use self::tracked::{Status, Tracked};
use crate::checkpoint::{FilePosition, Inode, Position};
use crate::context::Context;
use crate::{NoticeKind, Progress, Sink};

pub(crate) const KEY_PREFIX: &str = "file#";
/// All files are looked at on the same ticks, so that the thread wakes rarely.
const TICK: Duration = Duration::from_millis(50);
const MIN_SCAN_INTERVAL: Duration = Duration::from_millis(100);
const MAX_SCAN_INTERVAL: Duration = Duration::from_secs(1);
/// Between those limits, scans take this fraction of the time.
const SCAN_SHARE: u32 = 500;
const ERROR_DELAY: Duration = Duration::from_secs(1);

pub(crate) struct Files {
    sink: Arc<Sink>,
    sources: Vec<(Pattern, Arc<Context>)>,
    /// The origin of `sources`, if they change.
    targets: Option<Targets>,
    key_prefix: String,
    /// Saved positions that no pattern selects yet.
    unselected: Vec<(Arc<str>, FilePosition)>,
    /// Beginnings of the paths that this process writes.
    own_paths: Vec<PathBuf>,
    max_open: usize,
    /// In the order in which they were found.
    tracked: Vec<Tracked>,
    packed: PackedFiles,
    /// Files that are not text or only copies, with the state in which they were examined.
    skipped: HashMap<Inode, Version>,
    /// New files that may be copies, which a later scan decides.
    undecided: Vec<Candidate>,
    /// The files that the last listing has found more than once.
    overlaps: HashMap<Inode, Vec<Selection>>,
    problems: Problems,
    shared: Shared,
    scans: u64,
    /// The start of the scan, and a nanosecond more for each file that it has found.
    next_found: i64,
}

impl Files {
    pub(crate) fn new(
        sink: Arc<Sink>,
        sources: Vec<(Pattern, Arc<Context>)>,
        targets: Option<Targets>,
        own_paths: Vec<PathBuf>,
        max_open: usize,
    ) -> Self {
        // Each job reads its files for itself.
        let key_prefix = targets.as_ref().map_or(KEY_PREFIX.to_owned(), Targets::key_prefix);
        let saved = sink.checkpoints.with_prefix(&key_prefix).into_iter();
        let unselected = saved.filter_map(|(key, position)| match position {
            Position::File(file) => Some((key, file)),
            _ => None,
        });

        let mut files = Self {
            unselected: unselected.collect(),
            sink,
            sources,
            targets,
            key_prefix,
            own_paths,
            max_open,
            tracked: Vec::new(),
            packed: PackedFiles::default(),
            skipped: HashMap::new(),
            undecided: Vec::new(),
            overlaps: HashMap::new(),
            problems: Problems::default(),
            shared: Shared::new(),
            scans: 0,
            next_found: 0,
        };

        files.update_targets();
        files.packed = PackedFiles::new(&files.sources, &files.unselected);
        files.track_saved();
        for (_, position) in &files.unselected {
            if Found::at(Path::new(&position.path)).is_none_or(|file| file.inode() != position.inode) {
                files.packed.take_over(position);
            }
        }
        for (key, _) in files.unselected.extract_if(.., |(_, position)| !Path::new(&position.path).exists()) {
            files.sink.send(Progress::removal(&key));
        }
        files
    }

    /// Continues the files whose saved positions the patterns select.
    fn track_saved(&mut self) {
        for (key, position) in std::mem::take(&mut self.unselected) {
            match self.source_of(Path::new(&position.path)) {
                Some(source) => self.tracked.push(Tracked::new(&self.sources[source], key, position)),
                None => self.unselected.push((key, position)),
            }
        }
        self.tracked.sort_by_key(|file| file.position.found);
    }

    /// Reads until the sink is stopped, or all files are read once. It blocks.
    pub(crate) fn run(mut self) {
        let contexts = self.sources.iter().map(|(_, context)| context);
        let follows = contexts.chain(self.targets.as_ref().map(|targets| &targets.context)).any(|c| c.options.follow);
        self.scan();
        for (_, context) in &self.sources {
            packed::mark_started(context);
            context.mark_started();
        }

        // Compressed files have the older lines.
        self.packed.read_all(&self.sink, &self.tracked, &mut self.shared.handovers);
        self.prepare_existing_files();

        let mut next_scan = Instant::now() + MIN_SCAN_INTERVAL;
        loop {
            let now = Instant::now();
            let is_last = self.sink.is_stopped();
            if self.has_replaced() || (follows && (is_last || now >= next_scan)) {
                self.update_targets();
                self.scan();
                next_scan = now + scan_interval(now.elapsed());
            }

            if is_last {
                for file in &mut self.tracked {
                    file.next_look = now;
                }
            }

            let has_more = self.look() || self.has_replaced();
            if is_last || (!follows && !has_more) {
                self.close();
                return;
            }

            let pause = async { if has_more { self.sink.room().await } else { self.sink.stopped().await } };
            let _elapsed = Handle::current().block_on(async { tokio::time::timeout(TICK, pause).await });
        }
    }

    /// Notes which lines were written before the start, and prints their history again if wanted.
    fn prepare_existing_files(&mut self) {
        for file in &mut self.tracked {
            if let Some(reader) = &mut file.reader {
                reader.old_end = reader.file.metadata().map_or(0, |metadata| metadata.len());
            }

            let is_resumed = file.context.is_resumed || file.position.found < file.context.started.0;
            if is_resumed && file.context.options.repeats_history && file.is_readable() {
                let _reported_by_the_next_look = file.repeat_history(&mut self.shared);
            }
        }
    }

    fn close(&mut self) {
        for file in &mut self.tracked {
            file.close();
            // The next run would report the same gap again.
            if file.status == Status::Unlisted && file.absence.as_ref().is_some_and(|absence| absence.is_reported) {
                file.forget();
            }
        }

        let behind = self.tracked.iter().filter(|file| file.is_readable());
        let unread: u64 = behind.map(|file| file.size.saturating_sub(file.position.offset)).sum();
        if unread > 0 {
            self.sink.notify(NoticeKind::Info, "files", format!("{} are left for the next run", format_bytes(unread)));
        }
    }

    fn has_replaced(&self) -> bool {
        self.tracked.iter().any(|file| file.status == Status::Replaced)
    }

    fn open_files(&self) -> usize {
        self.tracked.iter().filter(|file| file.reader.is_some()).count()
    }

    /// Reads once from each file that is due. Returns true if there is more to read.
    fn look(&mut self) -> bool {
        let now = Instant::now();
        let mut open = self.open_files();
        self.shared.changes.update();
        for file in &mut self.tracked {
            file.take_hint(&self.shared.changes, now);
        }

        let is_crowded = open >= self.max_open;
        let mut due: Vec<_> =
            self.tracked.iter_mut().filter(|file| file.is_readable() && file.next_look <= now).collect();
        let mut behind = HashSet::new();
        let mut errors = Vec::new();

        if due.iter().any(|file| file.version.is_none()) {
            // Families take turns when there is not room for all. The sort keeps the order in each.
            let turn = fastrand::u64(..);
            due.sort_by_cached_key(|file| {
                xxhash_rust::xxh3::xxh3_64_with_seed(file.family.as_os_str().as_encoded_bytes(), turn)
            });
        }

        let mut has_room = true;
        for file in due {
            has_room = self.sink.has_room();
            if !has_room {
                break;
            }

            let mut result = Ok(());
            if file.reader.is_none() && (open < self.max_open || behind.is_empty()) {
                result = file.open();
                open += 1;
            }
            if behind.is_empty() || !behind.contains(&file.family) {
                result = result.and_then(|()| file.look(&mut self.shared, now));
            }

            if let Err(error) = result {
                file.close();
                file.version = None;
                file.next_look = now + ERROR_DELAY;
                errors.push((file.location.clone(), error));
            } else if file.version.is_none() {
                behind.insert(Arc::clone(&file.family));
            } else if is_crowded {
                file.close();
            }
        }

        for (path, error) in errors {
            self.problems.report(&self.sink, path, &error);
        }
        !has_room || !behind.is_empty()
    }
}

/// The time from the start of one scan to the next. A huge tree must leave time for reading.
fn scan_interval(scan_time: Duration) -> Duration {
    (scan_time * SCAN_SHARE).clamp(MIN_SCAN_INTERVAL, MAX_SCAN_INTERVAL).max(scan_time * 4)
}
