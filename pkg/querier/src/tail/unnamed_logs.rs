//! The start of a resumed tail in logs that its token does not name.
//!
//! A log that has ended or restarted cannot tell where it stood when the tail began. Blocks have
//! the acceptance times of their lines, from which that position follows.
//!
//! Invariant: the token that a session starts with names every ended log that has lines of the
//! tail. While the store is unavailable, such logs wait in the backlog, or the session waits.

use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use tailwater_model::{Seq, TenantId};
use tailwater_wire::log::Moment;
use tokio::time::{Instant, timeout_at};

use crate::EndedLog;
use crate::cursor::{CLOCK_MARGIN, Gap, Start};
use crate::resume::{ResumePoint, ResumeToken};
use crate::tail::catch_up::Unread;
use crate::tail::delivered::SourceKey;
use crate::tail::log_access::LogAccess;

/// Time after its end for which a log may still be listed, and so be among the sources of a feed.
pub(crate) const LISTED_TIME: Duration = Duration::from_secs(120);

/// A token, with the ended logs that it does not name yet.
pub(crate) struct Completion {
    pub(crate) token: ResumeToken,
    unnamed: BTreeMap<TenantId, Vec<EndedLog>>,
    /// Batches before the starts that may have had lines of the tail.
    pub(crate) gaps: Vec<Gap>,
    /// The reason why the last search has left some logs.
    pub(crate) store_failure: Option<Arc<str>>,
}

/// Returns the ended logs that may have lines of a tail and that its token does not name.
fn unnamed_ended_logs(logs: &LogAccess, token: &ResumeToken) -> BTreeMap<TenantId, Vec<EndedLog>> {
    let age = logs.clock.now().since(token.origin).saturating_add(LISTED_TIME);
    let mut read_anyway: HashSet<_> = logs.logs_since(token.origin).into_keys().collect();
    read_anyway.extend(logs.feed.logs().iter().map(|reader| reader.log_id()));

    let mut unnamed = BTreeMap::new();
    for tenant in logs.feed.key().tenants.iter().map(|tenant| tenant.view.tenant()) {
        let mut ended = logs.log_set().ended_within(age, tenant, token.origin);
        ended.retain(|it| it.may_have_tenant || read_anyway.contains(&it.log));
        ended.retain(|it| !token.resume_point.has_start_of(&SourceKey { log: it.log, tenant: tenant.clone() }));
        if !ended.is_empty() {
            unnamed.insert(tenant.clone(), ended);
        }
    }
    unnamed
}

impl Completion {
    pub(crate) fn new(logs: &LogAccess, token: ResumeToken) -> Self {
        Self { unnamed: unnamed_ended_logs(logs, &token), token, gaps: Vec::new(), store_failure: None }
    }

    pub(crate) fn is_complete(&self) -> bool {
        self.unnamed.is_empty()
    }

    /// Adds to the token where its tail begins in these logs, as far as the store answers in time.
    pub(crate) async fn search(mut self, logs: LogAccess, limit: Duration) -> Self {
        let since = Moment::at(self.token.origin.saturating_sub(CLOCK_MARGIN));
        let deadline = Instant::now() + limit;
        self.store_failure = None;

        for (tenant, ended) in std::mem::take(&mut self.unnamed) {
            let Some(selection) = logs.selection(&tenant) else { continue };
            let ends: Vec<_> = ended.iter().map(|ended| (ended.log, ended.head.unwrap_or(Seq::MAX))).collect();
            let search = timeout_at(deadline, selection.search_blocks(&ends, since)).await;

            match search.unwrap_or_else(|_elapsed| Err("the object store has not responded in time".to_owned())) {
                Ok(starts) => self.name_logs(&logs, &tenant, &ended, starts),
                Err(reason) => {
                    self.store_failure = Some(reason.into());
                    self.unnamed.insert(tenant, ended);
                }
            }
        }
        self
    }

    fn name_logs(&mut self, logs: &LogAccess, tenant: &TenantId, ended: &[EndedLog], starts: Vec<Start>) {
        for (ended, start) in ended.iter().zip(starts) {
            // A listed log is read even if it has no lines. Each resume would find the gaps of an
            // unnamed log again.
            let source_key = SourceKey { log: ended.log, tenant: tenant.clone() };
            let is_listed = ended.head.is_some() && logs.source(&source_key).is_some();
            if start.may_have_lines || is_listed || !start.gaps.is_empty() {
                self.token.resume_point.set_start(source_key, start.after);
            }
            self.gaps.extend(start.gaps);
        }
    }

    /// Moves the token behind the flushed logs that are left, and returns their lines. The others
    /// were given up, which the session reports.
    pub(crate) fn defer_rest(&mut self) -> Vec<Unread> {
        let mut deferred = Vec::new();
        for (tenant, ended) in std::mem::take(&mut self.unnamed) {
            for EndedLog { log, head, .. } in ended {
                let Some(head) = head else { continue };
                let source_key = SourceKey { log, tenant: tenant.clone() };
                self.token.resume_point.set_start(source_key.clone(), head);
                deferred.push(Unread::whole(source_key, self.token.origin, None, head));
            }
        }
        deferred
    }
}

impl ResumePoint {
    /// Returns true if it is known where the tail begins in a source.
    fn has_start_of(&self, source_key: &SourceKey) -> bool {
        match self {
            Self::Checkpoints(checkpoints) => checkpoints.iter().any(|it| it.source_id(source_key).is_some()),
            Self::History(history) => history.checkpoint.source_id(source_key).is_some(),
            Self::CatchUp { checkpoints, target, unfinished, .. } => {
                let is_awaited = unfinished.iter().any(|(key, after)| key == source_key && after.is_none());
                !is_awaited && checkpoints.iter().chain([target]).any(|it| it.source_id(source_key).is_some())
            }
        }
    }

    /// Records that the lines of a source up to a batch do not belong to the tail.
    fn set_start(&mut self, source_key: SourceKey, start: Seq) {
        let checkpoint = match self {
            Self::Checkpoints(checkpoints) => checkpoints.last_mut(),
            Self::History(history) => Some(&mut history.checkpoint),
            Self::CatchUp { target, unfinished, .. } => {
                if let Some((_, after)) = unfinished.iter_mut().find(|(key, _)| *key == source_key) {
                    *after = Some(start);
                    return;
                }
                Some(target)
            }
        };
        if let Some(checkpoint) = checkpoint {
            checkpoint.add(source_key, start);
        }
    }
}
