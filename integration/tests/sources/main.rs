//! `stream`, `agent`, `open` and `request` as users run them. One module per source or command.

#![expect(clippy::unwrap_used, reason = "in a test a panic is the failure")]

mod agent;
mod backfill;
mod compose;
mod docker;
mod files;
mod journal;
mod open;
mod packed;
mod pods;
mod process;
mod progress;
mod promtail;
mod request;
mod rotation;
mod stream;
mod support;
mod surplus;
mod syslog;
mod times;
mod unknown_system;
