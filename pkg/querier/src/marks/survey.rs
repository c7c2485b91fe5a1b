//! The logs that matter to the marks of some tenants, as this member knows them at one moment.
//!
//! Invariant: a log that a mark does not name has accepted no line of its tenants within
//! [`NAMED_TIME`] before the origin. An estimate of its position is therefore exact, as long as the
//! clocks of members differ by less than [`CLOCK_MARGIN`].

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use tailwater_model::{LogId, Seq, TenantIds, Timestamp};
use tailwater_wire::log::{LogReader, LogState, Partial};
use tokio::time::timeout;

use super::token::{Mark, Place, Position};
use crate::cursor::CLOCK_MARGIN;
use crate::query::read_plan::coverage_doubt;
use crate::tail::unnamed_logs::LISTED_TIME;
use crate::{Error, Querier};

/// Time before its origin for which a mark names all logs of its tenants.
const NAMED_TIME: Duration = CLOCK_MARGIN.saturating_mul(2);

/// Time in which a log must tell its head.
const HEAD_TIMEOUT: Duration = Duration::from_secs(3);

/// Maximum number of flushed logs without a reader that a new mark names, the youngest first. To a
/// member that has just started, all logs without a time in their records have ended lately.
const MAX_FLUSHED_LOGS: usize = 32;

/// The source of a log's lines.
pub(super) enum Holder<'a> {
    Listed(&'a Arc<dyn LogReader>),
    /// Blocks have all batches, up to this one.
    Flushed(Seq),
    /// Blocks have some batches, and the others are lost.
    Abandoned,
    Unknown,
}

/// See the module documentation.
pub(super) struct Survey<'a> {
    querier: &'a Querier,
    /// A time before the logs were listed.
    pub(super) taken_at: Timestamp,
    /// The logs that may have accepted lines of the tenants since the origin, or shortly before.
    pub(super) since_origin: BTreeSet<LogId>,
    /// The logs that a mark of the present must name.
    pub(super) current: BTreeSet<LogId>,
    /// The reason why logs may be missing.
    pub(super) doubt: Option<Error>,
    listed: BTreeMap<LogId, Arc<dyn LogReader>>,
    /// The last batch of each ended log, unless it was given up.
    ended: BTreeMap<LogId, Option<Seq>>,
}

impl<'a> Survey<'a> {
    /// Lists the logs. `origin` is that of the mark after which they will be read.
    pub(super) async fn take(querier: &'a Querier, tenants: &TenantIds, origin: Option<Timestamp>) -> Self {
        let log_set = querier.log_set();
        log_set.renew().await;

        let taken_at = querier.clock().now();
        let mut listed = BTreeMap::new();
        let mut doubt = None;
        let mut logs_since = |time: Timestamp| {
            let since = time.saturating_sub(NAMED_TIME);
            let age = taken_at.since(time).saturating_add(LISTED_TIME);

            let mut logs = BTreeSet::new();
            for tenant in tenants.as_slice() {
                let unflushed = log_set.logs_of(tenant);
                doubt = doubt.take().or_else(|| coverage_doubt(unflushed.coverage, &unflushed.readers));
                for reader in unflushed.readers.iter().chain(log_set.logs_since(tenant, since).iter()) {
                    logs.insert(reader.log_id());
                    listed.insert(reader.log_id(), Arc::clone(reader));
                }

                let ended = log_set.ended_within(age, tenant, since).into_iter();
                logs.extend(ended.filter(|ended| ended.may_have_tenant).map(|ended| ended.log));
            }
            logs
        };
        let current = logs_since(taken_at);
        let mut since_origin = origin.map(logs_since).unwrap_or_default();
        since_origin.extend(&current);

        listed.extend(log_set.logs().borrow().iter().map(|reader| (reader.log_id(), Arc::clone(reader))));
        let ended = tenants.as_slice().first().map(|tenant| log_set.ended_within(Duration::MAX, tenant, taken_at));
        let ended = ended.into_iter().flatten().map(|ended| (ended.log, ended.head)).collect();
        Self { querier, taken_at, since_origin, current, doubt, listed, ended }
    }

