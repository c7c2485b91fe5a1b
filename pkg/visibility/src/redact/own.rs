//! Patterns of the configuration, and the selection of patterns by name.

use std::sync::Arc;

use serde::{Deserialize, Serialize};
use tailwater_golang::regex::{self, CaptureRegex, Matcher};

use super::quotes::Output;
use super::{ALL, BUILT_IN, Redactor};
use crate::Error;

const MAX_PATTERNS: usize = 64;

/// A pattern as configured.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct OwnPattern {
    /// The name in lists of patterns and in metrics.
    pub name: String,
    /// A regular expression in RE2 syntax.
    pub pattern: String,
    /// The text for a match, with `$1` or `${name}` for groups.
    pub replacement: String,
}

#[derive(Debug)]
pub(super) struct CompiledPattern {
    pub(super) source: OwnPattern,
    /// Rules out most texts, without an allocation.
    matcher: Matcher,
    captures: CaptureRegex,
}

/// The built-in patterns and the own ones of a configuration. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub struct Patterns(Arc<[Arc<CompiledPattern>]>);

impl PartialEq for Patterns {
    fn eq(&self, other: &Self) -> bool {
        self.own().eq(other.own())
    }
}

impl Patterns {
    /// Compiles own patterns.
    ///
    /// # Errors
    /// There are too many, a name is taken, or a pattern is invalid, matches the empty text, or
    /// matches its own replacement.
    pub fn new(own: Vec<OwnPattern>) -> Result<Self, Error> {
        if own.len() > MAX_PATTERNS {
            return Err(Error::new(format!("there are {} patterns; allowed: {MAX_PATTERNS}", own.len())));
        }

        let mut compiled: Vec<Arc<CompiledPattern>> = Vec::new();
        for source in own {
            let name = source.name.clone();
            let mut taken = BUILT_IN.iter().map(|pattern| pattern.name).chain([ALL]);
            if taken.any(|taken| taken == name) || compiled.iter().any(|other| other.source.name == name) {
                return Err(Error::new(format!("the name {name:?} is taken; choose another")));
            }
            if name.is_empty() || !name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"_-.".contains(&byte)) {
                return Err(Error::new(format!("{name:?} is no name; allowed: letters, digits, _ - and .")));
            }

            compiled.push(Arc::new(CompiledPattern::new(source).map_err(|what| Error::new(what).at(name))?));
        }
        Ok(Self(compiled.into()))
    }

    /// The own patterns as configured.
    pub fn own(&self) -> impl Iterator<Item = &OwnPattern> {
        self.0.iter().map(|own| &own.source)
    }

    /// Selects patterns by name. `None` if there are no names.
    ///
    /// # Errors
    /// A name is unknown.
    pub fn redactor(&self, names: &[String]) -> Result<Option<Redactor>, Error> {
        let is_named = |name: &str| names.iter().any(|named| named == name);
        let built_in = || BUILT_IN.iter().map(|pattern| pattern.name);
        let known = || [ALL].into_iter().chain(built_in()).chain(self.own().map(|own| own.name.as_str()));
        if let Some(unknown) = names.iter().find(|name| known().all(|known| known != *name)) {
            let known = known().collect::<Vec<_>>().join(", ");
            return Err(Error::new(format!("{unknown:?} is no pattern; known are {known}")));
        }
        if names.is_empty() {
            return Ok(None);
        }

        let mut bits = 0;
        for (index, name) in built_in().enumerate() {
            if is_named(ALL) || is_named(name) {
                bits |= 1 << index;
            }
        }
        let own = self.0.iter().filter(|own| is_named(&own.source.name)).cloned().collect();
        Ok(Some(Redactor { built_in: bits, own }))
    }
}

impl CompiledPattern {
    fn new(source: OwnPattern) -> Result<Self, String> {
        let matcher = regex::compile_unanchored(&source.pattern)?;
        let captures = regex::compile_captures(&source.pattern)?;

        // Printing turns `(?:a+)?` into `a+?`, which cannot be empty. Releases have thus accepted
        // such patterns, and their configurations must still start.
        let printed = regex::parse_syntax(&source.pattern)?.to_string();
        let syntax = regex_syntax::ParserBuilder::new().utf8(false).build().parse(&printed);
        if syntax.map_err(|error| error.to_string())?.properties().minimum_len() == Some(0) {
            return Err("the pattern can match an empty text; use + instead of *".to_owned());
        }

        let reference = regex::compile_captures(r"\$(\{\w+\}|\w+)")?;
        for group in ["", "a", "A", "1"] {
            let mut example = Vec::new();
            reference.replace_all_literal(source.replacement.as_bytes(), group.as_bytes(), usize::MAX, &mut example);
            if matcher.is_match(&example) {
                return Err("the pattern matches its own replacement, so it would redact it again".to_owned());
            }
        }
        Ok(Self { source, matcher, captures })
    }

    /// Returns the number of replacements. `out` has the result unless it is 0.
    pub(super) fn replace(&self, text: &[u8], out: &mut Vec<u8>) -> u64 {
        if !self.matcher.is_match(text) {
            return 0;
        }

        let mut output = Output::new(text, out);
        let mut replacement = Vec::new();
        self.captures.for_each(text, |groups| {
            replacement.clear();
            self.captures.expand(text, groups, self.source.replacement.as_bytes(), usize::MAX, &mut replacement);
            let Some(found) = groups.get(0) else { return false };
            output.replace(found, &replacement);
            true
        });
        output.finish()
    }
}
