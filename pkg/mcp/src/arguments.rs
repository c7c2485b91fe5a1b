//! The arguments of a call. Models write numbers as texts and leave unused arguments empty, so both
//! are accepted. An unknown name is refused, because to ignore it would answer another question.

use std::collections::BTreeMap;
use std::ops::{Range, RangeInclusive};
use std::time::Duration;

use jiff::tz::TimeZone;
use rmcp::model::JsonObject;
use serde_json::Value;
use tailwater_model::Timestamp;
use tailwater_model::parse::parse_duration;
use tailwater_terminal::time::{parse_end, parse_time};

use crate::Error;
use crate::answer::{DEFAULT_BYTES, MAX_BYTES, MIN_BYTES};
use crate::catalog::Definition;

const DEFAULT_SINCE: Duration = Duration::from_hours(1);
/// Percent-encoded, a text of this size still fits into the target of a request.
const MAX_TEXT_BYTES: usize = 16 << 10;
const MILLISECOND: i64 = 1_000_000;
const SECOND: i64 = 1000 * MILLISECOND;

pub(crate) struct Arguments {
    texts: BTreeMap<String, String>,
    /// The next whole second, so that a range has the newest lines and is short to write.
    pub(crate) now: Timestamp,
}

impl Arguments {
    pub(crate) fn read(definition: &Definition, given: JsonObject) -> Result<Self, Error> {
        let mut texts = BTreeMap::new();
        for (name, value) in given {
            let text = match value {
                Value::Null => continue,
                Value::String(text) if text.trim().is_empty() => continue,
                Value::String(text) => text.trim().to_owned(),
                Value::Bool(_) | Value::Number(_) => value.to_string(),
                Value::Array(_) | Value::Object(_) => return Err(Error::Usage(format!("{name} must be a string"))),
            };

            if definition.parameters.iter().all(|parameter| parameter.name != name) {
                let known: Vec<_> = definition.parameters.iter().map(|parameter| parameter.name).collect();
                let known = if known.is_empty() { "none".to_owned() } else { known.join(", ") };
                return Err(Error::Usage(format!("{} has no argument {name:?}; it takes {known}", definition.name)));
            }
            if text.len() > MAX_TEXT_BYTES {
                return Err(Error::Usage(format!("{name} is longer than {MAX_TEXT_BYTES} bytes")));
            }
            texts.insert(name, text);
        }

        let now = round_down(Timestamp::now(), SECOND).saturating_add(Duration::from_secs(1));
        Ok(Self { texts, now })
    }

    pub(crate) fn text(&self, name: &str) -> Option<&str> {
        self.texts.get(name).map(String::as_str)
    }

    pub(crate) fn required(&self, name: &str) -> Result<&str, Error> {
        self.text(name).ok_or_else(|| Error::Usage(format!("the argument {name} is missing")))
    }

    pub(crate) fn flag(&self, name: &str) -> Result<bool, Error> {
        let text = self.text(name).unwrap_or("false").to_ascii_lowercase();
        text.parse().map_err(|_| Error::Usage(format!("{name} must be true or false")))
    }

    pub(crate) fn number(&self, name: &str, bounds: RangeInclusive<usize>) -> Result<Option<usize>, Error> {
        let Some(text) = self.text(name) else { return Ok(None) };
        match text.trim_end_matches(".0").parse() {
            Ok(number) if bounds.contains(&number) => Ok(Some(number)),
            _ => Err(Error::Usage(format!("{name} must be a number from {} to {}", bounds.start(), bounds.end()))),
        }
    }

    pub(crate) fn budget(&self) -> Result<usize, Error> {
        Ok(self.number("max_bytes", MIN_BYTES..=MAX_BYTES)?.unwrap_or(DEFAULT_BYTES))
    }

    pub(crate) fn duration(&self, name: &str) -> Result<Option<Duration>, Error> {
        self.text(name).map(parse_duration).transpose().map_err(|reason| Error::Usage(format!("{name}: {reason}")))
    }

