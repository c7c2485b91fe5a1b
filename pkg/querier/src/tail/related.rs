//! The tail of a query with `in` or `not in`. It has no feed, because its lines depend on where it
//! began. Its [reader](crate::marks::related) goes on only when the client has taken the last
//! lines, so a slow client is late and loses nothing.
//!
//! Invariants:
//! * No token passes a loss before a frame has reported it.
//! * [`RelatedTail::next`] is cancel-safe: the pending round is stored in the tail.

use std::collections::VecDeque;
use std::sync::Arc;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use tailwater_memory::Holding;
use tailwater_model::Timestamp;
use tailwater_wire::frame::{Dropped, Extras, FrameEncoder, Notice, TailEncoding};
use tailwater_wire::log::{GapCause, memory_of_lines};
use tokio::time::{Instant, timeout_at};

use super::dropped::{HISTORY_UNREADABLE, dropped_notice, gap_notice, gone_notice, undecided_notice};
use super::follow_budget::FollowReservation;
use super::losses::RecentGaps;
use super::request::TokenContent;
use super::session::{MAX_HISTORY_LINES, TailAccount};
use crate::cursor::Gap;
use crate::marks::related::{Consumer, Portion, Progress, ProgressCodec, RelatedReader, Round};
use crate::querier::AdmittedTail;
use crate::tail::admission::Admission;
use crate::{EndReason, Error, Querier, ResumeMode, SessionEvent, TailLag, TailRequest, VerifiedToken};

/// Reason of the report that lines were judged by incomplete reads.
const RELATED_UNREADABLE: &str = "related_unreadable";

/// A round that has the reader until it is over.
type PendingRound = BoxFuture<'static, (RelatedReader, Timestamp, Result<Round, Error>)>;

enum State {
    Reading(PendingRound),
    Done(EndReason),
}

enum Resume {
    /// No round has ended yet.
    Begun,
    CatchingUp,
    /// The tail has caught up, or is new.
    Over,
}

/// See the module documentation.
pub(crate) struct RelatedTail {
    querier: Arc<Querier>,
    state: State,
    /// The frames that are left of the last round.
    portions: VecDeque<Portion>,
    portion_memory: Holding,
    /// The lines of the frames so far.
    sent: Progress,
    /// The progress after the last round, which holds once its frames are sent, and whether it has
    /// left work.
    read: Option<(Progress, bool)>,
    /// `None`: the client wants no tokens.
    codec: Option<ProgressCodec>,
    encoding: TailEncoding,
    wants_notices: bool,
    /// Reported with the next frame.
    notices: Vec<Notice>,
    dropped: Vec<Dropped>,
    /// The gaps that this connection has reported. Tokens do not have them.
    reported: RecentGaps,
    resumed: Option<bool>,
    resume: Resume,
    is_delayed: bool,
    lacks_token: bool,
    /// The start of the last round that has left nothing to read.
    current_at: Timestamp,
    pub(super) history_cut_at: Option<Timestamp>,
    deadline: Instant,
    account: Arc<TailAccount>,
    _places: (Option<Admission>, FollowReservation),
}

fn codec_of(request: &TailRequest) -> ProgressCodec {
    ProgressCodec::new(&request.views, &request.expr, Consumer::Tail)
}

/// Implements [`Querier::position`].
pub(crate) async fn position(querier: &Querier, request: &TailRequest) -> Result<Option<String>, Error> {
    querier.wait_for_logs(request.views.tenants().as_slice()).await?;
    let progress = Box::pin(Progress::of_new_tail(querier, request, request.start, request.limit)).await;
    Ok(codec_of(request).encode(querier, &progress).ok())
}

/// Implements [`Querier::verify_token`].
pub(crate) fn verify_token(querier: &Querier, request: &TailRequest, token: &str) -> Result<VerifiedToken, Error> {
    match codec_of(request).decode(querier, token) {
        Ok(Some(progress)) => {
            Ok(VerifiedToken(TokenContent::Related { progress: Box::new(progress), delay: request.delay_for }))
        }
        Err(_) if querier.secret().verify(token).is_none() => Err(Error::InvalidToken),
        Ok(None) | Err(_) => Err(Error::TokenMismatch),
    }
}

