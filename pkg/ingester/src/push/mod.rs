//! The push path: validate, resolve streams, append, wake the tail groups.
//!
//! The order of validation equals Loki's:
//! 1. Labels and entries. Limits apply to entries as they were sent; the redacted ones are kept.
//! 2. The tenant's rate limit, for all remaining entries or none.
//! 3. Per stream: stream limit, duplicates, out-of-order window, rate limit of the stream.
//!
//! Unlike Loki, the response names every refusal, even if a later stream of the push is valid.
//! [`documents`] pass the rate limits before step 1, and have no out-of-order window.
//!
//! With a write-ahead log, step 3 and the append happen under the tenant's push lock, and a failed
//! append leaves no trace. The write-ahead log stores the original body if all of it was accepted
//! unchanged.

pub(crate) mod documents;
mod streams;

use std::borrow::Cow;
use std::ops::Range;
use std::sync::Arc;

use tailwater_model::{Limits, Seq, TenantId, Timestamp};
use tailwater_store::entries::Run;
use tailwater_store::wal::MAX_PAYLOAD_BYTES;
use tailwater_wire::push::{self, EntrySpan, Push};

use crate::backfill::BatchRules;
use crate::batch::Batch;
use crate::error::{PushError, PushErrorKind};
use crate::ingester::Ingester;
use crate::log::{self, AppendObserver as _, Appended};
use crate::push_ack::{PushAck, PushRollback, StreamChange, storage_error};
use crate::recent_pushes::{Fingerprint, PushId};
use crate::redact::{PushRedactor, redact};
use crate::rejected::{RejectionReason, StreamCount};
use crate::tenant::{StreamLookup, Tenant};
use crate::validate::{
    EntryRules, Reason, Refusals, Verdict, entry_bytes, increment_timestamp, retain_entries, stream_labels,
};

/// Maximum size of a push in memory, regardless of the size of the log. Rewritten metadata may be
/// longer, and spans address 4 GiB.
const MAX_PUSH_BYTES: usize = 2 << 30;

/// Maximum size of a push in memory if the log has less memory, but a write-ahead log.
const MAX_DURABLE_PUSH_BYTES: usize = 256 << 20;

/// Estimate that saves reallocations of a payload's head.
const USUAL_HEAD_BYTES_PER_RUN: usize = 24;

/// The stored part of a push.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Accepted {
    /// Number of stored lines.
    pub lines: u64,
    /// Total length of these lines and their structured metadata, in bytes.
    pub bytes: u64,
    /// Sequence number of their batch; `None` if nothing was stored.
    pub seq: Option<Seq>,
}

/// A stream of the push, with its entries that passed the validation of labels and entries.
struct CandidateStream<'a> {
    /// Labels as sent.
    label_text: &'a [u8],
    /// Index of the stream in the push.
    stream_index: usize,
    found: StreamLookup,
    /// Index of the first entry in [`PushValidator::entries`].
    first: usize,
    len: usize,
}

/// State of the validation of one push.
struct PushValidator<'a> {
    ingester: &'a Ingester,
    tenant: &'a Arc<Tenant>,
    limits: &'a Arc<Limits>,
    rules: BatchRules<'a>,
    now: Timestamp,
    push: &'a Push,
    /// The push before its redaction, if that has changed it.
    sent: Option<&'a Push>,
    /// Size of the passed entries in `sent`.
    sent_bytes: u64,
    refusals: Refusals,
    /// Entries that have passed so far.
    entries: Vec<EntrySpan>,
    /// Fingerprints of `entries`; `None` for duplicates.
    fingerprints: Vec<Option<Fingerprint>>,
    id: PushId,
    /// Set if the metadata of an entry is not canonical.
    rewrite: bool,
    /// Set if a line was truncated or a timestamp incremented.
    altered: bool,
    /// Bytes charged to the tenant's rate limit.
    charged: u64,
    duplicates: u64,
    /// Changes to undo if the append fails; `None` for a log in memory only, where it cannot fail.
    changes: Option<Vec<StreamChange>>,
}

