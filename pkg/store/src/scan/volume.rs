//! Bytes per stream and step in a time range. Results are exact: where page tables do not suffice,
//! entries are read.

use std::collections::BTreeMap;

use hashbrown::HashMap;
use smallvec::SmallVec;
use tailwater_logql::metric::Steps;
use tailwater_model::{Labels, Timestamp};
use tailwater_wire::log::{LogError, Partial, StreamVolume, VolumeRequest};

use super::predicates::StreamDetail;
use super::streams::for_each_run;
use super::{Cancel, EntrySource};
use tailwater_model::spans::Times;

/// The steps of a request, whatever part of its range is scanned.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct VolumeSteps {
    pub(super) range: Times,
    pub(super) step: Option<i64>,
}

impl VolumeSteps {
    /// Returns the end of the step that contains `time`.
    pub(super) fn end_of_step(self, time: i64) -> i64 {
        let (start, end) = self.range;
        match self.step {
            // The last step includes the end of the range, even if that is a multiple of the step.
            Some(step) if time < end => {
                Steps::floor(Timestamp(time), Timestamp(start), step).nanos().saturating_add(step.max(1)).min(end)
            }
            _ => end,
        }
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
    let steps = VolumeSteps { range: (series.start.nanos(), series.end.nanos()), step: request.step };
    let selection = (&series.view, &series.matchers[..]);
    let mut streams: HashMap<Labels, BTreeMap<i64, u64>> = HashMap::new();

    let warnings =
        for_each_run(source, selection, steps.range, StreamDetail::Volume(steps), cancel, |matched, times| {
            // Consecutive entries are usually in one step, so their bytes are added up first.
            let mut sums: SmallVec<(i64, u64), 4> = SmallVec::new();
            matched.for_each_size(times, |timestamp, bytes| {
                let step = steps.end_of_step(timestamp);
                match sums.last_mut() {
                    Some((last, sum)) if *last == step => *sum += bytes,
                    _ => sums.push((step, bytes)),
                }
            });

            for (step, bytes) in sums {
                *streams.entry(matched.stream().labels.clone()).or_default().entry(step).or_default() += bytes;
            }
        })?;

    let volume = |(labels, steps): (Labels, BTreeMap<i64, u64>)| StreamVolume {
        labels,
        bytes: steps.into_iter().map(|(step, bytes)| (Timestamp(step), bytes)).collect(),
    };
    Ok(Partial { value: BTreeMap::from_iter(streams).into_iter().map(volume).collect(), warnings })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn end_of_step(time: i64, range: Times, step: Option<i64>) -> i64 {
        VolumeSteps { range, step }.end_of_step(time)
    }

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
