//! logcli. It reconnects with the timestamp of the last line that it has printed as `start`, or
//! with its first `start` if it has printed none. A request is recognized as a return by that time:
//!
//! | `start` | the tail | report |
//! |---|---|---|
//! | is a stop of a bookmark | resumes there | no |
//! | is in a group of a bookmark | resumes at the group's first frame | no |
//! | has a line, after a crash | resumes at its bookmark | unless the line is newer than that |
//! | has a line | has a history of up to [`RETURN_LIMIT`] lines | yes |
//! | cannot be looked up | has its usual history | yes |
//! | has no line | is new | no |
//!
//! A history never spares the report, even if it is not cut. It begins at `start`, so it lacks the
//! lines with earlier timestamps that were pushed during the break.
//!
//! Invariants:
//! * logcli gets no line from the server. It would enter pipes, and move the next `start`.
//! * A stop has the token of the first frame that ends with its time. logcli has printed that frame
//!   if it returns with that time, whichever later frames were lost on their way.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use tailwater_logql::ast::LogExpr;
use tailwater_model::{LabelSet, Labels, Limits, Timestamp};
use tailwater_querier::{Error, LogTail, LogsRequest, Progress, ResumeMode, TailRequest, VerifiedToken, check_range};
use tailwater_wire::frame::{self, Dropped, Extras, FrameEncoder, TailEncoding};
use tailwater_wire::log::Direction;
use tokio::time::{Instant, timeout};

use super::{Outbox, Services};
use crate::tail::bookmarks::{Bookmark, PreviousTail};

/// Reason of the report to a client that may have returned, and whose position is unknown.
const POSITION_UNKNOWN: &str = "position_unknown";

/// Reason of the report that a resumed history is incomplete.
const HISTORY_UNREADABLE: &str = "log_history_unreadable";

/// Lines in the history of a client that returns without a bookmark, unless its `limit` is larger.
const RETURN_LIMIT: usize = 5000;

/// Timeout of the search for a line at `start`.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(5);

/// Longest time that a new tail waits for its bookmark to be saved.
const SAVE_TIMEOUT: Duration = Duration::from_secs(1);

/// Time for which a connection must outlive its first report. One that a proxy has abandoned takes
/// writes too, and logcli tries again for about 25 seconds.
const REPORT_TIME: Duration = Duration::from_secs(30);

/// Most times of earlier frames that are remembered. A time that recurs later counts as new.
const MAX_EARLIER_STARTS: usize = 1024;

/// The kind of a request: a new tail, or a reconnect and its position.
enum Arrival {
    New,
    /// The client has all lines of this token.
    At(Position),
    /// The token is of the same viewer, but possibly of another logcli that had read further.
    Near(Position),
    /// The client has returned, from an unknown position.
    Returned,
    /// The client may be new, or may have returned.
    Unclear,
}

struct Position {
    text: String,
    token: VerifiedToken,
}

/// The result of the search for a line whose timestamp is `start`.
enum Lookup {
    Found { accepted_at: Timestamp },
    Absent,
    Failed,
}

pub(super) struct Logcli {
    pub(super) bookmark: Bookmark,
    /// The `start` with which logcli returns once it has printed all frames.
    start: Timestamp,
    /// The values that `start` had before, oldest first.
    earlier_starts: VecDeque<Timestamp>,
    /// The greatest of all earlier values. Lines in order need no search among them.
    greatest_start: Timestamp,
    /// The greatest value that `earlier_starts` no longer has.
    greatest_forgotten: Timestamp,
    /// The `start` of the request, if a new logcli may send it too.
    typed_start: Option<Timestamp>,
    /// The newest token. A frame without one is read again from there.
    token: Option<Arc<str>>,
    /// The stop of `start` takes `token` once the outbox is written.
    moves_when_written: bool,
    /// While it is set, the stop of `start` has no token, so that a return gets the report again.
    unconfirmed_report: Option<UnconfirmedReport>,
    encoding: TailEncoding,
}

/// A report at the start of a connection, which logcli may not have seen.
struct UnconfirmedReport {
    sent_at: Instant,
    /// The position after it.
    token: Option<Arc<str>>,
}

