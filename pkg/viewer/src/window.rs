//! The loaded lines: one stretch of a range that the server keeps.
//!
//! Invariants:
//! * Lines are sorted by place, and none is missing between the first and the last.
//! * A line that both a page and the tail deliver is there once.

use std::collections::{HashMap, VecDeque};

use super::line::{Line, Place};

const MAX_BYTES: usize = 128 << 20;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Side {
    Older,
    Newer,
}

pub(super) struct Window {
    pub(super) lines: VecDeque<Line>,
    /// The range has lines before the first one, or may have.
    pub(super) has_older: bool,
    pub(super) has_newer: bool,
    max_lines: usize,
    bytes: usize,
    orders: i64,
    /// No page has had a later line.
    paged_until: i64,
}

impl Window {
    /// Nothing is known yet of either side.
    pub(super) fn new(max_lines: usize) -> Self {
        Self {
            lines: VecDeque::new(),
            has_older: true,
            has_newer: true,
            max_lines,
            bytes: 0,
            orders: 0,
            paged_until: i64::MIN,
        }
    }

    pub(super) fn reset(&mut self) {
        *self = Self { orders: self.orders, ..Self::new(self.max_lines) };
    }

    pub(super) fn has_more(&self, side: Side) -> bool {
        if side == Side::Older { self.has_older } else { self.has_newer }
    }

    /// The index of the line at a place, or else of the next one, or else of the last.
    pub(super) fn index_of(&self, place: Place) -> Option<usize> {
        Some(self.lines.partition_point(|line| line.place() < place).min(self.lines.len().checked_sub(1)?))
    }

    pub(super) fn at_time(&self, time: i64) -> std::ops::Range<usize> {
        self.lines.partition_point(|line| line.time < time)..self.lines.partition_point(|line| line.time <= time)
    }

    pub(super) fn edge(&self, side: Side) -> Option<&Line> {
        if side == Side::Older { self.lines.front() } else { self.lines.back() }
    }

    /// Adds a page in order of time. It may overlap the window.
    pub(super) fn add_page(&mut self, mut page: Vec<Line>, side: Side) {
        let Some((first, last)) = page.first().zip(page.last()).map(|(first, last)| (first.time, last.time)) else {
            return;
        };
        let mut known = HashMap::<u64, u32>::new();
        self.lines
            .range(self.at_time(first).start..self.at_time(last).end)
            .for_each(|line| *known.entry(line.identity).or_default() += 1);
        page.retain(|line| {
            known.get_mut(&line.identity).filter(|count| **count > 0).map(|count| *count -= 1).is_none()
        });
        self.paged_until = self.paged_until.max(last);
        self.insert(page, side);
    }

    /// Adds lines of the tail. Returns those that lie beyond an open side.
    pub(super) fn add_tailed(&mut self, mut lines: Vec<Line>) -> Vec<Line> {
        let bound =
            |side, none| if self.has_more(side) { self.edge(side).map_or(none, |line| line.time) } else { !none };
        let inside = bound(Side::Older, i64::MAX)..=bound(Side::Newer, i64::MIN);
        // At an open newer edge, lines of the edge's time may lie beyond lines that are not loaded.
        let is_outside = |line: &Line| !inside.contains(&line.time) || (self.has_newer && line.time == *inside.end());
        let outside = lines.extract_if(.., |line| is_outside(line)).collect();
        lines.retain_mut(|line| {
            line.is_tailed = true;
            let same_time = if line.time <= self.paged_until { self.at_time(line.time) } else { 0..0 };
            let paged =
                self.lines.range_mut(same_time).find(|known| !known.is_tailed && known.identity == line.identity);
            paged.map(|known| known.is_tailed = true).is_none()
        });
        lines.sort_by_key(|line| line.time);
        self.insert(lines, Side::Newer);
        outside
    }

    /// `side` says on which side of the loaded lines of their time the new ones stand.
    fn insert(&mut self, mut new: Vec<Line>, side: Side) {
        let first_order = if side == Side::Older { -self.orders - new.len() as i64 } else { self.orders };
        self.orders += new.len() as i64;
        for (line, order) in new.iter_mut().zip(first_order..) {
            (line.order, self.bytes) = (order, self.bytes + line.bytes());
        }
        let Some((first, last)) = new.first().zip(new.last()).map(|(first, last)| (first.place(), last.place())) else {
            return;
        };
        let start = self.lines.partition_point(|line| line.place() < first);
        let end = self.lines.partition_point(|line| line.place() < last);
        new.extend(self.lines.drain(start..end));
        new.sort_by_key(Line::place);
        // Rotating moves only the shorter side.
        let after = self.lines.len() - start;
        self.lines.rotate_right(after);
        self.lines.extend(new);
        self.lines.rotate_left(after);
    }

    /// Forgets the lines that are furthest from `eye`, or without one the oldest.
    pub(super) fn trim(&mut self, eye: Option<Place>) {
        let is_over = |window: &Self| {
            window.lines.len() > window.max_lines || (window.bytes > MAX_BYTES && window.lines.len() > 2)
        };
        let mut before = eye.and_then(|eye| self.index_of(eye)).unwrap_or(usize::MAX);
        while is_over(self) {
            let line = if before > self.lines.len() / 2 {
                (self.has_older, before) = (true, before - 1);
                self.lines.pop_front()
            } else {
                self.has_newer = true;
                self.lines.pop_back()
            };
            self.bytes -= line.map_or(0, |line| line.bytes());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn lines(numbers: impl IntoIterator<Item = i64>) -> Vec<Line> {
        numbers.into_iter().map(|number| Line::of(number / 3, &number.to_string())).collect()
    }

    fn numbers(window: &Window) -> Vec<i64> {
        window.lines.iter().map(|line| line.text.parse().unwrap()).collect()
    }

    #[test]
    fn pages_and_tail_join_without_gap_or_repeat() {
        let mut window = Window::new(100);
        let early = window.add_tailed(lines(10..14));
        window.add_page(lines(4..12), Side::Older);
        window.has_newer = false;
        assert!(window.add_tailed(early).is_empty());
        window.add_page(lines(0..6), Side::Older);
        window.add_page(lines(12..17), Side::Newer);
        assert!(window.add_tailed(lines(14..20)).is_empty());
        assert_eq!(numbers(&window), Vec::from_iter(0..20));
        window.add_tailed(lines([19, 7]));
        assert_eq!(window.lines.len(), 21, "a second 19 is new; the paged 7 had not been tailed");
    }

    #[test]
    fn lines_far_from_the_eye_go_first() {
        let mut window = Window::new(10);
        window.add_page(lines(0..30), Side::Newer);
        (window.has_older, window.has_newer) = (false, false);
        window.trim(Some(window.lines[2].place()));
        assert_eq!((numbers(&window), window.has_older, window.has_newer), (Vec::from_iter(0..10), false, true));
        assert_eq!(window.add_tailed(lines(30..33)).len(), 3);
    }
}
