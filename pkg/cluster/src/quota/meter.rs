//! One tenant's use of its limits at this member, and the last decision of its home.
//!
//! Invariant: a decision expires, and without one nothing is refused here.

use std::time::Duration;

use hashbrown::HashSet;
use tailwater_wire::peer::Draw;

use super::account::{Decision, MILLION};
use super::streams::{StreamSet, capacity};
use super::{LIFETIME, micros};
use crate::rpc::proto::QuotaReading;

/// Time for which the admitted streams are kept without news. Streams stay active far longer, so
/// the set is still right while another member takes over as the home.
const STREAMS_LIFETIME: Duration = Duration::from_secs(60);

/// Time without pushes after which a meter without streams and tails is removed.
const IDLE_TIMEOUT: Duration = Duration::from_secs(30);

#[derive(Debug)]
pub(super) struct Meter {
    id: u64,
    random: fastrand::Rng,
    started: Duration,
    used_at: Duration,
    offered: u64,
    accepted: u64,
    pub(super) tails: u32,
    streams: HashSet<u32>,
    has_new_streams: bool,
    /// The streams of the whole cluster. Empty while they are far below the limit.
    admitted: StreamSet,
    /// Number of `streams` that `admitted` lacks.
    unlisted: usize,
    admitted_at: Duration,
    decision: Decision,
    /// Bytes by which the admitted pushes are behind their share.
    credit: f64,
}

impl Meter {
    pub(super) fn new(now: Duration, seed: u64) -> Self {
        Self {
            id: seed,
            random: fastrand::Rng::with_seed(seed),
            started: now,
            used_at: now,
            offered: 0,
            accepted: 0,
            tails: 0,
            streams: HashSet::new(),
            has_new_streams: false,
            admitted: StreamSet::default(),
            unlisted: 0,
            admitted_at: now,
            decision: Decision::default(),
            credit: 0.0,
        }
    }

    /// Decides on a push. Chance makes the share right on members that get one push now and then,
    /// and the credit makes it exact on those that get many. Parts of a push go by their draw.
    pub(super) fn admits_bytes(&mut self, now: Duration, bytes: u64, draw: Option<Draw>) -> bool {
        self.used_at = now;
        self.offered = self.offered.saturating_add(bytes);

        let refused = f64::from(self.decision.refused_ppm) / MILLION;
        if refused <= 0.0 || now.saturating_sub(self.decision.at) > LIFETIME {
            self.credit = 0.0;
            return true;
        }
        if refused >= 1.0 {
            return false;
        }
        if let Some(Draw(draw)) = draw {
            return f64::from(draw) >= refused * f64::from(u32::MAX);
        }

        let cost = bytes as f64;
        self.credit += (1.0 - refused) * cost;
        let is_admitted = self.credit >= self.random.f64() * cost;
        if is_admitted {
            self.credit -= cost;
        }
        is_admitted
    }

    pub(super) fn add_accepted(&mut self, bytes: u64) {
        self.accepted = self.accepted.saturating_add(bytes);
    }

    /// Returns true if the stream is active elsewhere, or the cluster has room for it.
    pub(super) fn admits_stream(&self, now: Duration, stream: u32, limit: usize) -> bool {
        let is_unknown = self.admitted.len() == 0 || now.saturating_sub(self.admitted_at) > STREAMS_LIFETIME;
        is_unknown || self.admitted.contains(stream) || self.admitted.len() + self.unlisted < limit
    }

    pub(super) fn add_stream(&mut self, stream: u32) {
        if self.streams.insert(stream) {
            self.has_new_streams = true;
            self.unlisted += usize::from(!self.admitted.contains(stream));
        }
    }

    pub(super) fn remove_stream(&mut self, stream: u32) {
        if self.streams.remove(&stream) {
            self.has_new_streams = true;
            self.unlisted = self.unlisted.saturating_sub(usize::from(!self.admitted.contains(stream)));
        }
    }

    /// Returns the active streams if they have changed since the last call, or if `force` is true.
    pub(super) fn take_streams(&mut self, force: bool) -> Option<Vec<u32>> {
        let has_changed = std::mem::take(&mut self.has_new_streams);
        (has_changed || force).then(|| self.streams.iter().copied().collect())
    }

    pub(super) fn reading(&self, now: Duration) -> QuotaReading {
        QuotaReading {
            meter: self.id,
            micros: micros(now.saturating_sub(self.started)),
            offered_bytes: self.offered,
            accepted_bytes: self.accepted,
            tails: self.tails,
        }
    }

    /// Returns true if the tenant pushes to this member.
    pub(super) fn ingests(&self) -> bool {
        self.offered > 0 || !self.streams.is_empty()
    }

    pub(super) fn is_idle(&self, now: Duration) -> bool {
        self.tails == 0 && self.streams.is_empty() && now.saturating_sub(self.used_at) > IDLE_TIMEOUT
    }

    /// Follows the home. Returns true if this member has streams for which the cluster has no room.
    pub(super) fn obey(&mut self, now: Duration, decision: Decision, admitted: &StreamSet, limit: u64) -> bool {
        self.decision = decision;

        let is_expired = now.saturating_sub(self.admitted_at) > STREAMS_LIFETIME;
        if decision.is_provisional && !is_expired && admitted.len() < self.admitted.len() {
            return false;
        }

        self.admitted_at = decision.at;
        if admitted.digest != self.admitted.digest {
            self.admitted = admitted.clone();
            self.unlisted = self.streams.iter().filter(|stream| !admitted.contains(**stream)).count();
        }
        limit > 0 && self.unlisted > 0 && admitted.len() >= capacity(limit)
    }
}