fn start_round(querier: &Arc<Querier>, mut reader: RelatedReader, waits: bool) -> State {
    let querier = Arc::clone(querier);
    State::Reading(Box::pin(async move {
        if waits {
            reader.wait(&querier).await;
        } else {
            tokio::task::yield_now().await;
        }
        let started_at = querier.clock().now();
        let round = reader.read(&querier).await;
        (reader, started_at, round)
    }))
}

impl RelatedTail {
    pub(super) async fn open(querier: &Arc<Querier>, request: TailRequest) -> Result<Self, Error> {
        let AdmittedTail { start, max_duration, account, admission } = querier.admit_tail(&request).await?;
        let tenants = request.views.tenants().as_slice();
        let follows = querier.reserve_follows(&request, tenants.len())?;
        querier.wait_for_logs(tenants).await?;

        let progress = match &request.resume {
            ResumeMode::From(VerifiedToken(TokenContent::Related { progress, .. })) => Progress::clone(progress),
            ResumeMode::From(_) => return Err(Error::TokenMismatch),
            _ => Progress::of_new_tail(querier, &request, start, request.limit.min(MAX_HISTORY_LINES)).await,
        };
        let memory = querier.memory_of(&request);
        let reader = RelatedReader::new(
            querier,
            &request.views,
            &request.expr,
            Consumer::Tail,
            progress.clone(),
            memory.read(),
        )?;

        querier.metrics().tails.inc();
        Ok(Self {
            querier: Arc::clone(querier),
            state: start_round(querier, reader, false),
            portions: VecDeque::new(),
            portion_memory: memory.read(),
            sent: progress,
            read: None,
            codec: (!matches!(request.resume, ResumeMode::Disabled)).then(|| codec_of(&request)),
            wants_notices: request.notices,
            notices: Vec::new(),
            dropped: Vec::new(),
            reported: RecentGaps::default(),
            resumed: None,
            resume: if matches!(request.resume, ResumeMode::From(_)) { Resume::Begun } else { Resume::Over },
            is_delayed: false,
            lacks_token: false,
            current_at: account.opened_at,
            history_cut_at: None,
            deadline: Instant::now() + max_duration,
            account,
            encoding: request.encoding,
            _places: (admission, follows),
        })
    }

    pub(super) async fn next(&mut self) -> SessionEvent {
        loop {
            let has_reports = !self.notices.is_empty() || !self.dropped.is_empty() || self.resumed.is_some();
            if has_reports || (!self.portions.is_empty() && Instant::now() < self.deadline) {
                return SessionEvent::Frame(self.next_frame());
            }

            let pending = match &mut self.state {
                State::Reading(pending) => pending,
                State::Done(reason) => return SessionEvent::End(reason.clone()),
            };
            if Instant::now() >= self.deadline {
                self.state = State::Done(EndReason::MaxDuration);
                continue;
            }

            match timeout_at(self.deadline, pending).await {
                Ok((reader, started_at, Ok(round))) => self.on_round(reader, started_at, round),
                Ok((_, _, Err(error))) => self.state = State::Done(EndReason::Failed(error.to_string())),
                Err(_elapsed) => self.state = State::Done(EndReason::MaxDuration),
            }
        }
    }

    fn on_round(&mut self, reader: RelatedReader, started_at: Timestamp, mut round: Round) {
        for log in self.querier.log_set().logs().borrow().iter() {
            self.reported.on_listed(log.log_id());
        }
        let gaps = self.reported.add_round(&round.gaps);
        self.report_resume(&round, &gaps);
        self.report_losses(&mut round, &gaps);
        self.report_delays(&round);
        self.history_cut_at = self.history_cut_at.or(round.history_cut_at);

        if !round.has_more {
            self.current_at = started_at;
        }
        self.account.set_backlog(self.current_at, true);
        self.portion_memory.set(round.portions.iter().map(|portion| memory_of_lines(&portion.lines)).sum());
        self.portions = round.portions.into();
        self.read = Some((reader.progress().clone(), round.has_more));
        if self.dropped.is_empty() && self.notices.is_empty() {
            self.finish_round();
        }

        self.state = if *self.querier.closing().borrow() {
            State::Done(EndReason::IngestersGone)
        } else {
            start_round(&self.querier, reader, !round.has_more)
        };
    }

    fn finish_round(&mut self) {
        if self.portions.is_empty()
            && let Some((progress, has_more)) = self.read.take()
        {
            self.sent = progress;
            self.account.set_backlog(self.current_at, has_more);
            self.portion_memory.set(0);
        }
    }

