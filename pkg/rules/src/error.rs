//! The errors of this crate. Those of a file's text are [`Problem`](crate::Problem)s.

/// Reason why a stored group cannot be read, or a rule cannot run.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// The rule's `expr` is no LogQL.
    #[error("expr: {0}")]
    Expr(#[from] tailwater_logql::Error),
    /// A label or an annotation is no template. The text names it.
    #[error("{0}")]
    Template(String),
    /// The bytes of an object are no group.
    #[error("the object is no rule group: {0}; send the group again, or delete it")]
    Object(String),
}
