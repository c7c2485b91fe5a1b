//! Tails that continue after a broken connection, and deliver each line once.

pub mod event;
pub mod feed;
pub mod ledger;
mod printed;
pub mod reconnect;
mod resume_file;
mod unavailable;
pub mod writer;

pub use unavailable::TailUnavailable;
