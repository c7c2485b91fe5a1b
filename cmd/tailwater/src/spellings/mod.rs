//! The spellings that people bring from other commands and tools
//! (docs/terminal.md#command-and-flag-aliases).
//! They are rewritten into those of the called command before it is parsed. The rules look at the
//! flags that a command has, so a new command gets them too.
//!
//! Invariants:
//! * A flag with a value that the command takes keeps its meaning.
//! * Nothing after `--` or after an unknown flag is changed.

mod rules;
#[cfg(test)]
mod tests;

use std::collections::VecDeque;
use std::ffi::OsString;

use clap::{Arg, Command};
use tailwater_explore::selection::join_words;

use self::rules::Meaning;

/// The commands whose query may be a filter.
const FILTERING_COMMANDS: [&str; 8] = ["view", "tail", "query", "compare", "expect", "labels", "series", "fields"];

/// Rewrites the words that follow the name of a program.
pub(crate) fn respell(program: &Command, words: impl IntoIterator<Item = OsString>) -> Vec<OsString> {
    let mut line = Line {
        called: Called { command: program, inherited: Vec::new() },
        unread: words.into_iter().collect(),
        written: Vec::new(),
        operands: Vec::new(),
        filters: Vec::new(),
    };
    while line.read_word().is_some() {}
    line.join_query();

    line.written.extend(line.unread);
    line.written
}

/// A command, with the global flags of those above it.
struct Called<'a> {
    command: &'a Command,
    inherited: Vec<&'a Arg>,
}

impl<'a> Called<'a> {
    /// Finds a flag by a spelling with its dashes.
    fn flag(&self, name: &str) -> Option<&'a Arg> {
        let mut flags = self.command.get_arguments().chain(self.inherited.iter().copied());
        flags.find(|flag| match name.strip_prefix("--") {
            Some(long) => flag.get_long() == Some(long) || flag.get_all_aliases().unwrap_or_default().contains(&long),
            None => flag.get_short().is_some_and(|letter| name.ends_with(letter)),
        })
    }

    fn takes_filter(&self) -> bool {
        FILTERING_COMMANDS.contains(&self.command.get_name())
    }
}

/// A command line while it is rewritten.
struct Line<'a> {
    called: Called<'a>,
    unread: VecDeque<OsString>,
    written: Vec<OsString>,
    /// The places in `written` of the words that belong to no flag.
    operands: Vec<usize>,
    /// The terms that flags add to the query.
    filters: Vec<String>,
}

impl Line<'_> {
    /// Returns `None` once the rest must stay as it is.
    fn read_word(&mut self) -> Option<()> {
        let word = self.unread.front().filter(|word| *word != "--")?.to_str()?.to_owned();
        if word.starts_with('-') && word != "-" {
            return self.read_flag(&word);
        }

        let command = self.called.command;
        if let Some(below) = command.find_subcommand(&word) {
            self.called.inherited.extend(command.get_arguments().filter(|flag| flag.is_global_set()));
            self.called.command = below;
        } else {
            self.operands.push(self.written.len());
        }
        self.written.extend(self.unread.pop_front());
        Some(())
    }

    fn read_flag(&mut self, word: &str) -> Option<()> {
        let is_long = word.starts_with("--");
        let name_end = if is_long { word.find('=') } else { word.char_indices().nth(2).map(|(at, _)| at) };
        let (name, attached) = word.split_at(name_end.unwrap_or(word.len()));
        let own = self.called.flag(name);
        let takes_value = match own {
            Some(flag) => flag.get_action().takes_values() && !flag.is_require_equals_set(),
            None => !rules::is_switch(name),
        };

        // `-qo json` is `-q -o json`.
        if own.is_some() && !is_long && !takes_value && attached.starts_with(char::is_alphabetic) {
            self.written.push(name.into());
            *self.unread.front_mut()? = format!("-{attached}").into();
            return Some(());
        }

        let takes_next = takes_value && attached.is_empty();
        let value =
            if takes_next { self.unread.get(1)?.to_str()? } else { attached.strip_prefix('=').unwrap_or(attached) };
        let meaning = rules::meaning_of(&self.called, name, value);
        if meaning.is_none() && own.is_none() {
            return None;
        }

        let words = self.unread.drain(..=usize::from(takes_next));
        match meaning {
            None => self.written.extend(words),
            Some(Meaning::Flag(flag)) => self.written.push(flag.into()),
            Some(Meaning::Filter(terms)) => self.filters.push(terms),
            Some(Meaning::Default) => {}
        }
        Some(())
    }

    /// Makes one query of several words, and of the terms of flags.
    fn join_query(&mut self) {
        let command = self.called.command;
        let Some(position) = command.get_positionals().position(|operand| operand.get_id() == "query") else { return };
        let places = self.operands.get(position..).unwrap_or_default();
        let mut words: Vec<_> = places.iter().map(|at| self.written[*at].to_string_lossy().into_owned()).collect();
        if words.len() < 2 && self.filters.is_empty() {
            return;
        }

        // A bare word may be a program without its `--`, or all that the shell has left of
        // `level>=error`. It must not become a filter, with which `expect --none` passes.
        let runs_program = command.get_positionals().any(Arg::is_last_set);
        let may_be_mistake = runs_program && words.iter().skip(1).any(|word| !word.contains(['=', '<', '>']));
        if may_be_mistake || words.first().is_some_and(|word| crate::view::is_link(word)) {
            self.written.extend(self.filters.drain(..).map(OsString::from));
            return;
        }

        for at in places.iter().rev() {
            self.written.remove(*at);
        }
        words.append(&mut self.filters);
        self.written.push(join_words(&words).into());
    }
}
