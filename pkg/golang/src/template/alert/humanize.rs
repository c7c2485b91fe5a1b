//! Numbers, durations and times as alerts show them.

use crate::number::{format_v, parse_float};
use crate::template::format::FormatFlags;
use crate::template::format_number;
use crate::template::value::{IntKind, Value};
use crate::time::Time;

const LARGE: [&str; 8] = ["k", "M", "G", "T", "P", "E", "Z", "Y"];
const SMALL: [&str; 8] = ["m", "u", "n", "p", "f", "a", "z", "y"];
const BINARY: [&str; 8] = ["ki", "Mi", "Gi", "Ti", "Pi", "Ei", "Zi", "Yi"];

/// Converts an argument. A duration counts in seconds.
pub(super) fn number(value: &Value<'_>) -> Result<f64, String> {
    match value {
        Value::Float(number) => Ok(*number),
        Value::Int(IntKind::Int | IntKind::Int64, number) => Ok(*number as f64),
        Value::Int(IntKind::Duration, nanos) => Ok(*nanos as f64 / 1e9),
        Value::Text(text) => parse_float(&**text),
        _ => Err(format!("can't convert {} to float", value.type_name())),
    }
}

/// `%.4g`, and a suffix.
pub(super) fn four_digits(value: f64, suffix: &str) -> Vec<u8> {
    let mut out = Vec::new();
    format_number::float(value, 'g', FormatFlags { precision: Some(4), ..FormatFlags::default() }, &mut out);
    out.extend_from_slice(suffix.as_bytes());
    out
}

/// Writes a number with a prefix of the metric system.
pub(super) fn decimal(value: f64) -> Vec<u8> {
    if value.abs() >= 1.0 {
        return large(value, 1000.0, &LARGE);
    }

    let mut scaled = value;
    let mut steps = 0;
    while scaled != 0.0 && scaled.abs() < 1.0 && steps < SMALL.len() {
        scaled *= 1000.0;
        steps += 1;
    }
    four_digits(scaled, SMALL[..steps].last().unwrap_or(&""))
}

/// Writes a number with a prefix for a power of 1024.
pub(super) fn binary(value: f64) -> Vec<u8> {
    large(value, 1024.0, &BINARY)
}

fn large(value: f64, base: f64, prefixes: &[&str]) -> Vec<u8> {
    let mut scaled = value;
    let mut steps = 0;
    while scaled.is_finite() && scaled.abs() >= base && steps < prefixes.len() {
        scaled /= base;
        steps += 1;
    }
    four_digits(scaled, prefixes[..steps].last().unwrap_or(&""))
}

/// Writes seconds: `250ms`, `1.5s`, `1d 0h 2m 5s`.
pub(super) fn duration(seconds: f64) -> Vec<u8> {
    if !seconds.is_finite() {
        return four_digits(seconds, "");
    }
    if seconds.abs() < 60.0 {
        return [decimal(seconds), b"s".to_vec()].concat();
    }

    let whole = seconds.abs() as u64;
    let parts = [(whole / 86_400, 'd'), (whole / 3600 % 24, 'h'), (whole / 60 % 60, 'm'), (whole % 60, 's')];
    let shown = parts.iter().skip_while(|(count, _)| *count == 0).map(|(count, unit)| format!("{count}{unit}"));
    let sign = if seconds < 0.0 { "-" } else { "" };
    format!("{sign}{}", shown.collect::<Vec<_>>().join(" ")).into_bytes()
}

/// Converts seconds since 1970 to a time of whole milliseconds.
pub(super) fn time(seconds: f64) -> Result<Time, String> {
    let nanos = seconds * 1e9;
    if !(i64::MIN as f64..i64::MAX as f64).contains(&nanos) {
        return Err(format!("{} is no time in seconds between the years 1678 and 2262", format_v(seconds)));
    }
    Ok(Time::from_nanos(nanos as i64 / 1_000_000 * 1_000_000))
}

pub(super) fn timestamp(seconds: f64) -> Result<Vec<u8>, String> {
    if !seconds.is_finite() {
        return Ok(four_digits(seconds, ""));
    }
    Ok(time(seconds)?.text().into_bytes())
}
