//! The rules of `relabel_configs`, as in Prometheus.

use md5::{Digest as _, Md5};
use tailwater_golang::regex::{CaptureRegex, compile_captures};
use tailwater_model::Labels;
use tailwater_source::scrape::Discovered;

use crate::config::item::{Item, is_label_name};

/// Longest text that a replacement makes.
const MAX_VALUE_BYTES: usize = 1 << 20;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Action {
    Replace,
    Lowercase,
    Uppercase,
    HashMod,
    KeepEqual,
    DropEqual,
    Keep,
    Drop,
    LabelMap,
    LabelDrop,
    LabelKeep,
}

impl Action {
    fn needs_target(self) -> bool {
        use Action::{DropEqual, HashMod, KeepEqual, Lowercase, Replace, Uppercase};
        matches!(self, Replace | Lowercase | Uppercase | HashMod | KeepEqual | DropEqual)
    }
}

const ACTIONS: [(&str, Action); 11] = [
    ("replace", Action::Replace),
    ("lowercase", Action::Lowercase),
    ("uppercase", Action::Uppercase),
    ("hashmod", Action::HashMod),
    ("keepequal", Action::KeepEqual),
    ("dropequal", Action::DropEqual),
    ("keep", Action::Keep),
    ("drop", Action::Drop),
    ("labelmap", Action::LabelMap),
    ("labeldrop", Action::LabelDrop),
    ("labelkeep", Action::LabelKeep),
];

struct Rule {
    action: Action,
    sources: Vec<String>,
    separator: String,
    regex: CaptureRegex,
    replacement: String,
    target: String,
    modulus: u64,
}

impl Rule {
    fn parse(item: &Item<'_>) -> Option<Self> {
        item.keys("source_labels separator regex replacement target_label action modulus");
        let text = |key: &str, default: &str| {
            if item.get(key).exists() { item.get(key).text().unwrap_or_default() } else { default }.to_owned()
        };
        let action = if item.get("action").is_set() { item.get("action").choose(&ACTIONS)? } else { Action::Replace };
        let modulus = item.get("modulus").number().unwrap_or(0);
        let pattern = text("regex", "(.*)");

        if action == Action::HashMod && modulus == 0 {
            item.error("hashmod needs a modulus");
        }

        let target = if action.needs_target() { item.get("target_label").required()? } else { "" };
        if action.needs_target() && !(action == Action::Replace && target.contains('$')) {
            item.get("target_label").check_label_name(target);
        }
        item.get("regex").check(tailwater_golang::regex::validate(&pattern))?;
        Some(Self {
            action,
            sources: item.get("source_labels").texts(),
            separator: text("separator", ";"),
            regex: item.get("regex").check(compile_captures(&format!("^(?s:{pattern})$")))?,
            replacement: text("replacement", "$1"),
            target: target.to_owned(),
            modulus: modulus.max(1),
        })
    }

    fn is_match(&self, text: &str) -> bool {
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
    fn apply(&self, labels: &mut Discovered) -> bool {
        let get = |name: &String| labels.get(name).map_or("", String::as_str);
        let joined = self.sources.iter().map(get).collect::<Vec<_>>().join(&self.separator);
        let changes = match self.action {
            Action::Keep | Action::Drop => return self.is_match(&joined) == (self.action == Action::Keep),
            Action::KeepEqual | Action::DropEqual => {
                return (get(&self.target) == joined) == (self.action == Action::KeepEqual);
            }
            Action::LabelDrop | Action::LabelKeep => {
                labels.retain(|name, _| self.is_match(name) == (self.action == Action::LabelKeep));
                return true;
            }
            Action::Replace => Vec::from_iter(self.expand(&joined, [&self.target, &self.replacement])),
            Action::Lowercase => vec![[self.target.clone(), joined.to_lowercase()]],
            Action::Uppercase => vec![[self.target.clone(), joined.to_uppercase()]],
            Action::HashMod => {
                let hash = Md5::digest(&joined)[8..].iter().fold(0, |hash, byte| hash << 8 | u64::from(*byte));
                vec![[self.target.clone(), (hash % self.modulus).to_string()]]
            }
            Action::LabelMap => {
                let mapped =
                    labels.iter().filter_map(|(name, value)| Some((self.expand(name, [&self.replacement])?, value)));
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

/// The rules of a job, in their order.
#[derive(Default)]
pub(crate) struct Rules(Vec<Rule>);

impl Rules {
    pub(crate) fn parse(item: &Item<'_>) -> Self {
        Self(item.list().iter().filter_map(Rule::parse).collect())
    }

    /// Returns `None` if a rule drops the labels.
    pub(crate) fn apply(&self, mut labels: Discovered) -> Option<Discovered> {
        labels.retain(|_, value| !value.is_empty());
        self.0.iter().all(|rule| rule.apply(&mut labels)).then_some(labels)
    }

    /// The names of the labels that rules set.
    pub(crate) fn targets(&self) -> impl Iterator<Item = String> {
        self.0.iter().map(|rule| rule.target.clone())
    }

    /// Returns true if the rules set labels whose names are not known before.
    pub(crate) fn maps_labels(&self) -> bool {
        self.0.iter().any(|rule| rule.action == Action::LabelMap || rule.target.contains('$'))
    }

    /// Returns true if the value of a label can matter.
    pub(crate) fn reads(&self, label: &str) -> bool {
        let is_mapped = |rule: &Rule| rule.action == Action::LabelMap && rule.is_match(label);
        self.0.iter().any(|rule| rule.sources.iter().any(|name| name == label) || is_mapped(rule))
    }
}

/// The labels without those that exist only for relabelling.
pub(crate) fn public(labels: Discovered) -> Labels {
    let public = labels.into_iter().filter(|(name, _)| !name.starts_with("__"));
    Labels::from_pairs(public.map(|(name, value)| (name.into(), value.into())).collect())
}
