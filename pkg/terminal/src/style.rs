//! Colours of the output. A palette without colours writes plain text.

use std::collections::HashMap;
use std::fmt;

use anstyle::{AnsiColor, Color, Style};
use tailwater_explore::level::Level;
use xxhash_rust::xxh3::xxh3_64;

/// Colours of sources. They differ from the colours that levels have in the same column.
const SOURCE_COLOURS: [AnsiColor; 10] = [
    AnsiColor::Blue,
    AnsiColor::Magenta,
    AnsiColor::Cyan,
    AnsiColor::Green,
    AnsiColor::Yellow,
    AnsiColor::BrightBlue,
    AnsiColor::BrightMagenta,
    AnsiColor::BrightCyan,
    AnsiColor::BrightGreen,
    AnsiColor::BrightYellow,
];

/// Number of sources whose colours are stored.
const MAX_SOURCES: usize = 1000;

/// Styles for one output stream. Without colours, all of them leave the text as it is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Palette {
    coloured: bool,
}

/// The colour that marks the lines of one source.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SourceColour(pub AnsiColor);

impl SourceColour {
    /// Returns the colour of a name, which other names may have too.
    pub fn of(name: &str) -> Self {
        Self(SOURCE_COLOURS[preferred_index(name)])
    }
}

fn preferred_index(name: &str) -> usize {
    (xxh3_64(name.as_bytes()) % SOURCE_COLOURS.len() as u64) as usize
}

/// Assigns colours to sources. A name prefers the same colour in every run. Different names get
/// different colours while there are unused ones.
#[derive(Debug, Default)]
pub struct SourceColours {
    assigned: HashMap<String, usize>,
}

impl SourceColours {
    /// Returns the colour of a source, which stays the same for its name.
    pub fn colour_of(&mut self, name: &str) -> SourceColour {
        if let Some(index) = self.assigned.get(name) {
            return SourceColour(SOURCE_COLOURS[*index]);
        }

        let preferred = preferred_index(name);
        if self.assigned.len() >= MAX_SOURCES {
            return SourceColour(SOURCE_COLOURS[preferred]);
        }

        let free = (0..SOURCE_COLOURS.len())
            .map(|step| (preferred + step) % SOURCE_COLOURS.len())
            .find(|index| !self.assigned.values().any(|used| used == index));
        let index = free.unwrap_or(preferred);
        self.assigned.insert(name.to_owned(), index);
        SourceColour(SOURCE_COLOURS[index])
    }
}

/// A text that is displayed between its colour codes.
pub struct Styled<T> {
    style: Style,
    text: T,
}

impl<T: fmt::Display> fmt::Display for Styled<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}{}{}", self.style.render(), self.text, self.style.render_reset())
    }
}

impl Palette {
    /// Creates a palette with or without colours.
    pub const fn new(coloured: bool) -> Self {
        Self { coloured }
    }

    /// Colours the name of a level.
    pub fn level<T: fmt::Display>(self, level: Level, text: T) -> Styled<T> {
        let style = match level {
            Level::Trace | Level::Unknown => Style::new().dimmed(),
            Level::Debug => colour(AnsiColor::Cyan),
            Level::Info => colour(AnsiColor::Green),
            Level::Warn => colour(AnsiColor::Yellow),
            Level::Error => colour(AnsiColor::Red).bold(),
            Level::Fatal | Level::Critical => colour(AnsiColor::Magenta).bold(),
        };
        self.styled(style, text)
    }

    /// Colours the text of a line: only errors and trace lines differ from the terminal's default.
    pub fn line<T: fmt::Display>(self, level: Level, text: T) -> Styled<T> {
        match level {
            Level::Error | Level::Fatal | Level::Critical => self.level(level, text),
            Level::Trace => self.dim(text),
            _ => self.styled(Style::new(), text),
        }
    }

    /// Colours the name of a source.
    pub fn source<T: fmt::Display>(self, source: SourceColour, text: T) -> Styled<T> {
        self.styled(colour(source.0), text)
    }

    /// Marks secondary text, such as times and hints.
    pub fn dim<T: fmt::Display>(self, text: T) -> Styled<T> {
        self.styled(Style::new().dimmed(), text)
    }

    /// Marks titles and main figures.
    pub fn bold<T: fmt::Display>(self, text: T) -> Styled<T> {
        self.styled(Style::new().bold(), text)
    }

    /// Swaps foreground and background.
    pub fn inverse<T: fmt::Display>(self, text: T) -> Styled<T> {
        self.styled(Style::new().invert(), text)
    }

    /// Marks success.
    pub fn good<T: fmt::Display>(self, text: T) -> Styled<T> {
        self.styled(colour(AnsiColor::Green), text)
    }

    /// Marks something that may need attention.
    pub fn warning<T: fmt::Display>(self, text: T) -> Styled<T> {
        self.styled(colour(AnsiColor::Yellow), text)
    }

    /// Marks errors and lost lines.
    pub fn failure<T: fmt::Display>(self, text: T) -> Styled<T> {
        self.styled(colour(AnsiColor::Red).bold(), text)
    }

    fn styled<T>(self, style: Style, text: T) -> Styled<T> {
        Styled { style: if self.coloured { style } else { Style::new() }, text }
    }
}

const fn colour(colour: AnsiColor) -> Style {
    Style::new().fg_color(Some(Color::Ansi(colour)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn levels_have_distinct_colours() {
        let palette = Palette::new(true);
        let code = |level| palette.level(level, "x").to_string();
        assert_eq!(code(Level::Debug), "\u{1b}[36mx\u{1b}[0m");
        assert_eq!(code(Level::Info), "\u{1b}[32mx\u{1b}[0m");
        assert_eq!(code(Level::Warn), "\u{1b}[33mx\u{1b}[0m");
        assert_eq!(code(Level::Error), "\u{1b}[1m\u{1b}[31mx\u{1b}[0m");
        assert_eq!(code(Level::Fatal), "\u{1b}[1m\u{1b}[35mx\u{1b}[0m");
    }

    #[test]
    fn source_keeps_its_colour() {
        let mut colours = SourceColours::default();
        let names = ["api", "web", "db", "auth", "cache", "mail", "worker", "gateway", "queue", "search"];
        let first = names.map(|n| Palette::new(true).source(colours.colour_of(n), "x").to_string());
        let second = names.map(|n| Palette::new(true).source(colours.colour_of(n), "x").to_string());
        assert_eq!(first, second);
        assert_eq!(first.iter().collect::<std::collections::BTreeSet<_>>().len(), 10, "ten names, ten colours");
        assert_eq!(
            SourceColours::default().colour_of("api"),
            colours.colour_of("api"),
            "the first source has its preferred colour"
        );
        colours.colour_of("one more");
        assert_eq!(Palette::new(false).failure("x").to_string(), "x");
    }
}
