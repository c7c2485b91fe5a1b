//! What a member knows about one tenant's use of limits: its own part, that of the members that
//! report through it, and the decision of the home.
//!
//! Invariants:
//! * Readings are passed on one by one, and streams as sets. Neither counts twice if it arrives on
//!   two ways, as it does while members disagree on who is alive.
//! * Only a newer reading is news. A silent member's reading expires, whoever repeats it.

use std::collections::BTreeMap;
use std::time::Duration;

use super::rate::{REPORT_JITTER, SharedBucket, Traffic};
use super::streams::{StreamSet, capacity};
use super::{LIFETIME, QuotaLimits, micros};
use crate::rpc::proto::{QuotaReading, QuotaReport, QuotaVerdict};

pub(super) const MILLION: f64 = 1_000_000.0;

/// Time for which an expired reading is remembered, so that a repetition of it is not charged.
const READING_MEMORY: Duration = Duration::from_secs(15);

/// Maximum number of readings of a tenant. Further ones are ignored.
const MAX_READINGS: usize = 4096;

/// Pause between two changes of a set, per stream in it. It bounds the work and the bytes that a
/// tenant with changing streams causes.
const PAUSE_PER_STREAM: Duration = Duration::from_micros(10);

/// Time constant of the average of accepted bytes. A short burst does not count as a high rate.
const RATE_SECONDS: f64 = 10.0;

/// The decision of a tenant's home.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Decision {
    pub(super) at: Duration,
    pub(super) refused_ppm: u32,
    /// Bytes per second.
    pub(super) accepted_rate: u64,
    /// True if the home may not have heard of all members yet.
    pub(super) is_provisional: bool,
}

#[derive(Debug)]
struct HeardReading {
    reading: QuotaReading,
    at: Duration,
}

/// A member that reports to this one, or this member itself.
#[derive(Debug, Default)]
struct Sender {
    limits: QuotaLimits,
    streams: StreamSet,
    at: Duration,
}

/// The state of the member that is the home.
#[derive(Debug)]
struct Home {
    since: Duration,
    bucket: SharedBucket,
    /// The inputs from which the admitted streams were chosen.
    chosen_from: Option<Choice>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Choice {
    digest: u64,
    limit: u64,
    is_provisional: bool,
}

#[derive(Debug, Default)]
pub(super) struct Account {
    /// Place of the tenant in the overlay.
    pub(super) place: u64,
    readings: BTreeMap<u64, HeardReading>,
    senders: BTreeMap<u64, Sender>,
    traffic: Traffic,
    /// Union of the senders' streams.
    streams: StreamSet,
    has_new_streams: bool,
    unite_at: Duration,
    /// Digest of `streams` as the next hop has them.
    reported_digest: u64,
    pub(super) admitted: StreamSet,
    /// The home's choice, also while `admitted` is empty. It tells old streams from new ones.
    chosen: StreamSet,
    decision: Option<Decision>,
    home: Option<Home>,
}

impl Account {
    pub(super) fn new(place: u64) -> Self {
        Self { place, ..Self::default() }
    }

    /// Returns true if changed streams would be passed on now.
    pub(super) fn takes_streams(&self, now: Duration) -> bool {
        now >= self.unite_at
    }

    /// Returns the limits that a member has last reported.
    pub(super) fn limits_of(&self, sender: u64) -> Option<QuotaLimits> {
        self.senders.get(&sender).map(|sender| sender.limits)
    }

    /// Records the state of this member. `streams` is `None` if they are unchanged.
    pub(super) fn record_own(&mut self, now: Duration, me: u64, limits: QuotaLimits, streams: Option<StreamSet>) {
        let own = self.senders.entry(me).or_default();
        own.limits = limits;
        own.at = now;

        if let Some(streams) = streams {
            own.streams = streams;
            self.has_new_streams = true;
        }
    }

