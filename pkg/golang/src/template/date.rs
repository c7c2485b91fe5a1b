//! Arguments of the date functions. Unreadable ones are errors, because a substitute would look
//! like a real date.

use super::value::Value;
use crate::quote::{quote, shorten};
use crate::time::{Time, Zone};
use crate::{instant, layout};

/// Converts the argument of `date` and `dateInZone`.
pub(super) fn to_time(value: &Value<'_>) -> Result<Time, String> {
    let unix = |digits: String, seconds| instant::parse_unix(&digits).unwrap_or_else(|| Time::new(seconds, 0));
    match value {
        Value::Time(time) => Ok(time.clone()),
        Value::Int(_, seconds @ ..10_000_000_000) => Ok(Time::new(*seconds, 0)),
        Value::Int(_, n) => Ok(unix(n.to_string(), *n)),
        Value::Float(n) if n.is_finite() => Ok(unix(n.to_string(), *n as i64)),
        Value::Text(text) => {
            let trimmed = std::str::from_utf8(text).unwrap_or_default().trim();
            instant::parse_unix(trimmed).or_else(|| instant::parse_iso(trimmed)).ok_or_else(|| {
                format!("{} is neither a Unix time nor ISO 8601; read other forms with toDate", shown(text))
            })
        }
        _ => Err("the argument is not a time, a number or a string".to_owned()),
    }
}

pub(super) fn parse(layout: &[u8], text: &[u8], zone: Zone) -> Result<Time, String> {
    layout::parse(layout, text, zone).ok_or_else(|| {
        format!(
            "cannot parse {} as {}; the layout must show 2006-01-02T15:04:05Z07:00 in the form of the whole text",
            shown(text),
            shown(layout)
        )
    })
}

pub(super) fn zone(name: &[u8]) -> Result<Zone, String> {
    Zone::load(name).ok_or_else(|| format!("unknown time zone {}; write a name such as Europe/Paris", shown(name)))
}

fn shown(text: &[u8]) -> String {
    shorten(&quote(text)).into_owned()
}
