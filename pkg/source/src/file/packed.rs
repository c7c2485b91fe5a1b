//! Chooses the compressed files among those that are not followed, and finds out how much of the
//! text of each is stored: from an earlier run, or from the time before it was compressed.
//!
//! A followed log has such files too, if it was rotated and compressed between two runs.
//!
//! Invariants:
//! * Only bytes that are known by their content are left out. In doubt, lines are sent again.
//! * Logs may begin alike, so the less text is known, the more the names and times must say.

use std::collections::{BTreeSet, HashSet};
use std::fs::File;
use std::io::{self, Read};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use tailwater_model::Timestamp;
use tailwater_model::format::format_count;
use tailwater_os::file::Metadata;
use xxhash_rust::xxh3::{Xxh3, xxh3_64};

use super::Pattern;
use super::compressed::key_prefix;
use super::folders::{Folders, Found};
use super::identity::{self, HEAD_BYTES, MARK_BYTES, inode, modified};
use super::packed_reader::Reading;
use super::reader::has_records;
use super::service::{service_by, service_name};
use super::times::Handovers;
use super::tracked::Tracked;
use crate::checkpoint::{FilePosition, Inode, Position, StoredText};
use crate::context::Context;
use crate::pipe::READ_BYTES;
use crate::unpack::{Packing, unpack};
use crate::{Chunk, NoticeKind, Progress, Sink};

/// Returns true if a file with this beginning is read here. The records of containers are not.
pub(super) fn is_read(context: &Context, path: &Path, head: &[u8]) -> bool {
    unpacks(context) && Packing::of(head).is_some_and(Packing::is_supported) && !has_records(context, path)
}

fn unpacks(context: &Context) -> bool {
    !context.options.follow && context.options.job.is_none()
}

/// Returns true if the rotations of a log that were compressed between two runs are read.
fn catches_up(plain: &Tracked) -> bool {
    let options = &plain.context.options;
    !options.repeats_history && options.job.is_none() && !has_records(&plain.context, plain.origin())
}

/// The key of the record which says that a run has read the compressed files of a source.
fn unpacked_key(context: &Context) -> Arc<str> {
    format!("{}#compressed", context.key).into()
}

/// Returns true if a text is longer than the header that logs may have in common.
fn is_long(bytes: u64) -> bool {
    bytes > HEAD_BYTES as u64
}

/// The length and hash of a text, as far as it can be read.
fn digest(mut text: impl Read) -> (u64, u64) {
    let mut hasher = Xxh3::new();
    let mut length = 0;
    let mut buffer = vec![0; READ_BYTES];
    while let Ok(read @ 1..) = text.read(&mut buffer) {
        hasher.update(&buffer[..read]);
        length += read as u64;
    }
    (length, hasher.digest())
}

/// A compressed file that a source selects.
pub(super) struct Packed {
    pub(super) context: Arc<Context>,
    pub(super) name: String,
    pub(super) path: PathBuf,
    pub(super) metadata: Metadata,
    is_named: bool,
    service: String,
    /// The first bytes of its text.
    head: Vec<u8>,
    /// The position of the file that it was before its compression.
    original: Option<FilePosition>,
    /// The position of the log whose stream it continues, if it is not read for its own sake.
    pub(super) log: Option<FilePosition>,
}

impl Packed {
    fn new(context: &Arc<Context>, name: String, Found { path, metadata }: Found) -> Self {
        let mut head = Vec::new();
        let _reported_by_the_reader =
            File::open(&path).and_then(unpack).and_then(|text| text.take(HEAD_BYTES as u64).read_to_end(&mut head));
        Self {
            context: Arc::clone(context),
            name,
            is_named: false,
            service: service_name(&path),
            path,
            metadata,
            head,
            original: None,
            log: None,
        }
    }

    /// The time with which the server may already have the line at `offset`.
    pub(super) fn sent_time(&self, offset: u64) -> Option<Timestamp> {
        let sent = &self.original.as_ref()?.sent;
        let range = sent.get(sent.partition_point(|range| range.end <= offset))?;
        Some(Timestamp(range.time.saturating_add_unsigned(offset.checked_sub(range.start)?)))
    }

    /// Opens the file, unless another has taken its name.
    pub(super) fn open(&self) -> io::Result<File> {
        let file = File::open(&self.path)?;
        if inode(&Metadata::of(&file)?) != inode(&self.metadata) {
            return Err(io::Error::other("was replaced while it was read; run the command again"));
        }
        Ok(file)
    }

