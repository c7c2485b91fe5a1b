//! Tests of range aggregations, from lines to series.

mod naive;
mod properties;
mod shortcuts;
