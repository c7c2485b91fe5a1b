//! The YAML of an import, with comments.
//!
//! Invariant: the loader reads every value as it was given, and no text escapes from a comment.

use std::collections::{BTreeMap, BTreeSet};

use tailwater_yaml::Yaml;

use crate::document::Setting;
use crate::variables;

/// Width of comments.
const COLUMNS: usize = 100;

/// Deepest nesting of keys. Further parts of a path stay in one key, which the loader accepts.
const MAX_DEPTH: usize = 16;

/// A key, with its value or the keys below it.
#[derive(Default)]
pub(super) struct Output {
    /// Text above the key.
    comment: String,
    /// Text after the value.
    remark: String,
    value: Option<String>,
    /// True if the key is only shown, as a comment.
    is_left_out: bool,
    below: BTreeMap<String, Self>,
}

impl Output {
    fn at<'k>(&mut self, keys: impl IntoIterator<Item = &'k str>) -> &mut Self {
        let mut keys = keys.into_iter();
        let mut node = self;
        for key in keys.by_ref().take(MAX_DEPTH) {
            node = node.below.entry(key.to_owned()).or_default();
        }

        let rest = keys.collect::<Vec<_>>().join(".");
        if rest.is_empty() { node } else { node.below.entry(rest).or_default() }
    }

    pub(super) fn set<'k>(&mut self, keys: impl IntoIterator<Item = &'k str>, setting: &Setting) {
        self.at(keys).value = Some(written(setting));
    }

    /// Shows a setting without effect as a comment.
    pub(super) fn leave_out<'k>(&mut self, keys: impl IntoIterator<Item = &'k str>, setting: &Setting, why: &str) {
        let comment = format!("Left out: it has no effect while {why}.");
        *self.at(keys) = Self { comment, value: Some(written(setting)), is_left_out: true, ..Self::default() };
    }

    pub(super) fn comment<'k>(&mut self, keys: impl IntoIterator<Item = &'k str>, text: &str) {
        text.clone_into(&mut self.at(keys).comment);
    }

    pub(super) fn remark<'k>(&mut self, keys: impl IntoIterator<Item = &'k str>, text: &str) {
        text.clone_into(&mut self.at(keys).remark);
    }

    pub(super) fn finish(&self, name: &str, decisions: &[String], ignored: &BTreeSet<String>) -> String {
        let mut out = String::new();
        wrap(&mut out, "", &format!("Imported from {name}. Tailwater does not read the chunks that Loki has stored."));
        for decision in decisions {
            out.push_str("#\n");
            wrap(&mut out, "", &format!("DECIDE: {decision}."));
        }

        if !ignored.is_empty() {
            out.push_str("#\n# Ignored, because they have no effect here:\n");
            for key in ignored {
                wrap(&mut out, "", &format!("- {key}"));
            }
        }

        // Single values come before the sections.
        let (values, sections): (Vec<_>, Vec<_>) = self.below.iter().partition(|(_, node)| node.value.is_some());
        for (number, (key, node)) in values.into_iter().chain(sections).enumerate() {
            if number == 0 || node.value.is_none() {
                out.push('\n');
            }
            node.write(&mut out, "", key);
        }
        out
    }

    /// Returns true if the key has a value that is not left out, or one below it has.
    fn is_active(&self) -> bool {
        (self.value.is_some() && !self.is_left_out) || self.below.values().any(Self::is_active)
    }

    fn write(&self, out: &mut String, indent: &str, key: &str) {
        wrap(out, indent, &self.comment);
        out.extend([indent, if self.is_active() { "" } else { "# " }, &scalar(key), ":"]);
        if let Some(value) = &self.value {
            out.extend([" ", value]);
        }
        if !self.remark.is_empty() {
            out.extend(["  # ", &printable(&self.remark)]);
        }

        out.push('\n');
        for (key, node) in &self.below {
            node.write(out, &format!("{indent}  "), key);
        }
    }
}

fn printable(text: &str) -> String {
    variables::reveal(text).replace(|c: char| c.is_control() || matches!(c, '\u{2028}' | '\u{2029}'), " ")
}

/// Appends a text as lines of comment.
fn wrap(out: &mut String, indent: &str, text: &str) {
    let mut line = String::new();
    for word in printable(text).split_whitespace() {
        if !line.is_empty() && indent.len() + line.len() + word.len() + 2 > COLUMNS {
            out.extend([indent, "#", &std::mem::take(&mut line), "\n"]);
        }
        line.extend([" ", word]);
    }

    if !line.is_empty() {
        out.extend([indent, "#", &line, "\n"]);
    }
}

/// The value of a setting. A number keeps its spelling, since it may be a password.
fn written(setting: &Setting) -> String {
    match &setting.spelling {
        Some(spelling) if parse(spelling).as_ref() == Some(&setting.value) => spelling.clone(),
        _ => flow(&setting.value),
    }
}

/// A node in one line.
pub(super) fn flow(node: &Yaml) -> String {
    match node {
        Yaml::Null => "null".to_owned(),
        Yaml::Scalar(text) => scalar(text),
        Yaml::List(items) => {
            format!("[{}]", items.iter().map(|item| flow(&item.value)).collect::<Vec<_>>().join(", "))
        }
        Yaml::Map(pairs) => {
            let pairs: Vec<_> =
                pairs.iter().map(|(key, value)| format!("{}: {}", flow(&key.value), flow(&value.value))).collect();
            format!("{{{}}}", pairs.join(", "))
        }
    }
}

/// A text, in quotes unless it means the same without them.
fn scalar(text: &str) -> String {
    let is_simple = text.chars().all(|c| c.is_ascii_alphanumeric() || "-_./:+".contains(c));
    let text = variables::reveal(text);
    if is_simple
        && !text.contains(|c: char| c.is_whitespace())
        && parse(&text).is_some_and(|node| node.text() == Some(&text))
    {
        return text;
    }

    let mut quoted = String::from('"');
    for c in text.chars() {
        match c {
            '"' | '\\' => quoted.extend(['\\', c]),
            _ if c.is_control() || matches!(c, '\u{2028}' | '\u{2029}' | '\u{feff}') => {
                quoted += &format!("\\u{:04x}", u32::from(c))
            }
            _ => quoted.push(c),
        }
    }
    quoted + "\""
}

/// Reads a text as an item of a list, where YAML is strictest.
fn parse(text: &str) -> Option<Yaml> {
    let Ok(Yaml::List(items)) = variables::parse_document(&format!("[{text}]")) else { return None };
    match &items[..] {
        [item] if text != "-" => Some(item.value.clone()),
        _ => None,
    }
}
