//! The flags `--redact` and `--redact-patterns`.

use serde::Deserialize;
use tailwater_visibility::redact::{OwnPattern, Patterns, Redactor};

use crate::Error;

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
    pub(super) covers_labels: bool,
    /// The redactor's names of own patterns, and the user's, which may be any text.
    own_names: Vec<(String, String)>,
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
        let named = given.into_iter().filter(|name| !["true", LABELS].contains(name));
        let own_name = |(number, item): (u32, &PatternItem)| {
            let word: String =
                item.name.chars().filter(|c| c.is_ascii_alphanumeric() || "_-".contains(*c)).take(40).collect();
            (format!("{number}.{word}"), item.name.clone())
        };
        let own_names: Vec<_> = (1..).zip(&own).map(own_name).collect();
        let named = named.filter(|name| DEFAULT_NAMES.contains(name) || !own.iter().any(|item| item.name == *name));
        let names = named
            .chain(DEFAULT_NAMES.into_iter().filter(|_| has_default))
            .chain(own_names.iter().map(|(name, _)| name.as_str()));
        let names: Vec<_> = names.map(str::to_owned).collect();
        let own = own.into_iter().zip(&own_names).map(|(item, (name, _))| OwnPattern {
            name: name.clone(),
            pattern: item.pattern,
            replacement: item.replacement.unwrap_or_default(),
        });
        let patterns =
            Patterns::new(own.collect()).map_err(|error| Error::usage(format!("--redact-patterns: {error}")))?;
        let redactor =
            patterns.redactor(&names).map_err(|error| Error::usage(format!("--redact: {error}, and {LABELS}")))?;
        Ok(redactor.map(|redactor| Self { redactor, covers_labels, own_names }))
    }

    /// The names of the patterns, in the order in which they run.
    #[must_use]
    pub fn names(&self) -> Vec<String> {
        self.redactor.names().map(|name| self.shown_name(name)).collect()
    }

    pub(super) fn shown_name(&self, name: &str) -> String {
        self.own_names.iter().find(|(inner, _)| inner == name).map_or(name, |(_, shown)| shown).to_owned()
    }
}
