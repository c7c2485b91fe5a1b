//! Evaluation errors of well-formed metric queries. The texts are Loki's where Loki has one.

use super::matching::MAX_PAIRED_VALUES;
use super::replace::{MAX_REPLACED_BYTES, MAX_REPLACED_BYTES_OF_ALL};

/// HTTP status class of an error.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EvaluationErrorKind {
    /// Status 400: the query exceeds a limit.
    Refused,
    /// Status 500, which Loki returns for operands that do not match, although the query is at
    /// fault.
    Internal,
}

/// Evaluation error. `Display` is the text sent to the client.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum EvaluationError {
    /// Too many series in the result.
    #[error(
        "maximum number of series ({limit}) reached for a single query; consider reducing query cardinality by adding more \
         specific stream selectors, reducing the time range, or aggregating results with functions like sum(), count() or topk()\
         {cause}"
    )]
    TooManySeries {
        /// Maximum number of series.
        limit: u32,
        /// A clause that names the label with the most values. Clients match the text before it.
        cause: String,
    },
    /// Too many series in the result of a query with `topk` or `bottomk`.
    #[error(
        "maximum number of series ({limit}) reached for a single query; k series are selected for each group at each step, \
         so consider a smaller k, fewer groups, a longer step or an instant query"
    )]
    TooManyRanked {
        /// Maximum number of series.
        limit: u32,
    },
    /// `label_replace` creates a value that is too long.
    #[error("label_replace makes a value of more than {MAX_REPLACED_BYTES} bytes")]
    LongReplacement,
    /// `label_replace` creates values that are too long in total.
    #[error("label_replace makes values of more than {MAX_REPLACED_BYTES_OF_ALL} bytes")]
    LongReplacements,
    /// `group_left (…)` or `group_right (…)` gives series so many different labels over time that
    /// there are too many results.
    #[error("matching makes more than {MAX_PAIRED_VALUES} values; consider including fewer labels")]
    TooManyPairs,
    /// The regular expression of `label_replace` cannot be compiled.
    #[error("parse error : invalid regex in label_replace: {0}")]
    Regex(String),
    /// `approx_topk` is not in `limits_config.shard_aggregations`.
    #[error("approx_topk is not enabled. See -limits.shard_aggregations")]
    NoApproxTopk,
    /// Several series on the side that must have one per match.
    #[error(
        "found duplicate series on the {side} hand-side;many-to-many matching not allowed: matching labels must be unique on \
         one side"
    )]
    ManyToMany {
        /// `left` or `right`.
        side: &'static str,
    },
    /// Several series on the left side have the same match without `group_left` or `group_right`.
    #[error("multiple matches for labels: many-to-one matching must be explicit (group_left/group_right)")]
    ManyToOne,
    /// Two results of `group_left` or `group_right` have equal labels.
    #[error("multiple matches for labels: grouping labels must ensure unique matches")]
    NotUnique,
}

impl EvaluationError {
    /// HTTP status class of an error.
    #[must_use]
    pub fn kind(&self) -> EvaluationErrorKind {
        match self {
            Self::TooManySeries { .. }
            | Self::TooManyRanked { .. }
            | Self::LongReplacement
            | Self::LongReplacements
            | Self::TooManyPairs
            | Self::Regex(_) => EvaluationErrorKind::Refused,
            Self::NoApproxTopk | Self::ManyToMany { .. } | Self::ManyToOne | Self::NotUnique => {
                EvaluationErrorKind::Internal
            }
        }
    }
}
