//! Bytes per stream and step in a time range. Results are exact: where page tables do not suffice,
//! entries are read.

use std::collections::BTreeMap;

use hashbrown::HashMap;
use tailwater_logql::metric::Steps;
use tailwater_model::{Labels, Timestamp};
use tailwater_wire::log::{LogError, Partial, StreamVolume, VolumeRequest};

use super::predicates::StreamDetail;
use super::streams::{MatchedRun, for_each_run};
use super::{Cancel, EntrySource};

/// Returns the end of the step that contains `time`. The range has inclusive ends.
pub(super) fn end_of_step(time: i64, (start, end): (i64, i64), step: Option<i64>) -> i64 {
    match step {
        // The last step includes the end of the range, even if that is a multiple of the step.
        Some(step) if time < end => {
            Steps::floor(Timestamp(time), Timestamp(start), step).nanos().saturating_add(step.max(1)).min(end)
        }
        _ => end,
    }
}

/// Implements [`LogReader::volume`](tailwater_wire::log::LogReader::volume).
///
/// # Errors
/// [`LogError::Unavailable`]: the log or the object store is unavailable.
pub fn volume(
    source: &dyn EntrySource,
    request: &VolumeRequest,
    cancel: &Cancel,
) -> Result<Partial<Vec<StreamVolume>>, LogError> {
    let series = &request.series;
    let (start, end) = (series.start.nanos(), series.end.nanos());
    let mut streams: HashMap<Labels, BTreeMap<i64, u64>> = HashMap::new();
    let options = (StreamDetail::Volume(request.step), source.deletions()?, source.detects_levels());
    let warnings = for_each_run(
        source,
        (&series.view, &series.matchers),
        (series.start, series.end),
        options,
        cancel,
        |matched| {
            // Consecutive entries are usually in one step, so their bytes are added up first.
            let mut current: Option<(i64, u64)> = None;
            let stream = matched.stream();
            let mut add = |step: i64, bytes: u64| {
                let steps = streams.entry(stream.labels.clone()).or_default();
                *steps.entry(step).or_default() += bytes;
            };
            let mut count = |timestamp: i64, bytes: u64| {
                if !(start..=end).contains(&timestamp) {
                    return;
                }
                let step = end_of_step(timestamp, (start, end), request.step);
                match &mut current {
                    Some((of, sum)) if *of == step => *sum += bytes,
                    _ => {
                        if let Some((of, sum)) = current.replace((step, bytes)) {
                            add(of, sum);
                        }
                    }
                }
            };
            match &matched {
                MatchedRun::Run(batch, run) => {
                    batch.entries(run).iter().for_each(|e| count(e.timestamp, batch.bytes(e)))
                }
                MatchedRun::Sizes(sizes) => match sizes.entries {
                    None => count(sizes.time, sizes.bytes + sizes.metadata_bytes),
                    Some(columns) => {
                        columns.times.iter().zip(&columns.lengths).for_each(|(time, len)| count(*time, (*len).into()));
                    }
                },
            }
            if let Some((of, sum)) = current {
                add(of, sum);
            }
        },
    )?;
    let volume = |(labels, steps): (Labels, BTreeMap<i64, u64>)| StreamVolume {
        labels,
        bytes: steps.into_iter().map(|(step, bytes)| (Timestamp(step), bytes)).collect(),
    };
    Ok(Partial { value: BTreeMap::from_iter(streams).into_iter().map(volume).collect(), warnings })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn steps_end_at_multiples_or_range_end() {
        for (time, end) in [(-11, -10), (-10, 0), (0, 10), (9, 10), (10, 20), (29, 30), (30, 31), (31, 31)] {
            assert_eq!(end_of_step(time, (0, 31), Some(10)), end, "{time}");
        }
        assert_eq!(end_of_step(30, (0, 30), Some(10)), 30, "no step of its own for the end");
        assert_eq!(end_of_step(5, (0, 31), None), 31);
        assert_eq!(end_of_step(i64::MAX - 1, (0, i64::MAX), Some(i64::MAX)), i64::MAX);
        assert!(end_of_step(i64::MIN, (i64::MIN, 0), Some(3)) <= i64::MIN + 3);
        let day = 86_400_000_000_000;
        assert_eq!(end_of_step(day, (5, 3 * day), Some(day)), day + 5, "days are counted from the start");
    }
}
