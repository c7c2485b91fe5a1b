//! Copies the history of a server that speaks Loki's API (docs/adr/0054-import.md).
//!
//! An import is a query on the *source* and a backfill at the *destination*. [`import`] cuts the
//! days of one tenant into slices, copies the lines that the destination lacks, and then compares
//! the numbers of lines per day. This crate prints nothing: it tells a [`Progress`].

mod divide;
mod entry;
mod error;
mod progress;
mod query;
mod reader;
mod report;
mod run;
mod scan;
mod spans;
mod state;
mod steps;
mod survey;
mod worker;

pub use error::{Error, Side, with_source_names};
pub use progress::{Phase, Progress, Status};
pub use query::Selector;
pub use report::{Day, Report, Verdict};
pub use run::{Options, Start, import};
