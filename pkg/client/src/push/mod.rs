//! Pushes of one stream, in order and with retries.

pub mod batch;
pub mod sender;
