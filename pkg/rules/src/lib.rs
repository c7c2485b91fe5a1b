//! Alerting and recording rules: their files, their templates, and the states of alerts. No I/O.

pub mod alerts;
pub mod backtest;
mod compiled;
mod error;
mod file;
mod group;
mod lines;
pub mod lint;
pub mod object;
mod replay;
mod rising;
mod template;
#[cfg(test)]
mod testing;
pub mod unit_test;

pub use compiled::CompiledRule;
pub use error::Error;
pub use file::{
    GroupPositions, MAX_FILE_BYTES, Problem, RuleFile, RulePositions, group_yaml, namespaces_yaml, parse_file,
    parse_group,
};
pub use group::{Pairs, Rule, RuleGroup, RuleKind};
pub use lines::SeriesLines;
pub use tailwater_yaml::Position;
pub use template::{MAX_LINE_BYTES, MAX_LINES, Quotes, TemplateContext};
