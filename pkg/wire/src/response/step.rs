//! Frames of the tail of a metric query: one JSON document per step.
//!
//! Invariants:
//! * The frame of a successful step begins like the response to an instant query at its time, but
//!   has no statistics.
//! * Every frame ends with `time`, so that errors and steps without series name their step, too.

use tailwater_model::{Labels, Timestamp};

use super::{
    Sample, write_member, write_sample, write_seconds, write_series, write_success, write_value, write_warnings,
};
use crate::json;

/// A step whose result is a vector, possibly empty.
#[must_use]
pub fn step_vector(time: Timestamp, samples: &[(Labels, Sample)], warnings: &[String]) -> Vec<u8> {
    let mut out = Vec::with_capacity(128 * (samples.len() + 1));
    write_success(&mut out, "vector", |out| {
        write_series(out, samples.iter().map(|(labels, sample)| (labels, sample)), write_value)
    });
    out.push(b'}');
    finish(out, time, warnings)
}

/// A step whose result is a scalar.
#[must_use]
pub fn step_scalar(sample: Sample, warnings: &[String]) -> Vec<u8> {
    let mut out = Vec::new();
    write_success(&mut out, "scalar", |out| write_sample(out, &sample));
    out.push(b'}');
    finish(out, sample.timestamp, warnings)
}

/// A failed step. `kind` is an `errorType` of Prometheus's API.
#[must_use]
pub fn step_error(time: Timestamp, kind: &str, error: &str, warnings: &[String]) -> Vec<u8> {
    let mut out = br#"{"status":"error","#.to_vec();
    write_member(&mut out, "errorType", |out| json::string(out, kind.as_bytes()));
    out.extend_from_slice(br#""error":"#);
    json::string(&mut out, error.as_bytes());
    finish(out, time, warnings)
}

fn finish(mut out: Vec<u8>, time: Timestamp, warnings: &[String]) -> Vec<u8> {
    write_warnings(&mut out, warnings);
    out.extend_from_slice(br#","time":"#);
    write_seconds(&mut out, time);
    out.push(b'}');
    out
}
