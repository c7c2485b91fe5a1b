//! Writes groups as YAML.
//!
//! Invariants:
//! * Readers of YAML 1.1 and 1.2 get every text back byte for byte, and as a string.
//! * Only keys that Grafana knows are written, because it refuses an answer with any other.

use std::collections::BTreeMap;
use std::time::Duration;

use tailwater_golang::duration::format_prometheus;
use tailwater_golang::quote::quote;
use tailwater_golang::unicode::is_print;

use crate::{Pairs, Rule, RuleGroup, RuleKind};

/// YAML limits a key without `?` to 1024 characters.
const MAX_IMPLICIT_KEY_BYTES: usize = 1000;
/// Words that some readers take for a boolean or for null.
const RESERVED: [&str; 9] = ["y", "n", "yes", "no", "on", "off", "true", "false", "null"];

/// Writes a group. Its labels are merged into those of its rules, and its role is left out.
#[must_use]
pub fn group_yaml(group: &RuleGroup) -> String {
    let mut writer = Writer::default();
    writer.group(group);
    writer.out
}

/// Writes a map from each namespace to its groups.
#[must_use]
pub fn namespaces_yaml(all: &BTreeMap<String, Vec<RuleGroup>>) -> String {
    if all.is_empty() {
        return "{}\n".to_owned();
    }

    let mut writer = Writer::default();
    for (namespace, groups) in all {
        writer.list(namespace, groups, Writer::group);
    }
    writer.out
}

#[derive(Default)]
struct Writer {
    out: String,
    /// Column of the keys of the current map.
    indent: usize,
    /// True if the next key is the first of an item of a list.
    starts_item: bool,
}

impl Writer {
    fn group(&mut self, group: &RuleGroup) {
        self.text("name", &group.name);
        self.duration("interval", group.interval);
        if group.limit > 0 {
            self.entry("limit", &group.limit.to_string());
        }
        // An offset of 0 is written too, because it overrides the tenant's default.
        if let Some(offset) = group.query_offset {
            self.entry("query_offset", &format_prometheus(offset));
        }
        self.list("rules", &group.rules, |writer, rule| writer.rule(group, rule));
    }

    fn rule(&mut self, group: &RuleGroup, rule: &Rule) {
        let key = match rule.kind {
            RuleKind::Alert => "alert",
            RuleKind::Record => "record",
        };
        self.text(key, &rule.name);
        self.text("expr", &rule.expr);
        self.duration("for", rule.pending_for);
        self.duration("keep_firing_for", rule.keep_firing_for);
        self.pairs("labels", &group.labels_of(rule));
        self.pairs("annotations", &rule.annotations);
    }

    fn list<T>(&mut self, key: &str, items: &[T], write: impl Fn(&mut Self, &T)) {
        self.entry(key, if items.is_empty() { "[]" } else { "" });

        self.indent += 4;
        for item in items {
            self.starts_item = true;
            write(self, item);
        }
        self.indent -= 4;
    }

    fn pairs(&mut self, key: &str, pairs: &Pairs) {
        if pairs.is_empty() {
            return;
        }
        self.entry(key, "");

        self.indent += 2;
        for (name, value) in pairs {
            self.text(name, value);
        }
        self.indent -= 2;
    }

    fn duration(&mut self, key: &str, duration: Duration) {
        if !duration.is_zero() {
            self.entry(key, &format_prometheus(duration));
        }
    }

    fn text(&mut self, key: &str, text: &str) {
        if !fits_block(text) {
            return self.entry(key, &scalar(text));
        }

        self.entry(key, if text.ends_with('\n') { "|" } else { "|-" });
        for line in text.lines() {
            self.line(if line.is_empty() { 0 } else { self.indent + 2 }, line);
        }
    }

    /// Writes a key and the rest of its line.
    fn entry(&mut self, key: &str, value: &str) {
        let dash = if std::mem::take(&mut self.starts_item) { "- " } else { "" };
        let key = scalar(key);

        if key.len() > MAX_IMPLICIT_KEY_BYTES {
            self.line(self.indent - dash.len(), &format!("{dash}? {key}"));
            self.line(self.indent, format!(": {value}").trim_end());
        } else {
            self.line(self.indent - dash.len(), format!("{dash}{key}: {value}").trim_end());
        }
    }

    fn line(&mut self, indent: usize, text: &str) {
        self.out.extend(std::iter::repeat_n(' ', indent));
        self.out.push_str(text);
        self.out.push('\n');
    }
}

/// Returns true for several lines that a literal block keeps without further indicators.
fn fits_block(text: &str) -> bool {
    let is_simple = |line: &str| !line.ends_with(' ') && line.chars().all(is_print);
    text.contains('\n') && !text.starts_with([' ', '\n']) && !text.ends_with("\n\n") && text.split('\n').all(is_simple)
}

/// Writes a text on one line.
fn scalar(text: &str) -> String {
    let is_word = text.starts_with(|c: char| c == '_' || c.is_ascii_alphabetic())
        && text.chars().all(|c| c.is_ascii_alphanumeric() || "_-./:".contains(c))
        && !text.ends_with(':');
    // Some readers take `_1` for a number.
    let may_be_number = text.trim_start_matches('_').starts_with(|c: char| c.is_ascii_digit() || ".-".contains(c));

    if is_word && !may_be_number && !RESERVED.iter().any(|word| word.eq_ignore_ascii_case(text)) {
        text.to_owned()
    } else if text.chars().all(is_print) {
        format!("'{}'", text.replace('\'', "''"))
    } else {
        // Every escape of Go has the same meaning in YAML.
        quote(text)
    }
}
