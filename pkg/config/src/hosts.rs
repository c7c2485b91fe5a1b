//! The setting `server.allowed_hosts`, for which an empty list differs from no value.

use serde_json::Value;
use tailwater_yaml::Yaml;

use super::formats::{TextList, ValueFormat};

/// Value format of an optional list of host names.
pub(super) struct Hosts;

impl ValueFormat for Hosts {
    type Value = Option<Vec<String>>;

    fn parse(node: &Yaml) -> Result<Self::Value, String> {
        if *node == Yaml::Null {
            return Ok(None);
        }
        TextList::parse(node)?.iter().map(|text| normalise(text)).collect::<Result<_, _>>().map(Some)
    }

    fn to_json(value: &Self::Value) -> Value {
        value.as_ref().map_or(Value::Null, TextList::to_json)
    }
}

fn normalise(text: &str) -> Result<String, String> {
    let name = text.trim().trim_end_matches('.').to_ascii_lowercase();
    if name.is_empty() || !name.bytes().all(|b| b.is_ascii_alphanumeric() || b"-_.".contains(&b)) {
        return Err(format!(
            "{text:?} is not a host name; allowed: names in ASCII, without a scheme, port or wildcard"
        ));
    }
    Ok(name)
}
