//! Follow streams of a feed while logs appear, disappear and fail.
//!
//! ```text
//! listed ─▶ position requested ─▶ started: one follow stream per tenant ─▶ removed ─▶ stopped
//!            (with retries)             ▲   stream ended: restarted          │          │
//!                                       └──────────── listed again ──────────┴──────────┘
//! ```
//!
//! Invariants:
//! * Every listed log is followed from its position at the time the feed opened, however late that
//!   position is known. Entries accepted after the opening are live. The position may be slightly
//!   too early, never too late.
//! * A restarted follow stream continues at the last position of its source. Events of replaced
//!   streams are ignored.
//! * No log delays others. Logs that do not respond are in [`LogFollowers::unavailable`] until
//!   their next event.
//! * A flushed log is read up to its head, from blocks if need be. Neither the end of its streams
//!   nor its removal is an outage, in whichever order they come. Of a log that was given up, blocks
//!   give what they have.
//! * Events end once the log set is final and all streams have ended, or when the querier closes.

use std::collections::HashMap;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use futures_util::stream::{self, AbortHandle, FuturesUnordered, SelectAll, StreamExt, abortable};
use tailwater_model::{Backoff, LogId, Seq, SeqRange, Timestamp};
use tailwater_wire::log::{FollowEvent, FollowPace, LogReader};
use tokio::sync::watch;
use tokio::time::{Instant, sleep, sleep_until};

use crate::cursor::{CLOCK_MARGIN, Knowledge};
use crate::log_position::heads;
use crate::log_set::{Doubts, LogSetWatch};
use crate::metrics::Metrics;
use crate::tail::feed::FeedTenant;
use crate::tail::feed_lines::{FeedLines, FeedStart};
use crate::tail::gap_fill::{self, SourceEvent, SourceEvents, fill_gaps, watermark_of};
use crate::tail::gauge_share::GaugeShare;
use crate::tail::lag::EvaluationLag;
use crate::tail::sources::{Positions, Source, SourceId, Sources};
use crate::tail::unavailable::{UnavailableLogs, notice_reason};

/// Delay before a log's position is requested again.
const POSITION_BACKOFF: Backoff = Backoff::new(Duration::from_millis(100), Duration::from_secs(1));

/// Delay before a follow stream is restarted.
const FOLLOW_BACKOFF: Backoff = Backoff::new(Duration::from_millis(100), Duration::from_secs(5));

/// Time for which a removed log is still followed.
const REMOVAL_TIMEOUT: Duration = Duration::from_secs(5);

/// Time for which all logs are still followed after the querier closes.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(1);

/// ID that stands for logs which the log set may lack. No log has it.
const UNKNOWN_LOGS: LogId = LogId::from_u128(0);

/// Event for the feed.
pub(crate) enum FollowerEvent {
    /// The new sources of a log.
    Started(Vec<SourceId>, FeedStart),
    /// An event of a source's follow stream.
    Event(SourceId, SourceEvent),
    /// The unavailable logs may have changed.
    AvailabilityChanged,
    /// The sources exceed [`MAX_SOURCES`](crate::tail::sources::MAX_SOURCES).
    TooManySources,
    /// No events will follow.
    Ended,
}

/// Items of follow streams: the source, the number of the stream, and an event. `None`: the stream
/// has ended.
type Events = Pin<Box<dyn futures_core::Stream<Item = (SourceId, u64, Option<SourceEvent>)> + Send>>;

/// Result of a task other than a follow stream.
enum Wakeup {
    /// Position of a log at the time the feed opened.
    Position(LogId, Result<FeedStart, Arc<str>>),
    /// [`REMOVAL_TIMEOUT`] has passed since a log was removed.
    Removed(LogId),
}

/// A log that is or was in the log set.
struct FollowedLog {
    reader: Arc<dyn LogReader>,
    /// `None` until the log's position is known.
    sources: Option<Vec<SourceId>>,
    removed_at: Option<Instant>,
    backoff: Backoff,
}

/// Follow stream of a source.
struct SourceFollow {
    log: LogId,
    /// Number of the current stream. Events of earlier ones are ignored.
    number: u64,
    /// `None`: the source is not followed now.
    abort: Option<AbortHandle>,
    unavailable: bool,
    /// No batch after the position of the source was accepted before this time.
    accepted_since: Timestamp,
    /// Acceptance of the oldest batch that waits for evaluation.
    behind_since: Option<Instant>,
    backoff: Backoff,
}