/// The accepted part of a push.
struct ValidatedPush {
    runs: Vec<Run>,
    /// Indexes in the push of the streams of `runs`.
    stream_indexes: Vec<usize>,
    entries: Vec<EntrySpan>,
    rewrite: bool,
    altered: bool,
    bytes: u64,
    charged: u64,
    duplicates: u64,
    changes: Vec<StreamChange>,
    refusals: Refusals,
}

pub(crate) fn push(
    ingester: &Ingester,
    id: &TenantId,
    push: Push,
    original_body: Option<&[u8]>,
    rules: BatchRules<'_>,
) -> PushAck {
    accept(ingester, id, push, original_body, rules).unwrap_or_else(|error| PushAck::ready(Err(error)))
}

fn accept(
    ingester: &Ingester,
    id: &TenantId,
    push: Push,
    original_body: Option<&[u8]>,
    rules: BatchRules<'_>,
) -> Result<PushAck, PushError> {
    if push.streams.is_empty() {
        return Err(PushError::new(PushErrorKind::NoStreams, push::NO_STREAMS));
    }
    let durable = ingester.log.is_durable();
    let least = if durable { MAX_DURABLE_PUSH_BYTES } else { 0 };
    let (size, max) = (size_in_log(&push), ingester.log.max_memory().clamp(least, MAX_PUSH_BYTES));
    if size > max {
        let text = format!("push too large: it takes {size} bytes of the {max} bytes of the in-memory buffer");
        return Err(PushError::new(PushErrorKind::TooLarge, text));
    }
    let tenant = admit_tenant(ingester, id, &push)?;
    let limits = ingester.limits.limits(id);
    let (push, sent, original_body) = match redact(ingester, &push, &limits, &tenant.metrics)? {
        Some(redacted) => (redacted, Some(push), None),
        None => (push, None, original_body),
    };
    let mut validator = PushValidator {
        ingester,
        tenant: &tenant,
        limits: &limits,
        rules,
        now: ingester.clock.now(),
        push: &push,
        sent: sent.as_ref(),
        sent_bytes: 0,
        refusals: if rules.documents.is_some() { Refusals::of_documents() } else { Refusals::default() },
        entries: Vec::with_capacity(push.entries.len()),
        fingerprints: Vec::with_capacity(push.entries.len()),
        id: PushId::next(),
        rewrite: false,
        altered: false,
        charged: 0,
        duplicates: 0,
        changes: durable.then(|| Vec::with_capacity(push.streams.len())),
    };
    let candidates = validator.check_entries();
    let candidates = match validator.check_rate() {
        Ok(()) => candidates,
        Err(refusals) => {
            validator.report_rate_limited(&candidates);
            refusals.count(&tenant.metrics);
            return Ok(PushAck::ready(refusals.into_error().map_or_else(|| Ok(Accepted::default()), Err)));
        }
    };
    // Other bodies are compressed before the push lock is taken, so that no push waits for it.
    let body = match original_body {
        _ if !durable || !validator.is_unchanged() => None,
        Some(original_body) => Some(Cow::Borrowed(original_body)),
        None => Some(Cow::Owned(encode_for_wal(&push).inspect_err(|_| tenant.refund(validator.charged))?)),
    };
    let guard = durable.then(|| ingester.log.lock_unless_stalled(&tenant.push_lock)).transpose();
    let guard = guard.map_err(|error| storage_error(&error)).inspect_err(|_| tenant.refund(validator.charged))?;
    let checked = validator.check_streams(candidates);
    let is_unchanged = !checked.rewrite && !checked.altered && checked.entries.len() == push.entries.len();
    let ValidatedPush { runs, stream_indexes, entries, rewrite, bytes, charged, duplicates, changes, refusals, .. } =
        checked;
    let rejected = ingester.describe_rejected(id, sent.as_ref().unwrap_or(&push), &refusals.by_stream);
    if runs.is_empty() {
        // The batches with the original entries may not be durable or replicated yet.
        let (durable, last) = if duplicates > 0 { ingester.log.pending_durability() } else { (None, Seq::BEGINNING) };
        drop(guard);
        refusals.count(&tenant.metrics);
        ingester.report_rejected(id, rejected);
        let result = refusals.into_error().map_or_else(|| Ok(Accepted::default()), Err);
        return Ok(PushAck::pending(durable, ingester.quorum.wait(last), result));
    }
    let (mut head, mut label_texts) = (Vec::new(), Vec::new());
    if durable {
        head.reserve(runs.len() * USUAL_HEAD_BYTES_PER_RUN);
        log::encode_head(&mut head, runs.iter().map(|run| &run.stream.labels), rules.is_backfill);
        if !is_unchanged {
            label_texts =
                stream_indexes.iter().filter_map(|n| push.streams.get(*n)).map(|s| push.labels(s).to_vec()).collect();
        }
    }
    let lines = entries.len() as u64;
    let batch =
        Batch::new(Arc::clone(&tenant.account), runs, retain_entries(push, entries, rewrite), rules.is_backfill);
    let deleted_lines = ingester.count_deleted(id, &batch.entries);
    let mut rollback =
        PushRollback::new(Arc::clone(&tenant), (lines, bytes), charged, changes).of_backfill(rules.is_backfill);
    let body = match body {
        _ if !durable => Cow::Borrowed(&[][..]),
        Some(body) if is_unchanged => body,
        _ => {
            let body = batch.extract(&label_texts).and_then(|push| encode_for_wal(&push));
            Cow::Owned(body.inspect_err(|_| rollback.roll_back())?)
        }
    };
    if head.len() + body.len() > MAX_PAYLOAD_BYTES {
        rollback.roll_back();
        return Err(PushError::new(PushErrorKind::TooLarge, "push too large: the write-ahead log does not take it"));
    }
    let appended = ingester.log.append(batch, &[&head, &body], duplicates > 0, rollback);
    let appended = appended.map_err(|(error, mut rollback)| {
        rollback.roll_back();
        if let (tailwater_store::Error::Full { .. }, Some(flusher)) = (&error, ingester.flusher.get()) {
            flusher.request_flush();
        }
        storage_error(&error)
    });
    drop(guard);
    let appended = appended?;
    tenant.count_accepted(lines, bytes);
    ingester.report_rejected(id, rejected);
    refusals.count(&tenant.metrics);
    let result = |seq| {
        let accepted = Accepted { lines, bytes, seq: Some(seq) };
        refusals.into_error().map_or(Ok(accepted), Err)
    };
    let ack = match appended {
        Appended::Published(seq, mut rollback) => {
            rollback.on_published();
            PushAck::pending(None, ingester.quorum.wait(seq), result(seq))
        }
        Appended::Pending(seq, durable) => PushAck::pending(Some(durable), ingester.quorum.wait(seq), result(seq)),
    };
    Ok(ack.with_lines(lines, rules.is_backfill).with_deleted_lines(deleted_lines))
}

