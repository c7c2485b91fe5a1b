//! Blocks of version 2.
//!
//! A block consists of *stripes*. A stripe has some [row groups](crate::group) and the table of
//! their streams. Within a stripe, the same part of all groups is stored together, so a query reads
//! few ranges.
//!
//! ```text
//! [parts of each stripe] [headers of all groups] [tables of streams] [footer] [trailer]
//! ```

mod footer;
mod repeats;
mod stripe;
mod stripe_buffer;
mod writer;

use tailwater_model::Labels;

pub(crate) use self::footer::StripeExtent;
pub use self::footer::{StripeInfo, StripedFooter};
pub(crate) use self::stripe::{LoadedStripe, Stripe, decode_header, decode_streams, verify_part};
pub(crate) use self::writer::StripedWriter;

/// Label by which streams are grouped, because the streams of a service have similar lines.
const SERVICE_LABEL: &str = "service_name";

/// Returns the service of a stream. Writers of blocks get their streams sorted by it, then by
/// labels.
#[must_use]
pub fn service_of(labels: &Labels) -> &str {
    labels.get(SERVICE_LABEL).unwrap_or_default()
}
