//! A follower receives the matching lines of a tenant as they are accepted, and heartbeats between.
//!
//! Invariants:
//! * A heartbeat comes in time, even while the follower waits for its turn or for the disk.
//! * A follower that is behind says so with each heartbeat, also between lines, and once more when
//!   it has caught up.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use tailwater_model::{Seq, Timestamp};
use tailwater_wire::log::{FollowEvent, FollowPace, FollowRequest, HEARTBEAT, RELAXED_HEARTBEAT};
use tokio::sync::oneshot;
use tokio::time::{Instant, timeout_at};

use super::group::TailGroup;
use super::reading::{FollowStep, Reading};
use super::turns::{ALLOWANCE, Work};
use crate::match_reader::ReaderPosition;

/// Timers fire late, so heartbeats are planned this much sooner than callers expect them.
const HEARTBEAT_MARGIN: Duration = Duration::from_millis(50);

/// Heartbeats fall on multiples of this time, because waking a thread costs more than a heartbeat.
/// On a coarser grid, thousands at once would delay lines.
const HEARTBEAT_GRID: Duration = Duration::from_millis(20);

/// The least lag that is reported. Every line takes a moment.
const MIN_LAG: Duration = Duration::from_millis(100);

/// The place of a follower's [`Reading`].
enum Whereabouts {
    Here(Box<Reading>),
    /// It waits for its turn, and returns with the result of a step.
    InQueue(oneshot::Receiver<(Box<Reading>, FollowStep)>),
    /// Its step has panicked, or the runtime has ended.
    Gone,
}

/// See the module documentation.
pub(crate) struct Follower {
    group: Arc<TailGroup>,
    reading: Whereabouts,
    /// The position of `reading` after its last step.
    at: ReaderPosition,
    /// Time of evaluation since the follower was last idle.
    busy_for: Duration,
    pace: FollowPace,
    /// Time of the next heartbeat if no event occurs.
    heartbeat_at: Instant,
    /// Position and lag in the last heartbeat. The first comes as soon as the follower is idle.
    reported: Option<(Seq, Duration)>,
    /// The lag at the last event, if a heartbeat was due then.
    due_lag: Option<Duration>,
}

impl Follower {
    pub(crate) fn new(group: Arc<TailGroup>, request: FollowRequest) -> Self {
        let pace = request.pace;
        let reading = Box::new(Reading::new(Arc::clone(&group), request));
        group.host.metrics.followers.inc();
        Self {
            at: reading.at,
            reading: Whereabouts::Here(reading),
            busy_for: Duration::ZERO,
            pace,
            heartbeat_at: next_heartbeat(&group, pace),
            reported: None,
            due_lag: None,
            group,
        }
    }

    /// Waits for the next event. Returns `None` once the ingester is closed and all events have
    /// been returned. Dropping the future loses no event.
    pub(crate) async fn next(&mut self) -> Option<FollowEvent> {
        if let Some(lag) = self.due_lag.take() {
            return Some(self.heartbeat(lag));
        }
        self.group.router.start();

        let signal = Arc::clone(&self.group.signal);
        loop {
            // Created before the step, so that no batch after it is missed.
            let woken = signal.notify.notified();
            match self.step().await? {
                FollowStep::Event(event) => return Some(self.on_event(event)),
                FollowStep::Idle => {
                    self.busy_for = Duration::ZERO;
                    if self.is_finished() {
                        return None;
                    }
                    if self.has_news() || Instant::now() >= self.heartbeat_at {
                        return Some(self.heartbeat(Duration::ZERO));
                    }
                }
                _ if Instant::now() >= self.heartbeat_at => return Some(self.heartbeat(self.lag())),
                // The allowance bounds this loop.
                FollowStep::More | FollowStep::NeedsEvaluation | FollowStep::ReadingDisk => continue,
                FollowStep::GroupLocked | FollowStep::Unrouted => {}
            }
            let _is_due = timeout_at(self.heartbeat_at, woken).await;
        }
    }

