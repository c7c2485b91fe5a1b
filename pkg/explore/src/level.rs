//! Levels as commands show them and take them in flags.

pub use tailwater_meaning::Level;
use tailwater_meaning::level;
use tailwater_model::LabelSet;

/// Returns the level in the labels, or else in the line, because another server may find fewer.
pub fn of_entry(labels: &LabelSet, line: &str) -> Level {
    let named = || level::from_labels(labels.pairs().iter().map(|pair| (&*pair.name, &*pair.value)));
    let known = |name: &str| Level::from_name(name.as_bytes());

    let from_labels = labels.get(level::LABEL).and_then(known).or_else(|| named().and_then(known));
    from_labels.unwrap_or_else(|| level::of_line(line.as_bytes()))
}

/// Returns a name of at most five characters.
pub fn tag(level: Level) -> &'static str {
    match level {
        Level::Unknown => "",
        Level::Trace => "TRACE",
        Level::Debug => "DEBUG",
        Level::Info => "INFO",
        Level::Warn => "WARN",
        Level::Error => "ERROR",
        Level::Fatal | Level::Critical => "FATAL",
    }
}

/// Returns the LogQL stage for a level and above. Lines without a level count as info.
pub fn filter_stage(lowest: Level) -> Option<&'static str> {
    match lowest {
        Level::Unknown | Level::Trace => None,
        Level::Debug => Some(r#"| detected_level != "trace""#),
        Level::Info => Some(r#"| detected_level !~ "trace|debug""#),
        Level::Warn => Some(r#"| detected_level =~ "warn|error|critical|fatal""#),
        Level::Error => Some(r#"| detected_level =~ "error|critical|fatal""#),
        Level::Fatal | Level::Critical => Some(r#"| detected_level =~ "critical|fatal""#),
    }
}

/// Parses the value of a flag.
pub fn parse(text: &str) -> Result<Level, &'static str> {
    Level::from_text(text.as_bytes()).ok_or("write trace, debug, info, warn, error or fatal")
}

#[cfg(test)]
mod tests {
    use super::*;
    use tailwater_model::{Category, LabelPair};

    fn level(labels: &[(&str, &str)], line: &str) -> Level {
        let pair =
            |(n, v): &(&str, &str)| LabelPair { name: (*n).into(), value: (*v).into(), category: Category::Stream };
        of_entry(&LabelSet::from_pairs(labels.iter().map(pair).collect()), line)
    }

    #[test]
    fn level_prefers_labels_to_text() {
        assert_eq!(level(&[("level", "WARN")], "error"), Level::Warn);
        assert_eq!(level(&[("detected_level", "unknown")], "\x1b[31mERROR\x1b[0m x"), Level::Error);
        assert_eq!(level(&[("detected_level", "unknown")], r#"{"msg":"ok","err":null}"#), Level::Unknown);
    }
}
