//! Blocks: immutable objects of log entries with the data to search them. `FORMAT.md` in this
//! folder specifies the format.
//!
//! A block of version 1 has pages of compressed text. One of version 2 has [`stripes`] of
//! [row groups](crate::group). Each part that can be read alone has its own checksum. Queries fetch
//! and cache the parts through [`crate::block_reader`].

pub(crate) mod codec;
mod columns;
mod footer;
pub(crate) mod frame;
pub(crate) mod grams;
mod index;
mod lines;
mod metadata;
mod page;
mod page_writer;
mod positions;
mod sequential;
mod stripes;
mod trailer;
mod version;
mod writer;

pub use self::columns::Columns;
pub use self::footer::{Footer, Indexed, PageInfo, Section, StreamEntry};
pub use self::grams::{GRAM_LEN, Grams, Probe, decode_grams};
pub use self::index::{Index, PageSet};
pub(crate) use self::lines::{LineId, OnDamage, Units, copy_lines, read_units};
pub use self::page::{MAX_PAGE_BYTES, MAX_PAGE_ENTRIES, decode_columns, decode_page};
pub(crate) use self::positions::Positions;
pub(crate) use self::sequential::SequentialReader;
pub use self::sequential::visit_object;
#[cfg(test)]
pub(crate) use self::stripes::Stripe;
pub(crate) use self::stripes::{LoadedStripe, StripeExtent, StripedWriter, decode_header, decode_streams, verify_part};
pub use self::stripes::{StripeInfo, StripedFooter, service_of};
pub use self::trailer::{BlockFooter, FOOTER_READ_BYTES, FetchedFooter, FooterLookup};
pub use self::version::BlockVersion;
pub use self::writer::{BlockOptions, BlockSummary, BlockWriter, BuiltBlock, Entry, SectionSizes, SharedEntry};
pub use crate::group::{GroupInfo, LogEntries};

#[cfg(test)]
pub(crate) mod tests;
