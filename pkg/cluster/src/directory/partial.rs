//! Responses that can carry a warning about missing data.

use tailwater_model::{Seq, Timestamp};
use tailwater_wire::log::{LogState, Partial, ReadChunk, SampledSeries, SelectedLines, add_warnings};

/// A response that a replica may give incompletely.
pub(super) trait PartialAnswer {
    /// True if the response can be incomplete and has room for a warning.
    const HAS_WARNINGS: bool = true;

    /// Adds a warning about a silent replica, if the response has room for one.
    fn add_warning(&mut self, warning: String);

    /// Takes back a claim to be up to date, because a silent replica may have more.
    fn mark_uncertain(&mut self) {}

    /// Adds that the store has all batches up to this one, as another holder knows.
    fn add_stored(&mut self, _through: Seq) {}
}

impl PartialAnswer for SelectedLines {
    fn add_warning(&mut self, warning: String) {
        add_warnings(&mut self.warnings, [warning]);
        self.has_outage = true;
    }
}

impl PartialAnswer for SampledSeries {
    fn add_warning(&mut self, warning: String) {
        add_warnings(&mut self.warnings, [warning]);
        self.has_outage = true;
    }
}

impl<T> PartialAnswer for Partial<T> {
    fn add_warning(&mut self, warning: String) {
        add_warnings(&mut self.warnings, [warning]);
    }
}

/// The position may be too low. A follower that starts there misses nothing.
impl PartialAnswer for LogState {
    const HAS_WARNINGS: bool = false;

    fn add_warning(&mut self, _: String) {}

    fn mark_uncertain(&mut self) {
        self.watermark = Timestamp::MIN;
    }

    /// A reader takes batches for lost if one holder lacks them and the state does not count them
    /// as stored. The replica that gives the state may have missed their flush.
    fn add_stored(&mut self, through: Seq) {
        self.stored_through = self.stored_through.max(through.min(self.head));
    }
}

/// The chunk names the position up to which it is complete.
impl PartialAnswer for ReadChunk {
    const HAS_WARNINGS: bool = false;

    fn add_warning(&mut self, _: String) {}
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn warning_about_a_silent_replica_is_an_outage() {
        let mut lines = SelectedLines::default();
        lines.add_warning("silent".to_owned());
        let mut samples = SampledSeries::default();
        samples.add_warning("silent".to_owned());
        assert!(lines.has_outage && samples.has_outage);
    }
}
