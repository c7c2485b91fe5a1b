//! YAML documents as trees with positions, so that a message about a setting can name its line.
//!
//! Scalars are text, because only the setting that uses one determines its type. The files of a
//! server and those of Promtail follow different rules, which a [`Dialect`] selects.

mod aliases;
mod checked;
#[cfg(test)]
mod tests;
mod tree;
mod verbatim;

pub use aliases::check_aliases;
pub use tree::{Node, Pair, Position, Yaml};
pub use verbatim::second_document;

/// The rules by which a text becomes a tree. Both resolve aliases and merge the maps of `<<`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Dialect {
    /// The rules of a server's files. Numbers and booleans get one spelling, so `0x10` is `16` and
    /// `yes` is `true`. A repeated key and a second document are errors.
    Checked,
    /// The rules of Promtail's files and of rule files. Scalars keep their spelling, repeated keys
    /// remain for the caller to report, and only the first document is read.
    Verbatim,
}

/// Reason why a text is no YAML document.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct Error {
    /// The place at which reading has ended.
    pub position: Position,
    /// The problem, without the name of the file.
    pub message: String,
}

/// Parses a document. An empty one is [`Yaml::Null`].
///
/// # Errors
/// Invalid syntax, or a document that is too large or too deep once its aliases are resolved.
pub fn parse(text: &str, dialect: Dialect) -> Result<Node, Error> {
    check_aliases(text)?;

    match dialect {
        Dialect::Checked => checked::parse(text),
        Dialect::Verbatim => verbatim::parse(text),
    }
}

/// Words an error of reading `text` into a type for the person who has written the text.
pub fn explain(error: &serde_saphyr::Error, text: &str) -> String {
    let message = error.without_snippet().to_string();
    let line = error.location().map_or(0, |location| location.line() as usize);
    if !message.contains("cannot deserialize null") {
        return message + &no_break_space_hint(text);
    }

    let content = text.lines().nth(line.saturating_sub(1)).unwrap_or_default().trim_start_matches([' ', '-']);
    match content.split_once(':').filter(|(key, _)| key.chars().all(|c| c.is_alphanumeric() || "-_".contains(c))) {
        Some((key, _)) => format!("line {line}: `{key}` has no value"),
        None => format!("line {line}: a value is empty"),
    }
}

/// A clause for the end of a syntax error that names the first no-break space, or nothing. Text
/// from web pages has these invisible characters, and the parser fails at a later place.
pub fn no_break_space_hint(text: &str) -> String {
    match text.lines().position(|line| line.contains('\u{a0}')) {
        Some(index) => format!("; line {} has a no-break space", index + 1),
        None => String::new(),
    }
}
