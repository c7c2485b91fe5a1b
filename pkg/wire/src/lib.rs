//! Decoding of push bodies, encoding of Loki's JSON, and the traits between queriers, ingesters and
//! peers.
//!
//! Invariants: no I/O and no clock; no input causes a panic; decoders stay within the limits that
//! the caller passes.

pub mod compress;
pub mod documents;
mod error;
pub mod frame;
mod json;
mod json_reader;
pub mod labels;
pub mod log;
mod media;
pub mod otlp;
pub mod peer;
mod proto;
mod protobuf;
pub mod push;
pub mod response;
mod sniff;
pub mod testing;

pub use error::{Error, ErrorKind};
