//! The time of a member, which ignores a step back of its system clock that its neighbours
//! contradict (docs/adr/0070-wrong-clocks.md).
//!
//! Readers find their start in a WAL by the acceptance times of its lines. They would pass over
//! lines that a wrong clock has dated too early.
//!
//! Invariants:
//! * The time is never behind the system clock.
//! * It is ahead only as far as both the system clock before its step and the clocks of all
//!   neighbours say. So no other member can move it forward.

use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};

use parking_lot::Mutex;
use tailwater_model::{Clock, Timestamp};
use tokio::time::Instant;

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

/// See the module documentation. Without neighbours, it is the system clock.
pub struct MemberClock {
    system: Arc<dyn Clock>,
    /// A time that this member and all its neighbours have reached.
    confirmed: Mutex<Option<Reading>>,
    /// The same in nanoseconds, so that a steady clock is read without the lock.
    confirmed_nanos: AtomicI64,
}

impl MemberClock {
    /// Creates a clock that follows the system's until a [`Prober`](super::Prober) has answers.
    #[must_use]
    pub fn new(system: Arc<dyn Clock>) -> Arc<Self> {
        Arc::new(Self { system, confirmed: Mutex::default(), confirmed_nanos: AtomicI64::new(i64::MIN) })
    }

    /// Returns the time of the system clock, by which members judge each other's health.
    pub(crate) fn system_time(&self) -> Timestamp {
        self.system.now()
    }

    /// Takes the earliest time that the clock of a neighbour shows now, if any is known.
    pub(super) fn compare(&self, earliest: Option<Timestamp>) {
        let reading = earliest.map(|earliest| Reading { time: self.now().min(earliest), taken_at: Instant::now() });
        *self.confirmed.lock() = reading;
        self.confirmed_nanos.store(reading.map_or(i64::MIN, |reading| reading.time.nanos()), Ordering::Relaxed);
    }
}

impl Clock for MemberClock {
    fn now(&self) -> Timestamp {
        // Loaded first, because a later comparison may exceed a steady clock's earlier reading.
        let confirmed_nanos = self.confirmed_nanos.load(Ordering::Relaxed);
        let system_time = self.system.now();
        if system_time.nanos() >= confirmed_nanos {
            return system_time;
        }
        self.confirmed.lock().map_or(system_time, |confirmed| confirmed.extrapolate().max(system_time))
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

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
        clock.compare(Some(second(1000)));
        system.set(second(500));

        for time in (1001..1004).map(second) {
            advance(Duration::from_secs(1)).await;
            assert_eq!(clock.now(), time);
            clock.compare(Some(time));
        }
        assert_eq!(clock.system_time(), second(500));

        clock.compare(Some(second(500)));
        assert_eq!(clock.now(), second(500));
    }

    #[tokio::test(start_paused = true)]
    async fn correction_of_a_clock_that_was_ahead_counts_at_once() {
        let (system, clock) = clocks_at(second(9000));
        clock.compare(Some(second(1000)));
        system.set(second(1000));
        assert_eq!(clock.now(), second(1000));
    }

    #[tokio::test(start_paused = true)]
    async fn neighbours_cannot_move_it_forward() {
        let (system, clock) = clocks_at(second(1000));
        clock.compare(Some(second(9000)));
        assert_eq!(clock.now(), second(1000));

        system.set(second(500));
        clock.compare(Some(second(9000)));
        assert_eq!(clock.now(), second(1000));
    }

    #[tokio::test(start_paused = true)]
    async fn without_neighbours_it_is_the_system_clock() {
        let (system, clock) = clocks_at(second(1000));
        clock.compare(Some(second(1000)));
        clock.compare(None);
        system.set(second(500));
        assert_eq!(clock.now(), second(500));
    }
}
