//! Backfill: steps evaluated for a single session, because they precede its feed or were evicted.
//!
//! Invariants: lines are read up to the positions at which the step buffer starts; later lines are
//! in its frames or their notices. Frames name unavailable logs. A chunk reads each line at most
//! about twice, whatever the range of the query. The size of a chunk is bounded.

use std::collections::VecDeque;
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use futures_util::future::try_join_all;
use tailwater_logql::metric::Evaluated;
use tailwater_model::{LogId, Seq, SeqRange};
use tailwater_wire::log::{LogError, add_warnings};

use super::aggregates::{PartialSeries, WindowAggregates};
use super::frame::{StepNotices, encode_step};
use super::step_buffer::LogPositions;
use super::{StepPlan, ownerless_logs};
use crate::Error;
use crate::blocking::run_blocking;

/// Number of steps in a chunk, unless the range of the query is longer.
const CHUNK_STEPS: u32 = 256;

/// Size at which a chunk ends early, in bytes.
const MAX_CHUNK_BYTES: usize = 4 << 20;

/// Returns the frames of the first steps of a range, at least one. The first frame has the notices.
pub(super) async fn backfill(
    plan: Arc<StepPlan>,
    steps: Range<u32>,
    as_of: LogPositions,
    notices: StepNotices,
) -> Result<VecDeque<Bytes>, Error> {
    let mut count = (steps.end - steps.start).min(CHUNK_STEPS.max(longest_range_in_steps(&plan)));
    loop {
        let chunk = steps.start..steps.start.saturating_add(count);
        return Ok(match collect(&plan, chunk.clone(), &as_of).await {
            Ok(aggregates) => run_blocking(|| frames(&plan, aggregates, chunk, notices)),
            Err(LogError::TooLarge { .. }) if count > 1 => {
                count /= 2;
                continue;
            }
            // A single step that exceeds the memory limit fails as in a live feed.
            Err(error @ LogError::TooLarge { .. }) => {
                VecDeque::from([step_frame(&plan, steps.start, &Err(error.into()), notices, &[])])
            }
            Err(error) => return Err(error.into()),
        });
    }
}

fn longest_range_in_steps(plan: &StepPlan) -> u32 {
    let ranges = plan.compiled.distinct.iter().map(|leaf| leaf.query.aggregation().range.as_nanos());
    let longest = ranges.max().unwrap_or_default() / u128::from(plan.key.step.unsigned_abs()).max(1);
    u32::try_from(longest).unwrap_or(u32::MAX)
}

/// Aggregates and the reasons for missing lines.
type CollectedSteps = (WindowAggregates, Vec<String>);

async fn collect(plan: &Arc<StepPlan>, steps: Range<u32>, as_of: &LogPositions) -> Result<CollectedSteps, LogError> {
    let (mut aggregates, mut read_warnings) = (WindowAggregates::new(plan), Vec::new());
    let readers = plan.readers.read().clone();
    let listed: Vec<LogId> = plan.log_set.borrow().iter().map(|reader| reader.log_id()).collect();
    let mut boundaries = Vec::new();
    for (reader, as_of) in readers.iter().zip(as_of.iter()) {
        if let (Some(as_of), true) = (*as_of, plan.blocks.is_some() && !listed.contains(&reader.log_id())) {
            // The log has lost its owner. It is read from blocks, up to its last known position.
            boundaries.push((reader.log_id(), as_of));
            continue;
        }
        boundaries.push((reader.log_id(), Seq::BEGINNING));
        let unavailable = |reason: &str| LogError::Unavailable { log: reader.log_id(), reason: reason.to_owned() };
        let Some(as_of) = *as_of else {
            read_warnings.push(unavailable("where it was is not known").to_string());
            continue;
        };
        let memory_limits = aggregates.memory_limits(plan);
        let request = |leaf_tenant: super::LeafTenant<'_>| {
            let memory_limit = memory_limits.get(leaf_tenant.leaf).copied().unwrap_or_default();
            plan.samples(
                reader,
                plan.samples_request(
                    leaf_tenant,
                    SeqRange::new(Seq::BEGINNING, as_of),
                    steps.clone(),
                    None,
                    memory_limit,
                ),
            )
        };
        let answers: Vec<_> = plan.leaf_tenants().map(request).collect();
        let answers = match tokio::time::timeout(plan.timeout, try_join_all(answers)).await {
            Ok(Ok(answers)) => answers,
            Ok(Err(error @ LogError::TooLarge { .. })) => return Err(error),
            Ok(Err(error)) => {
                read_warnings.push(error.to_string());
                continue;
            }
            Err(_elapsed) => {
                read_warnings.push(unavailable("it did not respond in time").to_string());
                continue;
            }
        };
        let mut parts = Vec::new();
        for (leaf_tenant, found) in plan.leaf_tenants().zip(answers) {
            add_warnings(&mut read_warnings, found.warnings);
            parts.push(PartialSeries {
                leaf: leaf_tenant.leaf,
                tenant: leaf_tenant.tenant.clone(),
                series: found.series,
            });
        }
        aggregates.add(plan, parts)?;
    }
    let pending_read =
        ownerless_logs::read_blocks(Arc::clone(plan), boundaries.into(), steps, aggregates.memory_limits(plan));
    match tokio::time::timeout(plan.timeout, pending_read).await {
        Ok(Ok(ownerless_logs::BlockContribution { parts, read_warnings: block_warnings })) => {
            add_warnings(&mut read_warnings, block_warnings);
            aggregates.add(plan, parts)?;
        }
        Ok(Err(error @ LogError::TooLarge { .. })) => return Err(error),
        Ok(Err(error)) => read_warnings.push(ownerless_logs::warning_for(&error)),
        Err(_elapsed) => read_warnings.push(ownerless_logs::missing_warning("they were not read in time")),
    }
    Ok((aggregates, read_warnings))
}

fn frames(
    plan: &StepPlan,
    (mut aggregates, read_warnings): CollectedSteps,
    steps: Range<u32>,
    notices: StepNotices,
) -> VecDeque<Bytes> {
    let (mut frames, mut bytes, mut notices) = (VecDeque::new(), 0, Some(notices));
    for step in steps {
        let value = aggregates.evaluate(plan, step);
        // Any step of the chunk may lack what could not be read.
        let mut warnings = read_warnings.clone();
        warnings.extend(plan.cut_warning(step));
        let frame = step_frame(plan, step, &value, notices.take().unwrap_or_default(), &warnings);
        bytes += frame.len();
        frames.push_back(frame);
        if bytes > MAX_CHUNK_BYTES {
            break;
        }
        aggregates.forget_before(plan, step.saturating_add(1));
    }
    frames
}

fn step_frame(
    plan: &StepPlan,
    step: u32,
    value: &Result<Evaluated, Error>,
    notices: StepNotices,
    read_warnings: &[String],
) -> Bytes {
    plan.metrics.backfilled_steps.inc();
    encode_step(plan.time(step), value, notices, read_warnings)
}
