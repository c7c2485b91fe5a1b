//! Tests that join several crates in one process. They are one program, so that it is linked once.

#![expect(clippy::unwrap_used, reason = "what cannot be unwrapped fails the test")]

mod edge;
mod live_path;
mod many_logs;
mod metric_tail;
mod simulation;
