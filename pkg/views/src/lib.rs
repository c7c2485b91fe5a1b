//! The saved views of a team (docs/views.md). A plain "view" is a tenant as one role sees it.
//!
//! * A [`SavedView`] is a filter with columns, fields from text and charts.
//! * A [`Collection`] has those of one tenant, and decides on each change.
//! * [`file`](mod@file) reads and writes them as YAML, and [`plan`] compares files with a server.
//!
//! Invariants: no I/O and no clock; no input causes a panic.

mod collection;
pub mod file;
pub mod plan;
mod saved_view;
#[cfg(test)]
mod tests;

pub use collection::{Change, Collection, Editor, Listed, Listing, Outcome, UnrestrictedRoles};
pub use saved_view::{Chart, MAX_VIEW_BYTES, SavedView, Tab, TextField};

/// The route of the list. That of one view adds its name.
pub const PATH: &str = "/api/v1/views";

/// Most views of one tenant, which share one object.
pub const MAX_VIEWS: usize = 250;

/// The reason why a view or a change is refused.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// A view or a file has a mistake.
    #[error("{0}")]
    Invalid(String),
    /// The caller has no view of this name.
    #[error("there is no view {0:?}")]
    NotFound(String),
    /// A new or renamed view would replace another.
    #[error("there already is a view {0:?}")]
    Exists(String),
    /// The view no longer has the revision that the caller has read.
    #[error("somebody has changed the view {0:?} meanwhile")]
    Changed(String),
    /// The service has another default.
    #[error("the view {holder:?} is the default of {service:?}")]
    DefaultTaken {
        /// The name of the service.
        service: String,
        /// The name of its present default.
        holder: String,
    },
    /// A view that the caller does not see has this name.
    #[error("this role may not use the name of that view; choose another one")]
    OtherRole,
    /// See [`MAX_VIEWS`].
    #[error("the limit of {MAX_VIEWS} views is reached; delete one")]
    TooMany,
}
