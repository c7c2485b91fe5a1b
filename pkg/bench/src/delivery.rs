//! Compares the lines that a tail received with the lines that were pushed: losses, duplicates and
//! order.
//!
//! Lines of a stream are numbered from 0. Invariant: the numbers that have not been received are
//! exactly those in `holes` and all from `next` on.

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use hdrhistogram::Histogram;
use tailwater_model::Timestamp;

use super::line::LineHeader;

/// Bound of the histogram: one hour.
const MAX_MICROS: u64 = 3_600_000_000;
/// Significant digits.
const LATENCY_DIGITS: u8 = 2;

/// Line numbers, sorted and free of overlaps.
pub(crate) type Ranges = Vec<Range<u64>>;

/// Lines received by one tail.
pub(crate) struct DeliveryTracker {
    streams: Vec<StreamTracker>,
    /// Microseconds from the due time of a line until its frame was read.
    pub(crate) latency: Histogram<u64>,
    /// Lines, including duplicates.
    pub(crate) lines: u64,
    /// Frames with lines.
    pub(crate) frames: u64,
    /// Bytes of these frames.
    pub(crate) bytes: u64,
    /// Lines that the server reported as dropped.
    pub(crate) reported_dropped: u64,
    /// Damaged lines, and lines of unknown streams.
    pub(crate) broken: u64,
    /// Longest time without a line while lines were pushed, counted from the first line.
    pub(crate) longest_silence: Duration,
}

/// Lines of one stream received by one tail.
#[derive(Clone, Default)]
struct StreamTracker {
    next: u64,
    /// The exclusive end of each hole, by its start.
    holes: BTreeMap<u64, u64>,
    duplicates: u64,
    reordered: u64,
}

/// Lines pushed to one stream.
#[derive(Clone, Debug, Default)]
pub(crate) struct SentLines {
    /// Number of lines.
    pub(crate) lines: u64,
    /// Lines that the server did not acknowledge, in order.
    pub(crate) refused: Ranges,
}

/// Delivery problems of one tail.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct DeliveryResult {
    /// Acknowledged but never received.
    pub(crate) lost: u64,
    /// Received again.
    pub(crate) duplicates: u64,
    /// Received after a later line of the same stream.
    pub(crate) reordered: u64,
    /// Received although not acknowledged.
    pub(crate) unacknowledged: u64,
}

pub(crate) fn new_latency_histogram() -> Histogram<u64> {
    Histogram::new_with_bounds(1, MAX_MICROS, LATENCY_DIGITS).expect("the bounds are constants that make a histogram")
}

/// Records the microseconds from `start` to `end`, and at least one.
pub(crate) fn record_latency(histogram: &mut Histogram<u64>, start: Timestamp, end: Timestamp) {
    let micros = u64::try_from(end.nanos().saturating_sub(start.nanos())).unwrap_or(0) / 1000;
    histogram.saturating_record(micros.max(1));
}

impl DeliveryTracker {
    pub(crate) fn new(streams: u32) -> Self {
        Self {
            streams: vec![StreamTracker::default(); streams as usize],
            latency: new_latency_histogram(),
            lines: 0,
            frames: 0,
            bytes: 0,
            reported_dropped: 0,
            broken: 0,
            longest_silence: Duration::ZERO,
        }
    }

    /// Records a line received at `now`.
    pub(crate) fn record(&mut self, header: LineHeader, now: Timestamp) {
        let Some(stream) = self.streams.get_mut(header.stream as usize) else {
            self.broken += 1;
            return;
        };

        stream.record(header.number);
        self.lines += 1;
        record_latency(&mut self.latency, header.due_at, now);
    }

    /// Compares the received lines with the pushed ones.
    pub(crate) fn result(&self, sent: &[SentLines]) -> DeliveryResult {
        let mut result = DeliveryResult::default();
        for (stream, sent) in self.streams.iter().zip(sent) {
            let missing = stream.missing(sent.lines);
            let refused_and_missing = overlap(&missing, &sent.refused);

            result.lost += count(&missing) - refused_and_missing;
            result.unacknowledged += count(&sent.refused) - refused_and_missing;
            result.duplicates += stream.duplicates;
            result.reordered += stream.reordered;
        }
        result
    }
}

