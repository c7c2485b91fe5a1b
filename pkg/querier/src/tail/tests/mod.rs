//! Tests of whole tails, over logs in memory.

mod absence;
mod log_changes;
mod multi_tenant;
mod resume;
pub(crate) mod session;
