//! Normal form of series between operators.
//!
//! Invariants of operator results in a range query ([`normalize`]):
//! * Series are sorted by labels, so that no result depends on the order in which series were
//!   found.
//! * Of series with equal labels, the first has a value at every step at which a later one has.
//!   There are only as many of them as values at one step, so `a or a or a` is no larger than `a`.
//!
//! In an instant query, `sort` determines the order, and series remain as an operator returned
//! them.

use std::cmp::Ordering;

use tailwater_model::Labels;

use crate::metric::{Series, Steps};

pub(super) fn is_instant(steps: Steps) -> bool {
    steps.step == 0
}

pub(super) fn no_labels() -> Labels {
    Labels::from_pairs(Vec::new())
}

/// Returns the labels to keep, including empty ones.
pub(super) fn restricted(labels: &Labels, keep: impl Fn(&str, &str) -> bool) -> Labels {
    Labels::from_sorted(labels.iter().filter(|(name, value)| keep(name, value)))
}

/// Series that is created with its first value.
#[derive(Default)]
pub(super) struct LazySeries(Option<Series>);

impl LazySeries {
    pub(super) fn set(&mut self, labels: &Labels, steps: Steps, step: u32, value: f64) {
        self.0.get_or_insert_with(|| Series::empty(labels.clone(), steps.count)).set(step, value);
    }

    pub(super) fn into_series(self) -> Option<Series> {
        self.0
    }
}

/// Maps the values of series and removes series without values.
pub(super) fn map(series: Vec<Series>, steps: Steps, value: impl Fn(u32, f64) -> Option<f64>) -> Vec<Series> {
    let mapped = |series: Series| {
        let mut row = LazySeries::default();
        for (step, old) in series.iter() {
            if let Some(new) = value(step, old) {
                row.set(&series.labels, steps, step, new);
            }
        }
        row.into_series()
    };
    series.into_iter().filter_map(mapped).collect()
}

/// Sorts series by their labels. Equal ones keep their order.
///
/// A comparison of labels follows a pointer on each side. Most pairs are therefore decided by a
/// copy of the first bytes in which the labels can differ.
pub(super) fn sorted_by_labels(series: Vec<Series>) -> Vec<Series> {
    if series.is_sorted_by(|a, b| a.labels <= b.labels) {
        return series;
    }
    let reference = series[0].labels.clone();
    let mut shared = reference.len();
    for other in &series {
        shared = reference.iter().zip(other.labels.iter()).take(shared).take_while(|(a, b)| a == b).count();
        if shared == 0 {
            break;
        }
    }

    let name = reference.iter().nth(shared).map_or("", |(name, _)| name);
    let mut keyed: Vec<_> = series.into_iter().map(|one| (sort_prefix(&one.labels, shared, name), one)).collect();
    keyed.sort_by(|(a_prefix, a), (b_prefix, b)| a_prefix.cmp(b_prefix).then_with(|| a.labels.cmp(&b.labels)));
    keyed.into_iter().map(|(_, one)| one).collect()
}

/// Returns a number that never decreases with the order of labels whose first `shared` pairs are
/// equal. It distinguishes the values of the next label if that is called `name`.
fn sort_prefix(labels: &Labels, shared: usize, name: &str) -> u128 {
    let Some((own_name, value)) = labels.iter().nth(shared) else { return 0 };
    match own_name.cmp(name) {
        Ordering::Less => 0,
        Ordering::Greater => u128::MAX,
        Ordering::Equal => {
            let mut prefix = [0; 16];
            let len = value.len().min(prefix.len());
            prefix[..len].copy_from_slice(&value.as_bytes()[..len]);
            u128::from_be_bytes(prefix)
        }
    }
}

/// Converts series to the normal form of range queries.
pub(super) fn normalize(series: Vec<Series>, steps: Steps) -> Vec<Series> {
    if is_instant(steps) {
        return series;
    }
    if series.is_sorted_by(|a, b| a.labels < b.labels) {
        return series;
    }
    let series = sorted_by_labels(series);
    let mut out: Vec<Series> = Vec::with_capacity(series.len());
    // First series in `out` with the labels of the last one, and the number of their values per
    // step.
    let (mut first, mut value_counts) = (0, Vec::new());
    for next in series {
        if out.last().is_none_or(|last| last.labels != next.labels) {
            (first, value_counts) = (out.len(), Vec::new());
            out.push(next);
            continue;
        }
        if let ([same], true) = (&out[first..], value_counts.is_empty()) {
            value_counts = vec![0_usize; steps.count as usize];
            same.iter().for_each(|(step, _)| add_one(&mut value_counts, step));
        }
        for (step, value) in next.iter() {
            let at = first + value_counts.get(step as usize).copied().unwrap_or(0);
            if at == out.len() {
                out.push(Series::empty(next.labels.clone(), steps.count));
            }
            out[at].set(step, value);
            add_one(&mut value_counts, step);
        }
    }
    out
}

fn add_one(value_counts: &mut [usize], step: u32) {
    if let Some(value_counts) = value_counts.get_mut(step as usize) {
        *value_counts += 1;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tailwater_model::Timestamp;

    proptest::proptest! {
        #[test]
        fn series_sort_like_their_labels(
            all in proptest::collection::vec(proptest::collection::vec(("[a-c]", "(x{15})?[\\x00ab]{0,2}"), 0..3), 0..20),
            is_first_shared in proptest::bool::ANY,
        ) {
            let mut want = Vec::new();
            for mut pairs in all {
                pairs.extend(is_first_shared.then(|| ("a".to_owned(), "shared".to_owned())));
                want.push(Labels::from_pairs_keeping_empty(pairs.into_iter().map(|(n, v)| (n.into(), v.into())).collect()));
            }

            let sorted = sorted_by_labels(want.iter().map(|labels| Series::empty(labels.clone(), 1)).collect());

            want.sort();
            proptest::prop_assert!(sorted.iter().map(|series| &series.labels).eq(&want));
        }
    }

    #[test]
    fn equal_series_are_merged_in_order() {
        let steps = Steps { start: Timestamp(0), step: 1, count: 4 };
        let series = |name: &str, values: &[(u32, f64)]| {
            let mut series = Series::empty(Labels::from_pairs(vec![("n".into(), name.into())]), 4);
            values.iter().for_each(|(step, value)| series.set(*step, *value));
            series
        };
        let rows = normalize(
            vec![
                series("b", &[(1, 1.0)]),
                series("a", &[(3, 9.0)]),
                series("b", &[(0, 2.0), (1, 3.0)]),
                series("b", &[(1, 4.0), (2, 5.0)]),
            ],
            steps,
        );
        let seen: Vec<(String, Vec<(u32, f64)>)> =
            rows.iter().map(|row| (row.labels.to_string(), row.iter().collect())).collect();
        let b = r#"{n="b"}"#.to_owned();
        assert_eq!(
            seen,
            [
                (r#"{n="a"}"#.to_owned(), vec![(3, 9.0)]),
                (b.clone(), vec![(0, 2.0), (1, 1.0), (2, 5.0)]),
                (b.clone(), vec![(1, 3.0)]),
                (b, vec![(1, 4.0)]),
            ]
        );
    }
}
