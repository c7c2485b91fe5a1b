//! The batches whose lines blocks may lack, by the records of the store: the list of losses, the
//! delete requests and the records of removals.
//!
//! Invariants:
//! * Each record is written before its effect, so a reader asks after it has read the blocks.
//! * A record that cannot be read for good is a gap. An unavailable store is an error.

use std::time::Instant;

use futures_util::future::BoxFuture;
use tailwater_model::{Seq, SeqRange, Timestamp};
use tailwater_wire::log::{BlockGap, GapCause, GapsRequest, Moment, WantedBatches};

use super::BlockReader;
use crate::catalog::{Loss, Wanted};
use crate::deletes::Deletion;
use crate::removals::{self, RemovalTimes};
use crate::{Error, ErrorKind};

impl BlockReader {
    /// Returns the gaps in the blocks that were read before this call.
    ///
    /// # Errors
    /// The store is unavailable.
    pub fn gaps<'a>(&'a self, request: GapsRequest<'a>) -> BoxFuture<'a, Result<Vec<BlockGap>, Error>> {
        Box::pin(async move {
            // These come first, because a request hides lines until their removal is recorded.
            let mut gaps = or_unknown(request, Box::pin(self.hidden_batches(request)).await)?;

            let objects = self.catalog().objects();
            let times = match removals::read_times(objects).await {
                Err(error) if error.kind() == ErrorKind::Refused => RemovalTimes::unknown(),
                times => times?,
            };
            let lost = Box::pin(self.lost_batches(request, &times));
            let removed = Box::pin(removals::removed_batches(objects, request, &times));
            let (lost, removed) = tokio::join!(lost, removed);

            gaps.extend(or_unknown(request, lost)?);
            gaps.extend(or_unknown(request, removed)?);
            Ok(gaps)
        })
    }

    /// Returns the batches of the blocks in which a waiting delete request may hide lines.
    async fn hidden_batches(&self, request: GapsRequest<'_>) -> Result<Vec<BlockGap>, Error> {
        let Some(deletes) = self.deletes() else { return Ok(Vec::new()) };
        let deletions = deletes.filter(request.tenant).await?;

        // A processed request has left no lines to hide, and its removals are recorded.
        let waiting = deletions.iter().filter(|deletion| deletion.accepted_before.is_none());
        let concerning: Vec<&Deletion> =
            waiting.filter(|deletion| deletion.query.matchers().may_overlap(request.matchers)).collect();
        let start = concerning.iter().map(|deletion| deletion.start).min();
        let end = concerning.iter().map(|deletion| deletion.end).max();
        let Some(times) = start.zip(end) else { return Ok(Vec::new()) };

        let after = if let [(log, range)] = request.ranges { Some((*log, range.after)) } else { None };
        let found = self.catalog().find_blocks(request.tenant, Wanted { times, after }, None).await?;

        let mut gaps = Vec::new();
        for block in found.blocks.iter().chain(&found.held) {
            let is_named = concerning.iter().any(|deletion| deletion.overlaps(block.min, block.max));
            if is_named && request.wanted.may_include(Timestamp(block.created)) {
                gaps.extend(block.logs.iter().filter_map(|of| request.gap(of.log, of.range(), GapCause::Deleted)));
            }
        }
        Ok(gaps)
    }

    async fn lost_batches(&self, request: GapsRequest<'_>, times: &RemovalTimes) -> Result<Vec<BlockGap>, Error> {
        let losses = self.catalog().losses(Some(Instant::now())).await?;

        let mut gaps = Vec::new();
        for loss in losses.all().iter().filter(|loss| concerns(loss, request, times)) {
            if names_batches(loss) {
                gaps.extend(request.gap(loss.log, SeqRange::inclusive(loss.first, loss.last), GapCause::DataLoss));
            } else {
                gaps.extend(request.all(GapCause::DataLoss));
            }
        }
        Ok(gaps)
    }
}

/// Lost blocks, and the entries of a list that was corrupt, may be of any batch.
fn names_batches(loss: &Loss) -> bool {
    !loss.is_of_blocks() && loss.first > Seq::BEGINNING
}

/// Returns true unless tenant or time rule out that a loss has taken lines which a reader wants.
fn concerns(loss: &Loss, request: GapsRequest<'_>, times: &RemovalTimes) -> bool {
    // A line that was accepted just now may have any timestamp.
    if !loss.lines.may_have(request.tenant, (i64::MIN, i64::MAX)) {
        return false;
    }
    if names_batches(loss) && matches!(request.wanted, WantedBatches::All { .. }) {
        return true;
    }

    // Any member may have dated a loss of blocks. Once it is accepted, a log whose clock is behind
    // must not raise the alarm again.
    let Moment { by_log, by_reader } = request.wanted.earliest();
    let earliest = if names_batches(loss) {
        by_log
    } else if loss.accepted {
        by_reader
    } else {
        by_log.min(by_reader)
    };
    arrived_until(loss, times).is_some_and(|time| Timestamp(time) >= earliest)
}

/// Returns a time after which no line of a loss has arrived, in nanoseconds.
fn arrived_until(loss: &Loss, times: &RemovalTimes) -> Option<i64> {
    // The end of unknown lines is after their discovery. Known timestamps tell no arrival.
    let discovery = if loss.lines.is_unknown() {
        loss.lines.max
    } else if loss.is_of_blocks() && times.all.until > i64::MIN {
        // An audit records lost blocks like a removal.
        times.all.until
    } else {
        i64::MAX
    };
    if !loss.accepted {
        return Some(discovery);
    }

    // An accepted loss stays listed for ever, but has happened before its acceptance. That of a
    // power failure has the time of the restart as its latest timestamp.
    let may_be_power_failure = names_batches(loss) && loss.last < Seq::MAX;
    let latest_line = loss.lines.end().filter(|_| may_be_power_failure || !loss.lines.is_unknown());
    times.losses_accepted_at.max(latest_line)
}

/// No retry would make a corrupt or forbidden record readable.
fn or_unknown(request: GapsRequest<'_>, gaps: Result<Vec<BlockGap>, Error>) -> Result<Vec<BlockGap>, Error> {
    match gaps {
        Err(error) if matches!(error.kind(), ErrorKind::Corrupt | ErrorKind::Refused) => {
            Ok(request.all(GapCause::Unknown))
        }
        gaps => gaps,
    }
}