/// See the module documentation.
pub(crate) struct LogFollowers {
    log_set: LogSetWatch,
    /// `None` once the value is final.
    doubts: Option<Doubts>,
    /// The log set is final.
    is_final: bool,
    closing: watch::Receiver<bool>,
    closes_at: Option<Instant>,
    opened: Instant,
    lines: Arc<FeedLines>,
    sources: Sources,
    logs: HashMap<LogId, FollowedLog>,
    /// Indexed by source ID.
    follows: Vec<SourceFollow>,
    /// Last batch received from each source.
    positions: Positions,
    unavailable: UnavailableLogs,
    pub(crate) lag: EvaluationLag,
    wakeups: FuturesUnordered<Pin<Box<dyn Future<Output = Wakeup> + Send>>>,
    events: SelectAll<Events>,
    gauges: GaugeShare,
}

impl LogFollowers {
    /// Follows all listed logs, and those that do not respond within
    /// [`OPEN_TIMEOUT`](crate::log_position::OPEN_TIMEOUT) later. Also returns the start positions
    /// of the first sources. Returns `None` if there would be too many sources.
    pub(crate) async fn open(
        mut log_set: LogSetWatch,
        lines: FeedLines,
        closing: watch::Receiver<bool>,
        metrics: Metrics,
    ) -> Option<(Self, Positions)> {
        let opened = Instant::now();
        let readers = Arc::clone(&log_set.borrow_and_update());
        let heads = heads(&readers).await;
        let mut followers = Self {
            is_final: log_set.has_changed().is_err(),
            log_set,
            doubts: Some(lines.tiers.log_set.doubts()),
            closing,
            closes_at: None,
            opened,
            lines: Arc::new(lines),
            sources: Sources::default(),
            logs: HashMap::new(),
            follows: Vec::new(),
            positions: Positions::default(),
            unavailable: UnavailableLogs::default(),
            lag: EvaluationLag::default(),
            wakeups: FuturesUnordered::new(),
            events: SelectAll::new(),
            gauges: GaugeShare::new(metrics),
        };
        for reader in readers.iter() {
            followers.add_log(reader);
        }
        // Source IDs order lines with equal times: tenant by tenant.
        for tenant in followers.lines.tenants.clone() {
            for (reader, head) in readers.iter().zip(&heads) {
                if let Ok(head) = head {
                    followers.start_source(reader.log_id(), &tenant, *head)?;
                }
            }
        }
        for (reader, head) in readers.iter().zip(heads) {
            if let Err(error) = head {
                followers.retry_position(reader.log_id(), &notice_reason(&error).into());
            }
        }
        followers.apply_doubt();
        followers.update_gauges();
        let start = followers.positions.clone();
        Some((followers, start))
    }

    pub(crate) fn sources(&self) -> &Sources {
        &self.sources
    }

    /// Returns the logs that currently do not respond.
    pub(crate) fn unavailable(&self) -> &UnavailableLogs {
        &self.unavailable
    }

    /// Waits for the next event. Cancel-safe.
    pub(crate) async fn next(&mut self) -> FollowerEvent {
        loop {
            let Self { log_set, doubts, closing, wakeups, events, .. } = self;
            if self.is_final && wakeups.is_empty() && events.is_empty() {
                return FollowerEvent::Ended;
            }
            let closes_at = self.closes_at;
            // Events have the lowest priority, because they may never pause.
            let event = tokio::select! {
                biased;
                result = log_set.changed(), if !self.is_final => match result {
                    Ok(()) => self.on_log_set_changed(),
                    Err(_gone) => { self.is_final = true; None }
                },
                Some(result) = async { Some(doubts.as_mut()?.changed().await) } => {
                    self.doubts.take_if(|_| result.is_err());
                    self.apply_doubt();
                    result.ok().map(|()| FollowerEvent::AvailabilityChanged)
                },
                () = wait_until_closing(closing), if closes_at.is_none() => {
                    self.closes_at = Some(Instant::now() + CLOSE_TIMEOUT);
                    // No further logs are started.
                    wakeups.clear();
                    None
                },
                () = async { match closes_at { Some(at) => sleep_until(at).await, None => std::future::pending().await } }, if !self.is_final => {
                    self.is_final = true;
                    wakeups.clear();
                    events.clear();
                    None
                },
                wakeup = wakeups.next(), if !wakeups.is_empty() => wakeup.and_then(|wakeup| self.on_wakeup(wakeup)),
                event = events.next(), if !events.is_empty() => {
                    event.and_then(|(source, number, event)| self.on_follow_event(source, number, event))
                }
            };
            match event {
                None => {}
                Some(event @ FollowerEvent::Event(..)) => return event,
                Some(event) => {
                    self.update_gauges();
                    return event;
                }
            }
        }
    }

