//! Probes of peers, and the memory of calls that have gone badly.

use std::collections::VecDeque;
use std::time::Duration;

use parking_lot::Mutex;
use tailwater_model::Timestamp;
use tokio::time::Instant;
use tonic::Code;

use super::proof::CLOCKS_DIFFER;
use super::{Peer, proto};
use crate::health::Vitals;

/// Duration of a push at which its peer is probed.
const SLOW_PUSH: Duration = Duration::from_secs(1);

/// Duration of a push at which others prefer another peer.
const STALLED_PUSH: Duration = Duration::from_secs(4);

/// Time for which such a call is remembered.
const MEMORY: Duration = Duration::from_secs(10);

pub(crate) struct ProbeAnswer {
    pub(crate) time: Timestamp,
    /// Longest time that the peer has lately waited for a processor.
    pub(crate) lag: Duration,
}

pub(crate) enum ProbeError {
    /// The peer refuses calls because the clocks differ.
    Clock,
    /// The padding exceeds the peer's limit for pushes.
    TooLarge,
    Failed,
}

/// The last times at which calls to a peer have gone badly.
#[derive(Default)]
pub(super) struct BadCalls {
    any: Mutex<Option<Instant>>,
    stalled_push: Mutex<Option<Instant>>,
    /// The beginnings of the pushes that are under way, oldest first.
    open_pushes: Mutex<VecDeque<Instant>>,
}

impl BadCalls {
    pub(super) fn record(&self) {
        *self.any.lock() = Some(Instant::now());
    }

    pub(super) fn time_push(&self) -> PushTimer<'_> {
        let mut open = self.open_pushes.lock();
        let began_at = Instant::now();
        open.push_back(began_at);
        PushTimer { calls: self, began_at }
    }

    fn longest_open_push(&self) -> Duration {
        self.open_pushes.lock().front().map(Instant::elapsed).unwrap_or_default()
    }
}

/// Judges a push when it is dropped, because the sender of a stalled one gives up.
pub(super) struct PushTimer<'a> {
    calls: &'a BadCalls,
    began_at: Instant,
}

impl Drop for PushTimer<'_> {
    fn drop(&mut self) {
        let mut open = self.calls.open_pushes.lock();
        if let Ok(index) = open.binary_search(&self.began_at) {
            open.remove(index);
        }
        drop(open);

        let duration = self.began_at.elapsed();
        if duration >= SLOW_PUSH {
            self.calls.record();
        }
        if duration >= STALLED_PUSH {
            *self.calls.stalled_push.lock() = Some(Instant::now());
        }
    }
}

impl Peer {
    pub(crate) async fn probe(&self, padding_bytes: usize) -> Result<ProbeAnswer, ProbeError> {
        let mut client = self.host_client().await.map_err(|_| ProbeError::Failed)?;
        match client.probe(proto::ProbeRequest { padding: vec![0; padding_bytes].into() }).await {
            Ok(response) => {
                let proto::ProbeAnswer { time, lag, .. } = response.into_inner();
                Ok(ProbeAnswer { time: Timestamp(time), lag: Duration::from_micros(lag) })
            }
            Err(status) if status.message() == CLOCKS_DIFFER => Err(ProbeError::Clock),
            Err(status) if status.code() == Code::OutOfRange => Err(ProbeError::TooLarge),
            Err(_) => Err(ProbeError::Failed),
        }
    }

    /// Returns true if a call has lately failed or been slow.
    pub(crate) fn is_suspect(&self) -> bool {
        self.bad_calls.longest_open_push() >= SLOW_PUSH
            || self.bad_calls.any.lock().is_some_and(|at| at.elapsed() < MEMORY)
    }

    /// Makes pushes prefer other peers for a while, as a stalled push does.
    pub(crate) fn divert_pushes(&self) {
        *self.bad_calls.stalled_push.lock() = Some(Instant::now());
    }

    /// Returns true if a push has lately waited for seconds. The peer itself may know of no cause.
    #[must_use]
    pub fn stalls_pushes(&self) -> bool {
        self.bad_calls.longest_open_push() >= STALLED_PUSH
            || self.bad_calls.stalled_push.lock().is_some_and(|at| at.elapsed() < MEMORY)
    }
}

pub(super) fn answer(request: proto::ProbeRequest, vitals: &Vitals) -> proto::ProbeAnswer {
    let lag = u64::try_from(vitals.lag().as_micros()).unwrap_or(u64::MAX);
    proto::ProbeAnswer { padding: request.padding, time: vitals.clock.system_time().nanos(), lag }
}
