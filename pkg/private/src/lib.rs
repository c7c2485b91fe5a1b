//! Keeps lines and secrets from those who share a machine or read its output.

pub mod files;
pub mod url;