    /// Lists the logs that may be unknown as one that is unavailable.
    fn apply_doubt(&mut self) {
        match self.doubts.as_ref().and_then(|doubts| doubts.borrow().clone()) {
            Some(reason) => self.unavailable.mark_unavailable(UNKNOWN_LOGS, Some("unknown".into()), &reason.into()),
            None => self.unavailable.mark_available(UNKNOWN_LOGS),
        }
    }

    fn on_log_set_changed(&mut self) -> Option<FollowerEvent> {
        let readers = Arc::clone(&self.log_set.borrow_and_update());
        if self.closes_at.is_some() {
            return None;
        }
        let mut changed = false;
        for reader in readers.iter() {
            let log = reader.log_id();
            match self.logs.get_mut(&log) {
                None => {
                    self.add_log(reader);
                    self.request_position(log, Duration::ZERO);
                }
                Some(entry) => {
                    let is_same = Arc::ptr_eq(&entry.reader, reader);
                    entry.reader = Arc::clone(reader);
                    entry.removed_at = None;
                    for source in entry.sources.clone().unwrap_or_default() {
                        if !is_same {
                            self.sources.replace_reader(source, reader);
                        }
                        if !is_same || self.follows.get(source.index()).is_some_and(|follow| follow.abort.is_none()) {
                            self.follow(source, Duration::ZERO);
                        }
                    }
                }
            }
        }
        for (log, entry) in &mut self.logs {
            if entry.removed_at.is_some() || readers.iter().any(|reader| reader.log_id() == *log) {
                continue;
            }
            entry.removed_at = Some(Instant::now());
            changed = true;
            if entry.sources.is_some() {
                let log = *log;
                self.wakeups.push(Box::pin(async move {
                    sleep(REMOVAL_TIMEOUT).await;
                    Wakeup::Removed(log)
                }));
            }
        }
        let unavailable: Vec<LogId> = self
            .logs
            .iter()
            .filter(|(log, entry)| entry.removed_at.is_some() && self.unavailable.reason(**log).is_some())
            .map(|(log, _)| *log)
            .collect();
        unavailable.into_iter().for_each(|log| self.stop_log(log));
        changed.then_some(FollowerEvent::AvailabilityChanged)
    }

    fn on_wakeup(&mut self, wakeup: Wakeup) -> Option<FollowerEvent> {
        match wakeup {
            Wakeup::Position(log, answer) => {
                let entry = self.logs.get(&log).filter(|entry| entry.sources.is_none())?;
                let is_removed = entry.removed_at.is_some();
                if is_removed && self.lines.flushed_head(log).is_none() {
                    self.logs.remove(&log);
                    self.unavailable.mark_ended(log);
                    return Some(FollowerEvent::AvailabilityChanged);
                }
                match answer {
                    Err(reason) => {
                        self.retry_position(log, &reason);
                        Some(FollowerEvent::AvailabilityChanged)
                    }
                    Ok(start) => {
                        let tenants = self.lines.tenants.clone();
                        let started = tenants.iter().map(|tenant| self.start_source(log, tenant, start.after));
                        let started: Option<Vec<_>> = started.collect();
                        self.unavailable.mark_available(log);
                        if is_removed {
                            self.stop_log(log);
                        }
                        Some(started.map_or(FollowerEvent::TooManySources, |ids| FollowerEvent::Started(ids, start)))
                    }
                }
            }
            Wakeup::Removed(log) => {
                let removed_at = self.logs.get(&log)?.removed_at?;
                if removed_at.elapsed() >= REMOVAL_TIMEOUT {
                    self.stop_log(log);
                }
                Some(FollowerEvent::AvailabilityChanged)
            }
        }
    }

