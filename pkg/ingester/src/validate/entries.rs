//! Validation of single entries, independent of other entries.

use std::time::Duration;

use tailwater_model::format::format_time;
use tailwater_model::{Labels, Limits, Timestamp};
use tailwater_wire::push::{EntrySpan, NO_TIMESTAMP, Push};

use super::{Reason, metadata};
use crate::backfill::BatchRules;

/// Earlier timestamps are missing or in another unit, so backfill does not take them either.
const OLDEST_BACKFILL: Timestamp = Timestamp(10_000_000_000_000_000);

/// Limits for the entries of one push.
#[derive(Debug)]
pub(crate) struct EntryRules<'a> {
    limits: &'a Limits,
    /// Oldest accepted timestamp.
    oldest: Timestamp,
    /// Newest accepted timestamp.
    newest: Timestamp,
    now: Timestamp,
    batch: BatchRules<'a>,
    /// Oldest timestamp that the retention of the present stream keeps.
    oldest_retained: Timestamp,
}

/// Result of validating an entry.
#[derive(Debug)]
pub(crate) enum Verdict {
    /// The entry is valid.
    Keep,
    /// The entry is valid after its metadata has been normalized.
    Rewrite,
    /// The entry is invalid. The number distinguishes error texts of the same reason.
    Refuse(Reason, i64),
}

impl<'a> EntryRules<'a> {
    pub(crate) fn new(limits: &'a Limits, now: Timestamp, batch: BatchRules<'a>) -> Self {
        let by_age = oldest_by_age(limits, now);
        let oldest = if batch.is_backfill { by_age.min(OLDEST_BACKFILL) } else { by_age };
        let newest = now.saturating_add(limits.creation_grace_period);
        Self { limits, oldest, newest, now, batch, oldest_retained: Timestamp::MIN }
    }

    /// Applies the retention of a stream to the next entries.
    pub(crate) fn begin_stream(&mut self, labels: &Labels) {
        if let Some(retention) = self.batch.retention {
            let period = retention.period_of(labels);
            self.oldest_retained = if period.is_zero() { Timestamp::MIN } else { self.now.saturating_sub(period) };
        }
    }

    /// Truncates a line above the size limit, if the limits permit it. Returns whether it was
    /// truncated.
    #[inline]
    pub(crate) fn truncate(&self, push: &Push, entry: &mut EntrySpan) -> bool {
        let max = self.limits.max_line_size;
        if max == 0 || !self.limits.max_line_size_truncate || entry.line_len as usize <= max {
            return false;
        }
        let line = push.line(entry);
        let is_continuation = |i: usize| line.get(i).is_some_and(|b| b & 0xc0 == 0x80);
        // The cut is at a character boundary: at most 3 bytes earlier, if the line is UTF-8.
        let cut = (max.saturating_sub(3)..=max).rev().find(|i| !is_continuation(*i)).unwrap_or(max);
        entry.line_len = u32::try_from(cut).unwrap_or(entry.line_len);
        true
    }

    /// Validates an entry, in Loki's order of checks.
    #[inline]
    pub(crate) fn validate(&self, push: &Push, entry: &EntrySpan) -> Verdict {
        let at = Timestamp(entry.timestamp);
        if at < self.oldest {
            return Verdict::Refuse(Reason::TooOld, at.nanos());
        }
        if at < self.oldest_retained {
            return Verdict::Refuse(Reason::BeyondRetention, 0);
        }
        if at > self.newest {
            return Verdict::Refuse(Reason::TooNew, at.nanos());
        }
        if self.limits.max_line_size != 0 && entry.line_len as usize > self.limits.max_line_size {
            return Verdict::Refuse(Reason::LineTooLong, i64::from(entry.line_len));
        }
        if entry.metadata_len == 0 {
            return Verdict::Keep;
        }
        self.validate_metadata(push, entry)
    }

    /// Validates a redacted entry by the size that was sent, so that no replacement gets it
    /// refused. Adds that size to `sent_bytes` if it passes.
    pub(crate) fn validate_redacted(
        &self,
        (sent, mut sent_entry): (&Push, EntrySpan),
        (push, entry): (&Push, &EntrySpan),
        sent_bytes: &mut u64,
    ) -> Verdict {
        self.truncate(sent, &mut sent_entry);
        if let refusal @ Verdict::Refuse(..) = self.validate(sent, &sent_entry) {
            return refusal;
        }
        *sent_bytes += entry_bytes(sent, &sent_entry);
        let is_canonical = push.metadata(entry).all(|(name, value)| metadata::is_canonical(name, value));
        if is_canonical { Verdict::Keep } else { Verdict::Rewrite }
    }

