//! The moments at which a client is told that its tail is behind, and that it is current again.

use std::time::Duration;

use tailwater_model::Timestamp;

/// Lag beyond which a tail is behind.
const BEHIND: Duration = Duration::from_secs(10);

/// Lag up to which a tail is current again, beyond its `delay_for`. The distance to [`BEHIND`]
/// spares a tail near that limit a notice every second.
const CURRENT: Duration = Duration::from_secs(2);

/// Time between the notices of a tail that stays behind.
const REMINDER_INTERVAL: Duration = Duration::from_secs(30);

#[derive(Debug, PartialEq, Eq)]
pub(super) enum LagChange {
    Behind,
    Current,
}

#[derive(Clone, Copy)]
enum LagState {
    Current,
    Behind { told_at: Timestamp },
}

pub(super) struct Lag {
    state: LagState,
    delay_for: Duration,
}

impl Lag {
    pub(super) fn new(delay_for: Duration) -> Self {
        Self { state: LagState::Current, delay_for }
    }

    /// Takes the age of the oldest unsent line. Returns what the client must be told now.
    pub(super) fn update(&mut self, behind: Duration, now: Timestamp) -> Option<LagChange> {
        match self.state {
            LagState::Behind { .. } if behind <= CURRENT + self.delay_for => {
                self.state = LagState::Current;
                Some(LagChange::Current)
            }
            LagState::Behind { told_at } if now.since(told_at) < REMINDER_INTERVAL => None,
            _ if behind > BEHIND => {
                self.state = LagState::Behind { told_at: now };
                Some(LagChange::Behind)
            }
            _ => None,
        }
    }
}
