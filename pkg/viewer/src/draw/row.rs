//! Text as cells of a terminal, and rows of them.
//!
//! Invariant: a cell is never a control character, so text cannot steer the terminal.

use std::fmt::Write as _;

use anstyle::{AnsiColor, Color, Effects, Style};
use regex::Regex;
use tailwater_terminal::metric::{ASCII_BARS, BARS};
use tailwater_terminal::{escape, is_ascii_locale};
use unicode_width::UnicodeWidthChar as _;

use crate::line::Place;

pub(super) const PLAIN: Style = Style::new();
pub(super) const BOLD: Style = Style::new().bold();
pub(super) const DIM: Style = Style::new().dimmed();
pub(super) const REVERSE: Style = Style::new().invert();
const RESET: &str = "\x1b[m";
const JOINER: char = '\u{200d}';
const TAB_CELLS: usize = 4;
const COLOURS: [AnsiColor; 6] =
    [AnsiColor::Red, AnsiColor::Green, AnsiColor::Yellow, AnsiColor::Blue, AnsiColor::Magenta, AnsiColor::Cyan];

pub(super) const fn coloured(colour: AnsiColor) -> Style {
    Style::new().fg_color(Some(Color::Ansi(colour)))
}

/// The capabilities of a terminal.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Charset {
    has_colours: bool,
    is_ascii: bool,
}

impl Charset {
    #[cfg(test)]
    pub(super) const MONOCHROME: Self = Self { has_colours: false, is_ascii: false };

    pub(crate) fn detect(no_color: bool) -> Self {
        let has_colours = !no_color && std::env::var_os("NO_COLOR").is_none_or(|value| value.is_empty());

        Self { has_colours, is_ascii: is_ascii_locale() }
    }
}

#[derive(Clone, Copy, Debug)]
struct Cell {
    sign: char,
    style: Style,
    width: u8,
}

/// Styled text without line breaks.
#[derive(Clone, Debug, Default)]
pub(super) struct Row {
    cells: Vec<Cell>,
    width: usize,
    /// The line that a click on it chooses.
    pub(super) place: Option<Place>,
}

/// Applies the parameters of a colour code. Backgrounds and concealing are ignored, so all text
/// stays legible.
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
            38 => style.fg_color(take_extended_colour(&mut codes).and_then(|index| basic(index % 8))),
            48 => {
                take_extended_colour(&mut codes);
                style
            }
            _ => style,
        };
    }
    style
}

/// Consumes the parameters of an indexed or RGB colour. Returns the index of one of the 16 colours.
fn take_extended_colour(codes: &mut impl Iterator<Item = usize>) -> Option<usize> {
    let is_rgb = codes.next() == Some(2);
    if is_rgb {
        let _blue = codes.nth(2);
        return None;
    }
    codes.next().filter(|index| *index < 16)
}

impl Cell {
    fn is_invisible(self) -> bool {
        self.sign == ' ' && !is_inverted(self.style)
    }

    fn write_ascii(self, text: &mut String) {
        match self.sign {
            sign if sign.is_ascii() => text.push(sign),
            '…' => text.push('~'),
            '─' | '–' => text.push('-'),
            '●' | '·' => text.push('*'),
            sign => match BARS.iter().position(|bar| *bar == sign) {
                Some(height) => text.push(ASCII_BARS[height]),
                None => text.extend(std::iter::repeat_n('?', self.width.into())),
            },
        }
    }
}

fn is_inverted(style: Style) -> bool {
    style.get_effects().contains(Effects::INVERT)
}