fn admit_tenant(ingester: &Ingester, id: &TenantId, push: &Push) -> Result<Arc<Tenant>, PushError> {
    let tenant = ingester.tenants.admit(id);
    if tenant.is_none() {
        ingester.report_rejected_push(id, push, RejectionReason::UNAVAILABLE);
    }
    tenant.ok_or_else(|| PushError::new(PushErrorKind::RateLimited, format!("too many active tenants, user: '{id}'")))
}

/// Encodes a push for the write-ahead log.
fn encode_for_wal(push: &Push) -> Result<Vec<u8>, PushError> {
    push::encode_snappy(push).map_err(|error| PushError::new(PushErrorKind::TooLarge, error.to_string()))
}

fn size_in_log(push: &Push) -> usize {
    push.body.len() + size_of_val(push.entries.as_slice()) + size_of_val(push.metadata.as_slice())
}

impl<'a> PushValidator<'a> {
    /// Charges all remaining entries to the tenant's rate limit, or none. The returned error
    /// replaces all other refusals.
    fn check_rate(&mut self) -> Result<(), Refusals> {
        let (lines, bytes) = self.sum(0..self.entries.len());
        let bytes = if self.sent.is_some() { self.sent_bytes } else { bytes };
        let metrics = &self.tenant.metrics;
        metrics.received_lines.inc_by(lines);
        metrics.received_bytes.inc_by(bytes);
        if self.rules.documents.is_some() {
            return Ok(());
        }
        if lines > 0 && !self.tenant.try_consume(self.now, self.limits, bytes, self.rules.draw) {
            return Err(self.rate_limited(lines, bytes));
        }
        self.charged = bytes;
        Ok(())
    }

