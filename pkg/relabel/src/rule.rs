//! One rule.

use std::collections::BTreeMap;
use std::sync::Arc;

use md5::{Digest as _, Md5};
use tailwater_golang::regex::{self, CaptureRegex};

/// Longest text that a replacement makes.
const MAX_VALUE_BYTES: usize = 1 << 20;

/// The effect of a rule. Its input is the joined values of the source labels.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Action {
    /// Sets the target if the input matches.
    Replace,
    /// Sets the target to the input in lower case.
    Lowercase,
    /// Sets the target to the input in upper case.
    Uppercase,
    /// Sets the target to the remainder of the input's hash.
    HashMod,
    /// Drops the labels unless the target equals the input.
    KeepEqual,
    /// Drops the labels if the target equals the input.
    DropEqual,
    /// Drops the labels unless the input matches.
    Keep,
    /// Drops the labels if the input matches.
    Drop,
    /// Copies the labels whose names match to new names.
    LabelMap,
    /// Removes the labels whose names match.
    LabelDrop,
    /// Removes the labels whose names do not match.
    LabelKeep,
}

impl Action {
    /// The actions by their names in files.
    pub const ALL: [(&'static str, Self); 11] = [
        ("replace", Self::Replace),
        ("lowercase", Self::Lowercase),
        ("uppercase", Self::Uppercase),
        ("hashmod", Self::HashMod),
        ("keepequal", Self::KeepEqual),
        ("dropequal", Self::DropEqual),
        ("keep", Self::Keep),
        ("drop", Self::Drop),
        ("labelmap", Self::LabelMap),
        ("labeldrop", Self::LabelDrop),
        ("labelkeep", Self::LabelKeep),
    ];

    /// The name in files.
    pub fn name(self) -> &'static str {
        Self::ALL.iter().find(|(_, action)| *action == self).map_or("", |(name, _)| name)
    }

    /// Returns true if the action needs a `target_label`.
    pub fn needs_target(self) -> bool {
        use Action::{DropEqual, HashMod, KeepEqual, Lowercase, Replace, Uppercase};
        matches!(self, Replace | Lowercase | Uppercase | HashMod | KeepEqual | DropEqual)
    }

    /// Returns true if the name of the target is filled in with groups of the match.
    pub fn expands_target(self, target: &str) -> bool {
        self == Self::Replace && target.contains('$')
    }
}

/// The keys of a rule.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Settings {
    /// The effect.
    pub action: Action,
    /// Labels whose values are the input.
    pub source_labels: Vec<String>,
    /// Text between those values.
    pub separator: String,
    /// A pattern of Go, which must match all of its input.
    pub regex: String,
    /// New value or name, with `$1` for a group.
    pub replacement: String,
    /// The label that is set or compared.
    pub target_label: String,
    /// Divisor of [`Action::HashMod`].
    pub modulus: u64,
}

impl Settings {
    /// The keys in files, with spaces between them.
    pub const KEYS: &'static str = "source_labels separator regex replacement target_label action modulus";
}

impl Default for Settings {
    fn default() -> Self {
        Self {
            action: Action::Replace,
            source_labels: Vec::new(),
            separator: ";".to_owned(),
            regex: "(.*)".to_owned(),
            replacement: "$1".to_owned(),
            target_label: String::new(),
            modulus: 0,
        }
    }
}

/// A rule with its compiled pattern.
#[derive(Clone, Debug)]
pub struct Rule {
    pub(crate) settings: Settings,
    regex: Arc<CaptureRegex>,
}

impl PartialEq for Rule {
    fn eq(&self, other: &Self) -> bool {
        self.settings == other.settings
    }
}

impl Eq for Rule {}

impl Rule {
    /// Compiles the pattern.
    ///
    /// # Errors
    /// The reason why `regex` is invalid.
    pub fn new(settings: Settings) -> Result<Self, String> {
        regex::validate(&settings.regex)?;

        let regex = regex::compile_captures(&format!("^(?s:{})$", settings.regex))?;
        Ok(Self { settings, regex: Arc::new(regex) })
    }

    pub(crate) fn is_match(&self, text: &str) -> bool {
        self.regex.find(text.as_bytes(), &mut self.regex.groups())
    }

    /// The templates with the groups of `text` filled in, if it matches.
    fn expand<const N: usize>(&self, text: &str, templates: [&str; N]) -> Option<[String; N]> {
        let mut groups = self.regex.groups();
        self.regex.find(text.as_bytes(), &mut groups).then(|| {
            templates.map(|template| {
                let mut out = Vec::new();
                self.regex.expand(text.as_bytes(), &groups, template.as_bytes(), MAX_VALUE_BYTES, &mut out);
                String::from_utf8_lossy(&out).into_owned()
            })
        })
    }

    /// Returns false if the labels are dropped.
    pub(crate) fn apply(&self, labels: &mut BTreeMap<String, String>) -> bool {
        let settings = &self.settings;
        let get = |name: &String| labels.get(name).map_or("", String::as_str);
        let joined = settings.source_labels.iter().map(get).collect::<Vec<_>>().join(&settings.separator);
        let changes = match settings.action {
            Action::Keep | Action::Drop => return self.is_match(&joined) == (settings.action == Action::Keep),
            Action::KeepEqual | Action::DropEqual => {
                return (get(&settings.target_label) == joined) == (settings.action == Action::KeepEqual);
            }
            Action::LabelDrop | Action::LabelKeep => {
                labels.retain(|name, _| self.is_match(name) == (settings.action == Action::LabelKeep));
                return true;
            }
            Action::Replace => Vec::from_iter(self.expand(&joined, [&settings.target_label, &settings.replacement])),
            Action::Lowercase => vec![[settings.target_label.clone(), joined.to_lowercase()]],
            Action::Uppercase => vec![[settings.target_label.clone(), joined.to_uppercase()]],
            Action::HashMod => {
                let hash = Md5::digest(&joined)[8..].iter().fold(0, |hash, byte| hash << 8 | u64::from(*byte));
                vec![[settings.target_label.clone(), (hash % settings.modulus.max(1)).to_string()]]
            }
            Action::LabelMap => {
                let mapped = labels
                    .iter()
                    .filter_map(|(name, value)| Some((self.expand(name, [&settings.replacement])?, value)));
                mapped.map(|([name], value)| [name, value.clone()]).collect()
            }
        };

        for [name, value] in changes.into_iter().filter(|[name, _]| is_label_name(name)) {
            if value.is_empty() {
                labels.remove(&name);
            } else {
                labels.insert(name, value);
            }
        }
        true
    }
}

/// Returns true for letters, digits and `_`, with no digit first.
pub fn is_label_name(name: &str) -> bool {
    !name.is_empty()
        && !name.starts_with(|c: char| c.is_ascii_digit())
        && name.chars().all(|c| c.is_ascii_alphanumeric() || c == '_')
}
