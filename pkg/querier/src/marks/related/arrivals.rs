//! [`Querier::arrivals`] for a query with `in` or `not in`.

use tailwater_memory::Purpose;
use tokio::time::{Instant, timeout_at};

use super::{Consumer, Portion, Progress, ProgressCodec, RelatedReader};
use crate::marks::LOSS_WARNING;
use crate::marks::log_read::MAX_SCAN_TIME;
use crate::marks::token::Mark;
use crate::{Arrivals, ArrivalsRequest, Error, Querier};

const SKIPPED_WARNING: &str = "the answer is partial: not in has skipped lines after the mark, because their windows \
     reach into expired, lost or rejected lines, or beyond max_query_lookback; only a new mark gives complete results";

pub(in crate::marks) async fn arrivals(
    querier: &Querier,
    request: ArrivalsRequest<'_>,
    deadline: Instant,
) -> Result<Arrivals, Error> {
    let ArrivalsRequest { views, expr, after, limit, .. } = request;
    let consumer = Consumer::Arrivals { limit: limit.max(1) };
    let codec = ProgressCodec::new(&views, &expr, consumer);
    let is_negated = expr.related().is_some_and(|related| related.is_negated);
    let start = match codec.decode(querier, after)? {
        Some(progress) => progress,
        None => Progress::after(Mark::decode(after, views.tenants(), querier.secret())?, is_negated),
    };

    let mut has_losses = start.outer.has_losses;
    let mut has_skipped = start.has_skipped;
    let memory = querier.tail_memory(views.tenants(), Purpose::Request).read();
    let mut reader = RelatedReader::new(querier, &views, &expr, consumer, start, memory)?;
    let _admitted = querier.admit_arrivals(&reader.tenant_ids())?;

    let mut passing_until = Instant::now() + MAX_SCAN_TIME;
    let mut round = loop {
        let is_last = Instant::now() >= deadline || *querier.closing().borrow();
        let round = reader.read(querier).await?;
        has_losses |= !round.gaps.is_empty() || round.is_incomplete;
        has_skipped |= !round.skipped.is_empty();

        let is_passing = round.has_more && Instant::now() < passing_until;
        if !round.portions.is_empty() || round.backfill.is_some() || (!is_passing && (is_last || round.has_more)) {
            break round;
        }
        if !round.has_more {
            let _elapsed = timeout_at(deadline, reader.wait(querier)).await;
            passing_until = Instant::now() + MAX_SCAN_TIME;
        }
    };

    // Only after the last portion has the reader passed nothing that the caller lacks.
    let has_more = round.has_more || round.portions.len() > 1;
    let mut portions = round.portions.drain(..);
    let (lines, mut progress) = match (portions.next(), portions.next()) {
        (Some(Portion { lines, progress }), Some(_)) => (lines, progress),
        (first, _) => (first.map(|portion| portion.lines).unwrap_or_default(), reader.progress().clone()),
    };
    progress.outer.has_losses = has_losses;
    progress.has_skipped = has_skipped;

    let mut warnings = round.delays;
    warnings.extend(has_losses.then(|| LOSS_WARNING.to_owned()));
    warnings.extend(has_skipped.then(|| SKIPPED_WARNING.to_owned()));
    querier.metrics().incomplete_arrivals.inc_by((!warnings.is_empty()).into());

    let undecided_for = round.undecided_since.map(|since| querier.clock().now().since(since));
    let mark = codec.encode(querier, &progress)?;
    Ok(Arrivals { lines, mark, has_more, backfill: round.backfill, undecided_for, warnings })
}
