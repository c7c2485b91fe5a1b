//! Value formats of settings. They follow Loki: sizes in powers of 1024 (`4MB` is 4 MiB), durations
//! in the syntax of Go and Prometheus (`1m30s`, `7d`), rates as decimal numbers in MiB.

use std::path::PathBuf;
use std::time::Duration;

use serde_json::Value;
use tailwater_golang::duration;
use tailwater_model::parse::{SIZE_UNITS, parse_size};
use tailwater_yaml::Yaml;

use super::ServerConfig;

/// A value format.
pub(super) trait ValueFormat {
    /// Type of the parsed value.
    type Value;

    /// Parses a value. The error states what is wrong and what is allowed.
    fn parse(node: &Yaml) -> Result<Self::Value, String>;

    /// Formats a value as in the configuration file.
    fn to_json(value: &Self::Value) -> Value;
}

pub(super) fn scalar<'n>(node: &'n Yaml, allowed: &str) -> Result<&'n str, String> {
    node.text().ok_or_else(|| format!("found {}; allowed: {allowed}", node.kind()))
}

/// `true` or `false`.
pub(super) struct Flag;

impl ValueFormat for Flag {
    type Value = bool;

    fn parse(node: &Yaml) -> Result<bool, String> {
        const ALLOWED: &str = "true or false";
        match scalar(node, ALLOWED)?.to_ascii_lowercase().as_str() {
            "true" | "yes" | "on" => Ok(true),
            "false" | "no" | "off" => Ok(false),
            other => Err(format!("{other:?} is not a boolean; allowed: {ALLOWED}")),
        }
    }

    fn to_json(value: &bool) -> Value {
        Value::Bool(*value)
    }
}

/// `true`, `false` or no value.
pub(super) struct OptionalFlag;

impl ValueFormat for OptionalFlag {
    type Value = Option<bool>;

    fn parse(node: &Yaml) -> Result<Option<bool>, String> {
        if *node == Yaml::Null { Ok(None) } else { Flag::parse(node).map(Some) }
    }

    fn to_json(value: &Option<bool>) -> Value {
        value.map_or(Value::Null, Value::Bool)
    }
}

/// Any text.
pub(super) struct Text;

impl ValueFormat for Text {
    type Value = String;

    fn parse(node: &Yaml) -> Result<String, String> {
        if *node == Yaml::Null { Ok(String::new()) } else { scalar(node, "a text").map(str::to_owned) }
    }

    fn to_json(value: &String) -> Value {
        Value::String(value.clone())
    }
}

/// A word in any letter case.
pub(super) struct Keyword;

impl ValueFormat for Keyword {
    type Value = String;

    fn parse(node: &Yaml) -> Result<String, String> {
        Text::parse(node).map(|text| text.trim().to_ascii_lowercase())
    }

    fn to_json(value: &String) -> Value {
        Text::to_json(value)
    }
}

/// A [`Keyword`] for which `warning` means `warn`.
pub(super) struct LogLevel;

impl ValueFormat for LogLevel {
    type Value = String;

    fn parse(node: &Yaml) -> Result<String, String> {
        Keyword::parse(node).map(|level| if level == "warning" { "warn".to_owned() } else { level })
    }

    fn to_json(value: &String) -> Value {
        Text::to_json(value)
    }
}

/// A file or folder. Empty if it is not set.
pub(super) struct FilePath;

impl ValueFormat for FilePath {
    type Value = PathBuf;

    fn parse(node: &Yaml) -> Result<PathBuf, String> {
        if *node == Yaml::Null { Ok(PathBuf::new()) } else { scalar(node, "a path").map(PathBuf::from) }
    }

    fn to_json(value: &PathBuf) -> Value {
        // The path was parsed from text, so this conversion is lossless.
        Value::String(value.to_string_lossy().into_owned())
    }
}

/// Types whose values have names.
pub(super) trait NamedValues: Copy + PartialEq + 'static {
    /// All names with their values.
    const ALL: &[(&str, Self)];
}

/// One of the names of a type.
pub(super) struct Choice<T>(std::marker::PhantomData<T>);

impl<T: NamedValues> ValueFormat for Choice<T> {
    type Value = T;

    fn parse(node: &Yaml) -> Result<T, String> {
        let allowed = T::ALL.iter().map(|(name, _)| *name).collect::<Vec<_>>().join(", ");
        let text = scalar(node, &allowed)?;
        let found = T::ALL.iter().find(|(name, _)| name.eq_ignore_ascii_case(text));
        found.map(|(_, value)| *value).ok_or_else(|| format!("{text:?} is not known; allowed: {allowed}"))
    }