    /// Handles an event of a follow stream, or its end.
    fn on_follow_event(&mut self, source: SourceId, number: u64, event: Option<SourceEvent>) -> Option<FollowerEvent> {
        let is_current = self.follows.get(source.index()).is_some_and(|follow| follow.number == number);
        if is_current && matches!(event, None | Some(SourceEvent::Log(FollowEvent::Unavailable { .. }))) {
            // An outage has a notice of its own, and is no overload.
            self.set_lag(source, Duration::ZERO);
        }

        let follow = self.follows.get_mut(source.index()).filter(|follow| follow.number == number)?;
        let log = follow.log;
        let is_removed = || self.logs.get(&log).is_none_or(|log| log.removed_at.is_some());
        let through = match &event {
            Some(SourceEvent::Log(FollowEvent::Lines(batch))) => batch.through,
            Some(SourceEvent::Log(FollowEvent::Idle { through, .. })) => *through,
            Some(SourceEvent::Unread(batches)) => batches.through,
            Some(SourceEvent::Gap(_) | SourceEvent::Log(FollowEvent::Gap(_))) => Seq::BEGINNING,
            Some(SourceEvent::Log(FollowEvent::Unavailable { reason })) => {
                follow.unavailable = true;
                if is_removed() && self.lines.flushed_head(log).is_none() {
                    // A removed log has no other reader.
                    self.stop_log(log);
                } else {
                    self.mark_unavailable(log, reason);
                }
                return Some(FollowerEvent::AvailabilityChanged);
            }
            None => {
                follow.abort = None;
                let is_closing = self.is_final || self.closes_at.is_some();
                if !is_closing && let Some(head) = self.lines.flushed_head(log) {
                    self.finish_source(source, head);
                    return Some(FollowerEvent::AvailabilityChanged);
                }
                if is_closing || is_removed() {
                    return Some(FollowerEvent::AvailabilityChanged);
                }
                follow.unavailable = true;
                let delay = follow.backoff.next_delay();
                self.mark_unavailable(log, &"what followed it has ended".into());
                self.follow(source, delay);
                return Some(FollowerEvent::AvailabilityChanged);
            }
        };
        follow.backoff.reset();
        if let Some(SourceEvent::Log(event)) = &event {
            follow.accepted_since = follow.accepted_since.max(watermark_of(event));
        }
        if std::mem::take(&mut follow.unavailable) {
            self.update_availability(log);
        }
        // A read of blocks has no watermark, and knows nothing of the lag.
        if let Some(SourceEvent::Log(FollowEvent::Idle { watermark, lag, .. })) = &event
            && *watermark > Timestamp::MIN
        {
            self.set_lag(source, *lag);
        }
        self.positions.advance(source, through);
        event.map(|event| FollowerEvent::Event(source, event))
    }

    fn set_lag(&mut self, source: SourceId, lag: Duration) {
        let Some(follow) = self.follows.get_mut(source.index()) else { return };
        let since = if lag.is_zero() { None } else { Instant::now().checked_sub(lag) };
        if std::mem::replace(&mut follow.behind_since, since) != since {
            self.lag.set(self.follows.iter().filter_map(|follow| follow.behind_since).min());
        }
    }

    fn mark_unavailable(&mut self, log: LogId, reason: &Arc<str>) {
        let member = self.logs.get(&log).and_then(|entry| entry.reader.owner());
        self.unavailable.mark_unavailable(log, member, reason);
    }

    /// Marks a log as available once all its sources have had an event.
    fn update_availability(&mut self, log: LogId) {
        let sources = self.logs.get(&log).and_then(|log| log.sources.as_deref()).unwrap_or_default();
        if !sources.iter().any(|source| self.follows.get(source.index()).is_some_and(|follow| follow.unavailable)) {
            self.unavailable.mark_available(log);
            self.update_gauges();
        }
    }

    fn add_log(&mut self, reader: &Arc<dyn LogReader>) {
        let log =
            FollowedLog { reader: Arc::clone(reader), sources: None, removed_at: None, backoff: POSITION_BACKOFF };
        self.logs.insert(reader.log_id(), log);
    }

    /// Requests a log's position at the time the feed opened, after a delay or a change of the log
    /// set.
    fn request_position(&mut self, log: LogId, delay: Duration) {
        let Some(entry) = self.logs.get(&log) else { return };
        let (reader, opened, mut log_set) = (Arc::clone(&entry.reader), self.opened, self.log_set.clone());
        let lines = Arc::clone(&self.lines);
        self.wakeups.push(Box::pin(async move {
            let list_changed = async {
                if log_set.changed().await.is_err() {
                    std::future::pending::<()>().await;
                }
            };
            tokio::select! {
                () = sleep(delay) => {}
                () = list_changed => {}
            }
            Wakeup::Position(log, lines.find_start(&reader, opened.elapsed()).await)
        }));
    }

    fn retry_position(&mut self, log: LogId, reason: &Arc<str>) {
        let Some(entry) = self.logs.get_mut(&log) else { return };
        let delay = entry.backoff.next_delay();
        self.mark_unavailable(log, reason);
        self.request_position(log, delay);
    }

