//! Tests of whole tails, over logs in memory.

mod absence;
mod ended_logs;
mod log_changes;
mod multi_tenant;
mod resume;
pub(crate) mod session;
