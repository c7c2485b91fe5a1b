//! Numbers, sizes, times and durations for people.

use std::time::Duration;

use crate::Timestamp;

/// A way to write numbers and sizes.
#[derive(Clone, Copy, Debug)]
pub struct NumberStyle {
    /// The smallest number whose digits are grouped.
    grouped_from: u64,
    /// Names of the powers of 1024, from the first.
    units: &'static [&'static str],
}

impl NumberStyle {
    /// `1069` and `KiB`.
    pub const DEFAULT: Self = Self { grouped_from: 10_000, units: &["KiB", "MiB", "GiB", "TiB", "PiB"] };
    /// `1,069` and `KB`, which scripts expect from the commands of captures.
    pub const CAPTURE: Self = Self { grouped_from: 1000, units: &["KB", "MB", "GB", "TB"] };

    /// `1234567` as `1,234,567`.
    #[must_use]
    pub fn number(self, number: u64) -> String {
        let digits = number.to_string();
        if number < self.grouped_from {
            return digits;
        }

        let mut text = String::with_capacity(digits.len() + digits.len() / 3);
        for (i, digit) in digits.chars().enumerate() {
            if i > 0 && (digits.len() - i).is_multiple_of(3) {
                text.push(',');
            }
            text.push(digit);
        }
        text
    }

    /// `1 line`, `12,345 lines`.
    #[must_use]
    pub fn count(self, number: u64, what: &str) -> String {
        let plural = match number {
            1 => "",
            _ if what.ends_with("ch") => "es",
            _ => "s",
        };
        format!("{} {what}{plural}", self.number(number))
    }

    /// `512 B`, `1.5 MiB`.
    #[must_use]
    pub fn bytes(self, bytes: u64) -> String {
        if bytes < 1024 {
            return format!("{bytes} B");
        }

        let mut value = bytes as f64 / 1024.0;
        let mut unit = 0;
        while value >= 1024.0 && unit + 1 < self.units.len() {
            value /= 1024.0;
            unit += 1;
        }
        format!("{value:.1} {}", self.units[unit])
    }
}

/// `1234567` as `1,234,567`. Numbers of up to four digits are not grouped.
#[must_use]
pub fn format_number(number: u64) -> String {
    NumberStyle::DEFAULT.number(number)
}

/// `1 line`, `12,345 lines`.
#[must_use]
pub fn format_count(number: u64, what: &str) -> String {
    NumberStyle::DEFAULT.count(number, what)
}

/// `512 B`, `1.5 MiB`.
#[must_use]
pub fn format_bytes(bytes: u64) -> String {
    NumberStyle::DEFAULT.bytes(bytes)
}

/// `1.2 s`, `350 ms`, `2m 5s`: about three significant digits.
#[must_use]
pub fn format_duration(length: Duration) -> String {
    let seconds = length.as_secs_f64();
    match seconds {
        s if s < 0.001 => format!("{:.0} µs", s * 1e6),
        s if s < 0.01 => format!("{:.2} ms", s * 1e3),
        s if s < 0.1 => format!("{:.1} ms", s * 1e3),
        s if s < 1.0 => format!("{:.0} ms", s * 1e3),
        s if s < 60.0 => format!("{s:.1} s"),
        s if s < 3600.0 => format!("{}m {}s", s as u64 / 60, s as u64 % 60),
        s => format!("{}h {}m", s as u64 / 3600, s as u64 / 60 % 60),
    }
}

/// Formats a time in RFC 3339, in UTC and whole seconds.
#[must_use]
pub fn format_time(time: Timestamp) -> String {
    format!("{:.0}", jiff::Timestamp::from_nanosecond(time.nanos().into()).unwrap_or_default())
}

/// The formats of [`NumberStyle::CAPTURE`], for the commands of captures and the terminal viewer.
pub mod capture {
    use std::time::Duration;

    use super::NumberStyle;

    /// `1,069`.
    #[must_use]
    pub fn number(value: u64) -> String {
        NumberStyle::CAPTURE.number(value)
    }

    /// `1 line`, `1,069 lines`.
    #[must_use]
    pub fn count(value: u64, what: &str) -> String {
        NumberStyle::CAPTURE.count(value, what)
    }

    /// `4.2 KB`, in powers of 1024.
    #[must_use]
    pub fn size(bytes: u64) -> String {
        NumberStyle::CAPTURE.bytes(bytes)
    }

    /// `6m 07s`: the two largest units.
    #[must_use]
    pub fn duration(duration: Duration) -> String {
        match duration.as_secs() {
            s @ ..60 => format!("{s}s"),
            s @ ..3600 => format!("{}m {:02}s", s / 60, s % 60),
            s @ ..86_400 => format!("{}h {:02}m", s / 3600, s / 60 % 60),
            s => format!("{}d {}h", s / 86_400, s / 3600 % 24),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_are_grouped_and_counted() {
        assert_eq!(format_number(0), "0");
        assert_eq!(format_number(999), "999");
        assert_eq!(format_number(9999), "9999");
        assert_eq!(format_number(10_000), "10,000");
        assert_eq!(format_number(1_234_567), "1,234,567");
        assert_eq!(format_count(1, "line"), "1 line");
        assert_eq!(format_count(2, "batch"), "2 batches");
        assert_eq!(format_bytes(1023), "1023 B");
        assert_eq!(format_bytes(1536), "1.5 KiB");
        assert_eq!(format_bytes(5 << 30), "5.0 GiB");
    }

    #[test]
    fn capture_formats_group_from_one_thousand() {
        assert_eq!(capture::count(1069, "line"), "1,069 lines");
        assert_eq!(capture::size(1023), "1023 B");
        assert_eq!(capture::size(2858), "2.8 KB");
        assert_eq!(capture::duration(Duration::from_secs(367)), "6m 07s");
    }

    #[test]
    fn format_duration_keeps_three_digits() {
        assert_eq!(format_duration(Duration::from_micros(1234)), "1.23 ms");
        assert_eq!(format_duration(Duration::from_millis(1234)), "1.2 s");
        assert_eq!(format_duration(Duration::from_secs(125)), "2m 5s");
        assert_eq!(format_duration(Duration::from_secs(7265)), "2h 1m");
    }
}
