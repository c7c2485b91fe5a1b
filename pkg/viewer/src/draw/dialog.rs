//! Lists that cover the screen, and the field at the bottom.

use super::row::{BOLD, DIM, PLAIN, REVERSE, Row};
use crate::dialog::{Field, Picker};

pub(super) fn picker(picker: &Picker, width: usize, height: usize) -> Vec<Row> {
    let items: Vec<_> = picker.matching().collect();
    let room = height.saturating_sub(1).max(1);

    let mut rows = Vec::new();
    if height > 1 {
        let position =
            if items.len() > room { format!("{} of {}", picker.cursor + 1, items.len()) } else { String::new() };
        let title = Row::of(&picker.title, BOLD).with("  ", PLAIN).with(&picker.typed, PLAIN);
        rows.push(title.beside(Row::of(&position, DIM), width));
    }

    let widest_key = picker.items.iter().map(|item| Row::of(&item.key, PLAIN).width()).max().unwrap_or(0);
    let key_cells = widest_key.min(width / 3);
    let first = (picker.cursor + 1).saturating_sub(room);
    for (index, item) in items.iter().enumerate().skip(first).take(room) {
        let is_chosen = index == picker.cursor;
        let key = Row::of(&item.key, BOLD).fitted(key_cells);
        let text = Row::of(&item.text, if is_chosen { REVERSE } else { PLAIN });
        rows.push(marks(is_chosen, item.is_collected).then(key).with("  ", PLAIN).then(text));
    }
    rows
}

/// Returns the three cells before an item of a list.
pub(super) fn marks(is_chosen: bool, is_collected: bool) -> Row {
    let cursor = if is_chosen { '>' } else { ' ' };
    let plus = if is_collected { '+' } else { ' ' };
    Row::of(&format!("{cursor}{plus} "), BOLD)
}

/// Draws a field, and scrolls a long text so that the cursor stays visible.
pub(super) fn field(label: &str, field: &Field, width: usize) -> Row {
    let (before, rest) = field.text.split_at(field.cursor);
    let (under, after) = rest.split_at(rest.chars().next().map_or(0, char::len_utf8));
    let cursor = if under.is_empty() { " " } else { under };

    let row = Row::of(label, BOLD).with(before, PLAIN).with(cursor, REVERSE);
    let excess = (row.width() + 1).saturating_sub(width);
    row.scrolled(excess).with(after, PLAIN)
}
