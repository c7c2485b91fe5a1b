//! The flags `--redact` and `--redact-patterns`.

use std::sync::Arc;

use serde::Deserialize;
use tailwater_visibility::redact::{OwnPattern, Patterns, Redactor, Scratch};

use crate::Error;
use crate::format::entry::{Pair, Stream};

/// The patterns of `--redact` without names.
const DEFAULT_NAMES: [&str; 7] = ["credit_card", "email", "jwt", "bearer", "ip_v4", "ssn", "phone"];
/// Among the names: the patterns apply to the values of labels too.
const LABELS: &str = "labels";

/// An item of the file of patterns.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct PatternItem {
    name: String,
    pattern: String,
    replacement: Option<String>,
}

/// The redaction patterns of a receiver.
#[derive(Debug)]
pub struct Redaction {
    pub(super) redactor: Redactor,
    covers_labels: bool,
    own_names: Vec<OwnName>,
}

/// The two names of a pattern of the user.
#[derive(Debug)]
struct OwnName {
    /// A name that the redactor accepts.
    inner: String,
    /// The user's name, which may be any text.
    shown: String,
}

impl OwnName {
    fn new(number: u32, shown: &str) -> Self {
        let word: String = shown.chars().filter(|c| c.is_ascii_alphanumeric() || "_-".contains(*c)).take(40).collect();
        Self { inner: format!("{number}.{word}"), shown: shown.to_owned() }
    }
}

impl Redaction {
    /// `flag` is `true`, `false`, or names with commas. `None` if nothing is redacted.
    ///
    /// # Errors
    /// A name is unknown, or a pattern is invalid.
    pub fn new(flag: &str, own: Vec<PatternItem>) -> Result<Option<Self>, Error> {
        let given: Vec<_> = flag.split(',').map(str::trim).filter(|name| !["", "false"].contains(name)).collect();
        let covers_labels = given.contains(&LABELS);
        let has_default = given.contains(&"true") || (given == [LABELS] && own.is_empty());

        let mut names = Vec::new();
        for name in given {
            let is_own = !DEFAULT_NAMES.contains(&name) && own.iter().any(|item| item.name == name);
            if !is_own && !["true", LABELS].contains(&name) {
                names.push(name.to_owned());
            }
        }
        if has_default {
            names.extend(DEFAULT_NAMES.map(str::to_owned));
        }

        let mut own_names = Vec::new();
        let mut own_patterns = Vec::new();
        for (number, item) in (1..).zip(own) {
            let name = OwnName::new(number, &item.name);
            let replacement = item.replacement.unwrap_or_default();
            names.push(name.inner.clone());
            own_patterns.push(OwnPattern { name: name.inner.clone(), pattern: item.pattern, replacement });
            own_names.push(name);
        }

        let patterns =
            Patterns::new(own_patterns).map_err(|error| Error::usage(format!("--redact-patterns: {error}")))?;
        let redactor =
            patterns.redactor(&names).map_err(|error| Error::usage(format!("--redact: {error}, and {LABELS}")))?;
        Ok(redactor.map(|redactor| Self { redactor, covers_labels, own_names }))
    }

    /// The names of the patterns, built-in ones first.
    #[must_use]
    pub fn names(&self) -> Vec<String> {
        self.redactor.names().map(|name| self.shown_name(name)).collect()
    }

    /// The redacted line, or `None` if there is nothing to replace.
    pub(super) fn line(&self, line: &str, scratch: &mut Scratch) -> Option<String> {
        let redacted = self.redactor.redact(line.as_bytes(), scratch)?;
        Some(String::from_utf8_lossy(redacted).into_owned())
    }

    pub(super) fn metadata<'a>(
        &self,
        pairs: impl Iterator<Item = (&'a str, &'a str)>,
        scratch: &mut Scratch,
    ) -> Vec<Pair> {
        pairs.map(|(name, value)| self.field(name, value, scratch)).collect()
    }

    pub(super) fn may_change(&self, stream: &Stream) -> bool {
        stream.labels.iter().any(|(name, _)| self.covers_label(name))
    }

    pub(super) fn stream(&self, stream: &Stream, scratch: &mut Scratch) -> Arc<Stream> {
        let labels = stream.labels.iter().map(|(name, value)| {
            if self.covers_label(name) { self.field(name, value, scratch) } else { (name.into(), value.into()) }
        });
        Stream::new(labels.collect())
    }

    /// Labels name the sources, so they stay by default. One such as `api_key` names none.
    fn covers_label(&self, name: &str) -> bool {
        self.covers_labels || self.redactor.is_secret_field(name.as_bytes())
    }

    fn field(&self, name: &str, value: &str, scratch: &mut Scratch) -> Pair {
        let redacted = self.redactor.redact_field(name.as_bytes(), value.as_bytes(), scratch);
        (name.into(), redacted.map_or(value.into(), String::from_utf8_lossy).into())
    }

    pub(super) fn shown_name(&self, name: &str) -> String {
        match self.own_names.iter().find(|own| own.inner == name) {
            Some(own) => own.shown.clone(),
            None => name.to_owned(),
        }
    }
}