    pub(super) fn record_reading(&mut self, now: Duration, reading: QuotaReading) {
        let before = match self.readings.get(&reading.meter) {
            Some(heard) if heard.reading.micros > reading.micros || heard.reading == reading => return,
            Some(heard) => heard.reading,
            None if self.readings.len() >= MAX_READINGS => return,
            // The past of an older meter was charged at another home.
            None if reading.micros > micros(REPORT_JITTER) => reading,
            None => QuotaReading::default(),
        };

        // The bytes of a long silence were spread over it, and must not count as one burst.
        let silence = Duration::from_micros(reading.micros - before.micros).max(REPORT_JITTER);
        let recent = REPORT_JITTER.div_duration_f64(silence);
        self.traffic.offered += reading.offered_bytes.saturating_sub(before.offered_bytes) as f64 * recent;
        self.traffic.accepted += reading.accepted_bytes.saturating_sub(before.accepted_bytes) as f64 * recent;

        self.readings.insert(reading.meter, HeardReading { reading, at: now });
    }

    /// Takes another member's report. `room` is the space for sets in the answer.
    pub(super) fn answer(&mut self, now: Duration, from: u64, report: QuotaReport, room: &mut usize) -> QuotaVerdict {
        let mut verdict = QuotaVerdict { tenant: report.tenant, ..QuotaVerdict::default() };
        if let ([reading], 1..) = (report.readings.as_slice(), report.tail_limit) {
            verdict.tails = self.claim_tail(now, *reading, report.tail_limit);
            return verdict;
        }

        for reading in report.readings {
            self.record_reading(now, reading);
        }

        let sender = self.senders.entry(from).or_default();
        sender.limits = QuotaLimits { rate: report.rate, burst: report.burst, max_streams: report.max_streams };
        sender.at = now;
        self.has_new_streams |= sender.streams.update(report.streams);
        verdict.reported_digest = sender.streams.digest;

        if let Some(decision) = self.decision(now) {
            verdict.age_micros = Some(micros(now.saturating_sub(decision.at)));
            verdict.refused_ppm = decision.refused_ppm;
            verdict.accepted_rate = decision.accepted_rate;
            verdict.provisional = decision.is_provisional;
            verdict.admitted = Some(self.admitted.encode(report.admitted_digest, room));
        }
        verdict
    }

    /// Returns the number of tails, with the new one that `reading` includes. That one stays
    /// counted only if it is within the limit.
    pub(super) fn claim_tail(&mut self, now: Duration, reading: QuotaReading, limit: u32) -> u32 {
        self.record_reading(now, reading);

        let tails = self.fresh_readings(now).fold(0_u32, |sum, reading| sum.saturating_add(reading.tails));
        if tails > limit
            && let Some(heard) = self.readings.get_mut(&reading.meter)
        {
            heard.reading.tails = heard.reading.tails.min(reading.tails.saturating_sub(1));
        }
        tails
    }

    /// Forgets silent members, and unites the streams. Returns false if nothing is left.
    pub(super) fn refresh(&mut self, now: Duration) -> bool {
        self.readings.retain(|_, heard| now.saturating_sub(heard.at) <= READING_MEMORY);

        let before = self.senders.len();
        self.senders.retain(|_, sender| now.saturating_sub(sender.at) <= LIFETIME);
        self.has_new_streams |= self.senders.len() < before;

        if self.has_new_streams && self.takes_streams(now) {
            let sets = self.senders.values().map(|sender| &sender.streams);
            self.streams = StreamSet::union(sets, capacity(u64::MAX));
            self.has_new_streams = false;
            self.unite_at = now + PAUSE_PER_STREAM * u32::try_from(self.streams.len()).unwrap_or(u32::MAX);
        }
        !self.readings.is_empty() || !self.senders.is_empty()
    }