impl Logcli {
    pub(super) async fn open(
        services: &Services<'_>,
        request: TailRequest,
        viewer: String,
        outbox: &mut Outbox,
    ) -> Result<(LogTail, Self), Error> {
        let mut request = TailRequest { resume: ResumeMode::WithTokens, ..request };
        let start = request.start;
        let encoding = request.encoding.clone();

        let arrival = recognize(services, &request, &viewer).await;
        let needs_report = !matches!(arrival, Arrival::New | Arrival::At(_));
        let token = arrival.apply(&mut request, services.clock.now());
        let session = services.querier.tail_logs(request).await?;

        let mut logcli = Self {
            bookmark: services.bookmarks.open(viewer.clone(), None),
            start,
            earlier_starts: VecDeque::new(),
            greatest_start: start,
            greatest_forgotten: Timestamp::MIN,
            typed_start: is_typed(start).then_some(start),
            token: token.map(Arc::from).or_else(|| session.initial_token()),
            moves_when_written: false,
            unconfirmed_report: None,
            encoding,
        };
        if needs_report {
            services.metrics.tail_unknown_positions.inc();
            logcli.bookmark.set_stop(start, None);
            logcli.report(POSITION_UNKNOWN, outbox);
            logcli.unconfirmed_report =
                Some(UnconfirmedReport { sent_at: Instant::now(), token: logcli.token.clone() });
        } else {
            logcli.record_start();
        }

        // The old bookmark was kept until now, because logcli tries again after a refusal.
        services.bookmarks.remove_at(&viewer, start);
        // Only the file tells after a crash that a logcli which has printed nothing was here.
        let _saved = timeout(SAVE_TIMEOUT, services.bookmarks.save()).await;
        Ok((session, logcli))
    }

    pub(super) fn on_frame(&mut self, frame: Bytes, token: Option<&str>, outbox: &mut Outbox) {
        // logcli does not show `resumed`, which is the only sign of an incomplete history.
        if frame.ends_with(br#","resumed":false}"#) && frame::reports(&frame).0.is_empty() {
            self.report(HISTORY_UNREADABLE, outbox);
        }

        if let Some(token) = token {
            self.token = Some(token.into());
        }
        if let Some(start) = last_timestamp(&frame) {
            self.move_start(start);
        }
        outbox.push_back(frame);
    }

    pub(super) fn on_progress(&mut self, progress: &Progress, outbox: &mut Outbox) {
        if let Some(report) = self.unconfirmed_report.take_if(|report| report.sent_at.elapsed() >= REPORT_TIME) {
            self.bookmark.set_stop(self.start, report.token.as_deref());
        }
        if progress.resumed == Some(false) {
            self.report(HISTORY_UNREADABLE, outbox);
        }

        if let Some(token) = &progress.token {
            self.token = Some(Arc::clone(token));
            self.moves_when_written = self.unconfirmed_report.is_none();
        }
    }

    pub(super) fn on_written(&mut self) {
        if std::mem::take(&mut self.moves_when_written) {
            self.bookmark.set_stop(self.start, self.token.as_deref());
        }
    }

    /// The process may have ended, so the next request with its `--from` counts as new.
    pub(super) fn on_disconnected(&self) {
        if let Some(typed) = self.typed_start {
            self.bookmark.remove_stop(typed);
        }
    }

    fn move_start(&mut self, start: Timestamp) {
        if start == self.start {
            return;
        }
        if let Some(typed) = self.typed_start.take() {
            self.bookmark.remove_stop(typed);
        }

        if self.earlier_starts.len() == MAX_EARLIER_STARTS
            && let Some(forgotten) = self.earlier_starts.pop_front()
        {
            self.greatest_forgotten = self.greatest_forgotten.max(forgotten);
        }
        self.earlier_starts.push_back(self.start);
        self.start = start;
        self.unconfirmed_report = None;

        if start <= self.greatest_start && self.earlier_starts.contains(&start) {
            self.bookmark.revisit_stop(start);
        } else {
            self.record_start();
        }
        self.greatest_start = self.greatest_start.max(start);
    }

    /// Records the position for a `start` that this connection has not had before.
    fn record_start(&self) {
        self.bookmark.set_stop(self.start, self.token.as_deref());

        // A whole second may be the `--from` of a new logcli. With a time that has recurred
        // unnoticed, the client may be before the group.
        let is_unambiguous = !is_typed(self.start) && self.start > self.greatest_forgotten;
        if is_unambiguous && let Some(token) = &self.token {
            self.bookmark.add_to_group(self.start, token);
        }
    }