    /// Returns a time in whole milliseconds, which is all that the window of a metric query has.
    pub(crate) fn time(&self, name: &str) -> Result<Option<Timestamp>, Error> {
        let Some(text) = self.text(name) else { return Ok(None) };
        let time = parse_time(text, self.now, &TimeZone::UTC);
        time.map(|time| Some(round_down(time, MILLISECOND))).map_err(|reason| Error::Usage(format!("{name}: {reason}")))
    }

    /// Returns true if the caller has chosen the start of the range.
    pub(crate) fn has_start(&self) -> bool {
        self.text("since").is_some() || self.text("from").is_some()
    }

    /// Returns the range of `since`, `from` and `to`, widened to whole milliseconds.
    pub(crate) fn range(&self) -> Result<Range<Timestamp>, Error> {
        let since = self.duration("since")?;
        let from = self.time("from")?;
        if since.is_some() && from.is_some() {
            return Err(Error::Usage("since and from both set the start of the range; give one".to_owned()));
        }

        let end = self.text("to").map_or(Ok(self.now), |text| parse_end(text, from, self.now, &TimeZone::UTC));
        let end = end.map_err(|reason| Error::Usage(format!("to: {reason}")))?;
        let end = round_down(Timestamp(end.nanos().saturating_add(MILLISECOND - 1)), MILLISECOND);
        let start = from.unwrap_or(round_down(end.saturating_sub(since.unwrap_or(DEFAULT_SINCE)), MILLISECOND));

        if end <= start {
            return Err(Error::Usage(format!(
                "the range is empty: it starts at {} and ends at {}; times without a zone are UTC",
                written(start),
                written(end)
            )));
        }
        Ok(start..end)
    }
}

fn round_down(time: Timestamp, unit: i64) -> Timestamp {
    Timestamp(time.nanos().saturating_sub(time.nanos().rem_euclid(unit)))
}

/// Writes a time as the arguments take it, with milliseconds unless they are 0.
pub(crate) fn written(time: Timestamp) -> String {
    let instant = jiff::Timestamp::from_nanosecond(time.nanos().into()).unwrap_or_default();
    if instant.subsec_millisecond() == 0 { format!("{instant:.0}") } else { format!("{instant:.3}") }
}

pub(crate) fn written_range(range: &Range<Timestamp>) -> String {
    format!("from {} to {}", written(range.start), written(range.end))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn read(given: Value) -> Result<Arguments, Error> {
        Arguments::read(Definition::find("search").unwrap(), serde_json::from_value(given).unwrap())
    }

    #[test]
    fn empty_and_quoted_values_are_understood() {
        let arguments = read(json!({"query": " ", "from": null, "max_bytes": "9000", "raw": "True"})).unwrap();

        assert_eq!(arguments.text("query"), None);
        assert_eq!(arguments.budget().unwrap(), 9000);
        assert!(arguments.flag("raw").unwrap());
    }

    #[test]
    fn unknown_argument_lists_the_known_ones() {
        let error = read(json!({"limit": 5})).err().unwrap().to_string();

        assert!(error.starts_with("search has no argument \"limit\"; it takes query, since"), "{error}");
    }

    #[test]
    fn range_is_widened_to_milliseconds() {
        let given = json!({"from": "2026-03-01T10:00:00.0019Z", "to": "2026-03-01T11:00:00.0011Z"});
        let range = read(given).unwrap().range().unwrap();

        assert_eq!(written_range(&range), "from 2026-03-01T10:00:00.001Z to 2026-03-01T11:00:00.002Z");
    }

    #[test]
    fn contradictory_and_empty_ranges_are_refused() {
        for given in [json!({"since": "1h", "from": "-2h"}), json!({"since": "0"}), json!({"from": "2200-01-01"})] {
            assert!(matches!(read(given).unwrap().range(), Err(Error::Usage(_))));
        }
    }
}
