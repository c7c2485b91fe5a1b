//! The saved views of one tenant, and their stored form (docs/formats/views.md).
//!
//! Invariants:
//! * A view is replaced only by an edit of its present revision.
//! * A restricted role sees and changes only its own views, and no edit takes a view from it.
//! * A service has one default per restricted role, and one for all other callers.
//! * A refused change alters nothing.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
use tailwater_model::Timestamp;
use tailwater_model::format::format_time;
use tailwater_visibility::Scope;

use crate::{Error, MAX_VIEWS, SavedView};

/// The names of the roles that see all lines. A role that is gone counts as restricted.
pub type UnrestrictedRoles = BTreeSet<String>;

/// A caller who lists or changes views.
#[derive(Clone, Debug)]
pub struct Editor<'a> {
    /// The caller's tenant and role.
    pub scope: Scope,
    /// The name of the person or token. `None` without access control.
    pub name: Option<String>,
    /// Those of the server's configuration.
    pub unrestricted_roles: &'a UnrestrictedRoles,
}

impl Editor<'_> {
    /// Returns the role if it is a restricted one.
    fn restricted<'r>(&self, role: Option<&'r str>) -> Option<&'r str> {
        role.filter(|role| !self.unrestricted_roles.contains(*role))
    }
}

/// A change of the view of some name.
#[derive(Clone, Debug)]
pub enum Change {
    /// Creates, replaces or renames it.
    Set {
        /// The new content, which has passed [`SavedView::check`].
        view: Box<SavedView>,
        /// True if another default of the same service ceases to be that.
        takes_default: bool,
    },
    /// Deletes it.
    Delete {
        /// The revision that it must have, unless this is empty.
        revision: String,
    },
}

/// The result of an accepted change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// The collection must be stored.
    Changed,
    /// The view already had this content, as after a request that is repeated.
    Unchanged,
}

/// A view as the API answers it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Listed {
    /// The content with its revision.
    pub view: SavedView,
    /// The restricted role that it belongs to.
    pub role: Option<String>,
    /// True if its `default_for` applies to the caller.
    pub is_default: bool,
    /// In RFC 3339.
    pub changed_at: String,
    /// See [`Editor::name`].
    pub changed_by: Option<String>,
}

/// The answer of the API's list.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Listing {
    /// Sorted by name.
    pub views: Vec<Listed>,
    /// True if the caller may change views, and the server can keep them.
    pub writable: bool,
    /// The reason why the server keeps no views, or not beyond its end.
    pub warning: Option<String>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Entry {
    view: SavedView,
    role: Option<String>,
    /// In nanoseconds.
    changed: i64,
    changed_by: Option<String>,
}

impl Entry {
    fn listed(&self, editor: &Editor<'_>) -> Listed {
        let role = editor.restricted(self.role.as_deref());
        Listed {
            view: self.view.clone(),
            role: role.map(str::to_owned),
            is_default: !self.view.default_for.is_empty() && role == editor.restricted(editor.scope.role.as_deref()),
            changed_at: format_time(Timestamp(self.changed)),
            changed_by: self.changed_by.clone(),
        }
    }
}

/// The saved views of one tenant.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Collection {
    /// Time of the last change in nanoseconds. It always grows, so no revision comes twice.
    changed: i64,
    views: Vec<Entry>,
}

impl Collection {
    /// Returns the caller's views, sorted by name.
    #[must_use]
    pub fn list(&self, editor: &Editor<'_>) -> Vec<Listed> {
        let visible = self.views.iter().filter(|entry| editor.scope.has(entry.role.as_deref()));
        visible.map(|entry| entry.listed(editor)).collect()
    }

    /// Returns one of the caller's views.
    ///
    /// # Errors
    /// [`Error::NotFound`]
    pub fn get(&self, editor: &Editor<'_>, name: &str) -> Result<Listed, Error> {
        let entry = self.find(name).filter(|entry| editor.scope.has(entry.role.as_deref()));
        entry.map(|entry| entry.listed(editor)).ok_or_else(|| Error::NotFound(name.to_owned()))
    }

    /// Changes the view of a name.
    ///
    /// # Errors
    /// The change would overwrite the work of somebody else, or exceed [`MAX_VIEWS`].
    pub fn apply(
        &mut self,
        editor: &Editor<'_>,
        name: &str,
        change: &Change,
        now: Timestamp,
    ) -> Result<Outcome, Error> {
        let changed = now.nanos().max(self.changed.saturating_add(1));
        match change {
            Change::Set { view, takes_default } => {
                if self.get(editor, name).is_ok_and(|known| known.view.content() == view.content()) {
                    return Ok(Outcome::Unchanged);
                }

                let replaced = self.replaced_by(editor, name, view)?;
                let kept_role = editor.restricted(replaced.and_then(|entry| entry.role.as_deref()));
                let entry = Entry {
                    view: SavedView { revision: format!("r{changed:x}"), ..view.content() },
                    role: kept_role.or(editor.scope.role.as_deref()).map(str::to_owned),
                    changed,
                    changed_by: editor.name.clone(),
                };
                self.free_default(editor, name, &entry, *takes_default)?;

                self.views.retain(|other| other.view.name != name);
                self.views.push(entry);
                self.views.sort_by(|a, b| a.view.name.cmp(&b.view.name));
            }
            Change::Delete { revision } => {
                let known = self.get(editor, name)?;
                if !revision.is_empty() && *revision != known.view.revision {
                    return Err(Error::Changed(name.to_owned()));
                }
                self.views.retain(|other| other.view.name != name);
            }
        }

        self.changed = changed;
        Ok(Outcome::Changed)
    }

    fn find(&self, name: &str) -> Option<&Entry> {
        self.views.iter().find(|entry| entry.view.name == name)
    }

    /// Checks that a view may take the place of `name`, and returns the entry that is there.
    fn replaced_by(&self, editor: &Editor<'_>, name: &str, view: &SavedView) -> Result<Option<&Entry>, Error> {
        let replaced = self.find(name);
        let namesake = self.find(&view.name);
        if replaced.into_iter().chain(namesake).any(|entry| !editor.scope.has(entry.role.as_deref())) {
            return Err(Error::OtherRole);
        }

        let is_new = view.revision.is_empty();
        match replaced {
            Some(_) if is_new => Err(Error::Exists(name.to_owned())),
            Some(entry) if entry.view.revision != view.revision => Err(Error::Changed(name.to_owned())),
            None if !is_new => Err(Error::NotFound(name.to_owned())),
            None if self.views.len() >= MAX_VIEWS => Err(Error::TooMany),
            _ if view.name != name && namesake.is_some() => Err(Error::Exists(view.name.clone())),
            _ => Ok(replaced),
        }
    }

    /// Ends the default that `entry` competes with. The revision of that view stays, because an
    /// edit of it that still claims the service is refused here in turn.
    fn free_default(&mut self, editor: &Editor<'_>, name: &str, entry: &Entry, may_take: bool) -> Result<(), Error> {
        let service = &entry.view.default_for;
        if service.is_empty() {
            return Ok(());
        }

        let audience = editor.restricted(entry.role.as_deref());
        for other in &mut self.views {
            let competes = other.view.default_for == *service && editor.restricted(other.role.as_deref()) == audience;
            if !competes || other.view.name == name {
                continue;
            }
            if !may_take {
                return Err(Error::DefaultTaken { service: service.clone(), holder: other.view.name.clone() });
            }
            other.view.default_for.clear();
        }
        Ok(())
    }
}