impl StreamTracker {
    fn record(&mut self, number: u64) {
        if number == self.next {
            self.next += 1;
        } else if number > self.next {
            self.holes.insert(self.next, number);
            self.next = number + 1;
        } else if let Some(hole) = self.hole_with(number) {
            self.reordered += 1;

            self.holes.remove(&hole.start);
            if hole.start < number {
                self.holes.insert(hole.start, number);
            }
            if number + 1 < hole.end {
                self.holes.insert(number + 1, hole.end);
            }
        } else {
            self.duplicates += 1;
        }
    }

    fn hole_with(&self, number: u64) -> Option<Range<u64>> {
        let (&start, &end) = self.holes.range(..=number).next_back()?;
        (number < end).then_some(start..end)
    }

    fn missing(&self, sent: u64) -> Ranges {
        let mut missing: Ranges = self.holes.iter().map(|(&start, &end)| start..end).collect();
        if self.next < sent {
            missing.push(self.next..sent);
        }
        missing
    }
}

fn count(ranges: &[Range<u64>]) -> u64 {
    ranges.iter().map(|range| range.end - range.start).sum()
}

/// Counts the numbers that are in both lists. Each list must be sorted and free of overlaps.
fn overlap(mut left: &[Range<u64>], mut right: &[Range<u64>]) -> u64 {
    let mut sum = 0;
    while let Some(a) = left.first()
        && let Some(b) = right.first()
    {
        let start = a.start.max(b.start);
        let end = a.end.min(b.end);
        sum += end.saturating_sub(start);

        if a.end <= b.end {
            left = &left[1..];
        } else {
            right = &right[1..];
        }
    }
    sum
}

#[cfg(test)]
mod tests {
    use super::*;

    fn result(numbers: &[u64], lines: u64, refused: &[(u64, u64)]) -> DeliveryResult {
        let mut tracker = DeliveryTracker::new(1);
        for number in numbers {
            tracker.record(LineHeader { stream: 0, number: *number, due_at: Timestamp(0) }, Timestamp(1000));
        }

        let refused = refused.iter().map(|&(start, end)| start..end).collect();
        tracker.result(&[SentLines { lines, refused }])
    }

    #[test]
    fn complete_delivery_reports_nothing() {
        assert_eq!(result(&[0, 1, 2, 3], 4, &[]), DeliveryResult::default());
    }

    #[test]
    fn delivery_separates_losses_duplicates_and_order() {
        assert_eq!(result(&[0, 3], 6, &[]), DeliveryResult { lost: 4, ..DeliveryResult::default() });
        assert_eq!(result(&[0, 3, 1, 2], 4, &[]), DeliveryResult { reordered: 2, ..DeliveryResult::default() });
        assert_eq!(result(&[0, 1, 1, 0, 2], 3, &[]), DeliveryResult { duplicates: 2, ..DeliveryResult::default() });
        assert_eq!(
            result(&[5, 2, 2], 6, &[]),
            DeliveryResult { lost: 4, duplicates: 1, reordered: 1, unacknowledged: 0 }
        );
        assert_eq!(result(&[], 3, &[]), DeliveryResult { lost: 3, ..DeliveryResult::default() });
    }

    #[test]
    fn unacknowledged_lines_are_not_lost() {
        assert_eq!(result(&[0, 1, 6], 8, &[(2, 5), (7, 8)]), DeliveryResult { lost: 1, ..DeliveryResult::default() });
        assert_eq!(
            result(&[0, 1, 2, 3], 4, &[(2, 4)]),
            DeliveryResult { unacknowledged: 2, ..DeliveryResult::default() }
        );
    }

    #[test]
    fn delivery_adds_up_in_any_order() {
        let mut random = fastrand::Rng::with_seed(7);
        for _ in 0..200 {
            let mut numbers: Vec<u64> = (0..40).collect();
            random.shuffle(&mut numbers);
            let received = &numbers[..random.usize(..40)];
            let got = result(received, 40, &[]);
            assert_eq!((got.lost, got.duplicates), (40 - received.len() as u64, 0));
        }
    }

    #[test]
    fn latency_starts_at_the_due_time() {
        let mut tracker = DeliveryTracker::new(1);
        tracker.record(LineHeader { stream: 0, number: 0, due_at: Timestamp(1_000_000) }, Timestamp(3_000_000));
        tracker.record(LineHeader { stream: 0, number: 1, due_at: Timestamp(9_000_000) }, Timestamp(3_000_000));
        assert_eq!((tracker.latency.min(), tracker.latency.max() / 100), (1, 20));
        tracker.record(LineHeader { stream: 7, number: 1, due_at: Timestamp(0) }, Timestamp(0));
        assert_eq!(tracker.broken, 1);
    }
}
