//! Runs alerting and recording rules. It reads lines only through the querier.
//!
//! ```text
//! folder or bucket ─▶ definitions ─▶ scheduler ─▶ a task per group ─▶ notifier
//!                                                  ▲       │
//!                        standing queries, tails ──┘       └─▶ state in the store
//! ```
//!
//! * [`definitions`] loads the rules of all tenants. Every member has all of them.
//! * [`scheduler`] runs the groups that [`members`] assigns to this member.
//! * [`group`] evaluates one group, and keeps its state.
//! * [`status`] describes groups for the API.

mod config;
mod definitions;
mod error;
mod group;
mod members;
mod metrics;
mod mutes;
mod ruler;
mod scheduler;
pub mod status;

pub use config::{Config, Environment, Limits, ViewsOf};
pub use definitions::{Namespaces, ReadText, RuleStore};
pub use error::Error;
pub use members::Peers;
pub use ruler::{Record, Ruler};