    pub(super) fn holder(&self, log: LogId) -> Holder<'_> {
        match (self.listed.get(&log), self.ended.get(&log)) {
            (Some(reader), _) => Holder::Listed(reader),
            (None, Some(Some(head))) => Holder::Flushed(*head),
            (None, Some(None)) => Holder::Abandoned,
            (None, None) if self.querier.log_set().may_gain_logs() => Holder::Unknown,
            (None, None) => Holder::Abandoned,
        }
    }

    /// Returns true if a mark can name all flushed logs since its origin, also those without lines.
    pub(super) fn has_room_for_places(&self) -> bool {
        let flushed = self.since_origin.iter().filter(|log| matches!(self.holder(**log), Holder::Flushed(_)));
        flushed.count() <= MAX_FLUSHED_LOGS
    }

    /// Returns the name of a log in messages.
    pub(super) fn name(&self, log: LogId) -> String {
        match self.listed.get(&log).and_then(|reader| reader.owner()) {
            Some(owner) => format!("the WAL {log} of {owner}"),
            None => format!("the WAL {log}"),
        }
    }

    /// Returns the state of a log, with a warning if its head may be too low.
    pub(super) async fn state(&self, reader: &dyn LogReader) -> Result<Partial<LogState>, String> {
        match timeout(HEAD_TIMEOUT, self.querier.log_set().verified_state(reader)).await {
            Ok(state) => state.map_err(|error| error.to_string()),
            Err(_elapsed) => Err(format!("no response within {} s", HEAD_TIMEOUT.as_secs())),
        }
    }

    /// Returns the mark of the present.
    ///
    /// # Errors
    /// Logs may be missing, or the head of one is not certain.
    pub(super) async fn mark(&self) -> Result<Mark, Error> {
        if let Some(doubt) = &self.doubt {
            return Err(Error::NoMark(doubt.to_string()));
        }

        let (mark, faults) = self.mark_of_answering_logs().await;
        faults.into_iter().next().map_or(Ok(mark), Err)
    }

    /// Returns a mark of the present that does not name the logs whose heads are uncertain, and the
    /// reasons for those. Their positions will be estimated, a little too early.
    pub(super) async fn mark_of_answering_logs(&self) -> (Mark, Vec<Error>) {
        let mut places = BTreeMap::new();
        let mut heads = Vec::new();
        for log in self.current.iter().rev() {
            match self.holder(*log) {
                Holder::Listed(reader) => heads.push(self.certain_head(reader.as_ref())),
                Holder::Flushed(head) if places.len() < MAX_FLUSHED_LOGS => {
                    places.insert(*log, Place::At(Position::after(head)));
                }
                Holder::Flushed(_) | Holder::Abandoned | Holder::Unknown => {}
            }
        }

        // A member that starts later cannot tell how long ago these were given up.
        let abandoned = self.ended.keys().filter(|log| matches!(self.holder(**log), Holder::Abandoned));
        places.extend(abandoned.map(|log| (*log, Place::Abandoned)));

        let mut faults = Vec::new();
        for head in join_all(heads).await {
            match head {
                Ok((log, place)) => drop(places.insert(log, place)),
                Err(fault) => faults.push(fault),
            }
        }
        (Mark { origin: self.taken_at, places, has_losses: false }, faults)
    }

    async fn certain_head(&self, reader: &dyn LogReader) -> Result<(LogId, Place), Error> {
        let log = reader.log_id();
        let refusal = |reason: &str| Error::NoMark(format!("the end of {} is unknown: {reason}", self.name(log)));

        let state = self.state(reader).await.map_err(|reason| refusal(&reason))?;
        match state.warnings.first() {
            Some(warning) => Err(refusal(warning)),
            None => Ok((log, Place::At(Position::after(state.value.head)))),
        }
    }
}
