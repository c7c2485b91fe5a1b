//! The lines that had arrived before those that a tail or a mark judges next.
//!
//! Invariant: a position may be too early, never too late. A line within its own history would
//! hide itself, whereas one that the history lacks only lets its kind pass once more.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::ops::Bound::{Excluded, Unbounded};
use std::sync::Arc;

use tailwater_logql::LogQuery;
use tailwater_model::{LogId, Seq, Timestamp};
use tailwater_wire::log::{Moment, Partial};

use crate::Querier;
use crate::context::Line;
use crate::cursor::{CLOCK_MARGIN, StartTime};
use crate::resume::ResumePoint;
use crate::tail::delivered::{PortableCheckpoint, SourceKey};
use crate::tail::feed::FeedTenant;

/// The lines up to a position in each log.
#[derive(Clone, Debug)]
pub(crate) struct Past {
    /// The last batch of each source.
    pub(crate) positions: HashMap<SourceKey, Seq>,
    /// The other sources count with the lines that they had accepted before this time.
    pub(crate) origin: Timestamp,
}

impl Past {
    /// Returns the whole batches that a tail has passed.
    pub(crate) fn of_tail(point: &ResumePoint, origin: Timestamp) -> Self {
        let mut past = Self { positions: HashMap::new(), origin };
        match point {
            ResumePoint::Checkpoints(checkpoints) => past.add(checkpoints),
            ResumePoint::History(history) => past.add(std::slice::from_ref(&history.checkpoint)),
            ResumePoint::CatchUp { checkpoints, target, unfinished, .. } => {
                past.add(std::slice::from_ref(target));
                for (source, read_through) in unfinished {
                    past.positions.remove(source);
                    past.positions.extend(read_through.map(|position| (source.clone(), position)));
                }
                past.add(checkpoints);
            }
        }
        past
    }

    /// Moves on to just before some lines, which are all the candidates up to a `later` past. The
    /// batches between may have backfill.
    pub(crate) fn advance(&mut self, later: &Self, lines: &[Line]) {
        // A line does not name its log, so that of another may stop a position too early.
        let batches: BTreeSet<Seq> = lines.iter().map(|(line, _)| line.seq).collect();
        for (source, position) in &mut self.positions {
            let end = later.positions.get(source).copied().unwrap_or(*position);
            let before_next =
                batches.range((Excluded(*position), Unbounded)).next().map_or(end, |next| next.previous());
            *position = before_next.min(end).max(*position);
        }
    }

    fn add(&mut self, checkpoints: &[PortableCheckpoint]) {
        for checkpoint in checkpoints {
            for (id, source) in checkpoint.sources() {
                let position = self.positions.entry(source.clone()).or_default();
                *position = checkpoint.emitted_through(id).max(*position);
            }
        }
    }

    /// Returns a position in each log that may have lines of a tenant since the origin.
    pub(crate) async fn resolve(
        &self,
        querier: &Querier,
        tenant: &FeedTenant,
        query: &Arc<LogQuery>,
    ) -> Partial<Vec<(LogId, Seq)>> {
        let name = tenant.view.tenant();
        let own = self.positions.iter().filter(|(source, _)| source.tenant == *name);
        let mut found: BTreeMap<LogId, Result<Seq, String>> =
            own.map(|(source, position)| (source.log, Ok(*position))).collect();

        let log_set = querier.log_set();
        let selection = querier.tiers().select(query, tenant);
        let since = self.origin.saturating_sub(CLOCK_MARGIN);
        let age = querier.clock().now().since(since);

        let mut listed = [&log_set.logs_since(name, since)[..], &log_set.logs_of(name).readers[..]].concat();
        listed.sort_by_key(|reader| reader.log_id());
        listed.dedup_by_key(|reader| reader.log_id());
        listed.retain(|reader| !found.contains_key(&reader.log_id()));
        for reader in listed {
            let log = reader.log_id();
            let source = selection.clone().in_log(log, Some(reader));
            let start = Box::pin(source.find_start_or_earlier(StartTime::new(self.origin, age))).await;
            found.insert(log, start.map(|start| start.after).map_err(|wait| wait.reason.to_string()));
        }

        // The searches above may have taken long.
        let mut ended = log_set.ended_within(querier.clock().now().since(since), name, since);
        ended.retain(|ended| ended.may_have_tenant && !found.contains_key(&ended.log));
        let ends: Vec<_> = ended.iter().map(|ended| (ended.log, ended.head.unwrap_or(Seq::MAX))).collect();
        if !ends.is_empty() {
            match Box::pin(selection.search_blocks(&ends, Moment::at(since))).await {
                Ok(starts) => {
                    let with_lines = ends.iter().zip(starts).filter(|(_, start)| start.may_have_lines);
                    found.extend(with_lines.map(|((log, _), start)| (*log, Ok(start.after))));
                }
                Err(reason) => found.extend(ends.iter().map(|(log, _)| (*log, Err(reason.clone())))),
            }
        }

        let mut resolved = Partial::complete(Vec::new());
        for (log, position) in found {
            if let Err(reason) = &position {
                resolved.warnings.push(format!("the earlier lines of WAL {log} are unknown: {reason}"));
            }
            resolved.value.push((log, position.unwrap_or(Seq::BEGINNING)));
        }
        resolved
    }
}
