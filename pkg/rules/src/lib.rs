//! Alerting and recording rules: their files, their templates, and the states of alerts. No I/O.

pub mod alerts;
mod group;

pub use group::{Pairs, Rule, RuleGroup, RuleKind};
