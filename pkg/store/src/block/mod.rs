//! Blocks: immutable objects of log entries with the data to search them. `FORMAT.md` in this
//! folder specifies the format.
//!
//! This module only encodes and decodes bytes; [`crate::block_reader`] fetches and caches them.
//! Each part that can be read alone has its own checksum.
//!
//! ```text
//! [pages] [grams] [index] [footer] [trailer]
//! ```

mod codec;
mod columns;
mod footer;
mod frame;
mod grams;
mod index;
mod metadata;
mod page;
mod version;
mod writer;

pub use self::columns::Columns;
pub use self::footer::{FOOTER_READ_BYTES, Footer, FooterLookup, Indexed, PageInfo, Section, StreamEntry, VERSION};
pub use self::grams::{GRAM_LEN, Grams, Probe, decode_grams};
pub use self::index::{Index, PageSet};
pub use self::page::{MAX_PAGE_BYTES, MAX_PAGE_ENTRIES, decode_columns, decode_page};
pub use self::version::BlockVersion;
pub use self::writer::{BlockOptions, BlockSummary, BlockWriter, BuiltBlock, Entry, SectionSizes};

#[cfg(test)]
pub(crate) mod tests;
