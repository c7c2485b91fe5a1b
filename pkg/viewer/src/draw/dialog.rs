//! Lists that cover the screen, and the field at the bottom.

use super::row::{BOLD, DIM, PLAIN, REVERSE, Row};
use crate::dialog::{Field, Picker};

pub(super) fn picker(picker: &Picker, width: usize, height: usize) -> Vec<Row> {
    let items = Vec::from_iter(picker.matching());
    let room = height.saturating_sub(1).max(1);
    let first = (picker.cursor + 1).saturating_sub(room);
    let place = if items.len() > room { format!("{} of {}", picker.cursor + 1, items.len()) } else { String::new() };
    let title =
        Row::of(&picker.title, BOLD).with("  ", PLAIN).with(&picker.typed, PLAIN).beside(Row::of(&place, DIM), width);
    let cells = picker.items.iter().map(|item| Row::of(&item.key, PLAIN).width()).max().unwrap_or(0).min(width / 3);
    let rows = items.iter().enumerate().skip(first).take(room).map(|(row, item)| {
        let marks =
            format!("{}{} ", if row == picker.cursor { '>' } else { ' ' }, if item.is_collected { '+' } else { ' ' });
        let text = Row::of(&item.text, if row == picker.cursor { REVERSE } else { PLAIN });
        Row::of(&marks, BOLD).then(Row::of(&item.key, BOLD).fitted(cells)).with("  ", PLAIN).then(text)
    });
    (height > 1).then_some(title).into_iter().chain(rows).collect()
}

/// The end of a long text stays visible.
pub(super) fn field(label: &str, field: &Field, width: usize) -> Row {
    let (before, after) = field.text.split_at(field.cursor);
    let (under, after) = after.split_at(after.chars().next().map_or(0, char::len_utf8));
    let row = Row::of(label, BOLD).with(before, PLAIN).with(if under.is_empty() { " " } else { under }, REVERSE);
    let excess = (row.width() + 1).saturating_sub(width);
    row.scrolled(excess).with(after, PLAIN)
}
