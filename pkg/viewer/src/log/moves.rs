//! Pausing, moving through the lines, searching, and replaying.

use std::time::Instant;

use regex::{Regex, RegexBuilder};

use super::{Connection, Hold, Log};
use crate::backend::{News, end_of};
use crate::filter::{self, Kind, Pattern, Term, to_logql};
use crate::line::{ERROR, Line, Place, SECOND};
use crate::route::Focus;
use crate::window::Side;

/// Longer stack traces are several entries.
const MAX_ENTRY_LINES: usize = 1000;
/// A replay waits at most this many seconds for the next line.
const MAX_IDLE_SECONDS: f64 = 2.0;

#[derive(Clone)]
pub(crate) struct Search {
    pub(crate) pattern: Pattern,
    pub(crate) regex: Regex,
}

impl Search {
    pub(crate) fn new(pattern: Pattern) -> Result<Self, String> {
        let text = if pattern.kind == Kind::Text { regex::escape(&pattern.value) } else { pattern.value.clone() };
        let regex = RegexBuilder::new(&text).case_insensitive(pattern.any_case).build();
        let regex = regex.map_err(|error| {
            format!(
                "No regular expression: {}",
                error.to_string().lines().last().unwrap_or_default().trim_start_matches("error: ")
            )
        })?;
        Ok(Self { pattern, regex })
    }

