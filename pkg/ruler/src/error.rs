//! The error of this crate.

/// A request about rules that cannot be served. Clients know some of the texts from Loki.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The rules are files, which only their owner changes.
    #[error("{operation} unsupported in rule local store; the rules of this server are files, so change those")]
    Folder {
        /// Loki's name of the operation.
        operation: &'static str,
    },
    /// One group was asked for, as an editor does, but the rules are files.
    #[error("{}", Self::Folder { operation: "GetRuleGroup" })]
    GroupInFolder,
    /// No store can keep the change.
    #[error("{0}")]
    ReadOnly(String),
    /// No group has the name.
    #[error("group does not exist")]
    NoGroup,
    /// No namespace has the name.
    #[error("group namespace does not exist")]
    NoNamespace,
    /// No alerting rule has the name.
    #[error("no alerting rule is named {0:?}; `tailwater rules list` shows the names")]
    NoRule(String),
    /// A restricted role would replace a group that it cannot see.
    #[error("this role may not use the name of that group; choose another one")]
    OtherRole,
    /// The request is invalid, or exceeds a limit.
    #[error("{0}")]
    Invalid(String),
    /// An object has a content that this release cannot read.
    #[error("{url} cannot be read: {reason}")]
    Unreadable {
        /// The object.
        url: String,
        /// The cause.
        reason: String,
    },
    /// Other members have changed an object at every attempt.
    #[error("other requests are changing the same rules; try again")]
    Contended,
    /// A change was not made, because it could not be recorded.
    #[error("the audit record cannot be written")]
    Unrecorded,
    /// The store has failed.
    #[error(transparent)]
    Store(#[from] tailwater_store::Error),
}
