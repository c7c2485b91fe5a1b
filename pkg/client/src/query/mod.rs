//! Log queries of any length, in requests of bounded size.

pub mod batches;
pub mod pages;
