//! Text as cells of a terminal, and rows of them.
//!
//! Invariant: a cell is never a control character, so text cannot steer the terminal.

use std::fmt::Write as _;

use anstyle::{AnsiColor, Color, Effects, Style};
use regex::Regex;
use tailwater_terminal::escape;
use unicode_width::UnicodeWidthChar as _;

use crate::line::Place;

pub(super) const PLAIN: Style = Style::new();
pub(super) const BOLD: Style = Style::new().bold();
pub(super) const DIM: Style = Style::new().dimmed();
pub(super) const REVERSE: Style = Style::new().invert();
const TAB_CELLS: usize = 4;
const BARS: [char; 8] = ['▁', '▂', '▃', '▄', '▅', '▆', '▇', '█'];
const ASCII_BARS: [char; 8] = ['.', '.', ':', '-', '=', '+', '*', '#'];
const COLOURS: [AnsiColor; 6] =
    [AnsiColor::Red, AnsiColor::Green, AnsiColor::Yellow, AnsiColor::Blue, AnsiColor::Magenta, AnsiColor::Cyan];

pub(super) const fn coloured(colour: AnsiColor) -> Style {
    Style::new().fg_color(Some(Color::Ansi(colour)))
}

/// The capabilities of a terminal.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Charset {
    pub(crate) has_colours: bool,
    pub(crate) is_ascii: bool,
}

impl Charset {
    pub(crate) fn detect(no_color: bool) -> Self {
        let locale = ["LC_ALL", "LC_CTYPE", "LANG"]
            .into_iter()
            .find_map(|name| std::env::var(name).ok().filter(|value| !value.is_empty()));
        let is_ascii = locale.is_some_and(|locale| !locale.to_lowercase().replace('-', "").contains("utf8"));
        Self { has_colours: !no_color && std::env::var_os("NO_COLOR").is_none_or(|value| value.is_empty()), is_ascii }
    }
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Cell {
    sign: char,
    style: Style,
    width: u8,
}

/// Styled text without line breaks.
#[derive(Clone, Debug, Default)]
pub(crate) struct Row {
    cells: Vec<Cell>,
    width: usize,
    /// The line that a click on it chooses.
    pub(super) place: Option<Place>,
}

/// Backgrounds and concealing are ignored, so all text stays legible.
fn apply_codes(mut style: Style, base: Style, codes: &str) -> Style {
    let mut codes = codes.split([';', ':']).map(|code| code.parse::<usize>().unwrap_or(0));
    let basic = |index: usize| COLOURS.get(index.wrapping_sub(1)).map(|colour| Color::Ansi(*colour));
    while let Some(code) = codes.next() {
        style = match code {
            0 => base,
            1 => style.bold(),
            2 => style.dimmed(),
            22 => style.effects(base.get_effects()),
            30..=37 | 39 | 90..=97 => style.fg_color(basic(code % 10)),
            38 | 48 => {
                let index = if codes.next() == Some(2) {
                    codes.nth(2).and(None)
                } else {
                    codes.next().filter(|index| *index < 16)
                };
                if code == 38 { style.fg_color(index.and_then(|index| basic(index % 8))) } else { style }
            }
            _ => style,
        };
    }
    style
}

impl Row {
    pub(super) fn of(text: &str, style: Style) -> Self {
        Self::default().with(text, style)
    }

    pub(super) fn width(&self) -> usize {
        self.width
    }

    fn push_cell(&mut self, cell: Cell) {
        self.width += usize::from(cell.width);
        self.cells.push(cell);
    }

    /// Appends text. Terminals disagree on joined sequences, so only their first sign is shown.
    pub(super) fn with(mut self, text: &str, base: Style) -> Self {
        let (mut style, mut signs) = (base, text.chars());
        while let Some(sign) = signs.next() {
            let rest = signs.as_str();
            match sign {
                ' '..='~' => self.push_cell(Cell { sign, style, width: 1 }),
                '\t' => self = self.with(&" ".repeat(TAB_CELLS), style),
                '\x1b'
                    if let Some((codes, after)) = rest.strip_prefix('[').and_then(|rest| {
                        rest.split_at_checked(rest.find(|c| !matches!(c, '0'..='9' | ';' | ':'))?)
                    }) && let Some(after) = after.strip_prefix('m') =>
                {
                    (style, signs) = (apply_codes(style, base, codes), after.chars());
                }
                '\u{200d}' if rest.starts_with(|next| next >= '\u{2600}') => _ = signs.next(),
                '\u{200d}' | '\u{fe0e}' | '\u{fe0f}' | '\u{1f3fb}'..='\u{1f3ff}' => {}
                _ => match (escape::one_line(sign.encode_utf8(&mut [0; 4])), sign.width().unwrap_or(0)) {
                    (code, _) if code.is_ascii() => self = self.with(&code, style.dimmed()),
                    (_, 0) if self.cells.iter().rev().take(2).all(|cell| cell.width == 0) => {}
                    (_, width) => self.push_cell(Cell { sign, style, width: width as u8 }),
                },
            }
        }
        self
    }

    pub(super) fn then(mut self, other: Self) -> Self {
        self.width += other.width;
        self.cells.extend(other.cells);
        self
    }