    fn report_losses(&mut self, round: &mut Round, new_gaps: &[Gap]) {
        let now = self.querier.clock().now();
        for gap in new_gaps {
            // A read by marks waits for an unreachable log until that is given up.
            self.dropped.push(match gap.cause {
                GapCause::Unreachable => gone_notice(gap.log, gap.range.after, now),
                _ => gap_notice(gap, now),
            });
        }
        self.dropped.extend(round.is_incomplete.then(|| dropped_notice(0, RELATED_UNREADABLE, now)));
        round.skipped.sort_unstable();
        for equal in round.skipped.chunk_by(PartialEq::eq) {
            self.dropped.push(undecided_notice(equal.len() as u64, equal[0], now));
        }

        if round.history_faults.is_empty() {
            return;
        }
        if self.wants_notices {
            let reason = format!("{}{}", Notice::INCOMPLETE_HISTORY, round.history_faults.join("; "));
            self.notices.push(Notice::Away { what: "history".to_owned(), reason, member: None });
            self.notices.push(Notice::Back { what: "history".to_owned(), member: None });
        } else {
            self.dropped.push(dropped_notice(0, HISTORY_UNREADABLE, now));
        }
    }

    /// The first frame says whether a resume is whole, and a later one may retract that.
    fn report_resume(&mut self, round: &Round, new_gaps: &[Gap]) {
        let is_whole = new_gaps.is_empty() && !round.is_incomplete && round.history_faults.is_empty();
        match self.resume {
            Resume::Over => return,
            Resume::CatchingUp if is_whole => {}
            Resume::CatchingUp | Resume::Begun => self.resumed = Some(is_whole),
        }
        self.resume = if round.has_more || !round.delays.is_empty() { Resume::CatchingUp } else { Resume::Over };
    }

    fn report_delays(&mut self, round: &Round) {
        let is_delayed = !round.delays.is_empty();
        if std::mem::replace(&mut self.is_delayed, is_delayed) == is_delayed || !self.wants_notices {
            return;
        }

        let what = Notice::RELATED.to_owned();
        self.notices.push(if is_delayed {
            Notice::Away { what, reason: round.delays.join("; "), member: None }
        } else {
            Notice::Back { what, member: None }
        });
    }

    /// Encodes the next portion, if there is one, with all that is to be reported.
    fn next_frame(&mut self) -> Bytes {
        let mut encoder = FrameEncoder::new(self.encoding.clone());
        if let Some(Portion { lines, progress }) = self.portions.pop_front() {
            for (line, text) in &lines {
                encoder.push(line.timestamp, text, &line.labels);
            }
            self.sent = progress;
        }
        self.finish_round();

        let token = self.codec.as_ref().map(|codec| codec.encode(&self.querier, &self.sent)).transpose();
        let lacked_token = std::mem::replace(&mut self.lacks_token, token.is_err());
        let metrics = self.querier.metrics();
        if !lacked_token && let Err(error) = &token {
            metrics.missing_tokens.inc();
            self.notices.push(Notice::NoToken { reason: error.to_string() });
        }

        let count = encoder.lines() as u64;
        let token = token.ok().flatten();
        let extras = Extras { notices: &self.notices, resumed: self.resumed.take(), resume: token.as_deref() };
        let frame = encoder.finish(&self.dropped, &extras);
        self.notices.clear();
        self.dropped.clear();

        self.account.lines_matched(count);
        self.account.lines_delivered(count);
        metrics.delivered_lines.inc_by(count);
        metrics.delivered_bytes.inc_by(frame.len() as u64);
        frame
    }

    /// Returns the token for the frames so far.
    pub(super) fn token(&self) -> Option<Arc<str>> {
        self.codec.as_ref()?.encode(&self.querier, &self.sent).ok().map(Arc::from)
    }

    pub(super) fn lag(&self) -> TailLag {
        TailLag(Arc::clone(&self.account))
    }

    pub(super) fn take_progress(&self) -> crate::Progress {
        let now = self.querier.clock().now();
        let behind = self.lag().at(now);
        crate::Progress { ledger: self.account.ledger(), behind, now, resumed: None, token: self.token() }
    }
}

impl Drop for RelatedTail {
    fn drop(&mut self) {
        self.querier.metrics().tails.dec();
    }
}
