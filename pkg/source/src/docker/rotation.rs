//! Notices when an engine loses its place while it follows a rotating log.
//!
//! Engines before version 23 repeat lines at a rotation, and any engine skips a file if it falls a
//! whole file behind. Only following has these faults: the history at the start of a response is
//! exact. So the cure for each suspicion is a new request.

use std::time::Duration;

use tailwater_model::Timestamp;
use xxhash_rust::xxh3::xxh3_64;

use super::decoder::Line;

/// No engine writes more bytes per second.
const MAX_RATE: f64 = 200e6;
/// Bytes that the engine stores with each line.
const LINE_OVERHEAD: f64 = 70.0;
/// Time constant of the average rate, in seconds.
const RATE_SECONDS: f64 = 0.2;
/// A pause is suspicious if the recent rate would fill this share of a file in it.
const SUSPICIOUS_SHARE: f64 = 0.125;
const MIN_IDLE: Duration = Duration::from_millis(300);
/// Proxies drop idle connections.
const MAX_IDLE: Duration = Duration::from_secs(300);

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    Accept,
    Repeat,
    Reopen,
    /// The line is in the log at this place, although it is older than the one before.
    ClockSetBack,
}

#[derive(Default)]
pub(super) struct RotationGuard {
    /// The size at which the log is rotated.
    pub(super) file_bytes: Option<f64>,
    pub(super) drops_repeats: bool,
    /// Lines up to this time were in the log before the request.
    history_end: Timestamp,
    /// The time of the last line of each output in this response.
    previous: [Timestamp; 2],
    previous_hash: (usize, u64),
    latest: Timestamp,
    /// Bytes per second before `latest`.
    rate: f64,
    /// The line at which the last response was left.
    suspect: Timestamp,
}

impl RotationGuard {
    pub(super) fn begin(&mut self, history_end: Timestamp) {
        self.history_end = history_end.max(self.suspect);
        self.previous = Default::default();
    }

    /// The silence after which the connection is opened again.
    pub(super) fn idle_limit(&self) -> Duration {
        let has_unchecked_line = self.previous.contains(&self.latest) && self.latest > self.suspect;
        match self.file_bytes {
            Some(bytes) if has_unchecked_line => {
                let limit = Duration::try_from_secs_f64(bytes * SUSPICIOUS_SHARE / self.rate);
                limit.unwrap_or(MAX_IDLE).clamp(MIN_IDLE, MAX_IDLE)
            }
            _ => MAX_IDLE,
        }
    }

    /// Notes that a new request checks the silence after the last line.
    pub(super) fn note_silence(&mut self) {
        self.suspect = self.suspect.max(self.latest);
    }

    /// `was_paused` is true if the engine had to wait for us during this response.
    pub(super) fn check(&mut self, line: &Line<'_>, was_paused: bool, now: impl FnOnce() -> Timestamp) -> Verdict {
        let previous = std::mem::replace(&mut self.previous[line.output], line.time);
        let hash = (line.output, if self.drops_repeats { xxh3_64(line.text) } else { 0 });
        let previous_hash = std::mem::replace(&mut self.previous_hash, hash);
        if self.drops_repeats && hash == previous_hash && line.time == previous {
            return Verdict::Repeat;
        }

        if line.time < previous {
            // A step back that a second request shows as well is in the log itself.
            if self.history_end == Timestamp::MAX
                || previous > now().saturating_add(MIN_IDLE)
                || previous <= self.suspect
            {
                self.latest = line.time;
                return Verdict::ClockSetBack;
            }

            self.suspect = previous;
            return Verdict::Reopen;
        }

        let pause = line.time.since(self.latest).as_secs_f64();
        if let Some(bytes) = self.file_bytes
            && line.time > self.history_end
            && line.time.since(self.latest.max(self.history_end)).as_secs_f64() * MAX_RATE >= bytes
            && (was_paused || pause * self.rate >= bytes * SUSPICIOUS_SHARE)
        {
            self.suspect = line.time;
            return Verdict::Reopen;
        }

        if line.time > self.latest {
            self.rate = (self.rate * RATE_SECONDS + line.size as f64 + LINE_OVERHEAD) / (RATE_SECONDS + pause);
            self.latest = line.time;
        }
        Verdict::Accept
    }
}

/// Notices that a log was full at the first request. No known line can show what it has lost then.
pub(super) struct FirstRead {
    /// Bytes of history up to a full log.
    remaining: f64,
    history_end: Timestamp,
}

impl FirstRead {
    pub(super) fn new(full_bytes: f64, history_end: Timestamp) -> Self {
        // The size of a stored line is an estimate.
        Self { remaining: 0.9 * full_bytes, history_end }
    }

    pub(super) fn is_full_with(&mut self, line: &Line<'_>) -> bool {
        self.remaining -= line.size as f64 + LINE_OVERHEAD;
        self.remaining <= 0.0 && line.time <= self.history_end
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(guard: &mut RotationGuard, millisecond: i64) -> Verdict {
        let line = Line { output: 0, time: Timestamp(millisecond * 1_000_000), text: b"a", size: 30 };
        guard.check(&line, false, || Timestamp::MAX)
    }

    #[test]
    fn a_jump_in_either_direction_is_checked_once() {
        let mut guard = RotationGuard { file_bytes: Some(100e3), drops_repeats: true, ..RotationGuard::default() };
        assert!((1..1000).all(|time| check(&mut guard, time) == Verdict::Accept));
        assert_eq!([999, 2000].map(|time| check(&mut guard, time)), [Verdict::Repeat, Verdict::Reopen]);

        for last in [Verdict::Reopen, Verdict::ClockSetBack] {
            guard.begin(Timestamp(0));
            assert_eq!(
                [2000, 2001, 1990].map(|time| check(&mut guard, time)),
                [Verdict::Accept, Verdict::Accept, last]
            );
        }
    }
}
