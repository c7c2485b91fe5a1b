//! The mark of a push as backfill: old lines, which are exempt from the limits of age and order and
//! reach no live tail.

/// The request header that asks for a [`PushMode`], and the response header that names the applied
/// one. Loki and earlier releases send none.
pub const BACKFILL_HEADER: &str = "x-tailwater-backfill";

/// The response header with the number of lines that the push has stored as backfill, if any.
pub const BACKFILL_LINES_HEADER: &str = "x-tailwater-backfill-lines";

/// The server's words for an ingester that does not know backfill.
pub const TOO_OLD_FOR_BACKFILL: &str = "it is too old for backfill; upgrade it";

/// The index of the first entry of a batch of backfill. No push has as many entries, so an index
/// tells the kind of its line wherever it is stored.
pub const FIRST_BACKFILL_INDEX: u32 = 1 << 31;

/// The treatment of a push's old lines. All modes but `Live` refuse lines beyond retention.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum PushMode {
    /// No line is backfill.
    #[default]
    Live,
    /// All lines are backfill.
    Backfill,
    /// Lines that are too old to be live are backfill.
    Auto,
    /// The sender has asked for `Auto` without the right to it, so no line is backfill.
    Denied,
}

impl PushMode {
    /// The value of [`BACKFILL_HEADER`].
    #[must_use]
    pub const fn header_value(self) -> &'static str {
        match self {
            Self::Live => "false",
            Self::Backfill => "true",
            Self::Auto => "auto",
            Self::Denied => "denied",
        }
    }

    /// Reads a value of [`BACKFILL_HEADER`], in any case.
    #[must_use]
    pub fn from_header(value: &[u8]) -> Option<Self> {
        let modes = [Self::Live, Self::Backfill, Self::Auto, Self::Denied];
        modes.into_iter().find(|mode| value.eq_ignore_ascii_case(mode.header_value().as_bytes()))
    }

    /// Returns true if lines may be stored as backfill.
    #[must_use]
    pub const fn allows_backfill(self) -> bool {
        matches!(self, Self::Backfill | Self::Auto)
    }
}