    fn to_json(value: &T) -> Value {
        T::ALL.iter().find(|(_, named)| named == value).map_or(Value::Null, |(name, _)| Value::from(*name))
    }
}

/// A list of texts, or one text separated by commas.
pub(super) struct TextList;

impl ValueFormat for TextList {
    type Value = Vec<String>;

    fn parse(node: &Yaml) -> Result<Vec<String>, String> {
        match node {
            Yaml::Null => Ok(Vec::new()),
            Yaml::Scalar(text) => {
                Ok(text.split(',').map(str::trim).filter(|t| !t.is_empty()).map(str::to_owned).collect())
            }
            Yaml::List(items) => items.iter().map(|item| Text::parse(&item.value)).collect(),
            Yaml::Map(_) => Err("found a map of keys; allowed: a list of strings".to_owned()),
        }
    }

    fn to_json(value: &Vec<String>) -> Value {
        value.clone().into()
    }
}

/// A whole number.
pub(super) struct Integer<T>(std::marker::PhantomData<T>);

impl<T> ValueFormat for Integer<T>
where
    T: TryFrom<u64> + Copy + Into<AnyInteger>,
{
    type Value = T;

    fn parse(node: &Yaml) -> Result<T, String> {
        let allowed = || format!("a whole number from 0 to {}", largest::<T>());
        let text = scalar(node, &allowed())?;
        text.parse::<u64>()
            .ok()
            .and_then(|n| T::try_from(n).ok())
            .ok_or_else(|| format!("{text:?} is out of range or not a number; allowed: {}", allowed()))
    }

    fn to_json(value: &T) -> Value {
        let AnyInteger(n) = (*value).into();
        n.into()
    }
}

/// A port or no value.
pub(super) struct OptionalPort;

impl ValueFormat for OptionalPort {
    type Value = Option<u16>;

    fn parse(node: &Yaml) -> Result<Option<u16>, String> {
        if *node == Yaml::Null { Ok(None) } else { Integer::parse(node).map(Some) }
    }

    fn to_json(value: &Option<u16>) -> Value {
        (*value).into()
    }
}

/// An [`OptionalPort`] that is printed as the port of a member if it is not set.
pub(super) struct GrpcPort;

impl ValueFormat for GrpcPort {
    type Value = Option<u16>;

    fn parse(node: &Yaml) -> Result<Option<u16>, String> {
        OptionalPort::parse(node)
    }

    fn to_json(value: &Option<u16>) -> Value {
        value.unwrap_or(ServerConfig::DEFAULT_GRPC_PORT).into()
    }
}

/// Common type of all integer settings.
pub(super) struct AnyInteger(u64);

impl From<u16> for AnyInteger {
    fn from(n: u16) -> Self {
        Self(n.into())
    }
}

impl From<u32> for AnyInteger {
    fn from(n: u32) -> Self {
        Self(n.into())
    }
}

impl From<usize> for AnyInteger {
    fn from(n: usize) -> Self {
        Self(n as u64)
    }
}

fn largest<T: TryFrom<u64>>() -> u64 {
    [u64::from(u16::MAX), u64::from(u32::MAX), u64::MAX].into_iter().rfind(|&n| T::try_from(n).is_ok()).unwrap_or(0)
}

/// A decimal number of MiB, at least 0.
pub(super) struct Mebibytes;

impl ValueFormat for Mebibytes {
    type Value = f64;

    fn parse(node: &Yaml) -> Result<f64, String> {
        const ALLOWED: &str = "a number of megabytes, such as 4 or 0.5";
        let text = scalar(node, ALLOWED)?;
        match text.parse::<f64>() {
            Ok(n) if n.is_finite() && n >= 0.0 => Ok(n),
            _ => Err(format!("{text:?} is not an amount; allowed: {ALLOWED}")),
        }
    }

    fn to_json(value: &f64) -> Value {
        if value.fract() == 0.0 && *value < 1e15 { Value::from(*value as u64) } else { Value::from(*value) }
    }
}

/// A duration.
pub(super) struct TimeSpan;

impl ValueFormat for TimeSpan {
    type Value = Duration;

