//! Finds the files that had the name of a log only between two scans or runs.
//!
//! Nothing of their content is known. They are recognised by their times, and by being named as the
//! log's known files were named when they were rotated.

use std::collections::HashMap;
use std::fs::File;
use std::path::{Path, PathBuf};

use tailwater_model::Timestamp;
use tailwater_model::format::format_count;

use super::Files;
use super::folders::{Folders, Found, with_link_target};
use super::identity::{self, CLOCK_SLACK, modified};
use super::names::{Scheme, before_compression, file_name, is_date, stamp, stem};
use super::packed::PackedFiles;
use super::pattern::is_rotation_of;
use super::scan::Candidate;
use super::tracked::Tracked;
use crate::NoticeKind;

/// Most known files of a log that are asked how they were renamed.
const MAX_EXAMPLES: usize = 4;

#[derive(Default)]
pub(super) struct Missed {
    pub(super) files: Vec<Candidate>,
    /// Indexes of known files, with the number of their successors that are already compressed.
    compressed: Vec<(usize, usize)>,
}

/// The history of one log whose name has a new file.
struct History {
    /// The log's path, and the target of its link.
    paths: Vec<PathBuf>,
    /// Files that were last written before this time are known, or were never wanted.
    since: Timestamp,
    /// The present place of a rotated file of the log, and the scheme of its name.
    example: Option<(Found, Scheme)>,
}

impl History {
    fn rotations(&self, folders: &mut Folders) -> Vec<Found> {
        let mut files = Vec::new();
        for log in &self.paths {
            let folder = folders.enter_parent(log);
            for file in folders.stamped(&folder, log) {
                let is_dated = stamp(&file_name(&file.path), log).is_some_and(is_date);
                if is_rotation_of(&file.path, log) || (is_dated && self.example.is_none() && self.has_room_for(&file)) {
                    files.push(file);
                }
            }
        }

        if let Some((example, scheme)) = &self.example {
            let folder = folders.enter_parent(&example.path);
            let alike = folders.named(&folder, scheme.prefix(), |name| scheme.matches(name));
            files.extend(alike.into_iter().filter(|file| !scheme.is_ambiguous() || self.has_room_for(file)));
        }

        files.retain(|file| modified(&file.metadata) >= self.since);
        files
    }

    /// Returns true if the whole life of a file lies between the known file and the present one.
    fn has_room_for(&self, file: &Found) -> bool {
        let present = self.paths.first().and_then(|path| Found::at(path));
        file.inode().may_be_created_after(self.since) && present.is_some_and(|present| file.has_ended_before(&present))
    }

    /// Counts the compressed rotations that are younger than the last known file, and are not read.
    fn compressed_after(
        &self,
        last: &Tracked,
        place: Option<&Found>,
        read: &PackedFiles,
        folders: &mut Folders,
    ) -> usize {
        let open = last.reader.as_ref().and_then(|reader| reader.file.metadata().ok());
        let Some(written) = place.map(|file| &*file.metadata).or(open.as_ref()).map(modified) else { return 0 };

        let files = match &self.example {
            Some((example, scheme)) => {
                // Some programs compress an old rotation late, so the date in its name decides.
                let own_name = file_name(&example.path);
                let is_later = |name: &str| scheme.matches(name) && (!scheme.has_dates() || name > &*own_name);
                let folder = folders.enter_parent(&example.path);
                folders.named(&folder, scheme.prefix(), |name| before_compression(name).is_some_and(is_later))
            }
            None => {
                let Some(log) = self.paths.last() else { return 0 };
                let is_rotation = |name: &str| {
                    is_rotation_of(&log.with_file_name(name), log) || stamp(name, log).is_some_and(is_date)
                };
                let folder = folders.enter_parent(log);
                folders.named(&folder, &stem(log), |name| before_compression(name).is_some_and(is_rotation))
            }
        };

        // One of them is the known file itself, unless that still exists or has kept its time.
        let younger = files.iter().filter(|file| modified(&file.metadata) > written).count();
        let is_apart = place.is_some() || files.iter().any(|file| modified(&file.metadata) == written);
        let unread = files.iter().filter(|file| modified(&file.metadata) > written && !read.includes(file.inode()));
        unread.count().min(if is_apart { younger } else { younger.saturating_sub(1) })
    }
}