    /// The service of its lines. The end of a log keeps the name that its beginning had.
    pub(super) fn stream_service(&self) -> String {
        match self.original.as_ref().or(self.log.as_ref()) {
            Some(plain) => service_by(plain.naming, Path::new(&plain.path)),
            None => self.service.clone(),
        }
    }

    pub(super) fn text(&self) -> io::Result<impl Read> {
        unpack(self.open()?)
    }

    /// Returns true if name and folder are those of a rotation of `log`.
    fn is_beside(&self, log: &Path) -> bool {
        self.path.parent() == log.parent() && self.service == service_name(log)
    }

    /// Returns true if it was made after `plain` was found, and begins as that did.
    fn begins_as(&self, plain: &FilePosition) -> bool {
        inode(&self.metadata).may_be_created_after(plain.known_since()) && plain.has_head(&self.head)
    }

    /// Returns true if it is the file of `plain`, which has disappeared.
    fn continues(&self, plain: &FilePosition) -> io::Result<bool> {
        if !self.begins_as(plain) {
            return Ok(false);
        }

        let log = Path::new(&plain.path);
        let is_below = log.parent().is_some_and(|folder| self.path.starts_with(folder));
        let is_rotation = is_below && self.service == service_name(log);
        let is_recent = modified(&self.metadata) >= plain.known_since() || self.head.len() as u64 == plain.offset;
        let is_likely = is_long(plain.offset) || (is_rotation && is_recent);
        if !is_likely {
            return Ok(false);
        }

        let mut text = self.text()?;
        let mut mark = vec![0; plain.offset.min(MARK_BYTES as u64) as usize];
        io::copy(&mut text.by_ref().take(plain.offset - mark.len() as u64), &mut io::sink())?;
        text.read_exact(&mut mark)?;
        Ok(xxh3_64(&mark) == plain.mark)
    }

    /// Returns true if all its text is in a file that has its own reader.
    fn is_copy_of(&self, plain: &Tracked, content: (u64, u64)) -> bool {
        let is_known = plain.position.found < self.context.started.0 && plain.position.offset > 0;
        is_known
            && self.begins_as(&plain.position)
            && self.is_beside(plain.origin())
            && File::open(&plain.location).is_ok_and(|file| digest(file.take(content.0)) == content)
    }
}

/// The position of a compressed file from an earlier run.
struct Saved {
    key: Arc<str>,
    path: PathBuf,
    inode: Inode,
    text: StoredText,
    /// True if no selected file has its inode, and none has taken its place.
    is_vacant: bool,
}

impl Saved {
    /// Returns true if `file`, which has this `content`, begins with the text of the position.
    fn is_in(&self, file: &Packed, content: (u64, u64)) -> bool {
        let (length, _) = self.text.content;
        let is_in_place = self.inode == inode(&file.metadata) || (self.is_vacant && self.path == file.path);
        if content != self.text.content {
            let has_grown = is_in_place && length < content.0;
            return has_grown && file.text().is_ok_and(|text| digest(text.take(length)) == self.text.content);
        }

        let has_moved = self.is_vacant && (is_long(length) || self.path.file_name() == file.path.file_name());
        is_in_place || has_moved || (is_long(length) && file.is_beside(&self.path))
    }
}

#[derive(Default)]
pub(super) struct PackedFiles {
    /// Each file once, the oldest first.
    files: Vec<Packed>,
    /// The sources that have files.
    sources: Vec<Arc<Context>>,
    listed: HashSet<Inode>,
    /// Positions from runs that have skipped compressed files, with the keys of their sources.
    before_unpacking: Vec<(String, FilePosition)>,
    /// The keys of positions that are needed until all files are read.
    superseded: BTreeSet<Arc<str>>,
    /// The keys of the rotations that have superseded them.
    of_rotations: Vec<Arc<str>>,
}

impl PackedFiles {
    /// Lists the compressed files. `plain` are the saved positions of the others.
    pub(super) fn new(sources: &[(Pattern, Arc<Context>)], plain: &[(Arc<str>, FilePosition)]) -> Self {
        let mut packed = Self::default();
        for (pattern, context) in sources.iter().filter(|(_, context)| unpacks(context)) {
            if context.is_resumed && context.sink.checkpoints.get(&unpacked_key(context)).is_none() {
                let own = plain.iter().filter(|(_, position)| pattern.matches(Path::new(&position.path)));
                packed.before_unpacking.extend(own.map(|(_, position)| (context.key.clone(), position.clone())));
            }

            let files = pattern.list().files;
            if !files.is_empty() {
                packed.sources.push(Arc::clone(context));
            }
            for (path, metadata) in files {
                if packed.listed.insert(inode(&metadata)) {
                    packed.add(pattern, context, path, metadata);
                }
            }
        }

        packed.files.sort_by_key(|file| modified(&file.metadata));
        packed
    }

