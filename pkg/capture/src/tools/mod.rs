//! The commands on captures. Each returns a result that is JSON for programs and text for people.

pub(crate) mod catalog;
pub(crate) mod grep;
pub(crate) mod import;
pub(crate) mod inject;
pub(crate) mod inspect;
pub(crate) mod manifest;
pub(crate) mod merge;
mod sharing;
pub(crate) mod slice;
pub(crate) mod snapshot;
mod sorter;
pub(crate) mod transfer;
