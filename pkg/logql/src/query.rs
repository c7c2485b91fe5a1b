//! Compiled log queries.

use std::sync::Arc;

use crate::codec::Codec as _;
use crate::matchers::Matchers;
use crate::pipeline::{Pipeline, Runner};
use crate::prefilter::Prefilter;
use crate::{Error, ast};

/// Compiled selector and pipeline. Immutable; every reader of lines has its own [`Runner`].
#[derive(Debug)]
pub struct LogQuery {
    canonical: String,
    source: ast::LogExpr,
    matchers: Matchers,
    pipeline: Pipeline,
}

impl LogQuery {
    /// Parses and compiles a log query.
    ///
    /// # Errors Returns Loki's error text for invalid queries, and [`Error::NotLog`] for a metric
    /// query.
    pub fn parse(text: &str) -> Result<Self, Error> {
        Self::compile(&crate::parse_log(text)?)
    }

    /// Compiles a parsed query.
    ///
    /// # Errors Returns [`Error::Stage`] for errors that Loki also finds only when it builds the
    /// pipeline: invalid regular expressions of line filters, patterns, `ip()`s, templates and
    /// expressions. Also for the stage [`crate::context`].
    pub fn compile(expr: &ast::LogExpr) -> Result<Self, Error> {
        let canonical = expr.to_string();
        let (matchers, pipeline) = (Matchers::new(&expr.selector)?, Pipeline::new(&expr.stages)?);
        Ok(Self { canonical, source: expr.clone(), matchers, pipeline })
    }

    /// Compiles the output of [`LogQuery::to_bytes`], possibly from another process.
    ///
    /// # Errors Returns an error for invalid bytes, and otherwise like [`LogQuery::compile`].
    pub fn from_bytes(bytes: &[u8]) -> Result<Self, Error> {
        Self::compile(&ast::LogExpr::from_bytes(bytes)?)
    }

    /// Encodes the query without loss: the decoded query returns the same lines.
    #[must_use]
    pub fn to_bytes(&self) -> Vec<u8> {
        self.source.to_bytes()
    }

    /// Returns the canonical text. Queries with equal texts return equal results.
    #[must_use]
    pub fn canonical(&self) -> &str {
        &self.canonical
    }

    /// Returns the query as it was parsed.
    #[must_use]
    pub fn expr(&self) -> &ast::LogExpr {
        &self.source
    }

    /// Returns the stream selector.
    #[must_use]
    pub fn matchers(&self) -> &Matchers {
        &self.matchers
    }

    /// Returns true if the query has pipeline stages.
    #[must_use]
    pub fn has_pipeline(&self) -> bool {
        !self.pipeline.is_empty()
    }

    /// Returns false only if no line inside `region` can pass. A region contains many lines with
    /// other bytes between them.
    #[must_use]
    pub fn may_match(&self, region: &[u8]) -> bool {
        self.pipeline.may_match(region)
    }

    /// Returns conditions that every passing line fulfils.
    #[must_use]
    pub fn prefilter(&self) -> &Prefilter {
        &self.pipeline.prefilter
    }

    /// Creates a runner for this query. With `detect_level`, entries without `detected_level` get
    /// one.
    #[must_use]
    pub fn runner(self: &Arc<Self>, detect_level: bool) -> Runner {
        Runner::new(Arc::clone(self), detect_level)
    }

    pub(crate) fn pipeline(&self) -> &Pipeline {
        &self.pipeline
    }
}
