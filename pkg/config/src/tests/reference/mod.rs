//! Tests that generate `docs/configuration.md` and the JSON Schema from the keys, their defaults,
//! and `meanings.txt`.
//!
//! That file has Markdown, and a line `KEY | MEANING` or `KEY | DEFAULT | MEANING` per key. The
//! second form describes a default that follows from other settings.

mod page;
mod schema;

use std::collections::BTreeMap;
use std::path::Path;

use serde_json::Value;

use crate::Config;
use crate::keys::{CONFIG_KEYS, LIMIT_KEYS};
use crate::ruler::{
    self,
    keys::{ALERTMANAGER, CLIENT, RECEIVER, RULER, Schema, TENANT},
};

const COMMAND: &str = "TAILWATER_TEST_UPDATE=1 cargo test --workspace reference_is_current";

const MEANINGS: &str = include_str!("meanings.txt");

/// What the references say about a key.
#[derive(Clone)]
struct Description {
    /// The name of its `ValueFormat`.
    format: &'static str,
    default: Value,
    /// How the default follows from other settings; usually empty.
    derived_default: &'static str,
    meaning: &'static str,
}

/// Descriptions by dotted path. In a path, `NAME` is any key of a map, and `[]` any list item.
type Descriptions = BTreeMap<String, Description>;

/// The format and the default of each key, by path.
type Defaults = BTreeMap<String, (&'static str, Value)>;

fn list_defaults<T: Default>(prefix: &str, schema: &Schema<T>) -> Defaults {
    schema.keys.iter().map(|key| (format!("{prefix}{}", key.path), (key.format, (key.get)(&T::default())))).collect()
}

fn ruler_keys() -> Defaults {
    let mut keys = list_defaults("", &RULER);
    keys.extend(list_defaults("ruler.", &ALERTMANAGER));
    keys.extend(list_defaults("limits_config.", &TENANT));
    keys.extend(list_defaults("ruler.remote_write.clients.NAME.", &CLIENT));
    keys.extend(list_defaults("ruler.receivers[].", &RECEIVER));

    for (path, value) in ruler::printed(&Config::default().ruler) {
        let format = match value {
            Value::String(_) => "FilePath",
            Value::Array(_) => "List",
            _ => "Map",
        };
        keys.entry(path).or_insert((format, value));
    }
    keys
}

fn describe_keys() -> Descriptions {
    let config = Config::default();
    let limits =
        LIMIT_KEYS.iter().map(|key| (format!("limits_config.{}", key.path), (key.format, (key.get)(&config.limits))));
    let mut keys: BTreeMap<_, _> =
        CONFIG_KEYS.iter().map(|key| (key.path.to_owned(), (key.format, (key.get)(&config)))).chain(limits).collect();
    keys.extend(ruler_keys());

    let mut descriptions = Descriptions::new();
    for (path, rest) in MEANINGS.lines().filter_map(|line| line.split_once(" | ")) {
        let (format, default) = keys.remove(path).unwrap_or_else(|| panic!("{path} is no key, or has two meanings"));
        let (derived_default, meaning) = rest.split_once(" | ").unwrap_or(("", rest));
        // The references must not depend on the machine that generates them.
        let default = if path == "storage.cache_mb" { Value::Null } else { default };
        descriptions.insert(path.to_owned(), Description { format, default, derived_default, meaning });
    }

    assert!(keys.is_empty(), "meanings.txt lacks {:?}", keys.keys());
    descriptions
}

fn assert_current(path: &str, expected: &str) {
    let file = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..").join(path);
    if std::env::var_os("TAILWATER_TEST_UPDATE").is_some() {
        std::fs::write(&file, expected).unwrap();
    }
    assert!(std::fs::read_to_string(file).unwrap() == expected, "{path} is out of date: {COMMAND}");
}

#[test]
fn configuration_reference_is_current() {
    let keys = describe_keys();
    assert_current("docs/configuration.md", &page::render(&keys));
    assert_current("packaging/config/tailwater.schema.json", &format!("{:#}\n", schema::build(keys)));
}
