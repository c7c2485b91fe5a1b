//! The memory limit of the process, and the budget that its queries and tails share
//! (docs/adr/0061-query-memory.md).

mod budget;
mod limit;
mod metrics;
mod pool;
mod tails;
#[cfg(test)]
mod tests;

pub use budget::{Budget, Claim, Demand, Purpose, allowance};
pub use limit::process_limit;
pub use pool::Reservation;
pub use tails::{Holding, TailMemory, TailShare};
