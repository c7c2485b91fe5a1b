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
    unit: usize,
}

impl FromStr for Quantity {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let parse = |(unit, (name, _)): (usize, &(&str, f64))| {
            Some(Self {
                number: text.strip_suffix(name)?.parse().ok().filter(|n: &f64| n.is_finite() && *n >= 0.0)?,
                unit,
            })
        };
        UNITS.iter().enumerate().find_map(parse).ok_or_else(|| "write a quantity such as 16Mi, 1.5Gi or 25m".to_owned())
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
        let doubled =
            ["1.5Gi", "25m", "0.05", "1e3"].map(|text| text.parse::<Quantity>().unwrap().times(2).to_string());
        assert_eq!(doubled, ["3Gi", "50m", "0.1", "2000"]);
        assert!(["", "16MB", "-1", "inf"].iter().all(|text| text.parse::<Quantity>().is_err()));
    }
}
