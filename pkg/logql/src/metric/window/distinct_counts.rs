//! Distinct counts of many windows. A value cannot leave a sketch, so each window unites a few
//! nodes of a tree over the panes.

use std::sync::atomic::{AtomicBool, Ordering};

use super::overlap;
use crate::metric::column::{Cell, Cells};
use crate::metric::distinct::Distinct;
use crate::metric::{Grid, Series};

/// Number of children of a node. A wide tree has few levels, each of which takes memory.
const FAN_OUT: usize = 16;

/// Sets the count of every window that has a sample, until `stop` is set.
pub(super) fn slide(cells: Cells<Distinct>, grid: &Grid, stop: &AtomicBool, out: &mut Series) {
    let panes = cells.range();
    let levels = build_levels(cells.cells.into_items().collect(), grid.window(0).count());
    for step in (0..grid.steps().count).take_while(|_| !stop.load(Ordering::Relaxed)) {
        let window = overlap(&grid.window(step), &panes);
        if window.is_empty() {
            continue;
        }
        let all = unite_range(&levels, (window.start - panes.start) as usize, (window.end - panes.start) as usize);
        if !all.is_empty() {
            out.set(step, all.count());
        }
    }
}

/// Returns the panes, and above them the levels whose nodes fit into a window.
fn build_levels(panes: Vec<Distinct>, window_len: usize) -> Vec<Vec<Distinct>> {
    let height = window_len.min(panes.len()).max(1).ilog(FAN_OUT) as usize;
    let mut levels = vec![panes];
    for below in 0..height {
        levels.push(levels[below].chunks(FAN_OUT).map(unite).collect());
    }
    levels
}

/// Unites the panes from `start` until before `end`.
fn unite_range(levels: &[Vec<Distinct>], mut start: usize, mut end: usize) -> Distinct {
    let mut nodes = Vec::new();
    for (height, level) in levels.iter().enumerate() {
        let parents = start.div_ceil(FAN_OUT)..end / FAN_OUT;
        if parents.is_empty() || height + 1 == levels.len() {
            nodes.extend(&level[start..end]);
            break;
        }
        nodes.extend(&level[start..parents.start * FAN_OUT]);
        nodes.extend(&level[parents.end * FAN_OUT..end]);
        start = parents.start;
        end = parents.end;
    }
    // The largest come first, because a sketch takes further values faster than a list does.
    unite(nodes.into_iter().rev())
}

fn unite<'a>(sets: impl IntoIterator<Item = &'a Distinct>) -> Distinct {
    let mut all = Distinct::default();
    for set in sets {
        all.unite(set);
    }
    all
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_range_of_the_tree_has_exactly_its_panes() {
        let panes: Vec<_> = (0..600).map(|pane| Distinct::of_hashes(vec![pane])).collect();
        for len in [1, 15, 16, 17, 255, 256, 530] {
            let levels = build_levels(panes.clone(), len);
            for start in 0..=70 {
                let wanted = Distinct::of_hashes((start as u64..(start + len) as u64).collect());
                assert_eq!(unite_range(&levels, start, start + len), wanted);
            }
        }
    }
}
