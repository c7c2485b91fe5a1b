//! Streaming sessions and the agents that serve them (docs/sessions.md).
//!
//! A [`Filter`] becomes LogQL, for the tails of viewers and for agents. Members of a cluster keep
//! equal [`Table`]s of sessions and agents. [`protocol`] has the messages between a server and its
//! agents.

mod agent;
mod filter;
mod line;
mod nanos;
pub mod protocol;
mod session;
mod table;

pub use agent::{Agent, AgentKey, QueueReport, SourceCounts, is_agent_id};
pub use filter::{Filter, compile_stages, scope_stages};
pub use line::{AGENT_LABEL, COUNTED_LEVELS, counted_as, level_of, source_of};
pub use session::{Demand, End, Ending, Feedback, Loss, Owner, Presence, Session, Target, Terms, Versioned, Volume};
pub use table::Table;

/// A filter or a query of a session that cannot be used.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// JSON that is neither an object nor `null`.
    #[error(r#"a filter is an object such as {{"level":"warn"}}"#)]
    NotAnObject,
    /// A field with a value of the wrong type.
    #[error("the filter's {name} must be {expected}")]
    WrongType {
        /// The name of the field.
        name: &'static str,
        /// The types that it may have.
        expected: &'static str,
    },
    /// A filter that is too large for records and resume tokens.
    #[error("a filter has at most {max_bytes} bytes")]
    TooLarge {
        /// The limit on its JSON.
        max_bytes: usize,
    },
    /// A name that no level has.
    #[error("{0:?} is no level; known are TRACE, DEBUG, INFO, WARN, ERROR, FATAL, UNKNOWN")]
    UnknownLevel(String),
    /// An invalid regular expression, with the parser's message.
    #[error("the filter's regex: {0}")]
    InvalidRegex(String),
    /// Stages of LogQL that do not compile, with the compiler's message.
    #[error("{0}")]
    InvalidStages(String),
}
