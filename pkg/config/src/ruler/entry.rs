//! A setting of the ruler with the settings below it, each with its own position.

use tailwater_yaml::{Dialect, Pair, Yaml};

use crate::document::{Document, Setting};
use crate::formats::{Flag, TimeSpan, ValueFormat};

/// Deepest nesting of entries. Each holds a copy of those below it, and no key is deeper.
const MAX_DEPTH: usize = 7;

#[derive(Clone, Debug)]
pub(crate) struct Entry {
    /// The keys from the top of the file. Names of tenants and clients may contain dots.
    pub(super) keys: Vec<String>,
    pub(super) setting: Setting,
    /// The keys of a map, or the items of a list.
    pub(super) below: Vec<Self>,
}

impl Entry {
    pub(crate) fn read(document: &Document<'_>, keys: Vec<String>, pair: &Pair) -> Self {
        let mut pair = pair.clone();
        if keys.last().is_some_and(|name| name.ends_with("relabel_configs")) {
            escape_groups(&mut pair.1.value);
        }

        let setting = document.spelled_setting(path(&keys), &pair);
        let children = match &pair.1.value {
            _ if keys.len() >= MAX_DEPTH => Vec::new(),
            Yaml::Map(pairs) => pairs.iter().map(|pair| (document.spelled_key(pair), pair.clone())).collect(),
            Yaml::List(items) => (0..).map(index).zip(items.iter().map(|item| (item.clone(), item.clone()))).collect(),
            // A reference may have become a list.
            Yaml::Scalar(_) | Yaml::Null => return Self::split(keys, setting),
        };

        let below = children.iter().map(|(name, pair)| Self::read(document, with(&keys, name), pair)).collect();
        Self { keys, setting, below }
    }

    /// The entry of a variable or a flag. The text of a list or a map is YAML.
    pub(super) fn of_text(mut setting: Setting, is_structured: bool) -> Self {
        if is_structured && let Ok(node) = tailwater_yaml::parse(setting.text(), Dialect::Verbatim) {
            setting.value = node.value;
        }
        Self::split(setting.path.split('.').map(str::to_owned).collect(), setting)
    }

    /// The entry of a value whose parts have no positions of their own.
    fn split(keys: Vec<String>, setting: Setting) -> Self {
        let mut below = Vec::new();
        if keys.len() < MAX_DEPTH {
            let named = setting.value.pairs().iter().map(|(key, node)| (key.value.text().unwrap_or("~").into(), node));
            for (name, node) in named.chain((0..).map(index).zip(setting.value.items())) {
                let keys = with(&keys, &name);
                let part = setting.part(&path(&keys), node.value.clone());
                below.push(Self::split(keys, part));
            }
        }
        Self { keys, setting, below }
    }

    pub(super) fn name(&self) -> &str {
        self.keys.last().map_or("", String::as_str)
    }

    /// Returns true if the key has no value.
    pub(super) fn is_empty(&self) -> bool {
        self.setting.value.text().map_or(self.setting.value == Yaml::Null, str::is_empty)
    }

    /// Returns true for the number 0 and for durations of that length.
    pub(super) fn is_zero(&self) -> bool {
        TimeSpan::parse(&self.setting.value).is_ok_and(|span| span.is_zero())
    }

    /// Returns true if it has only values that Loki prints for keys that are not set.
    pub(super) fn is_blank(&self) -> bool {
        match &self.setting.value {
            Yaml::List(_) | Yaml::Map(_) => self.below.iter().all(Self::is_blank),
            _ if self.setting.unset_text().is_some() => false,
            value => self.is_empty() || self.is_zero() || Flag::parse(value) == Ok(false),
        }
    }
}

fn index(number: usize) -> String {
    format!("[{number}]")
}

fn with(keys: &[String], name: &str) -> Vec<String> {
    keys.iter().cloned().chain([name.to_owned()]).collect()
}

fn path(keys: &[String]) -> String {
    keys.join(".").replace(".[", "[")
}

/// Keeps references to the groups of a rule's `regex` from being taken for variables.
fn escape_groups(rules: &mut Yaml) {
    let Yaml::List(rules) = rules else { return };

    for rule in rules {
        let regex = rule.value.get("regex").and_then(Yaml::text).unwrap_or_default().replace("(?P<", "(?<");
        let Yaml::Map(pairs) = &mut rule.value else { continue };

        for (key, node) in pairs {
            if matches!(key.value.text(), Some("replacement" | "target_label"))
                && let Yaml::Scalar(text) = &mut node.value
            {
                *text = with_escaped_groups(text, &regex);
            }
        }
    }
}

fn with_escaped_groups(text: &str, regex: &str) -> String {
    let mut parts = text.split("${");
    let mut out = parts.next().unwrap_or_default().to_owned();

    for part in parts {
        let name = part.split('}').next().unwrap_or_default();
        let is_escaped = out.ends_with('$');
        if name.starts_with(|c: char| c.is_ascii_digit()) {
            // Files for Loki's `-config.expand-env` have `$${1}`. Here a number needs no escape.
            if is_escaped {
                out.pop();
            }
        } else if !is_escaped && regex.contains(&format!("(?<{name}>")) {
            out.push('$');
        }
        out.extend(["${", part]);
    }
    out
}