    /// Starts to follow a tenant in a log.
    fn start_source(
        &mut self,
        log: LogId,
        FeedTenant { view, detect_level }: &FeedTenant,
        after: Seq,
    ) -> Option<SourceId> {
        let entry = self.logs.get_mut(&log)?;
        let reader = Arc::clone(&entry.reader);
        let source = self.sources.add(Source { reader, view: view.clone(), detect_level: *detect_level })?;
        entry.sources.get_or_insert_default().push(source);
        self.positions.advance(source, after);
        self.follows.push(SourceFollow {
            log,
            number: 0,
            abort: None,
            unavailable: false,
            accepted_since: self.lines.opened_at.saturating_sub(CLOCK_MARGIN),
            behind_since: None,
            backoff: FOLLOW_BACKOFF,
        });
        self.follow(source, Duration::ZERO);
        Some(source)
    }

    /// Replaces the follow stream of a source, from its last position on.
    fn follow(&mut self, source: SourceId, delay: Duration) {
        let Some(target) = self.sources.get(source) else { return };
        let after = self.positions.seq(source);
        let lines = Arc::clone(&self.lines);
        let accepted_since = self.accepted_since(source);
        let events = async move {
            if !delay.is_zero() {
                sleep(delay).await;
            }
            let events = target.follow(&lines.query, after, lines.purpose, FollowPace::Relaxed);
            fill_gaps(lines.source(&target.tenant(), &target.reader), events, accepted_since)
        };
        self.replace_stream(source, Box::pin(stream::once(events).flatten()));
    }

    fn accepted_since(&self, source: SourceId) -> Timestamp {
        self.follows.get(source.index()).map_or(Timestamp::MIN, |follow| follow.accepted_since)
    }

    fn replace_stream(&mut self, source: SourceId, events: SourceEvents) {
        let Some(follow) = self.follows.get_mut(source.index()) else { return };
        follow.number += 1;
        let number = follow.number;

        let (events, abort) = abortable(events);
        if let Some(earlier) = follow.abort.replace(abort) {
            earlier.abort();
        }
        let events = events.map(move |event| (source, number, Some(event)));
        self.events.push(Box::pin(events.chain(stream::once(std::future::ready((source, number, None))))));
    }

    /// Reads the rest of a flushed log from blocks, or stops a source that has reached its head.
    fn finish_source(&mut self, source: SourceId, head: Seq) {
        let Some(target) = self.sources.get(source) else { return };
        let after = self.positions.seq(source);
        if after < head && self.lines.tiers.log_set.store().is_some() {
            let log = self.lines.source(&target.tenant(), &target.reader);
            let events =
                gap_fill::read(log, SeqRange::new(after, head), Knowledge::Flushed, self.accepted_since(source));
            self.replace_stream(source, events);
        } else {
            self.stop_source(source);
            self.update_availability(target.reader.log_id());
        }
    }

    /// Stops following a removed log. If it returns, it is followed from its last position.
    fn stop_log(&mut self, log: LogId) {
        let head = self.lines.flushed_head(log);
        if head.is_none() {
            self.unavailable.mark_ended(log);
        }

        let sources = self.logs.get(&log).and_then(|entry| entry.sources.clone()).unwrap_or_default();
        for source in sources {
            match head {
                Some(head) => self.finish_source(source, head),
                None => self.salvage_source(source),
            }
        }
    }

    /// Stops a source. If its log was given up, blocks give the lines that were flushed before.
    fn salvage_source(&mut self, source: SourceId) {
        self.stop_source(source);

        let Some(target) = self.sources.get(source) else { return };
        let log = self.lines.source(&target.tenant(), &target.reader);
        if log.is_given_up() && self.lines.tiers.log_set.store().is_some() {
            let rest = SeqRange::new(self.positions.seq(source), Seq::MAX);
            let events = gap_fill::read(log, rest, Knowledge::Unreachable, self.accepted_since(source));
            self.replace_stream(source, events);
        }
    }

    fn stop_source(&mut self, source: SourceId) {
        self.set_lag(source, Duration::ZERO);
        let Some(follow) = self.follows.get_mut(source.index()) else { return };
        follow.number += 1;
        follow.unavailable = false;
        if let Some(abort) = follow.abort.take() {
            abort.abort();
        }
    }

    fn update_gauges(&mut self) {
        let open = self.follows.iter().filter(|follow| follow.abort.is_some()).count();
        self.gauges.set(open, self.unavailable.len());
    }
}

/// Waits until the querier closes. Never returns if the querier is dropped: open feeds continue.
async fn wait_until_closing(closing: &mut watch::Receiver<bool>) {
    if closing.wait_for(|closing| *closing).await.is_err() {
        std::future::pending::<()>().await;
    }
}
