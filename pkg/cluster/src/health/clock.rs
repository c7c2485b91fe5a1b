//! The time of a member, which ignores a step back of its system clock that its neighbours
//! contradict (docs/adr/0070-wrong-clocks.md).
//!
//! Readers find their start in a WAL by the acceptance times of its lines. They would pass over
//! lines that a wrong clock has dated too early.
//!
//! Invariants:
//! * The time is never behind the system clock.
//! * It is ahead only as far as both the system clock before its step and the last answers of
//!   the neighbours say. So no other member can move it forward.
//! * Without any answer of a neighbour, it is the system clock again after [`MAX_SILENCE`].

use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use tailwater_model::{Clock, Timestamp};
use tokio::time::Instant;

/// A smaller step is followed. Readers allow for that much skew.
const MIN_STEP: Duration = Duration::from_secs(1);

/// Time for which a confirmation lasts. Neighbours restart, and under access control they reject
/// the probes of a member whose clock is far off.
const MAX_SILENCE: Duration = Duration::from_mins(10);

/// The time that a clock has shown at some moment.
#[derive(Clone, Copy)]
pub(super) struct Reading {
    pub(super) time: Timestamp,
    pub(super) taken_at: Instant,
}

impl Reading {
    /// Returns the time that the clock shows now, unless it was set.
    pub(super) fn extrapolate(self) -> Timestamp {
        self.time.saturating_add(self.taken_at.elapsed())
    }
}

#[derive(Default)]
struct State {
    /// A time that this member and all its neighbours had reached.
    confirmed: Option<Reading>,
    ignores_step: bool,
}

/// See the module documentation. On a single server, it is the system clock.
pub struct MemberClock {
    system: Arc<dyn Clock>,
    state: Mutex<State>,
    /// The confirmed time as of the last [`MemberClock::confirm`], in nanoseconds. A system clock
    /// that is beyond it counts, so a steady one is read without the lock.
    floor: AtomicI64,
}

impl MemberClock {
    /// Creates a clock that follows the system's until a [`Prober`](super::Prober) has answers.
    #[must_use]
    pub fn new(system: Arc<dyn Clock>) -> Arc<Self> {
        Arc::new(Self { system, state: Mutex::default(), floor: AtomicI64::new(i64::MIN) })
    }

    /// Returns the time of the system clock, by which members judge each other's health.
    pub(crate) fn system_time(&self) -> Timestamp {
        self.system.now()
    }

    /// Takes the earliest time that the clock of a neighbour shows now, if any has answered.
    pub(super) fn confirm(&self, earliest: Option<Timestamp>) {
        let mut state = self.state.lock();
        let has_expired = state.confirmed.take_if(|confirmed| confirmed.taken_at.elapsed() > MAX_SILENCE).is_some();

        let expected = state.confirmed.map_or(Timestamp::MIN, Reading::extrapolate);
        let agreed = expected.min(earliest.unwrap_or(Timestamp::MAX));
        let system_time = self.system.now();
        let step = agreed.since(system_time);
        let ignores_step = step > MIN_STEP;

        let floor = if ignores_step { agreed } else { system_time.min(earliest.unwrap_or(expected)) };
        if earliest.is_some() {
            state.confirmed = Some(Reading { time: floor, taken_at: Instant::now() });
        }
        self.floor.store(floor.nanos(), Ordering::Relaxed);

        let has_changed = std::mem::replace(&mut state.ignores_step, ignores_step) != ignores_step;
        drop(state);
        if has_changed && ignores_step {
            tracing::warn!(
                seconds = step.as_secs(),
                "this member ignores that its system clock was set back, because other members have not followed; \
                 synchronise the clocks of all members"
            );
        } else if has_changed && has_expired {
            tracing::warn!(
                "this member now follows its system clock, which was set back, because no other member has answered \
                 for {MAX_SILENCE:?}; if that clock is wrong, correct it, or resumed tails may miss lines"
            );
        } else if has_changed {
            tracing::info!("this member follows its system clock again");
        }
    }
}

impl Clock for MemberClock {
    fn now(&self) -> Timestamp {
        // In the other order, a steady clock would seem to be behind a floor that was just raised.
        let floor = self.floor.load(Ordering::Relaxed);
        let system_time = self.system.now();
        if system_time.nanos() >= floor {
            return system_time;
        }
        self.state.lock().confirmed.map_or(system_time, |confirmed| confirmed.extrapolate().max(system_time))
    }
}

#[cfg(test)]
mod tests {
    use tailwater_model::ManualClock;
    use tokio::time::advance;

    use super::*;

    fn second(number: i64) -> Timestamp {
        Timestamp(number * 1_000_000_000)
    }

    fn clocks_at(time: Timestamp) -> (Arc<ManualClock>, Arc<MemberClock>) {
        let system = Arc::new(ManualClock::new(time));
        (Arc::clone(&system), MemberClock::new(system))
    }

    #[tokio::test(start_paused = true)]
    async fn step_back_is_ignored_until_a_neighbour_has_made_it() {
        let (system, clock) = clocks_at(second(1000));
        clock.confirm(Some(second(1000)));
        system.set(second(500));

        for time in (1001..1004).map(second) {
            advance(Duration::from_secs(1)).await;
            assert_eq!(clock.now(), time);
            clock.confirm(Some(time));
        }
        assert_eq!(clock.system_time(), second(500));

        clock.confirm(Some(second(500)));
        assert_eq!(clock.now(), second(500));
    }

    #[tokio::test(start_paused = true)]
    async fn correction_of_a_clock_that_was_ahead_counts_at_once() {
        let (system, clock) = clocks_at(second(9000));
        clock.confirm(Some(second(1000)));
        system.set(second(1000));
        assert_eq!(clock.now(), second(1000));
    }

    #[tokio::test(start_paused = true)]
    async fn neighbours_cannot_move_it_forward() {
        let (system, clock) = clocks_at(second(1000));
        clock.confirm(Some(second(9000)));
        assert_eq!(clock.now(), second(1000));

        system.set(second(500));
        clock.confirm(Some(second(9000)));
        assert_eq!(clock.now(), second(1000));
    }

    #[tokio::test(start_paused = true)]
    async fn step_during_a_pause_is_ignored() {
        let (system, clock) = clocks_at(second(1000));
        clock.confirm(Some(second(1000)));
        advance(Duration::from_secs(60)).await;
        system.set(second(1030));

        clock.confirm(Some(second(1060)));
        assert_eq!(clock.now(), second(1060));
    }

    #[tokio::test(start_paused = true)]
    async fn silence_of_all_neighbours_is_bridged_for_a_limited_time() {
        let (system, clock) = clocks_at(second(1000));
        clock.confirm(Some(second(1000)));
        system.set(second(500));

        advance(MAX_SILENCE).await;
        clock.confirm(None);
        assert_eq!(clock.now(), second(1000).saturating_add(MAX_SILENCE));

        advance(Duration::from_secs(1)).await;
        clock.confirm(None);
        assert_eq!(clock.now(), second(500));
    }
}
