//! Patterns of the lines in a time range.

use tailwater_logql::level;
use tailwater_logql::metric::Steps;
use tailwater_logql::patterns::{Pattern, PatternMiner};
use tailwater_model::Timestamp;
use tailwater_wire::log::{LogError, Partial, PatternsRequest};

use super::predicates::StreamDetail;
use super::streams::{MatchedRun, for_each_run};
use super::{Cancel, EntrySource};

/// Number of lines between checks for cancellation.
const LINES_PER_CANCEL_CHECK: u32 = 1024;

/// Implements [`LogReader::patterns`](tailwater_wire::log::LogReader::patterns).
///
/// # Errors
/// [`LogError::Unavailable`]: the log or the object store is unavailable.
pub fn patterns(
    source: &dyn EntrySource,
    request: &PatternsRequest,
    cancel: &Cancel,
) -> Result<Partial<Vec<Pattern>>, LogError> {
    let series = &request.series;
    let (start, end, step) = (series.start.nanos(), series.end.nanos(), request.step.max(1));
    let mut miner = PatternMiner::default();
    let mut lines = 0;
    let options = (StreamDetail::Lines, source.deletions()?, request.detect_level);
    let range = (series.start, series.end);
    let warnings = for_each_run(source, (&series.view, &series.matchers), range, options, cancel, |run| {
        let MatchedRun::Run(batch, run) = run else { return };
        for entry in batch.entries(run) {
            if !(start..=end).contains(&entry.timestamp) {
                continue;
            }
            lines += 1;
            if lines % LINES_PER_CANCEL_CHECK == 0 && cancel.is_set() {
                return;
            }
            let (line, metadata) = (batch.line(entry), batch.metadata(entry));
            let level = if request.detect_level {
                level::detect(&run.stream.labels, &metadata, line)
            } else {
                metadata.iter().find(|(name, _)| *name == level::LABEL).map_or("", |(_, value)| *value)
            };
            miner.add(level, Steps::floor(Timestamp(entry.timestamp), series.start, step).nanos(), line);
        }
    })?;
    if cancel.is_set() {
        return Ok(Partial::default());
    }
    let mut patterns = miner.finish();
    patterns.truncate(request.limit);
    Ok(Partial { value: patterns, warnings })
}
