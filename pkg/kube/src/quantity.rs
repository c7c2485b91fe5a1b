//! Amounts of memory and processor time, such as `1.5Gi` and `25m`.

use std::fmt;
use std::str::FromStr;

const UNITS: [(&str, f64); 12] = [
    ("m", 1e-3),
    ("", 1.0),
    ("k", 1e3),
    ("M", 1e6),
    ("G", 1e9),
    ("T", 1e12),
    ("P", 1e15),
    ("Ki", (1_u64 << 10) as f64),
    ("Mi", (1_u64 << 20) as f64),
    ("Gi", (1_u64 << 30) as f64),
    ("Ti", (1_u64 << 40) as f64),
    ("Pi", (1_u64 << 50) as f64),
];

/// A quantity in the unit in which it was written.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Quantity {
    number: f64,
    /// An index into [`UNITS`].
    unit: usize,
}

impl FromStr for Quantity {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        for (unit, (suffix, _)) in UNITS.iter().enumerate() {
            if let Some(digits) = text.strip_suffix(suffix)
                && let Ok(number) = digits.parse::<f64>()
                && number.is_finite()
                && number >= 0.0
            {
                return Ok(Self { number, unit });
            }
        }

        Err("write a quantity such as 16Mi, 1.5Gi or 25m".to_owned())
    }
}

impl fmt::Display for Quantity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}{}", self.number, UNITS[self.unit].0)
    }
}

impl Quantity {
    /// The quantity in a field of an object.
    pub(crate) fn of(value: &serde_json::Value) -> Option<Self> {
        value.as_str()?.parse().ok()
    }

    /// Bytes or cores.
    pub(crate) fn value(self) -> f64 {
        self.number * UNITS[self.unit].1
    }

    pub(crate) fn times(self, factor: u64) -> Self {
        Self { number: self.number * factor as f64, ..self }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn doubling_keeps_the_unit_and_the_fraction() {
        for (text, doubled) in [("1.5Gi", "3Gi"), ("25m", "50m"), ("0.05", "0.1"), ("1e3", "2000")] {
            assert_eq!(text.parse::<Quantity>().unwrap().times(2).to_string(), doubled);
        }

        for text in ["", "16MB", "-1", "inf"] {
            assert!(text.parse::<Quantity>().is_err(), "{text}");
        }
    }
}