    /// Exactly this wide: cut with an ellipsis, or filled with blanks.
    pub(super) fn fitted(self, width: usize) -> Self {
        let row = self.cut(width);
        let blanks = width - row.width;
        row.with(&" ".repeat(blanks), PLAIN)
    }

    pub(super) fn cut(mut self, width: usize) -> Self {
        if self.width <= width {
            return self;
        }
        while self.width >= width.max(1)
            && let Some(cell) = self.cells.pop()
        {
            self.width -= usize::from(cell.width);
        }
        if width > 0 { self.with("…", DIM) } else { self }
    }

    /// This row at the left, and as much of `right` as fits.
    pub(super) fn beside(self, right: Self, width: usize) -> Self {
        match width.checked_sub(self.width + right.width + 2) {
            Some(spare) => self.with(&" ".repeat(spare + 2), PLAIN).then(right),
            None => self.cut(width),
        }
    }

    /// Without its first columns.
    pub(super) fn scrolled(self, columns: usize) -> Self {
        let (mut row, mut skipped) = (Self::default(), 0);
        for cell in self.cells {
            if skipped < columns { skipped += usize::from(cell.width) } else { row.push_cell(cell) }
        }
        row
    }

    pub(super) fn wrapped(self, width: usize) -> Vec<Self> {
        let (mut rows, mut row) = (Vec::new(), Self::default());
        for cell in self.cells {
            if row.width + usize::from(cell.width) > width.max(2) {
                rows.push(std::mem::take(&mut row));
            }
            row.push_cell(cell);
        }
        rows.push(row);
        rows
    }

    pub(super) fn reversed(mut self) -> Self {
        self.cells.iter_mut().for_each(|cell| {
            cell.style = cell.style.effects(cell.style.get_effects().remove(Effects::DIMMED)).invert()
        });
        self
    }

    pub(super) fn highlighted(mut self, regex: Option<&Regex>) -> Self {
        let Some(regex) = regex else { return self };
        let text: String = self.cells.iter().map(|cell| cell.sign).collect();
        let mut found = regex.find_iter(&text).filter(|found| !found.is_empty()).peekable();
        for ((at, _), cell) in text.char_indices().zip(&mut self.cells) {
            found.next_if(|found| found.end() <= at);
            if found.peek().is_some_and(|found| found.start() <= at) {
                cell.style = coloured(AnsiColor::Yellow).invert();
            }
        }
        self
    }

    /// A bar for a share of the highest value. Every value above 0 shows.
    pub(super) fn with_bar(self, value: u64, highest: u64, style: Style) -> Self {
        let height = (u128::from(value) * 8).div_ceil(u128::from(highest.max(value).max(1))) as usize;
        self.with(height.checked_sub(1).map_or(' ', |height| BARS[height]).encode_utf8(&mut [0; 4]), style)
    }

    /// The row for a terminal.
    pub(crate) fn encode(self, width: usize, charset: Charset) -> String {
        let (mut text, mut current, mut row) = (String::new(), PLAIN, self.cut(width));
        while row.cells.pop_if(|cell| cell.sign == ' ' && !cell.style.get_effects().contains(Effects::INVERT)).is_some()
        {
        }
        for Cell { sign, style, width } in row.cells {
            let style =
                if charset.has_colours { style } else { PLAIN.effects(style.get_effects().remove(Effects::DIMMED)) };
            if style != current
                && (sign != ' ' || (style.get_effects() | current.get_effects()).contains(Effects::INVERT))
            {
                let _infallible = write!(text, "{}{}", if current == PLAIN { "" } else { "\x1b[m" }, style.render());
                current = style;
            }
            match sign {
                _ if !charset.is_ascii || sign.is_ascii() => text.push(sign),
                '…' => text.push('~'),
                '─' | '–' => text.push('-'),
                '●' | '·' => text.push('*'),
                _ if let Some(height) = BARS.iter().position(|bar| *bar == sign) => text.push(ASCII_BARS[height]),
                _ => text.extend(std::iter::repeat_n('?', width.into())),
            }
        }
        text + if current == PLAIN { "" } else { "\x1b[m" }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MONOCHROME: Charset = Charset { has_colours: false, is_ascii: false };

    #[test]
    fn text_cannot_steer_the_terminal() {
        let row = Row::of("a\x1b[2J\x1b]52;c;\x07\u{9b}\u{202e}\r\x1b[8;38;5;1mb", PLAIN);
        assert_eq!(row.encode(100, MONOCHROME), r"a\x1b[2J\x1b]52;c;\x07\x9b\u{202e}\rb");
    }

    #[test]
    fn rows_never_exceed_their_width() {
        let row = Row::of("日本語 👩‍👩‍👧 e\u{301}\t👍🏽", PLAIN);
        assert_eq!(row.clone().encode(100, MONOCHROME), "日本語 👩 e\u{301}    👍");
        assert_eq!(row.clone().encode(6, Charset { is_ascii: true, ..MONOCHROME }), "????~");
        for width in 0..20 {
            assert_eq!(row.clone().fitted(width).width(), width);
            assert!(row.clone().wrapped(width).iter().all(|part| part.width() <= width.max(2)));
        }
    }
}