    fn add(&mut self, pattern: &Pattern, context: &Arc<Context>, path: PathBuf, metadata: Metadata) {
        // The reader of uncompressed files reports those that cannot be opened.
        let Ok(file) = File::open(&path) else { return };
        if !identity::head(&file).is_ok_and(|head| is_read(context, &path, &head)) {
            return;
        }

        let is_named = pattern.path == path;
        self.files.push(Packed { is_named, ..Packed::new(context, pattern.name_of(&path), Found { path, metadata }) });
    }

    /// Searches for a log's file among its compressed rotations. Returns true if its unread end and
    /// the later rotations will be sent. Its position is removed after that, so an interrupted run
    /// finds them again.
    pub(super) fn take_over_rotations(&mut self, plain: &Tracked, folders: &mut Folders) -> bool {
        if !catches_up(plain) {
            return false;
        }
        if self.supersedes(plain) {
            return true;
        }

        let position = &plain.position;
        let mut is_found = self.take_over(position);
        if !is_found {
            let rotations = self.rotations(plain, folders).into_iter();
            self.files.extend(rotations.skip_while(|file| !file.continues(position).unwrap_or(false)));
            is_found = self.take_over(position);
        }
        if is_found {
            self.superseded.insert(Arc::clone(&plain.key));
        }
        is_found
    }

    /// Does the same for a log that was empty. Its position fits any file, so times must decide.
    pub(super) fn take_over_rotations_of_empty(&mut self, plain: &Tracked, folders: &mut Folders) -> bool {
        if plain.position.head.0 > 0 || plain.position.offset > 0 || !catches_up(plain) {
            return false;
        }

        let mut rotations = self.rotations(plain, folders);
        rotations.retain(|file| modified(&file.metadata) > Timestamp(plain.position.found));
        if rotations.is_empty() {
            return false;
        }
        self.files.extend(rotations);
        self.superseded.insert(Arc::clone(&plain.key))
    }

    /// The compressed rotations of a log that are not yet chosen, the oldest first.
    fn rotations(&self, plain: &Tracked, folders: &mut Folders) -> Vec<Packed> {
        // Earlier runs have read the files after one that has ended.
        if plain.position.ended {
            return Vec::new();
        }

        let mut rotations = Vec::new();
        for file in folders.compressed_rotations(plain.origin()) {
            if !self.includes(file.inode()) {
                let packed = Packed::new(&plain.context, plain.name.clone(), file);
                rotations.push(Packed { log: Some(plain.position.clone()), ..packed });
            }
        }
        rotations
    }

    /// Returns true if compressed rotations have taken the place of a file.
    pub(super) fn supersedes(&self, plain: &Tracked) -> bool {
        self.superseded.contains(&plain.key)
    }

    /// Returns true if this run reads a compressed file.
    pub(super) fn includes(&self, identity: Inode) -> bool {
        self.files.iter().any(|file| inode(&file.metadata) == identity)
    }

    /// Searches for the file of a position that has disappeared. Returns true if its unread end
    /// will be sent.
    pub(super) fn take_over(&mut self, plain: &FilePosition) -> bool {
        let mut free = self.files.iter_mut().filter(|file| file.original.is_none());
        let Some(file) = free.find(|file| file.continues(plain).unwrap_or(false)) else { return false };
        file.original = Some(plain.clone());
        true
    }