    /// Reports the invalid entries of a push, and the others as over the rate limit.
    fn report_rate_limited(self, candidates: &[CandidateStream<'_>]) {
        self.refusals.count(&self.tenant.metrics);

        let reason = Reason::RateLimited.into();
        let mut counts = self.refusals.by_stream;
        for candidate in candidates {
            counts.push(StreamCount { reason, stream: candidate.stream_index, lines: candidate.len as u64 });
        }
        let rejected = self.ingester.describe_rejected(&self.tenant.id, self.sent.unwrap_or(self.push), &counts);
        self.ingester.report_rejected(&self.tenant.id, rejected);
    }

    /// Returns whether all entries have passed so far, exactly as sent.
    fn is_unchanged(&self) -> bool {
        !self.rewrite && !self.altered && self.entries.len() == self.push.entries.len()
    }

    fn check_streams(mut self, candidates: Vec<CandidateStream<'a>>) -> ValidatedPush {
        self.mark_duplicates(&candidates);
        let mut runs = Vec::with_capacity(candidates.len());
        let mut stream_indexes = Vec::with_capacity(candidates.len());
        let mut kept = 0;
        for candidate in candidates {
            let stream_index = candidate.stream_index;
            if let Some(run) = self.check_stream(candidate, &mut kept) {
                runs.push(run);
                stream_indexes.push(stream_index);
            }
        }
        let is_as_charged = kept == self.entries.len() && self.sent.is_none() && self.rules.documents.is_none();
        let bytes = if is_as_charged { self.charged } else { self.sum(0..kept).1 };
        self.entries.truncate(kept);
        ValidatedPush {
            runs,
            stream_indexes,
            entries: self.entries,
            rewrite: self.rewrite,
            altered: self.altered,
            bytes,
            charged: self.charged,
            duplicates: self.duplicates,
            changes: self.changes.unwrap_or_default(),
            refusals: self.refusals,
        }
    }

    /// Removes the fingerprints of entries that recent pushes have stored. All parts of the push
    /// that belong to one stream are compared together.
    fn mark_duplicates(&mut self, candidates: &[CandidateStream<'_>]) {
        let mut suspects = Vec::new();
        for CandidateStream { found, first, len, stream_index, .. } in candidates {
            let StreamLookup::Active(stream) = found else { continue };
            let (range, highest) = (*first..first + len, stream.state.lock().highest);
            if self.rules.is_backfill
                || self.entries[range.clone()].iter().any(|entry| Some(entry.timestamp) <= highest)
            {
                suspects.push((stream, range, *stream_index));
            }
        }
        suspects.sort_unstable_by_key(|(stream, ..)| stream.id);
        for parts in suspects.chunk_by(|a, b| a.0.id == b.0.id) {
            let indexes = parts.iter().flat_map(|(_, range, _)| range.clone());
            let entries = indexes.clone().filter_map(|i| self.fingerprints[i]);
            let duplicates = parts[0].0.state.lock().recent.find_duplicates(entries);
            if duplicates.is_empty() {
                continue;
            }
            if let Some(redactor) = &self.ingester.redaction.of_readers {
                let mut hidden = PushRedactor::new(redactor, &[]);
                if parts.iter().any(|(_, range, i)| {
                    hidden.changes(self.push, &self.push.streams[*i], &self.entries[range.clone()])
                }) {
                    continue;
                }
            }
            // An entry whose first copy may be deleted is no retry.
            let deletions = self.ingester.deletions_of(&self.tenant.id, &parts[0].0.labels);
            for i in indexes {
                self.fingerprints[i].take_if(|(time, hash)| {
                    duplicates.binary_search(hash).is_ok()
                        && !deletions.iter().any(|deletion| deletion.overlaps(*time, *time))
                });
            }
        }
    }

    /// Number and bytes of a range of the passed entries.
    fn sum(&self, range: Range<usize>) -> (u64, u64) {
        let entries = &self.entries[range];
        (entries.len() as u64, entries.iter().map(|e| entry_bytes(self.push, e)).sum())
    }

    fn rate_limited(&mut self, lines: u64, bytes: u64) -> Refusals {
        let mut refusals = Refusals::default();
        refusals.keep_names_of(&mut self.refusals);
        refusals.name(Reason::RateLimited, &self.entries);
        refusals.add(Reason::RateLimited, 0, 0, (lines, bytes), || {
            #[expect(clippy::cast_sign_loss, reason = "a rate is not negative, and the cast saturates")]
            let limit = (self.limits.ingestion_rate_mb * f64::from(1 << 20)) as u64;
            format!(
                "ingestion rate limit exceeded for user {} (limit: {limit} bytes/sec) while attempting to ingest '{lines}' lines \
                 totaling '{bytes}' bytes, reduce log volume or contact your Loki administrator to see if the limit can be increased",
                self.tenant.id
            )
        });
        refusals
    }

    /// Validates labels and entries, stream by stream.
    fn check_entries(&mut self) -> Vec<CandidateStream<'a>> {
        let push = self.push;
        let mut rules = EntryRules::new(self.limits, self.now, self.rules);
        let spans = || push.streams.iter().enumerate().filter(|(_, span)| span.entries_len > 0);
        let label_texts = spans().map(|(_, span)| push.labels(span));
        let found = self.tenant.find_streams(label_texts, self.limits, self.ingester.seed, self.now);
        let mut candidates = Vec::with_capacity(found.len());
        let mut truncated = 0;
        for ((stream_index, span), found) in spans().zip(found) {
            let labels = match &found {
                StreamLookup::Active(stream) => &stream.labels,
                StreamLookup::New(labels) => labels,
                StreamLookup::Refused(reason, text) => {
                    let entries = push.entries(span);
                    let lost = (entries.len() as u64, entries.iter().map(|e| entry_bytes(push, e)).sum());
                    self.refusals.name(*reason, entries);
                    self.refusals.add(*reason, stream_index, 0, lost, || text.clone());
                    continue;
                }
            };
            rules.begin_stream(labels);
            let first = self.entries.len();
            let mut stream_text = None;
            let mut before = None;
            for (entry, number) in push.entries(span).iter().zip(span.entries_start as usize..) {
                let mut entry = *entry;
                truncated += u64::from(rules.truncate(push, &mut entry));
                let verdict = match self.sent {
                    None => rules.validate(push, &entry),
                    Some(sent) => {
                        rules.validate_redacted((sent, sent.entries[number]), (push, &entry), &mut self.sent_bytes)
                    }
                };
                match verdict {
                    Verdict::Keep => {}
                    Verdict::Rewrite => self.rewrite = true,
                    Verdict::Refuse(reason, detail) => {
                        self.refusals.name(reason, &[entry]);
                        self.refusals.add(reason, stream_index, detail, (1, entry_bytes(push, &entry)), || {
                            let as_sent =
                                |sent: &Push| stream_labels(sent.labels(&sent.streams[stream_index]), self.limits).ok();
                            let text = || self.sent.and_then(as_sent).as_ref().unwrap_or(labels).to_string();
                            rules.error_text(reason, detail, stream_text.get_or_insert_with(text))
                        });
                        continue;
                    }
                }
                if self.limits.increment_duplicate_timestamp {
                    let (sent, kept) = increment_timestamp(&mut entry, before);
                    self.altered |= sent != kept;
                    before = Some((sent, kept));
                }
                self.fingerprints.push(Some(self.ingester.fingerprinter.of(push, &entry)));
                self.entries.push(entry);
            }
            let len = self.entries.len() - first;
            if len > 0 {
                candidates.push(CandidateStream { label_text: push.labels(span), stream_index, found, first, len });
            }
        }
        self.tenant.metrics.truncated_lines.inc_by(truncated);
        self.altered |= truncated > 0;
        candidates
    }
}