    fn validate_metadata(&self, push: &Push, entry: &EntrySpan) -> Verdict {
        if !self.limits.allow_structured_metadata {
            return Verdict::Refuse(Reason::MetadataDisallowed, 0);
        }
        let mut pairs = push.metadata(entry);
        let size = metadata_bytes(push, entry);
        if self.limits.max_structured_metadata_size != 0 && size > self.limits.max_structured_metadata_size as u64 {
            return Verdict::Refuse(Reason::MetadataTooLarge, i64::try_from(size).unwrap_or(i64::MAX));
        }
        let max = self.limits.max_structured_metadata_entries_count;
        if max != 0 && pairs.len() > max {
            return Verdict::Refuse(Reason::MetadataTooMany, i64::try_from(pairs.len()).unwrap_or(i64::MAX));
        }
        if pairs.all(|(name, value)| metadata::is_canonical(name, value)) { Verdict::Keep } else { Verdict::Rewrite }
    }

    /// Error text of a refused entry. `detail` is the number of its [`Verdict::Refuse`], `stream`
    /// the selector of its stream.
    pub(crate) fn error_text(&self, reason: Reason, detail: i64, stream: &str) -> String {
        let limits = self.limits;
        match reason {
            Reason::TooOld => format!(
                "entry for stream '{stream}' has timestamp too old: {}, oldest acceptable timestamp is: {}{}",
                format_time(Timestamp(detail)),
                format_time(self.oldest),
                timestamp_hint(detail)
            ),
            Reason::BeyondRetention => format!(
                "entry for stream '{stream}' is beyond retention, oldest retained timestamp is: {}. It would be deleted \
                 at once; see `limits_config.retention_period` and `retention_stream`",
                format_time(self.oldest_retained)
            ),
            Reason::TooNew => {
                format!("entry for stream '{stream}' has timestamp too new: {}", format_time(Timestamp(detail)))
            }
            Reason::LineTooLong => format!(
                "max entry size '{}' bytes exceeded for stream '{stream}' while adding an entry with length '{detail}' bytes",
                limits.max_line_size
            ),
            Reason::MetadataDisallowed => format!(
                "stream '{stream}' includes structured metadata, but this feature is disallowed. Please see \
                 `limits_config.allow_structured_metadata` or contact your Loki administrator to enable it"
            ),
            Reason::MetadataTooLarge => format!(
                "stream '{stream}' has structured metadata too large: '{detail}' bytes, limit: '{}' bytes. Please see \
                 `limits_config.max_structured_metadata_size` or contact your Loki administrator to increase it",
                limits.max_structured_metadata_size
            ),
            Reason::MetadataTooMany => format!(
                "stream '{stream}' has too many structured metadata labels: '{detail}', limit: '{}'. Please see \
                 `limits_config.max_structured_metadata_entries_count` or contact your Loki administrator to increase it",
                limits.max_structured_metadata_entries_count
            ),
            _ => reason.label().to_owned(),
        }
    }
}

/// A sentence about a timestamp that is missing, or is a time after 2001 in another unit.
fn timestamp_hint(timestamp: i64) -> &'static str {
    match timestamp {
        NO_TIMESTAMP | 0 => ". The entry has no timestamp",
        1_000_000_000..10_000_000_000 => {
            ". Timestamps are nanoseconds, and this one looks like seconds: append 9 zeros"
        }
        1_000_000_000_000..10_000_000_000_000 => {
            ". Timestamps are nanoseconds, and this one looks like milliseconds: append 6 zeros"
        }
        1_000_000_000_000_000..10_000_000_000_000_000 => {
            ". Timestamps are nanoseconds, and this one looks like microseconds: append 3 zeros"
        }
        _ => "",
    }
}

/// Total length of the names and values of an entry's structured metadata, in bytes.
pub(crate) fn metadata_bytes(push: &Push, entry: &EntrySpan) -> u64 {
    push.metadata(entry).map(|(name, value)| (name.len() + value.len()) as u64).sum()
}

/// Size of an entry for rate limits, in bytes.
pub(crate) fn entry_bytes(push: &Push, entry: &EntrySpan) -> u64 {
    let metadata = if entry.metadata_len == 0 { 0 } else { metadata_bytes(push, entry) };
    u64::from(entry.line_len) + metadata
}

/// Oldest timestamp of a live line.
pub(crate) fn oldest_by_age(limits: &Limits, now: Timestamp) -> Timestamp {
    if limits.reject_old_samples { now.saturating_sub(limits.reject_old_samples_max_age) } else { Timestamp::MIN }
}

/// Oldest timestamp that a stream accepts; `None` for a new stream.
pub(crate) fn oldest_in_order(highest: Option<i64>, window: Duration) -> Option<Timestamp> {
    highest.map(|highest| Timestamp(highest).saturating_sub(window))
}

/// Increments the timestamp of an entry if it equals the preceding one. The same applies if it lies
/// between the sent and the incremented timestamp of the preceding entry. `before` are these two
/// timestamps. Returns those of this entry.
#[inline]
pub(crate) fn increment_timestamp(entry: &mut EntrySpan, before: Option<(i64, i64)>) -> (i64, i64) {
    let sent = entry.timestamp;
    if let Some((sent_before, kept_before)) = before
        && (sent == sent_before || (sent_before < sent && sent <= kept_before))
    {
        entry.timestamp = kept_before.saturating_add(1);
    }
    (sent, entry.timestamp)
}