    /// Does a step, or waits for one until the next heartbeat. Cancel-safe.
    async fn step(&mut self) -> Option<FollowStep> {
        let reading = match &mut self.reading {
            Whereabouts::Here(reading) => reading,
            Whereabouts::InQueue(turn) => {
                let Ok(result) = timeout_at(self.heartbeat_at, turn).await else { return Some(FollowStep::More) };
                self.reading = Whereabouts::Gone;
                let (reading, step) = result.ok()?;
                self.at = reading.at;
                self.reading = Whereabouts::Here(reading);
                // Any other result may be outdated, and the wake-up since then is lost.
                return Some(if let FollowStep::Event(_) = step { step } else { FollowStep::More });
            }
            Whereabouts::Gone => return None,
        };

        let router = &self.group.router;
        let may_run = || self.busy_for < ALLOWANCE && router.party.may_run_at_once();
        let (step, took) = match reading.look() {
            FollowStep::NeedsEvaluation if may_run() => router.party.run_at_once(|| reading.evaluate()),
            FollowStep::Unrouted if may_run() => {
                router.party.run_at_once(|| if router.help() { FollowStep::More } else { FollowStep::Unrouted })
            }
            FollowStep::ReadingDisk => {
                let finished = timeout_at(self.heartbeat_at, reading.finish_disk_read()).await;
                (finished.unwrap_or(FollowStep::More), Duration::ZERO)
            }
            step => (step, Duration::ZERO),
        };
        self.busy_for += took;
        self.at = reading.at;

        if matches!(step, FollowStep::NeedsEvaluation) {
            self.queue_step();
        }
        Some(step)
    }

    fn queue_step(&mut self) {
        let Whereabouts::Here(mut reading) = std::mem::replace(&mut self.reading, Whereabouts::Gone) else { return };
        self.reading = Whereabouts::InQueue(self.group.router.party.run_in_turn(Work::Evaluation, move || {
            let step = reading.evaluate();
            (reading, step)
        }));
    }

    fn is_finished(&self) -> bool {
        self.group.host.closed.load(Ordering::Acquire) && self.at.position >= self.group.host.log.head()
    }

    /// Returns true if an idle follower must not wait with its heartbeat. The history of a new
    /// session ends at the position of its feed, so that position must pass backfill at once.
    fn has_news(&self) -> bool {
        let Some((position, lag)) = self.reported else { return true };
        let backfill = self.group.tenant.tails.last_backfill.load(Ordering::Acquire);
        !lag.is_zero() || (position < backfill && backfill <= self.at.position)
    }

    /// Returns the age of the oldest batch that may wait for evaluation.
    fn lag(&self) -> Duration {
        let is_known = self.at.watermark > Timestamp::MIN;
        let lag = self.group.host.log.latest_watermark().since(self.at.watermark);
        if is_known && lag >= MIN_LAG { lag } else { Duration::ZERO }
    }

    fn on_event(&mut self, event: FollowEvent) -> FollowEvent {
        let lag = self.lag();
        if lag.is_zero() && self.reported.is_none_or(|(_, lag)| lag.is_zero()) {
            self.heartbeat_at = next_heartbeat(&self.group, self.pace);
        } else if Instant::now() >= self.heartbeat_at {
            self.due_lag = Some(lag);
        }
        event
    }

    fn heartbeat(&mut self, lag: Duration) -> FollowEvent {
        self.reported = Some((self.at.position, lag));
        // The caller counts a lag up by itself until it hears of its end.
        let pace = if lag.is_zero() { self.pace } else { FollowPace::Steady };
        self.heartbeat_at = next_heartbeat(&self.group, pace);
        FollowEvent::Idle { through: self.at.position, watermark: self.at.watermark, lag }
    }
}

impl Drop for Follower {
    fn drop(&mut self) {
        self.group.host.metrics.followers.dec();
    }
}

fn next_heartbeat(group: &TailGroup, pace: FollowPace) -> Instant {
    let interval = match pace {
        FollowPace::Steady => HEARTBEAT,
        FollowPace::Relaxed => RELAXED_HEARTBEAT,
    };
    let latest = Instant::now() + interval.saturating_sub(HEARTBEAT_MARGIN);
    latest - Duration::from_nanos_u128((latest - group.host.log.opened_at).as_nanos() % HEARTBEAT_GRID.as_nanos())
}
