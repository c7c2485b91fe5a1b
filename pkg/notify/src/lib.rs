//! Delivery of alerts and samples to Alertmanagers, webhooks, Slack and remote write.
//!
//! The [`Notifier`] has a `dispatcher` for each tenant and kind of destination. A dispatcher has a
//! `queue` for each destination, sends its `request`s, and saves what waits in the `outbox`. The
//! queues of `alertmanager`, `receiver` and `remote_write` decide what is sent, and when.

mod alertmanager;
mod discovery;
mod dispatcher;
mod message;
mod metrics;
mod notifier;
mod outbox;
mod queue;
mod receiver;
mod remote_write;
mod request;
pub mod settings;
#[cfg(test)]
mod tests;
mod witness;

pub use message::{Alert, RuleName, STALE, Sample};
pub use notifier::{DestinationsOf, Notifier, OutboxConfig};
pub use witness::{Firing, Subject, Witness};
