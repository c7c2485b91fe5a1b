//! The delete requests of a feed's tenant. Loads apply them, but reads of new lines do not.
//!
//! Invariants:
//! * The requests are checked before every turn, in the cache that queries use.
//! * A request that appears, is processed or ends reloads the windows that it may concern. They are
//!   reloaded once more after [`SETTLE_TIME`], because another member may have answered with older
//!   requests.
//! * A new line that a request names is doubtful. That holds after the processing too, because a
//!   line that equals a deleted one is no repeat.

use std::collections::VecDeque;
use std::time::Duration;

use tailwater_model::{Labels, Timestamp};
use tailwater_wire::log::{ActiveDelete, DELETE_REQUESTS_TTL};
use tokio::time::Instant;

use super::aggregation::Aggregations;
use super::dispatch::Line;
use super::feed::{Context, Done, Tasks};
use super::repeats::Novelty;

/// Time after which all members know of a change of the delete requests.
pub const SETTLE_TIME: Duration = DELETE_REQUESTS_TTL.saturating_add(Duration::from_secs(2));

/// See the module documentation.
pub(super) struct DeleteWatch {
    requests: Vec<ActiveDelete>,
    /// Labels may be redacted, so a selector says nothing about the visible ones.
    is_restricted: bool,
    /// Start of the last check that has ended.
    checked_at: Timestamp,
    is_checking: bool,
    /// Reason why the last check failed.
    error: Option<String>,
    /// Changed requests of the last [`SETTLE_TIME`], with its end.
    unsettled: VecDeque<(Instant, ActiveDelete)>,
}

impl DeleteWatch {
    pub(super) fn new(is_restricted: bool) -> Self {
        Self {
            requests: Vec::new(),
            is_restricted,
            checked_at: Timestamp::MIN,
            is_checking: false,
            error: None,
            unsettled: VecDeque::new(),
        }
    }

    /// Starts a check, unless the requests are known as of `awaited`.
    pub(super) fn check(&mut self, context: &Context, awaited: Timestamp, tasks: &mut Tasks) {
        if self.is_checking || self.is_known_at(awaited) {
            return;
        }
        let started_at = context.now().max(awaited);
        let Some(blocks) = context.querier.log_set().store() else {
            self.checked_at = started_at;
            return;
        };

        self.is_checking = true;
        let requests = blocks.delete_requests(context.view.tenant());
        tasks.spawn(async move { Done::Deletes { started_at, requests: requests.await } });
    }

    pub(super) fn on_checked(
        &mut self,
        started_at: Timestamp,
        requests: Result<Vec<ActiveDelete>, String>,
        aggregations: &mut Aggregations,
    ) {
        self.is_checking = false;
        self.checked_at = started_at;
        self.error = requests.as_ref().err().cloned();
        let Ok(requests) = requests else { return };

        let added = requests.iter().filter(|request| lacks(&self.requests, request));
        let ended = self.requests.iter().filter(|request| lacks(&requests, request));
        for request in added.chain(ended) {
            self.reload(request, aggregations);
            self.unsettled.push_back((Instant::now() + SETTLE_TIME, request.clone()));
        }
        self.requests = requests;
    }

    /// Reloads the windows of changes that all members know by now.
    pub(super) fn settle(&mut self, aggregations: &mut Aggregations) {
        while let Some((_, request)) = self.unsettled.pop_front_if(|(due, _)| *due <= Instant::now()) {
            self.reload(&request, aggregations);
        }
    }

    pub(super) fn is_known_at(&self, time: Timestamp) -> bool {
        self.checked_at >= time
    }

    /// Returns the warning of a turn for which the requests are unknown.
    pub(super) fn warning_at(&self, time: Timestamp) -> Option<String> {
        let reason = if self.is_known_at(time) { self.error.as_deref()? } else { "the store did not respond in time" };
        Some(format!("deleted lines may be counted, because the delete requests cannot be read: {reason}"))
    }

    /// Marks the lines of a stream that a request may hide.
    pub(super) fn doubt_lines(&self, stream: &Labels, lines: &mut [Line<'_>]) {
        for request in &self.requests {
            let is_in_range = |line: &Line<'_>| (request.first..=request.last).contains(&line.matched.timestamp);
            if !lines.iter().any(is_in_range) || !(self.is_restricted || request.query.matchers().matches(stream)) {
                continue;
            }
            for line in lines.iter_mut().filter(|line| is_in_range(line)) {
                line.novelty = Novelty::Doubtful;
                line.may_be_deleted = true;
            }
        }
    }

    fn reload(&self, request: &ActiveDelete, aggregations: &mut Aggregations) {
        for aggregation in aggregations.iter_mut() {
            if aggregation.reaches(request.last)
                && (self.is_restricted || request.query.matchers().may_overlap(aggregation.query().matchers()))
            {
                aggregation.invalidate();
                aggregation.forget_lines();
            }
        }
    }
}

/// Returns true if a list does not have the request in this state.
fn lacks(list: &[ActiveDelete], request: &ActiveDelete) -> bool {
    list.iter().all(|other| other.id != request.id || other.accepted_before != request.accepted_before)
}
