//! Files that several sources or targets select. Such a file has one reader and one position.
//!
//! The narrowest source reads it with its own settings. The targets of a job differ only in their
//! labels, so each of them gets the lines.

use std::cmp::Reverse;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::identity::inode;
use super::scan::Candidate;
use super::{Files, Pattern};
use crate::context::Context;
use crate::{NoticeKind, Stream};

/// A path under which a source has listed a file.
pub(super) struct Selection {
    source: usize,
    path: PathBuf,
}

/// The streams of a file in the targets that select it. `own` is left out, and so is a repeat.
pub(super) fn other_streams<'a>(
    own: &Context,
    path: &Path,
    selections: impl Iterator<Item = (&'a Context, &'a Path)>,
) -> Vec<Arc<Stream>> {
    let stream = |context: &Context, path: &Path| {
        let path = path.to_string_lossy();
        context.stream(&path, &[("filename", &path)], &[])
    };

    let mut streams = vec![stream(own, path)];
    for (context, path) in selections {
        let other = stream(context, path);
        if streams.iter().all(|known| known.labels != other.labels) {
            streams.push(other);
        }
    }
    streams.split_off(1)
}

/// The targets whose patterns select a path.
pub(super) fn selections_of<'a>(
    sources: &'a [(Pattern, Arc<Context>)],
    path: &'a Path,
) -> impl Iterator<Item = (&'a Context, &'a Path)> {
    sources.iter().filter(|(pattern, _)| pattern.matches(path)).map(move |(_, context)| (&**context, path))
}

impl Files {
    /// The source that reads a path.
    pub(super) fn source_of(&self, path: &Path) -> Option<usize> {
        let matching = (0..self.sources.len()).filter(|index| self.sources[*index].0.matches(path));
        matching.min_by_key(|index| self.rank(*index))
    }

    /// Of two sources that select a path, that with the lower rank reads it.
    fn rank(&self, source: usize) -> impl Ord + use<> {
        let narrowness = self.targets.is_none().then(|| self.sources[source].0.narrowness());
        (Reverse(narrowness), source)
    }

    /// Notes that `source` has listed a file again, and gives the file to the better source.
    pub(super) fn note_overlap(&mut self, first: &mut Candidate, source: usize, path: PathBuf) {
        if first.path == path && self.rank(source) < self.rank(first.source) {
            first.source = source;
        }

        let selections = self.overlaps.entry(inode(&first.metadata)).or_default();
        if selections.is_empty() {
            selections.push(Selection { source: first.source, path: first.path.clone() });
        }
        selections.push(Selection { source, path });
    }

    /// Warns if a source with settings of its own does not get a file although it is not wider.
    pub(super) fn report_rivals(&self, file: &Candidate) {
        let (pattern, context) = &self.sources[file.source];
        for selection in self.overlaps.get(&inode(&file.metadata)).into_iter().flatten() {
            let (other_pattern, other) = &self.sources[selection.source];
            let is_wider = selection.path == file.path && other_pattern.narrowness() < pattern.narrowness();
            if other.options.group != context.options.group && !is_wider {
                let text = format!(
                    "selects files that the source {} reads with its own settings; exclude them from one of the two",
                    context.name
                );
                self.sink.notify(NoticeKind::Warning, &other.name, text);
            }
        }
    }

    /// Gives the files of a job the streams of their further targets, unless they have them.
    pub(super) fn share_with_targets(&mut self) {
        if self.targets.is_none() {
            return;
        }

        for file in self.tracked.iter_mut().filter(|file| !file.is_shared) {
            // Links lead to the file under other names.
            let listed = if file.is_rotated() { None } else { self.overlaps.get(&file.position.inode) };
            let listed = listed.into_iter().flatten().map(|found| (&*self.sources[found.source].1, &*found.path));
            let selections = selections_of(&self.sources, file.origin()).chain(listed);
            file.other_streams = other_streams(&file.context, file.origin(), selections);
            file.is_shared = true;
        }
    }
}
