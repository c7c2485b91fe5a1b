//! The search for a text or an error, in the loaded lines and then on the server.

use regex::{Regex, RegexBuilder};
use tailwater_explore::steps::{NANOSECOND, TimeRange};
use tailwater_filter::language::{Kind, Pattern, Term, to_logql};
use tailwater_filter::ranks::ERROR;

use super::{Alignment, Log};
use crate::backend::Event;
use crate::line::Line;
use crate::window::Side;

#[derive(Clone)]
pub(crate) struct Search {
    pub(crate) pattern: Pattern,
    pub(crate) regex: Regex,
}

impl Search {
    /// Compiles a pattern. The error is a sentence for the status line.
    pub(crate) fn new(pattern: Pattern) -> Result<Self, String> {
        let text = if pattern.kind == Kind::Text { regex::escape(&pattern.value) } else { pattern.value.clone() };

        match RegexBuilder::new(&text).case_insensitive(pattern.ignores_case).build() {
            Ok(regex) => Ok(Self { pattern, regex }),
            Err(error) => {
                let report = error.to_string();
                let cause = report.lines().last().unwrap_or_default().trim_start_matches("error: ");
                Err(format!("Invalid regular expression: {cause}"))
            }
        }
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

impl Log {
    /// Goes to the next match or error. Beyond the loaded lines, the server looks for it.
    pub(crate) fn seek(&mut self, sought: Sought, side: Side) {
        let term = match (sought, &self.search) {
            (Sought::Error, _) => Term::minimum_level(ERROR),
            (Sought::Match, Some(search)) => Term::Pattern(search.pattern.clone()),
            (Sought::Match, None) => {
                self.message = Some("Search with / first".to_owned());
                return;
            }
        };

        let cursor = self.viewport.cursor().and_then(|cursor| self.window.index_of(cursor));
        let side = if cursor.is_some() { side } else { Side::Older };
        if let Some(index) = self.find_loaded(sought, cursor, side) {
            self.choose(index, Alignment::Centre);
            return;
        }

        let range = match (self.window.edge(side), side) {
            (Some(edge), Side::Older) if self.window.has_older => TimeRange { end: edge, ..self.range() },
            (Some(edge), Side::Newer) if self.window.has_newer => {
                TimeRange { start: edge.saturating_add(NANOSECOND), ..self.range() }
            }
            _ => {
                let text = if cursor.is_some() { "No further match in this range" } else { "No match in this range" };
                self.message = Some(text.to_owned());
                return;
            }
        };

        let query = to_logql(&[Term::pattern(Kind::Logql, &self.query), term], &self.schema);
        self.seeking = Some(self.backend.spawn(|backend| async move {
            let mut page = Box::pin(backend.page(&query, range, 1, side)).await?;
            Ok(Event::Found(page.lines.pop()))
        }));
    }

    fn find_loaded(&self, sought: Sought, cursor: Option<usize>, side: Side) -> Option<usize> {
        let lines = &self.window.lines;
        let is_hit = |index: &usize| match sought {
            Sought::Error => lines[*index].is_error(),
            Sought::Match => self.search.as_ref().is_some_and(|search| search.matches(&lines[*index])),
        };

        match (cursor, side) {
            (Some(cursor), Side::Newer) => (cursor + 1..lines.len()).find(is_hit),
            (Some(cursor), Side::Older) => (0..cursor).rfind(is_hit),
            // The newest hit up to the end of the screen comes first.
            (None, _) => {
                let last_visible = self.viewport.last_visible().and_then(|last| self.window.index_of(last));
                let after_screen = last_visible.map_or(0, |last| last + 1);
                (0..after_screen).rfind(is_hit).or_else(|| (after_screen..lines.len()).find(is_hit))
            }
        }
    }
}