    /// Reads each file once. It blocks. `plain` are the uncompressed files that this run reads.
    pub(super) fn read_all(&mut self, sink: &Sink, plain: &[Tracked], handovers: &mut Handovers) {
        let mut saved = self.saved(sink);
        let mut kept = HashSet::new();
        let mut read = HashSet::new();
        let mut old_files = 0;

        for file in &self.files {
            let context = &file.context;
            if sink.is_stopped() {
                break;
            }
            if !file.is_named
                && let Some(reason) = identity::skip_reason(&file.head, context.options.encoding, false)
            {
                sink.notify(NoticeKind::Info, &file.name, reason);
                continue;
            }

            let content = file.text().map(digest).unwrap_or_default();
            let prefix = key_prefix(context);
            let mut key = format!("{prefix}{:016x}", fastrand::u64(..)).into();
            let mut stored =
                file.original.as_ref().map(|plain| plain.first..plain.offset).or(file.log.as_ref().map(|_log| 0..0));

            let matching = saved.iter_mut().filter(|known| known.is_in(file, content));
            if let Some(known) = matching.max_by_key(|known| (known.text.offset, known.inode == inode(&file.metadata)))
            {
                if stored.as_ref().is_none_or(|stored| stored.end < known.text.offset) {
                    stored = Some(known.text.first..known.text.offset);
                }
                if known.inode == inode(&file.metadata) && known.key.starts_with(&prefix) {
                    key = Arc::clone(&known.key);
                }
                known.is_vacant = false;
            }

            if plain.iter().any(|plain| file.is_copy_of(plain, content)) {
                stored = Some(0..content.0);
            } else if stored.is_none() && self.is_older_than_positions(file) {
                stored = Some(0..content.0);
                old_files += 1;
            }

            if Reading::run(file, &key, content, stored, handovers) {
                read.insert(inode(&file.metadata));
            }
            if file.log.is_some() {
                self.of_rotations.push(Arc::clone(&key));
            }
            kept.insert(key);
        }

        if old_files > 0 {
            let text = format!(
                "left out {} from before the saved positions, whose lines earlier runs have read uncompressed or \
                 skipped; tailwater push sends such files",
                format_count(old_files, "compressed file")
            );
            sink.notify(NoticeKind::Warning, "files", text);
        }
        if !sink.is_stopped() {
            saved.retain(|known| read.contains(&known.inode) || !self.listed.contains(&known.inode));
            saved.retain(|known| !kept.contains(&known.key));
            self.finish(sink, &saved);
        }

        // No later position can be taken over.
        self.files.clear();
        self.superseded.clear();
    }

    /// The positions of all sources, because a shell makes each name of a rotation a source.
    fn saved(&self, sink: &Sink) -> Vec<Saved> {
        let positions = if self.sources.is_empty() && self.files.is_empty() {
            Vec::new()
        } else {
            sink.checkpoints.with_prefix("")
        };
        let saved = positions.into_iter().filter_map(|(key, position)| match position {
            Position::Lines { path, inode, lines, text } if key.starts_with("files ") => {
                let text = text.or_else(|| self.text_with_hash(inode, lines)).unwrap_or_default();
                let is_own = self.owns(&key);
                let is_vacant = !self.listed.contains(&inode) && (is_own || !Path::new(&path).exists());
                Some(Saved { key, path: path.into(), inode, text, is_vacant })
            }
            _ => None,
        });
        saved.collect()
    }

    /// Restores the position of a finished file, of which release 0.2.0 keeps only the hash.
    fn text_with_hash(&self, identity: Inode, hash: u64) -> Option<StoredText> {
        let file = self.files.iter().find(|file| inode(&file.metadata) == identity)?;
        let content = digest(file.text().ok()?);
        (content.1 == hash).then_some(StoredText { content, first: 0, offset: content.0 })
    }

    fn owns(&self, key: &str) -> bool {
        self.sources.iter().any(|context| key.starts_with(&key_prefix(context)))
    }

    fn is_older_than_positions(&self, file: &Packed) -> bool {
        self.before_unpacking.iter().any(|(source, plain)| {
            let is_older = modified(&file.metadata) < Timestamp(plain.found);
            is_older && (*source == file.context.key || file.is_beside(Path::new(&plain.path)))
        })
    }

    /// Removes the `outdated` positions, and saves that the sources have been unpacked.
    fn finish(&self, sink: &Sink, outdated: &[Saved]) {
        for key in self.superseded.iter().chain(&self.of_rotations) {
            sink.send(Progress::removal(key));
        }
        for known in outdated.iter().filter(|known| self.owns(&known.key)) {
            sink.send(Progress::removal(&known.key));
        }

        for context in &self.sources {
            let mut chunk = Chunk::default();
            chunk.progress = Progress::to(&unpacked_key(context), Position::Source { since: None });
            sink.send(chunk);
        }
    }
}

/// Saves whether the source skips compressed files, even if this run is interrupted.
pub(super) fn mark_started(context: &Context) {
    let key = unpacked_key(context);
    if unpacks(context) && !context.is_resumed {
        context.sink.checkpoints.insert(&key, Position::Source { since: None });
    } else if !unpacks(context) && context.sink.checkpoints.get(&key).is_some() {
        context.sink.send(Progress::removal(&key));
    }
}
