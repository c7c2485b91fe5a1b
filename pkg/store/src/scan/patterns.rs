//! Patterns of the lines in a time range.

use parking_lot::Mutex;
use tailwater_logql::metric::Steps;
use tailwater_logql::patterns::{Groups, Pattern, PatternMiner};
use tailwater_meaning::level;
use tailwater_model::Timestamp;
use tailwater_wire::log::{LogError, Partial, PatternsRequest};

use super::predicates::StreamDetail;
use super::streams::{MatchedRun, RunScan};
use super::{Cancel, EntrySource, run_workers};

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
    let options = (StreamDetail::Lines, source.deletions()?, request.detect_level);
    let scan = RunScan::new(source, (&series.view, &series.matchers), (series.start, series.end), options, cancel)?;

    let miner = Mutex::new(PatternMiner::default());
    run_workers(scan.lines, || group_lines(&scan, request, &miner, cancel));
    let warnings = scan.finish()?;
    if cancel.is_set() {
        return Ok(Partial::default());
    }

    let mut patterns = miner.into_inner().finish();
    patterns.truncate(request.limit);
    Ok(Partial { value: patterns, warnings })
}

/// Groups the lines that one worker gets, and passes them to the miner.
fn group_lines(scan: &RunScan, request: &PatternsRequest, miner: &Mutex<PatternMiner>, cancel: &Cancel) {
    let series = &request.series;
    let times = series.start.nanos()..=series.end.nanos();
    let mut groups = Groups::default();
    let mut lines = 0_u32;

    scan.work(|run| {
        let MatchedRun::Run(batch, run) = run else { return };
        for entry in batch.entries(run).iter().filter(|entry| times.contains(&entry.timestamp)) {
            lines = lines.wrapping_add(1);
            if lines.is_multiple_of(LINES_PER_CANCEL_CHECK) && cancel.is_set() {
                return;
            }

            let line = batch.line(entry);
            let metadata = batch.metadata(entry);
            let level = if request.detect_level {
                level::detect(&run.stream.labels, &metadata, line)
            } else {
                metadata.iter().find(|(name, _)| *name == level::LABEL).map_or("", |(_, value)| *value)
            };
            let step = Steps::floor(Timestamp(entry.timestamp), series.start, request.step.max(1));
            groups.add(level, step.nanos(), line);
            if groups.is_full() {
                miner.lock().add_groups(std::mem::take(&mut groups));
            }
        }
    });
    miner.lock().add_groups(groups);
}
