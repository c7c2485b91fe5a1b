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

pub use agent::{Agent, AgentKey, SourceCounts, is_agent_id};
pub use filter::{Filter, compile_stages, scope_stages};
pub use line::{AGENT_LABEL, Level, source_of};
pub use session::{Demand, End, Ending, Feedback, Loss, Owner, Presence, Session, Target, Terms, Versioned, Volume};
pub use table::Table;

/// Why a filter is invalid, for people.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct Error(String);
