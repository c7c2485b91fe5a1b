//! The state of a text field and of a list to choose from.

use super::commands::Command;
use super::filter::Term;
use super::tty::Key;

const MAX_TYPED_BYTES: usize = 16 << 10;

#[derive(Default)]
pub(super) struct Field {
    pub(super) text: String,
    /// A position in the text.
    pub(super) cursor: usize,
}

impl Field {
    pub(super) fn new(text: String) -> Self {
        Self { cursor: text.len(), text }
    }

    pub(super) fn edit(&mut self, key: &Key) {
        let (before, after) = self.text.split_at(self.cursor);
        let previous = before.char_indices().next_back().map_or(0, |(at, _)| at);
        let next = self.cursor + after.chars().next().map_or(0, char::len_utf8);
        let (range, text) = match key {
            Key::Char(c) => (self.cursor..self.cursor, c.to_string()),
            Key::Paste(text) => {
                (self.cursor..self.cursor, text.trim_end_matches(['\r', '\n']).replace(['\r', '\n'], " "))
            }
            Key::Named("Backspace") => (previous..self.cursor, String::new()),
            Key::Named("Delete") => (self.cursor..next, String::new()),
            Key::Ctrl('u') => (0..self.cursor, String::new()),
            Key::Ctrl('w') => (before.trim_end().rfind(' ').map_or(0, |at| at + 1)..self.cursor, String::new()),
            Key::Named("Left") => (previous..previous, String::new()),
            Key::Named("Right") => (next..next, String::new()),
            Key::Named("Home") | Key::Ctrl('a') => (0..0, String::new()),
            Key::Named("End") | Key::Ctrl('e') => (self.text.len()..self.text.len(), String::new()),
            _ => return,
        };
        if self.text.len() + text.len() <= MAX_TYPED_BYTES {
            self.cursor = range.start + text.len();
            self.text.replace_range(range, &text);
        }
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Purpose {
    Find,
    Time,
    Save,
    /// `name=value`, as in logtap.
    Label,
}

impl Purpose {
    pub(super) fn label(self) -> &'static str {
        match self {
            Self::Find => "/",
            Self::Time => "Go to (14:32, -10m, a date): ",
            Self::Save => "Save as (.txt, .jsonl, .csv, or a folder for a capture): ",
            Self::Label => "Label (name=value): ",
        }
    }
}

pub(super) struct Prompt {
    pub(super) purpose: Purpose,
    pub(super) field: Field,
    /// The text is a proposal, which the first typed character replaces.
    pub(super) is_proposal: bool,
    /// The position in the history, counted from its end.
    pub(super) recalled: usize,
}

#[derive(Clone)]
pub(super) enum Choice {
    Command(Command),
    Filter(Term),
}

pub(super) struct Item {
    /// The first column.
    pub(super) key: String,
    pub(super) text: String,
    pub(super) choice: Choice,
    pub(super) is_collected: bool,
}

impl Item {
    pub(super) fn new(key: impl Into<String>, text: impl Into<String>, choice: Choice) -> Self {
        Self { key: key.into(), text: text.into(), choice, is_collected: false }
    }
}

pub(super) struct Picker {
    pub(super) title: String,
    pub(super) hint: &'static str,
    pub(super) items: Vec<Item>,
    /// Letters narrow the list. Otherwise they are keys.
    pub(super) takes_text: bool,
    pub(super) typed: String,
    /// Among the matching items.
    pub(super) cursor: usize,
}

impl Picker {
    pub(super) fn new(title: impl Into<String>, hint: &'static str, items: Vec<Item>, takes_text: bool) -> Self {
        Self { title: title.into(), hint, items, takes_text, typed: String::new(), cursor: 0 }
    }

    fn indexes(&self) -> impl Iterator<Item = usize> {
        let typed = self.typed.to_lowercase();
        (0..self.items.len()).filter(move |index| {
            let text = format!("{} {}", self.items[*index].key, self.items[*index].text).to_lowercase();
            typed.split(' ').all(|word| text.contains(word))
        })
    }

    pub(super) fn matching(&self) -> impl Iterator<Item = &Item> {
        self.indexes().map(|index| &self.items[index])
    }

    pub(super) fn chosen(&mut self) -> Option<&mut Item> {
        let index = self.indexes().nth(self.cursor)?;
        self.items.get_mut(index)
    }

    pub(super) fn edit(&mut self, key: &Key, page: isize) {
        let rows = match key {
            Key::Char(_) | Key::Paste(_) | Key::Named("Backspace") | Key::Ctrl('u' | 'w') if self.takes_text => {
                let mut field = Field::new(std::mem::take(&mut self.typed));
                field.edit(key);
                self.typed = field.text;
                isize::MIN
            }
            Key::Named("Up") | Key::Char('k') | Key::Ctrl('p') => -1,
            Key::Named("Down") | Key::Char('j') | Key::Ctrl('n') => 1,
            Key::Named("PgUp") | Key::Char('u') => -page,
            Key::Named("PgDn") | Key::Char('d') => page,
            Key::Named("Home") | Key::Char('g') => isize::MIN,
            Key::Named("End") | Key::Char('G') => isize::MAX,
            _ => 0,
        };
        self.cursor = self.cursor.saturating_add_signed(rows).min(self.indexes().count().saturating_sub(1));
    }
}
