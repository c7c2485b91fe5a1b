//! Timestamps and sizes formatted as by Go.

use std::fmt::Write as _;

use tailwater_model::Timestamp;

/// Formats a timestamp as `2006-01-02 15:04:05.999999999 +0000 UTC`, like Go's `Time.String` in
/// UTC.
pub(crate) fn go_time(time: Timestamp) -> String {
    // Every `i64` of nanoseconds is in jiff's range.
    let time = jiff::Timestamp::from_nanosecond(time.nanos().into()).unwrap_or_default();
    time.strftime("%Y-%m-%d %H:%M:%S%.f +0000 UTC").to_string()
}

/// Formats a number of bytes in the largest unit that divides it: `3MB`, `1000B`.
pub(crate) fn byte_size(bytes: u64) -> String {
    let mut out = String::new();
    let (unit, value) = ["EB", "PB", "TB", "GB", "MB", "KB"]
        .iter()
        .zip([60, 50, 40, 30, 20, 10])
        .find(|(_, shift)| bytes != 0 && bytes.is_multiple_of(1 << shift))
        .map_or(("B", bytes), |(unit, shift)| (unit, bytes >> shift));
    // Writing to a string cannot fail.
    let _ = write!(out, "{value}{unit}");
    out
}

#[cfg(test)]
mod tests {
    use tailwater_model::format::format_time;

    use super::*;

    #[test]
    fn timestamps_are_formatted_like_go() {
        for (nanos, rfc, go) in [
            (0, "1970-01-01T00:00:00Z", "1970-01-01 00:00:00 +0000 UTC"),
            (1_000_000_000_000_000_000, "2001-09-09T01:46:40Z", "2001-09-09 01:46:40 +0000 UTC"),
            (7_258_118_400_000_000_000, "2200-01-01T00:00:00Z", "2200-01-01 00:00:00 +0000 UTC"),
            (1_709_210_096_481_129_524, "2024-02-29T12:34:56Z", "2024-02-29 12:34:56.481129524 +0000 UTC"),
            (1_709_210_096_500_000_000, "2024-02-29T12:34:56Z", "2024-02-29 12:34:56.5 +0000 UTC"),
            (-1, "1969-12-31T23:59:59Z", "1969-12-31 23:59:59.999999999 +0000 UTC"),
            (i64::MIN, "1677-09-21T00:12:43Z", "1677-09-21 00:12:43.145224192 +0000 UTC"),
            (i64::MAX, "2262-04-11T23:47:16Z", "2262-04-11 23:47:16.854775807 +0000 UTC"),
        ] {
            assert_eq!(format_time(Timestamp(nanos)), rfc);
            assert_eq!(go_time(Timestamp(nanos)), go);
        }
    }

    #[test]
    fn byte_sizes_use_the_largest_dividing_unit() {
        for (bytes, text) in [(0, "0B"), (1000, "1000B"), (1024, "1KB"), (3 << 20, "3MB"), ((3 << 20) + 1, "3145729B")]
        {
            assert_eq!(byte_size(bytes), text);
        }
    }
}
