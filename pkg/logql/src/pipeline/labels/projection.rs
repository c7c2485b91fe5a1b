//! Projection: the labels that a metric query uses. Parsers set no others, and stop once they have
//! them.
//!
//! Invariants: a name is missing until a stage sets it, once per line. Parsers never set names
//! outside the projection. Filters and formats may read and set any name they contain.

use memchr::memmem::Finder;

use super::super::names::{NameId, Names, PRESERVE_ERROR, assignment_finder, is_plain};
use super::LineLabels;

/// Labels that a metric query uses. Its parsers extract no others.
#[derive(Clone, Debug)]
pub(crate) struct Projection {
    /// Numbers of the labels' names.
    pub(crate) names: Box<[NameId]>,
}

/// Projection with its state for the current line.
#[derive(Debug)]
pub(in crate::pipeline) struct ProjectionState {
    /// Names by ascending number.
    names: Box<[ProjectedName]>,
    /// Membership by number.
    included: Box<[bool]>,
    /// Objects without a projected name are read too. A syntax error in them then ends the parse,
    /// as it does without a projection.
    reads_all_objects: bool,
    /// Number of names that no stage has set on the current line.
    missing: usize,
}

/// Name in the projection.
#[derive(Debug)]
struct ProjectedName {
    id: NameId,
    text: Box<str>,
    /// Searches for `name=`. `None` if other keys are sanitized to the same name.
    assignment: Option<Finder<'static>>,
}

impl ProjectedName {
    fn new(id: NameId, text: &str) -> Self {
        Self { id, text: text.into(), assignment: assignment_finder(text) }
    }
}

impl ProjectionState {
    pub(super) fn new(projection: &Projection, names: &Names) -> Self {
        let mut ids = projection.names.to_vec();
        ids.sort_unstable();
        ids.dedup();
        let mut included = vec![false; ids.last().map_or(0, |last| *last as usize + 1)];
        ids.iter().for_each(|id| included[*id as usize] = true);
        let missing = ids.len();
        let names = ids.into_iter().map(|id| ProjectedName::new(id, names.text(id))).collect();
        Self { names, included: included.into(), reads_all_objects: false, missing }
    }

    /// Creates a projection under which its labels have the same values as without one.
    pub(in crate::pipeline) fn exact(ids: &[NameId], names: &Names) -> Self {
        let projection = Projection { names: ids.into() };
        Self { reads_all_objects: true, ..Self::new(&projection, names) }
    }
}

impl LineLabels {
    /// Exchanges the projection. It applies from the next [`LineLabels::begin`].
    pub(in crate::pipeline) fn swap_projection(&mut self, other: &mut Option<Box<ProjectionState>>) {
        std::mem::swap(&mut self.projection, other);
    }

    /// Returns true if `json` skips objects that cannot have a projected name.
    pub(crate) fn skips_objects(&self) -> bool {
        self.projection.as_ref().is_some_and(|projection| !projection.reads_all_objects)
    }

    /// Sets both error labels for a line that a parser cannot read.
    pub(crate) fn set_parser_error(&mut self, error: &str, details: &str) {
        self.set_error(error, details);
        if self.preserves_errors {
            self.set(PRESERVE_ERROR, "true");
        }
    }

    /// Returns true if parsers set this label.
    pub(crate) fn projects(&self, id: NameId) -> bool {
        self.projection.as_ref().is_none_or(|projection| projection.included.get(id as usize).copied().unwrap_or(false))
    }

    /// Returns the number of names, or `None` without a projection.
    pub(crate) fn projected_names(&self) -> Option<usize> {
        self.projection.as_ref().map(|projection| projection.names.len())
    }

    /// Returns the name at `index` and the search for `name=`, if no other key is sanitized to that
    /// name.
    pub(crate) fn projected_name(&self, index: usize) -> Option<(NameId, Option<&Finder<'static>>)> {
        let name = self.projection.as_ref()?.names.get(index)?;
        Some((name.id, name.assignment.as_ref()))
    }

    /// Returns true if the projection contains a name with this prefix.
    pub(crate) fn projects_prefix(&self, prefix: &str) -> bool {
        self.projection
            .as_ref()
            .is_none_or(|projection| projection.names.iter().any(|name| name.text.starts_with(prefix)))
    }

    /// Returns true if all names have been set, so that parsers can stop.
    pub(crate) fn is_complete(&self) -> bool {
        self.projection.as_ref().is_some_and(|projection| projection.missing == 0)
    }

    /// Returns true if no parser can set a missing name. Parsers never set names of the stream.
    pub(crate) fn is_settled(&self) -> bool {
        self.projection.as_ref().is_some_and(|projection| {
            projection.names.iter().all(|name| self.is_extracted(name.id) || self.in_stream(name.id))
        })
    }

    /// Returns the number of a key's sanitized name, or `None` if it is empty or outside the
    /// projection.
    pub(crate) fn projected_key(&mut self, key: &[u8]) -> Option<NameId> {
        let Some(projection) = &self.projection else { return self.names.intern_key(key) };
        if let Some(name) = projection.names.iter().find(|name| name.text.as_bytes() == key) {
            return Some(name.id);
        }
        if is_plain(key) {
            return None;
        }
        self.names.intern_key(key).filter(|id| self.projects(*id))
    }

    /// Returns the name under which a parser stores the field `id`, or `None` if it is outside the
    /// projection.
    pub(crate) fn projected_target(&mut self, id: NameId) -> Option<NameId> {
        let target = self.target(id);
        self.projects(target).then_some(target)
    }

    /// Records that a stage has set a label for the first time on this line.
    pub(super) fn mark_set(&mut self, id: NameId) {
        if let Some(projection) = &mut self.projection
            && projection.included.get(id as usize).copied().unwrap_or(false)
        {
            projection.missing -= 1;
        }
    }

    /// Marks all names as missing.
    pub(super) fn reset_projection(&mut self) {
        if let Some(projection) = &mut self.projection {
            projection.missing = projection.names.len();
        }
    }
}
