//! Runs alerting and recording rules.
