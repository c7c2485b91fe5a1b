//! The log queries of an import: the user's selector, and parts of it.

use std::fmt;

use tailwater_logql::ast::{MatchOp, Matcher};

use crate::Error;
use crate::entry::is_internal;

/// The streams to import. The default is all of them.
#[derive(Clone, Debug, Default)]
pub struct Selector(pub(crate) Option<Query>);

impl Selector {
    /// Reads a stream selector. `{}` selects all streams.
    ///
    /// # Errors
    /// [`Error::Usage`] for any other text, and for a label that is not copied.
    pub fn parse(text: &str) -> Result<Self, Error> {
        let matchers = tailwater_logql::parse_match(text).map_err(|error| {
            Error::Usage(format!("the selector is invalid: {error}\n  write for example '{{app=\"web\"}}'"))
        })?;

        if let Some(Matcher { name, .. }) = matchers.iter().find(|matcher| is_internal(&matcher.name)) {
            return Err(Error::Usage(format!("the selector must not name {name}, because that label is not copied")));
        }
        Ok(Self((!matchers.is_empty()).then(|| Query { matchers, stages: String::new() })))
    }
}

impl fmt::Display for Selector {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.clone().unwrap_or_default().fmt(f)
    }
}

/// A selector with filters, which change neither lines nor labels.
#[derive(Clone, Debug, Default)]
pub(crate) struct Query {
    matchers: Vec<Matcher>,
    stages: String,
}

impl Query {
    pub(crate) fn with_matcher(&self, name: &str, op: MatchOp, value: &str) -> Self {
        let mut query = self.clone();
        query.matchers.push(Matcher { name: name.to_owned(), op, value: value.into() });
        query
    }

    pub(crate) fn without_matchers_of(&self, name: &str) -> Self {
        let mut query = self.clone();
        query.matchers.retain(|matcher| matcher.name != name);
        query
    }

    pub(crate) fn with_stage(&self, stage: &str) -> Self {
        Self { matchers: self.matchers.clone(), stages: format!("{} {stage}", self.stages) }
    }
}

impl fmt::Display for Query {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let matchers: Vec<_> = self.matchers.iter().map(Matcher::to_string).collect();
        write!(f, "{{{}}}{}", matchers.join(", "), self.stages)
    }
}

/// Returns true if Loki reads a label's name as a keyword, and so refuses a query that has it.
pub(crate) fn is_keyword(name: &str) -> bool {
    const KEYWORDS: &str = "and bool by decolorize drop group_left group_right ignoring ip json keep label_format \
        label_replace line_format logfmt offset on or pattern regexp unless unpack unwrap without";

    KEYWORDS.split(' ').any(|keyword| keyword.eq_ignore_ascii_case(name))
}