    /// Acts as the tenant's home.
    pub(super) fn decide(&mut self, now: Duration) {
        let limits = self.limits();
        let traffic = std::mem::take(&mut self.traffic);
        let home =
            self.home.get_or_insert_with(|| Home { since: now, bucket: SharedBucket::default(), chosen_from: None });

        let refused = home.bucket.decide(now, traffic, limits.rate as f64, limits.burst as f64);
        let is_provisional = now.saturating_sub(home.since) < LIFETIME;
        #[expect(clippy::cast_sign_loss, reason = "a share is not negative")]
        let refused_ppm = (refused * MILLION) as u32;
        let accepted_rate = average_rate(self.decision, now, traffic.accepted);
        self.decision = Some(Decision { at: now, refused_ppm, accepted_rate, is_provisional });

        let choice = Choice { digest: self.streams.digest, limit: limits.max_streams, is_provisional };
        if home.chosen_from.replace(choice) != Some(choice) {
            self.chosen = self.choose_streams(choice);

            // Members need no copy of a set that is far below the limit.
            let is_far_below = (self.chosen.len() as u64) < choice.limit / 2;
            self.admitted = if is_far_below { StreamSet::default() } else { self.chosen.clone() };
        }
    }

    /// Keeps the admitted streams that are still active, and adds others while there is room.
    fn choose_streams(&self, choice: Choice) -> StreamSet {
        // A new home has only the set of the previous one.
        let known = if self.admitted.len() > 0 { &self.admitted } else { &self.chosen };
        let is_active = |stream: &u32| choice.is_provisional || self.streams.contains(*stream);
        let mut chosen: Vec<_> = known.iter().filter(is_active).collect();

        let room = capacity(choice.limit).saturating_sub(chosen.len());
        chosen.extend(self.streams.iter().filter(|stream| !known.contains(*stream)).take(room));
        StreamSet::new(chosen)
    }

    /// Returns the report for the next hop, or `None` if nobody uses the tenant's limits.
    pub(super) fn report(&mut self, now: Duration, tenant: &str, room: &mut usize) -> Option<QuotaReport> {
        self.home = None;
        self.chosen = StreamSet::default();
        self.traffic = Traffic::default();

        let readings: Vec<_> = self.fresh_readings(now).copied().collect();
        if readings.is_empty() {
            return None;
        }

        let QuotaLimits { rate, burst, max_streams } = self.limits();
        Some(QuotaReport {
            tenant: tenant.to_owned(),
            readings,
            rate,
            burst,
            max_streams,
            streams: Some(self.streams.encode(self.reported_digest, room)),
            admitted_digest: self.admitted.digest,
            tail_limit: 0,
        })
    }

    /// Takes the answer of the next hop.
    pub(super) fn apply(&mut self, now: Duration, verdict: QuotaVerdict) {
        self.reported_digest = verdict.reported_digest;
        let Some(age) = verdict.age_micros else { return };
        if self.home.is_some() {
            return;
        }

        let at = now.saturating_sub(Duration::from_micros(age));
        let QuotaVerdict { refused_ppm, accepted_rate, provisional: is_provisional, .. } = verdict;
        self.decision = Some(Decision { at, refused_ppm, accepted_rate, is_provisional });
        self.admitted.update(verdict.admitted);
    }

    /// Returns the home's decision, unless it has expired.
    pub(super) fn decision(&self, now: Duration) -> Option<Decision> {
        self.decision.filter(|decision| now.saturating_sub(decision.at) <= LIFETIME)
    }

    fn fresh_readings(&self, now: Duration) -> impl Iterator<Item = &QuotaReading> {
        let fresh = self.readings.values().filter(move |heard| now.saturating_sub(heard.at) <= LIFETIME);
        fresh.map(|heard| &heard.reading)
    }

    /// The highest limits of the members that get pushes. The home's own settings may be others.
    fn limits(&self) -> QuotaLimits {
        self.senders.values().fold(QuotaLimits::default(), |highest, sender| QuotaLimits {
            rate: highest.rate.max(sender.limits.rate),
            burst: highest.burst.max(sender.limits.burst),
            max_streams: highest.max_streams.max(sender.limits.max_streams),
        })
    }
}

/// Adds the bytes that were accepted since the previous decision to its rate.
#[expect(clippy::cast_sign_loss, reason = "a rate is not negative")]
fn average_rate(previous: Option<Decision>, now: Duration, accepted: f64) -> u64 {
    let Decision { at, accepted_rate, .. } = previous.unwrap_or_default();
    let kept = (-now.saturating_sub(at).as_secs_f64() / RATE_SECONDS).exp();
    (accepted_rate as f64 * kept + accepted / RATE_SECONDS) as u64
}
