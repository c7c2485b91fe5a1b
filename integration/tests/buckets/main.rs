//! Servers, backups and captures on MinIO, Azurite and a stand-in for Google, with the credentials
//! and certificates that people have.

#![expect(clippy::unwrap_used, reason = "in a test a panic is the failure")]

mod certificates;
mod credentials;
mod engines;
mod google;
mod lifecycle;
mod support;