    /// Queues a dropped entry, which logcli prints to its standard error.
    fn report(&self, reason: &str, outbox: &mut Outbox) {
        let labels = Labels::from_pairs(vec![("reason".into(), reason.into())]);
        let dropped = Dropped { timestamp: self.start, labels: LabelSet::from(&labels) };
        outbox.push_back(FrameEncoder::new(self.encoding.clone()).finish(&[dropped], &Extras::default()));
    }
}

impl Arrival {
    /// Sets where the tail begins. Returns the token at which it resumes.
    fn apply(self, request: &mut TailRequest, now: Timestamp) -> Option<String> {
        match self {
            Self::New => return None,
            Self::At(position) | Self::Near(position) => {
                request.resume = ResumeMode::From(position.token);
                return Some(position.text);
            }
            // A new logcli whose `--from` happens to have a line must keep its limit.
            Self::Returned if !is_typed(request.start) => request.limit = request.limit.max(RETURN_LIMIT),
            Self::Returned | Self::Unclear => {}
        }

        // The last line may have been from the future, where no tail can start.
        request.start = request.start.min(now);
        None
    }
}

/// Returns true for a time as people give it to `--from`. That of `--since` has nanoseconds, so no
/// other logcli sends it.
fn is_typed(start: Timestamp) -> bool {
    start.nanos() % 1_000_000_000 == 0
}

async fn recognize(services: &Services<'_>, request: &TailRequest, viewer: &str) -> Arrival {
    match services.bookmarks.find_at(viewer, request.start) {
        PreviousTail::At(text) => return verify(services, request, text).map_or(Arrival::Returned, Arrival::At),
        PreviousTail::Interrupted => return Arrival::Returned,
        PreviousTail::Unknown => {}
    }

    let accepted_at = match look_up_start(services, request).await {
        Lookup::Found { accepted_at } => accepted_at,
        Lookup::Absent => return Arrival::New,
        Lookup::Failed => return Arrival::Unclear,
    };

    // The file lacks the last frames before a crash.
    let Some(crashed) = services.bookmarks.find_crashed(viewer) else { return Arrival::Returned };
    match verify(services, request, crashed.token) {
        Some(position) if crashed.saved_at < accepted_at => Arrival::At(position),
        Some(position) => Arrival::Near(position),
        None => Arrival::Returned,
    }
}

fn verify(services: &Services<'_>, request: &TailRequest, text: String) -> Option<Position> {
    let token = services.querier.verify_token(request, &text).ok()?;
    Some(Position { text, token })
}

async fn look_up_start(services: &Services<'_>, request: &TailRequest) -> Lookup {
    let start = request.start;
    let tenants = request.views.tenants().as_slice();
    let limits = Limits::strictest(tenants.iter().map(|tenant| services.limits.limits(tenant)));
    // A report must not reveal a line that `max_query_lookback` hides.
    if !matches!(check_range(&limits, start, start, services.clock.now()), Ok(Some(_))) {
        return Lookup::Absent;
    }

    // The last line may have been context, which matches only the selector.
    let expr = if request.expr.context_lines() > 0 {
        LogExpr { selector: request.expr.selector.clone(), stages: Vec::new() }
    } else {
        request.expr.without_querier_stages()
    };
    let query = LogsRequest {
        views: request.views.clone(),
        expr,
        start,
        end: start,
        limit: 1,
        direction: Direction::Forward,
        interval: Duration::ZERO,
    };

    let Ok(Ok(answer)) = timeout(LOOKUP_TIMEOUT, services.querier.select_logs(query)).await else {
        return Lookup::Failed;
    };
    match answer.lines.first() {
        Some((line, _)) => Lookup::Found { accepted_at: line.accepted_at },
        None if answer.warnings.is_empty() => Lookup::Absent,
        None => Lookup::Failed,
    }
}

/// Returns the timestamp of the last line in a frame of `/loki/api/v1`, without decoding the frame.
pub(super) fn last_timestamp(frame: &[u8]) -> Option<Timestamp> {
    // Quotes within strings are escaped, so only an entry begins with these bytes.
    let is_entry = |bytes: &[u8]| matches!(bytes, [b'[', b'"', b'0'..=b'9']);
    let entry = frame.windows(3).rposition(is_entry)?;
    let digits = frame[entry + 2..].split(|byte| *byte == b'"').next()?;
    std::str::from_utf8(digits).ok()?.parse().ok().map(Timestamp)
}
