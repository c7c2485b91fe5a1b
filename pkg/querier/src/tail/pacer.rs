//! Pauses between the rounds of a feed, by the load that they cause.
//!
//! A round costs a socket write per session, whether it has one line or a hundred. Rounds follow
//! pushes at once while the feed stays within a budget of writes. Beyond it they are spaced, so
//! that each write carries more lines.

use std::time::Duration;

use tokio::time::Instant;

/// Share of the budget that one write takes: 10,000 per second, about 5 % of a core.
const WRITE_COST: Duration = Duration::from_micros(100);

/// Budget that a quiet feed accumulates.
const BURST: Duration = Duration::from_millis(100);

/// Longest pause. It takes precedence over the budget.
const MAX_PAUSE: Duration = Duration::from_millis(50);

/// A token bucket of socket writes.
#[derive(Debug)]
pub(super) struct Pacer {
    /// Time at which the bucket is full again.
    full_at: Instant,
}

impl Pacer {
    pub(super) fn new(now: Instant) -> Self {
        Self { full_at: now }
    }

    /// Accounts for a round that was sent to `sessions`, and returns the pause before the next.
    pub(super) fn pause_after(&mut self, sessions: usize, now: Instant) -> Option<Duration> {
        let cost = WRITE_COST.saturating_mul(u32::try_from(sessions).unwrap_or(u32::MAX)).min(MAX_PAUSE);
        let debt = (self.full_at.saturating_duration_since(now) + cost).min(BURST + MAX_PAUSE);
        self.full_at = now + debt;
        debt.checked_sub(BURST).filter(|pause| sessions > 0 && !pause.is_zero())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The pauses of a feed with a push every `interval`, in milliseconds.
    fn pauses(sessions: usize, interval: Duration) -> Vec<u128> {
        let mut now = Instant::now();
        let mut pacer = Pacer::new(now);
        let round = |_| {
            let pause = pacer.pause_after(sessions, now).unwrap_or_default();
            now += pause.max(interval);
            pause.as_millis()
        };
        (0..100).map(round).collect()
    }

    #[test]
    fn rounds_within_the_budget_have_no_pause() {
        for (sessions, interval) in [(1, 1), (100, 10), (500, 50), (5000, 1000)] {
            assert_eq!(pauses(sessions, Duration::from_millis(interval)), [0; 100], "{sessions} sessions");
        }
    }

    #[test]
    fn rounds_beyond_the_budget_are_spaced_after_a_burst() {
        let busy = pauses(100, Duration::from_millis(1));
        assert_eq!((&busy[..10], busy[99]), (&[0; 10][..], 10));
        assert_eq!(pauses(100_000, Duration::ZERO).into_iter().max(), Some(MAX_PAUSE.as_millis()));
    }
}