    fn parse(node: &Yaml) -> Result<Duration, String> {
        const ALLOWED: &str = "a duration such as 500ms, 30s, 1m30s, 721h or 7d";

        let text = scalar(node, ALLOWED)?;
        let bad = || format!("{text:?} is not a duration; allowed: {ALLOWED}");
        if let Ok(nanos) = duration::parse_go(text) {
            return u64::try_from(nanos).map(Duration::from_nanos).map_err(|_| bad());
        }
        duration::parse_prometheus(text).map_err(|_| bad())
    }

    fn to_json(value: &Duration) -> Value {
        Value::String(duration::format_prometheus(*value))
    }
}

/// A size in bytes. `T` is `u64` or `usize`.
pub(super) struct Size<T>(std::marker::PhantomData<T>);

impl<T> ValueFormat for Size<T>
where
    T: TryFrom<u64> + TryInto<u64> + Copy,
{
    type Value = T;

    fn parse(node: &Yaml) -> Result<T, String> {
        const ALLOWED: &str = "a size such as 65536, 256KB, 4MB or 1.5GB";
        let text = scalar(node, ALLOWED)?;
        parse_size(text)
            .and_then(|n| T::try_from(n).ok())
            .ok_or_else(|| format!("{text:?} is not a size; allowed: {ALLOWED}"))
    }

    fn to_json(value: &T) -> Value {
        (*value).try_into().map_or(Value::Null, |n| Value::String(format_size(n)))
    }
}

fn format_size(bytes: u64) -> String {
    let fits = SIZE_UNITS.iter().find(|(_, factor)| bytes > 0 && bytes.is_multiple_of(*factor));
    let (unit, factor) = fits.copied().unwrap_or(("B", 1));
    format!("{}{unit}", bytes / factor)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn text(t: &str) -> Yaml {
        Yaml::Scalar(t.to_owned())
    }

    #[test]
    fn sizes_are_binary_and_round_trip() {
        for (written, bytes) in [
            ("0", 0),
            ("17", 17),
            ("17B", 17),
            ("256KB", 256 << 10),
            ("4MB", 4 << 20),
            ("4mb", 4 << 20),
            ("4M", 4 << 20),
            ("4MiB", 4 << 20),
            ("1.5GB", 3 << 29),
        ] {
            assert_eq!(Size::<u64>::parse(&text(written)), Ok(bytes), "{written}");
            let Value::String(shown) = Size::<u64>::to_json(&bytes) else { panic!() };
            assert_eq!(Size::<u64>::parse(&text(&shown)), Ok(bytes), "{shown}");
        }
        for bad in ["", "MB", "-1", "4XB", "1e3", "99999999PB", "1..5KB"] {
            let error = Size::<u64>::parse(&text(bad)).unwrap_err();
            assert!(error.contains("256KB"), "{bad}: {error}");
        }
    }

    #[test]
    fn durations_have_go_or_prometheus_syntax() {
        for (written, millis) in
            [("0", 0), ("1.5s", 1500), ("1m30s", 90_000), ("7d", 604_800_000), ("721h", 2_595_600_000)]
        {
            assert_eq!(TimeSpan::parse(&text(written)), Ok(Duration::from_millis(millis)), "{written}");
        }

        for bad in ["", "-5s", "x", "5", "1y1"] {
            assert!(TimeSpan::parse(&text(bad)).unwrap_err().contains("allowed: a duration"), "{bad}");
        }
        assert!(TimeSpan::parse(&Yaml::List(Vec::new())).unwrap_err().starts_with("found a list"));
    }

    #[test]
    fn numbers_outside_their_range_are_rejected() {
        assert_eq!(Integer::<u16>::parse(&text("3100")), Ok(3100));
        assert!(Integer::<u16>::parse(&text("70000")).unwrap_err().contains("0 to 65535"));
        assert!(Integer::<u32>::parse(&text("-1")).unwrap_err().contains("0 to 4294967295"));
        assert_eq!(Mebibytes::parse(&text("0.5")), Ok(0.5));
        assert_eq!(Mebibytes::to_json(&6.0), Value::from(6));
        assert!(Mebibytes::parse(&text("NaN")).is_err());
        assert_eq!(Flag::parse(&text("true")), Ok(true));
        assert!(Flag::parse(&text("maybe")).unwrap_err().contains("true or false"));
        assert_eq!(TextList::parse(&text("a, b")), Ok(vec!["a".to_owned(), "b".to_owned()]));
    }
}