fn undimmed_effects(style: Style) -> Effects {
    style.get_effects().remove(Effects::DIMMED)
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
        let mut style = base;
        let mut signs = text.chars();

        while let Some(sign) = signs.next() {
            let rest = signs.as_str();
            match sign {
                ' '..='~' => self.push_cell(Cell { sign, style, width: 1 }),
                '\t' => self = self.with(&" ".repeat(TAB_CELLS), style),
                '\x1b' if let Some((codes, after)) = escape::split_colour_code(rest) => {
                    style = apply_codes(style, base, codes);
                    signs = after.chars();
                }
                // The next sign is a pictograph that would join the last one.
                JOINER if rest.starts_with(|next| next >= '\u{2600}') => {
                    signs.next();
                }
                // Selectors of variants and skin tones.
                JOINER | '\u{fe0e}' | '\u{fe0f}' | '\u{1f3fb}'..='\u{1f3ff}' => {}
                _ => self = self.with_unusual_sign(sign, style),
            }
        }
        self
    }

    /// Appends a sign that is not printable ASCII. A control character appears as its escape.
    fn with_unusual_sign(mut self, sign: char, style: Style) -> Self {
        let escaped = escape::one_line(sign.encode_utf8(&mut [0; 4]));
        if escaped.is_ascii() {
            return self.with(&escaped, style.dimmed());
        }

        // A combining sign needs a base, which carries at most two of them.
        let width = sign.width().unwrap_or(0);
        let has_base = self.cells.iter().rev().take(2).any(|cell| cell.width > 0);
        if width > 0 || has_base {
            self.push_cell(Cell { sign, style, width: width as u8 });
        }
        self
    }

    pub(super) fn then(mut self, other: Self) -> Self {
        self.width += other.width;
        self.cells.extend(other.cells);
        self
    }

    /// Makes the row exactly this wide, with an ellipsis or with blanks.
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

    /// Adds `right` at the right end if all of it fits.
    pub(super) fn beside(self, right: Self, width: usize) -> Self {
        match width.checked_sub(self.width + right.width + 2) {
            Some(spare) => self.with(&" ".repeat(spare + 2), PLAIN).then(right),
            None => self.cut(width),
        }
    }

    /// Removes the first columns.
    pub(super) fn scrolled(self, columns: usize) -> Self {
        let mut row = Self::default();
        let mut skipped = 0;
        for cell in self.cells {
            if skipped < columns {
                skipped += usize::from(cell.width);
            } else {
                row.push_cell(cell);
            }
        }
        row
    }

    pub(super) fn wrapped(self, width: usize) -> Vec<Self> {
        let mut rows = Vec::new();
        let mut row = Self::default();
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
        for cell in &mut self.cells {
            cell.style = cell.style.effects(undimmed_effects(cell.style)).invert();
        }
        self
    }

    pub(super) fn highlighted(mut self, regex: &Regex) -> Self {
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

    /// Appends a bar for a share of the highest value. Every value above 0 shows.
    pub(super) fn with_bar(self, value: u64, highest: u64, style: Style) -> Self {
        let height = (u128::from(value) * 8).div_ceil(u128::from(highest.max(value).max(1))) as usize;
        let sign = height.checked_sub(1).map_or(' ', |index| BARS[index]);
        self.with(sign.encode_utf8(&mut [0; 4]), style)
    }

    /// Returns the text for a terminal, with as few colour codes as possible.
    pub(super) fn encode(self, width: usize, charset: Charset) -> String {
        let mut cells = self.cut(width).cells;
        while cells.last().is_some_and(|cell| cell.is_invisible()) {
            cells.pop();
        }

        let mut text = String::new();
        let mut current = PLAIN;
        for cell in cells {
            let style = if charset.has_colours { cell.style } else { PLAIN.effects(undimmed_effects(cell.style)) };
            let looks_the_same = style == current || (cell.is_invisible() && !is_inverted(current));
            if !looks_the_same {
                if current != PLAIN {
                    text.push_str(RESET);
                }
                let _infallible = write!(text, "{}", style.render());
                current = style;
            }

            if charset.is_ascii {
                cell.write_ascii(&mut text);
            } else {
                text.push(cell.sign);
            }
        }

        if current != PLAIN {
            text.push_str(RESET);
        }
        text
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MONOCHROME: Charset = Charset::MONOCHROME;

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
