//! Finds the first error of a rise, in samples of the errors before and after its first step began.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use tailwater_model::Timestamp;

use super::RiseTimes;
use crate::counts::ranked;
use crate::steps::{DAY, MILLISECOND, SECOND, TimeRange};

/// Most errors in each of the two samples.
pub(super) const SAMPLE_LINES: usize = 300;
/// A rise may begin this many steps before its counts stand out.
pub(super) const LEAD_STEPS: u32 = 3;
/// A shape is frequent if one in this many errors has it.
const FREQUENT_SHARE: usize = 10;
/// An error belongs to a rise if fewer stray errors than this are expected so shortly before it.
const MAX_CHANCE: f64 = 0.05;

pub(super) struct ErrorLine {
    pub(super) time: Timestamp,
    pub(super) shape: String,
    pub(super) service: String,
}

/// Returns the first error of a frequent shape, unless a new one precedes it too closely to be
/// chance.
pub(super) fn find_first<'a>(
    before: &'a [ErrorLine],
    during: &'a [ErrorLine],
    times: &RiseTimes,
    step: Duration,
) -> Option<&'a ErrorLine> {
    let is_cut = before.len() >= SAMPLE_LINES;

    // A shape that occurred well before the rise does not tell when that began.
    let old = shapes_until(before, if is_cut { times.begin } else { times.begin.saturating_sub(step * LEAD_STEPS) });
    let mut shapes = ranked(during.iter().map(|line| line.shape.clone()));
    shapes.retain(|(shape, lines)| *lines as usize * FREQUENT_SHARE >= during.len() && !old.contains(shape));

    let lines = (if is_cut { &[] } else { before }).iter().chain(during);
    let of_new_shape = lines.clone().find(|line| shapes.iter().any(|(shape, _)| *shape == line.shape));
    let frequent = of_new_shape.or_else(|| first_of_grown(before, during))?;

    // A cause is often logged once. It counts if it is new, and too close to be chance.
    let window = Duration::try_from_secs_f64(MAX_CHANCE * step.as_secs_f64() / times.usual).unwrap_or(DAY);
    let earliest = times.begin.saturating_sub(step).max(frequent.time.saturating_sub(window));
    let known = shapes_until(before, earliest);
    let mut earlier = lines.take_while(|line| line.time < frequent.time);
    earlier.find(|line| line.time >= earliest && !known.contains(&line.shape)).or(Some(frequent))
}

/// Returns the service of the first error, and those whose errors rose within the precision of its
/// times. `sampled` is the range of both samples.
pub(super) fn origins(
    first: &ErrorLine,
    before: &[ErrorLine],
    during: &[ErrorLine],
    sampled: TimeRange,
) -> Vec<String> {
    let start = if before.len() >= SAMPLE_LINES { before[0].time } else { sampled.start };
    let end = during.get(SAMPLE_LINES - 1).map_or(sampled.end, |last| last.time);

    let mut services = BTreeMap::<&String, Vec<Timestamp>>::new();
    for line in before.iter().chain(during) {
        services.entry(&line.service).or_default().push(line.time);
    }
    let is_coarse = services.get(&first.service).is_some_and(|times| times.iter().all(|time| time.is_whole_second()));
    let precision = if is_coarse { SECOND } else { MILLISECOND };

    services.retain(|service, times| {
        let (earlier, later) = times.split_at(times.partition_point(|time| *time < first.time));
        let has_doubled = later.len() as f64 * first.time.since(start).as_secs_f64()
            >= 2.0 * earlier.len() as f64 * end.since(first.time).as_secs_f64();
        let is_as_early = later.first().is_some_and(|time| time.since(first.time) <= precision);
        **service == first.service || (has_doubled && is_as_early)
    });
    services.into_keys().cloned().collect()
}

fn shapes_until(lines: &[ErrorLine], end: Timestamp) -> BTreeSet<&String> {
    lines.iter().filter(|line| line.time < end).map(|line| &line.shape).collect()
}

/// Returns the first line of the service whose share of the errors has grown most.
fn first_of_grown<'a>(before: &[ErrorLine], during: &'a [ErrorLine]) -> Option<&'a ErrorLine> {
    let growths = during.iter().map(|line| (line, share_of(&line.service, during) - share_of(&line.service, before)));
    // Of equal items, `min_by` returns the first, and `max_by` the last.
    growths.min_by(|(_, a), (_, b)| b.total_cmp(a)).map(|(line, _)| line)
}

fn share_of(service: &str, lines: &[ErrorLine]) -> f64 {
    let own = lines.iter().filter(|line| line.service == service);
    own.count() as f64 / lines.len().max(1) as f64
}

#[cfg(test)]
mod tests {
    use super::*;

    fn error_at(second: i64, service: &str, shape: &str) -> ErrorLine {
        ErrorLine { time: Timestamp(second * 1_000_000_000), shape: shape.to_owned(), service: service.to_owned() }
    }

    #[test]
    fn whole_seconds_do_not_tell_the_first_service() {
        let sampled = TimeRange::new(Timestamp(0), error_at(200, "", "").time);
        let mut during = [error_at(100, "nginx", "502"), error_at(100, "db", "full"), error_at(105, "mail", "late")];
        during[1].time = during[1].time.saturating_add(208 * MILLISECOND);
        assert_eq!(origins(&during[0], &[], &during, sampled), ["db", "nginx"]);

        during[0].time = during[0].time.saturating_add(100 * MILLISECOND);
        assert_eq!(origins(&during[0], &[], &during, sampled), ["nginx"]);
    }

    #[test]
    fn a_rare_error_begins_a_rise_only_if_it_is_no_chance() {
        let during: Vec<_> = (100..130).map(|second| error_at(second, "web", "bad gateway")).collect();

        for (old_shape, usual, first) in
            [("slow query", 0.01, "disk full"), ("slow query", 1.0, "bad gateway"), ("disk full", 0.01, "bad gateway")]
        {
            let before = [error_at(60, "web", old_shape), error_at(95, "web", "disk full")];
            let times = RiseTimes { begin: during[0].time, end: None, usual };
            assert_eq!(find_first(&before, &during, &times, 10 * SECOND).unwrap().shape, first);
        }
    }

    #[test]
    fn rise_of_a_known_shape_begins_in_the_grown_service() {
        let before = [error_at(50, "web", "timeout")];
        let during = [error_at(100, "web", "timeout"), error_at(104, "db", "timeout"), error_at(105, "db", "timeout")];
        let times = RiseTimes { begin: during[0].time, end: None, usual: 1.0 };

        assert_eq!(find_first(&before, &during, &times, 10 * SECOND).unwrap().time, during[1].time);
    }
}
