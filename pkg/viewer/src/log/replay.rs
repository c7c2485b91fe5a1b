//! The replay of stored lines at a multiple of their original pace.

use std::time::{Duration, Instant};

use tailwater_model::Timestamp;

use super::Log;
use super::viewport::PausedView;
use crate::window::Side;

/// The longest wait for the next line.
const MAX_IDLE_TIME: Duration = Duration::from_secs(2);
const MIN_SPEED: f64 = 0.125;
const MAX_SPEED: f64 = 65_536.0;

#[derive(Clone, Copy)]
struct Progress {
    shown_until: Timestamp,
    updated_at: Instant,
}

#[derive(Clone, Copy)]
pub(crate) struct Replay {
    pub(crate) speed: f64,
    pub(crate) is_paused: bool,
    /// `None` until there are lines.
    progress: Option<Progress>,
}

impl Replay {
    pub(crate) fn new(speed: f64) -> Self {
        Self { speed, is_paused: false, progress: None }
    }

    /// Multiplies the speed, and ends a pause.
    pub(crate) fn accelerate(&mut self, factor: f64) {
        self.speed = (self.speed * factor).clamp(MIN_SPEED, MAX_SPEED);
        self.is_paused = false;
    }

    pub(crate) fn shown_until(&self) -> Option<Timestamp> {
        self.progress.map(|progress| progress.shown_until)
    }

    /// Returns the time of the log that passes in a time of the clock.
    fn paced(&self, length: Duration) -> Duration {
        Duration::from_nanos((length.as_nanos() as f64 * self.speed) as u64)
    }
}

impl Log {
    pub(super) fn advance_replay(&mut self) {
        let Some(mut replay) = self.replay else { return };
        if self.loading.focus.is_some() {
            return;
        }

        let from_target = || Some(Progress { shown_until: self.target_line()?.time, updated_at: Instant::now() });
        let Some(progress) = replay.progress.or_else(from_target) else {
            self.replay = None;
            return;
        };

        let mut time = progress.shown_until;
        match self.window.lines.get(self.window.at_time(time).end) {
            None if !self.window.has_newer => {
                self.message = if self.is_live() { None } else { Some("The replay is complete".to_owned()) };
                self.follow();
                return;
            }
            Some(next) if !replay.is_paused => {
                let by_clock = time.saturating_add(replay.paced(progress.updated_at.elapsed()));
                let after_idling = next.time.saturating_sub(replay.paced(MAX_IDLE_TIME));
                time = by_clock.max(after_idling);
            }
            _ => {}
        }
        if let Some(newest) = self.window.edge(Side::Newer) {
            time = time.min(newest);
        }

        if !replay.is_paused
            && let Some(bottom) = self.window.at_time(time).end.checked_sub(1)
        {
            self.viewport.paused = Some(PausedView::new(self.window.lines[bottom].place(), self.statistics.arrived));
            self.viewport.reveal = None;
            self.viewport.paused_at = None;
        }

        replay.progress = Some(Progress { shown_until: time, updated_at: Instant::now() });
        self.replay = Some(replay);
    }
}
