//! Keeps lines and secrets from those who share a machine or read its output.

pub mod files;
mod secret;
pub mod url;

pub use secret::Secret;