    pub(crate) fn matches(&self, line: &Line) -> bool {
        self.regex.is_match(&line.text)
            || (self.pattern.kind == Kind::Anywhere && line.stream().any(|(_, value)| self.regex.is_match(value)))
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Sought {
    Match,
    Error,
}

#[derive(Clone, Copy)]
pub(crate) struct Replay {
    pub(crate) speed: f64,
    pub(crate) is_paused: bool,
    /// The time up to which lines are shown, and when that was so. `None` until there are lines.
    pub(crate) clock: Option<(i64, Instant)>,
}

impl Log {
    /// The line that keys act on: the chosen one, or else the last visible one.
    pub(crate) fn target(&self) -> Option<usize> {
        let place = self.hold.and_then(|hold| hold.cursor).or(self.visible.map(|(_, last)| last));
        Some(self.entry_of(self.window.index_of(place.unwrap_or((i64::MAX, 0)))?).start)
    }

    pub(crate) fn target_line(&self) -> Option<&Line> {
        self.window.lines.get(self.target()?)
    }

    /// The lines of the entry that has this one.
    pub(crate) fn entry_of(&self, index: usize) -> std::ops::Range<usize> {
        let lines = &self.window.lines;
        let continues = |at: &usize| *at > 0 && lines.get(*at).is_some_and(|line| line.continues(&lines[at - 1]));
        let before = (0..=index).rev().take(MAX_ENTRY_LINES).take_while(continues).count();
        index - before..index + 1 + (index + 1..).take(MAX_ENTRY_LINES).take_while(continues).count()
    }

    /// A reference to the target that survives a reload.
    pub(crate) fn focus_on_target(&self) -> Focus {
        let Some((index, line)) = self.target().zip(self.target_line()) else { return Focus::Newest };
        let hash = line.link_hash();
        Focus::Line(
            line.time,
            hash,
            self.window
                .lines
                .range(self.window.at_time(line.time).start..index)
                .filter(|other| other.link_hash() == hash)
                .count(),
        )
    }

    pub(crate) fn pause(&mut self) -> &mut Hold {
        if self.hold.is_none() && self.is_live() {
            self.paused_at = self.visible.map(|(_, (time, _))| time);
        }
        let bottom = self.visible.map_or((i64::MIN, 0), |(_, last)| last);
        // Lines that are loaded and not yet drawn wait too.
        let undrawn = self.window.lines.iter().rev().take_while(|line| line.place() > bottom && line.is_tailed).count();
        self.hold.get_or_insert(Hold {
            bottom,
            cursor: None,
            arrived: self.arrived.saturating_sub(undrawn as u64),
            entry_scroll: 0,
        })
    }

    pub(crate) fn follow(&mut self) {
        (self.opened, self.selected, self.replay, self.reveal, self.seeking) = (None, None, None, None, None);
        if self.window.has_newer || self.focus.is_some() {
            self.load(Focus::Newest);
        } else {
            self.hold = None;
        }
        if matches!(self.connection, Connection::Stopped(_) | Connection::Refused(..)) {
            self.connect();
        }
    }

    pub(crate) fn choose(&mut self, index: usize, is_centred: bool) {
        let Some(place) = self.window.lines.get(index).map(Line::place) else { return };
        let hold = self.pause();
        (hold.cursor, hold.entry_scroll) = (Some(place), 0);
        self.reveal = Some((place, is_centred));
    }

    /// The first step only shows the cursor.
    pub(crate) fn move_cursor(&mut self, entries: isize) {
        let Some(mut index) = self.target() else { return };
        let is_shown = self.hold.is_some_and(|hold| hold.cursor.is_some());
        for _ in usize::from(!is_shown)..entries.unsigned_abs() {
            let next =
                if entries < 0 { self.entry_of(index.saturating_sub(1)).start } else { self.entry_of(index).end };
            index = if next < self.window.lines.len() { next } else { index };
        }
        self.choose(index, false);
    }

    pub(crate) fn go_to(&mut self, focus: Focus) {
        let window = &self.window;
        let is_beyond = |side, time: i64| {
            window.has_more(side)
                && window
                    .edge(side)
                    .is_none_or(|edge| if side == Side::Older { time <= edge.time } else { time >= edge.time })
        };
        let time = focus.place().map_or(i64::MIN, |(time, _)| time);
        if self.focus.is_some() || is_beyond(Side::Older, time) || is_beyond(Side::Newer, time) {
            self.pause();
            self.load(focus);
        } else {
            self.show(focus);
        }
    }

    /// Chooses a line of the window.
    pub(super) fn show(&mut self, focus: Focus) {
        let mut index = self.window.index_of(focus.place().unwrap_or((i64::MIN, 0)));
        if let Focus::Line(time, hash, number) = focus {
            match self.window.at_time(time).filter(|index| self.window.lines[*index].link_hash() == hash).nth(number) {
                None => self.message = Some("This line is no longer stored.".to_owned()),
                found => index = found,
            }
        }
        match index {
            Some(index) => self.choose(index, true),
            None => self.hold = None,
        }
        // Nobody has paused here.
        self.paused_at = self.paused_at.filter(|_| self.visible.is_some());
    }

    /// Goes to the next match or error. Beyond the loaded lines, the server looks for it.
    pub(crate) fn seek(&mut self, sought: Sought, side: Side) {
        let term = match (sought, &self.search) {
            (Sought::Error, _) => Term::minimum_level(ERROR),
            (Sought::Match, Some(search)) => Term::Pattern(search.pattern.clone()),
            (Sought::Match, None) => return self.message = Some("Type / and a text first".to_owned()),
        };
        let is_hit = |index: &usize| {
            let line = &self.window.lines[*index];
            if sought == Sought::Error {
                line.is_error()
            } else {
                self.search.as_ref().is_some_and(|search| search.matches(line))
            }
        };
        let cursor = self.hold.and_then(|hold| hold.cursor).and_then(|cursor| self.window.index_of(cursor));
        let after_view = self.visible.and_then(|(_, last)| self.window.index_of(last)).map_or(0, |last| last + 1);
        // Without a cursor, the newest hit up to the end of the screen comes first.
        let (side, from) =
            cursor.map_or((Side::Older, after_view), |cursor| (side, cursor + usize::from(side == Side::Newer)));
        let later = || (from..self.window.lines.len()).find(is_hit);
        let found = if side == Side::Newer {
            later()
        } else {
            (0..from).rfind(is_hit).or_else(|| cursor.is_none().then(later).flatten())
        };
        if let Some(index) = found {
            return self.choose(index, true);
        }
        let Some(edge) = self.window.edge(side).filter(|_| self.window.has_more(side)).map(|line| line.time) else {
            return self.message = Some(
                if cursor.is_some() { "No further match in this range" } else { "No match in this range" }.to_owned(),
            );
        };
        let query = to_logql(&[Term::pattern(Kind::Logql, &self.query, false), term], &self.schema);
        let (start, end) =
            if side == Side::Older { (self.start, edge) } else { (edge.saturating_add(1), end_of(self.route.to)) };
        self.seeking = Some(self.source.spawn(|source| async move {
            Ok(News::Found(Box::pin(source.page(&query, start, end, 1, side)).await?.lines.pop()))
        }));
    }

    /// The indexes of the selected lines, or else of the target's entry.
    pub(crate) fn selection(&self) -> std::ops::Range<usize> {
        let Some(target) = self.target() else { return 0..0 };
        let other = self.selected.and_then(|place| self.window.index_of(place)).unwrap_or(target);
        self.entry_of(target.min(other)).start..self.entry_of(target.max(other)).end
    }

    pub(crate) fn followed_id(&self) -> Option<&str> {
        self.terms().iter().find_map(|term| term.value_of(filter::Kind::Id))
    }

    pub(super) fn advance_replay(&mut self) {
        let Some(mut replay) = self.replay.filter(|_| self.focus.is_none()) else { return };
        let lines = &self.window.lines;
        let Some((time, at)) = replay.clock.or_else(|| Some((self.target_line()?.time, Instant::now()))) else {
            return self.replay = None;
        };
        let paced = |seconds: f64| (seconds * replay.speed * SECOND as f64) as i64;
        let next = lines.get(self.window.at_time(time).end).map(|line| line.time);
        let time = match next {
            None if !self.window.has_newer => {
                self.message = (!self.is_live()).then(|| "The replay is complete".to_owned());
                return self.follow();
            }
            Some(next) if !replay.is_paused => {
                time.saturating_add(paced(at.elapsed().as_secs_f64())).max(next.saturating_sub(paced(MAX_IDLE_SECONDS)))
            }
            _ => time,
        };
        let time = time.min(lines.back().map_or(time, |last| last.time));
        let bottom: Option<Place> = self.window.at_time(time).end.checked_sub(1).map(|index| lines[index].place());
        if let Some(bottom) = bottom.filter(|_| !replay.is_paused) {
            (self.hold, self.reveal, self.paused_at) =
                (Some(Hold { bottom, cursor: None, arrived: self.arrived, entry_scroll: 0 }), None, None);
        }
        replay.clock = Some((time, Instant::now()));
        self.replay = Some(replay);
    }
}
