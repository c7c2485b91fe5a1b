//! The delay of loki-canary's tails. The canary notes a line as sent only after it has pushed it,
//! and counts a line that arrives before that as unexpected and later as missing.
//!
//! Frames are delayed as a whole, because `delay_for` does not hold back lines with old timestamps.

use std::collections::VecDeque;
use std::time::Duration;

use tailwater_querier::SessionEvent;
use tokio::time::Instant;

use super::socket::FrameSource;

/// About the latency of Loki, for which the canary is made. It must stay below ten of the canary's
/// intervals, after which it reconnects.
const CANARY_DELAY: Duration = Duration::from_millis(250);

/// Most frames that are held. Further ones stay in the session.
const MAX_HELD_FRAMES: usize = 256;

/// The events of another source, each [`CANARY_DELAY`] later.
pub(super) struct Delayed<F> {
    pub(super) frames: F,
    held: VecDeque<(Instant, SessionEvent)>,
}

impl<F> Delayed<F> {
    pub(super) fn new(frames: F) -> Self {
        Self { frames, held: VecDeque::new() }
    }
}

impl<F: FrameSource> FrameSource for Delayed<F> {
    async fn next(&mut self) -> SessionEvent {
        loop {
            if let Some((_, event)) = self.held.pop_front_if(|(due, _)| *due <= Instant::now()) {
                return event;
            }

            let due = self.held.front().map(|(due, _)| *due);
            let has_ended = matches!(self.held.back(), Some((_, SessionEvent::End(_))));
            tokio::select! {
                () = tokio::time::sleep_until(due.unwrap_or_else(Instant::now)), if due.is_some() => {}
                event = self.frames.next(), if !has_ended && self.held.len() < MAX_HELD_FRAMES => {
                    self.held.push_back((Instant::now() + CANARY_DELAY, event));
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    struct Ticks(tokio::time::Interval);

    impl FrameSource for Ticks {
        async fn next(&mut self) -> SessionEvent {
            self.0.tick().await;
            SessionEvent::Frame("{}".into())
        }
    }

    #[tokio::test(start_paused = true)]
    async fn delays_of_frames_do_not_add_up() {
        let start = Instant::now();
        let period = Duration::from_millis(20);
        let mut delayed = Delayed::new(Ticks(tokio::time::interval(period)));
        for number in 0..50 {
            delayed.next().await;
            assert_eq!(start.elapsed(), CANARY_DELAY + number * period);
        }
    }
}