impl Files {
    /// The rotations of the `renewed` paths since they were last seen. Known files are among them.
    pub(super) fn missed_rotations(&self, renewed: &[PathBuf], folders: &mut Folders) -> Missed {
        let mut missed = Missed::default();
        let is_resumed = self.sources.iter().any(|(_, context)| context.is_resumed);
        if self.scans == 0 && !is_resumed {
            return missed;
        }

        let mut by_origin: HashMap<&Path, Vec<usize>> = HashMap::new();
        for (index, file) in self.tracked.iter().enumerate() {
            by_origin.entry(file.origin()).or_default().push(index);
        }

        for origin in renewed {
            let Some(source) = self.source_of(origin) else { continue };
            let (pattern, context) = &self.sources[source];
            let started = match context.start.since {
                Some(since) if context.is_resumed => since,
                _ => context.started,
            };

            let known = by_origin.get(origin.as_path()).map_or(&[][..], Vec::as_slice);
            let found = known.last().map_or(started, |index| Timestamp(self.tracked[*index].position.found));
            let paths = with_link_target(origin);
            let example = self.example(known, &paths, folders);
            let history = History { paths, since: found.saturating_sub(CLOCK_SLACK), example };

            for Found { path, metadata } in history.rotations(folders) {
                let is_unwanted = pattern.is_excluded(&path) || self.is_backup(&path, origin, known);
                // Without a known file before it, a selected file is a log of its own.
                let is_own_log = known.is_empty() && renewed.contains(&path);
                if !is_unwanted && !is_own_log {
                    missed.files.push(Candidate { path, origin: origin.clone(), metadata, source });
                }
            }

            if let Some(index) = known.last().copied().filter(|index| self.tracked[*index].is_rotated()) {
                let last = &self.tracked[index];
                let place = last.locate(folders).filter(|place| place.path != *origin);
                missed.compressed.push((index, history.compressed_after(last, place.as_ref(), &self.packed, folders)));
            }
        }
        missed
    }

    /// Returns true if a file is a copy of a log that is read anyway. People and programs both use
    /// names such as `app.log.old`, so the content decides.
    fn is_backup(&self, path: &Path, log: &Path, known: &[usize]) -> bool {
        let name = file_name(path);
        if stamp(&name, log).is_none_or(|stamp| stamp.contains(|c: char| c.is_ascii_digit())) {
            return false;
        }

        let Ok(head) = File::open(path).and_then(|file| identity::head(&file)) else { return false };
        let present = File::open(log).and_then(|file| identity::head(&file)).unwrap_or_default();
        let is_known = |index: &usize| {
            let position = &self.tracked[*index].position;
            position.head.0 > 0 && position.has_head(&head)
        };
        present.starts_with(&head) || known.iter().any(is_known)
    }

    /// The newest of the `known` files of a log that has been given another name.
    fn example(&self, known: &[usize], paths: &[PathBuf], folders: &mut Folders) -> Option<(Found, Scheme)> {
        let newest = known.iter().rev().take(MAX_EXAMPLES).map(|index| &self.tracked[*index]);
        newest.filter(|file| file.is_rotated()).find_map(|file| {
            let place = file.locate(folders).filter(|place| !paths.contains(&place.path))?;
            let scheme = paths.iter().rev().find_map(|log| Scheme::of(&file_name(&place.path), &stem(log)))?;
            Some((place, scheme))
        })
    }

    pub(super) fn report_compressed(&self, missed: &Missed) {
        for (index, count) in missed.compressed.iter().filter(|(_, count)| *count > 0) {
            let file = &self.tracked[*index];
            let rotations = format_count(*count as u64, "rotated file");
            let text = format!("lines may be missing: compression came before the reading of {rotations}");
            let kind = if self.scans == 0 { file.unwatched_kind() } else { NoticeKind::Gap };
            self.sink.notify(kind, &file.name, text);
        }
    }
}
