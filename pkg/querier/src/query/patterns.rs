//! Patterns of log lines.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use futures_util::future::BoxFuture;
use tailwater_logql::patterns::Pattern;
use tailwater_wire::log::{Partial, PatternsRequest, ReadScope, SeriesRequest, add_warnings};

use crate::{Error, MetaRequest, Querier};

/// Maximum number of returned patterns.
pub const MAX_PATTERNS: usize = 300;

/// Maximum number of patterns requested per log. Patterns that are rare in one log may be frequent
/// in others.
const MAX_LOG_PATTERNS: usize = 4 * MAX_PATTERNS;

impl Querier {
    /// Returns the [`MAX_PATTERNS`] patterns with the most lines, in descending order. `step` is
    /// the length of the intervals in which lines are counted, in nanoseconds, and must be
    /// positive.
    ///
    /// # Errors
    /// As [`Querier::labels`].
    pub fn patterns<'a>(
        &'a self,
        request: &'a MetaRequest,
        step: i64,
    ) -> BoxFuture<'a, Result<Partial<Vec<Pattern>>, Error>> {
        Box::pin(async move {
            let mut warnings = Vec::new();
            let mut found: BTreeMap<(String, String), BTreeMap<i64, u64>> = BTreeMap::new();
            for (tenant, matchers) in request.selectors_by_tenant().await? {
                let limits = self.limits().limits(&tenant);
                let log_request = PatternsRequest {
                    series: SeriesRequest {
                        view: request.views.of(&tenant),
                        scope: ReadScope::All,
                        matchers,
                        start: request.start,
                        end: request.end,
                    },
                    step,
                    detect_level: limits.detects_levels(),
                    limit: MAX_LOG_PATTERNS,
                };
                let scoped = |scope| PatternsRequest {
                    series: SeriesRequest { scope, ..log_request.series.clone() },
                    ..log_request.clone()
                };
                let responses = self.query_all(&tenant, |reader, scope| reader.patterns(scoped(scope))).await?;
                add_warnings(&mut warnings, responses.warnings);
                for part in responses.values {
                    for pattern in part.into_value(&mut warnings) {
                        let samples = found.entry((pattern.text, pattern.level)).or_default();
                        for (step, count) in pattern.samples {
                            *samples.entry(step).or_default() += count;
                        }
                    }
                }
            }
            let pattern = |((text, level), samples): ((String, String), BTreeMap<_, _>)| Pattern {
                text,
                level,
                samples: samples.into_iter().collect(),
            };
            let mut patterns: Vec<_> = found.into_iter().map(pattern).collect();
            patterns.sort_by_cached_key(|pattern| Reverse(pattern.count()));
            patterns.truncate(MAX_PATTERNS);
            Ok(Partial { value: patterns, warnings })
        })
    }
}
