//! The layout of matches with their context, which is that of grep: `:` before a match, `-` before
//! context, and `--` before lines that do not follow the last ones of their stream.

use std::collections::{HashMap, VecDeque};

use tailwater_client::context::is_context;
use tailwater_client::response::LogEntry;
use tailwater_model::{Category, LabelPair};

/// Maximum number of streams that are remembered.
const MAX_STREAMS: usize = 10_000;

/// Finds the places where a group of matches and context begins.
pub struct ContextGroups {
    /// Number of lines on each side of a match.
    lines: usize,
    /// Number of context lines since the last match, for each stream that had one.
    since_match: HashMap<Vec<LabelPair>, usize>,
    /// The entries of the current batch that begin a group, in printing order.
    firsts: VecDeque<LogEntry>,
    has_printed: bool,
}

impl ContextGroups {
    /// Returns the groups of a query, or `None` if it has no context.
    pub fn of_query(query: &str) -> Option<Self> {
        let lines = tailwater_client::context::lines_of(query);
        (lines > 0).then(|| Self { lines, since_match: HashMap::new(), firsts: VecDeque::new(), has_printed: false })
    }

    /// Takes the entries that are printed next. A match comes with the lines before it.
    pub(crate) fn prepare(&mut self, entries: &[LogEntry]) {
        if self.since_match.len() > MAX_STREAMS {
            self.since_match.clear();
        }

        let mut waiting: HashMap<Vec<LabelPair>, Vec<usize>> = HashMap::new();
        let mut firsts = Vec::new();
        for (at, entry) in entries.iter().enumerate() {
            let stream: Vec<_> = entry.labels.in_category(Category::Stream).cloned().collect();
            if is_context(entry) {
                waiting.entry(stream).or_default().push(at);
                continue;
            }

            // Fewer lines between two matches are all that there are.
            let before = waiting.remove(&stream).unwrap_or_default();
            if self.since_match.insert(stream, 0).is_none_or(|earlier| earlier + before.len() >= 2 * self.lines) {
                firsts.push(before.get(before.len().saturating_sub(self.lines)).copied().unwrap_or(at));
            }
        }

        for (stream, after) in waiting {
            self.since_match.entry(stream).and_modify(|lines| *lines += after.len());
        }
        firsts.sort_unstable();
        self.firsts = firsts.into_iter().map(|at| entries[at].clone()).collect();
    }

    /// Returns the line that precedes an entry, if any.
    pub(crate) fn separator(&mut self, entry: &LogEntry) -> Option<&'static str> {
        let is_same = |first: &mut LogEntry| first.timestamp == entry.timestamp && first.line == entry.line;
        let is_first = self.firsts.pop_front_if(is_same).is_some();
        (std::mem::replace(&mut self.has_printed, true) && is_first).then_some("--")
    }
}

/// Returns the text between the columns of an entry and its line.
pub(crate) fn mark(entry: &LogEntry) -> &'static str {
    if is_context(entry) { "- " } else { ": " }
}
