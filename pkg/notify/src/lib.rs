//! Delivery of alerts and samples to Alertmanagers, webhooks, Slack and remote write.

mod message;
pub mod settings;

pub use message::{Alert, RuleName, STALE, Sample};
