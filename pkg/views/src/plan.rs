//! The steps that make the saved views of a server equal to those of files.

use std::collections::{BTreeMap, BTreeSet};

use crate::{Error, Listed, SavedView};

/// The treatment of the server's views that no file has.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Others {
    /// They stay.
    Keep,
    /// They are deleted, after all other steps.
    Delete,
}

/// A view that differs. It has at least one of the two contents.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Step<'a> {
    /// The name of the view.
    pub name: &'a str,
    /// The server's content.
    pub stored: Option<&'a SavedView>,
    /// The content to send, with the revision that the server has.
    pub wanted: Option<SavedView>,
    /// The work of others that the step would overwrite.
    pub conflict: Option<String>,
}

impl Step<'_> {
    /// Returns `create`, `update` or `delete`.
    #[must_use]
    pub fn action(&self) -> &'static str {
        match (self.stored, &self.wanted) {
            (None, _) => "create",
            (_, None) => "delete",
            _ => "update",
        }
    }
}

/// Compares the views of a server with the wanted ones.
///
/// # Errors
/// Two wanted views have one name, or would be the default of one service for the same callers.
pub fn steps<'a>(stored: &'a [Listed], wanted: &'a [SavedView], others: Others) -> Result<Vec<Step<'a>>, Error> {
    check_distinct(stored, wanted)?;
    let unnamed: Vec<_> =
        stored.iter().filter(|listed| wanted.iter().all(|view| view.name != listed.view.name)).collect();

    let mut steps = Vec::new();
    for view in wanted {
        let known = find(stored, &view.name);
        if known.is_some_and(|known| known.view.content() == view.content()) {
            continue;
        }

        let mut conflict = known.filter(|known| known.view.revision != view.revision).map(describe_edit);
        let rival = unnamed.iter().find(|other| competes(view, known, other));
        if let (Some(rival), Others::Keep) = (rival, others) {
            let taken = Error::DefaultTaken { service: view.default_for.clone(), holder: rival.view.name.clone() };
            conflict.get_or_insert_with(|| taken.to_string());
        }

        let stored = known.map(|known| &known.view);
        let revision = stored.map(|stored| stored.revision.clone()).unwrap_or_default();
        steps.push(Step { name: &view.name, stored, wanted: Some(SavedView { revision, ..view.clone() }), conflict });
    }

    if others == Others::Delete {
        for Listed { view, .. } in unnamed {
            steps.push(Step { name: &view.name, stored: Some(view), wanted: None, conflict: None });
        }
    }
    Ok(steps)
}

fn find<'a>(stored: &'a [Listed], name: &str) -> Option<&'a Listed> {
    stored.iter().find(|listed| listed.view.name == name)
}

/// Returns true if storing `view` in place of `known` takes the default from `other`.
fn competes(view: &SavedView, known: Option<&Listed>, other: &Listed) -> bool {
    let has_same_audience = known.map_or(other.is_default, |known| known.role == other.role);
    has_same_audience && !view.default_for.is_empty() && view.default_for == other.view.default_for
}

fn check_distinct(stored: &[Listed], wanted: &[SavedView]) -> Result<(), Error> {
    let mut names = BTreeSet::new();
    let mut defaults = BTreeMap::new();
    for SavedView { name, default_for, .. } in wanted {
        if !names.insert(name) {
            return Err(Error::Invalid(format!("two views have the name {name:?}")));
        }

        let role = find(stored, name).and_then(|known| known.role.as_deref());
        if let Some(other) = defaults.insert((default_for, role), name).filter(|_| !default_for.is_empty()) {
            return Err(Error::Invalid(format!("both {other:?} and {name:?} are the default of {default_for:?}")));
        }
    }
    Ok(())
}

fn describe_edit(known: &Listed) -> String {
    let editor = known.changed_by.as_deref().unwrap_or("somebody");
    format!("{editor} saved the view {:?} at {}, and the file lacks that revision", known.view.name, known.changed_at)
}
