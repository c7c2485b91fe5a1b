//! Value formats of the ruler's settings.
//!
//! Invariant: an error never quotes an address or a header's value, which may be secrets.

use std::collections::BTreeMap;
use std::path::PathBuf;

use http::{HeaderName, HeaderValue, Uri};
use serde_json::Value;
use tailwater_private::Secret;
use tailwater_private::url::{HIDDEN, without_user};
use tailwater_relabel::Relabel;
use tailwater_yaml::Yaml;

use crate::formats::{FilePath, Text, TextList, ValueFormat};
use crate::print::shown_address;

/// The host of an address, if requests can be sent to it.
pub(super) fn host(address: &str) -> Option<String> {
    let uri: Uri = without_user(address).parse().ok()?;
    let host = uri.host().filter(|host| !host.is_empty())?;
    let has_valid_port = uri.authority()?.as_str() == host || uri.port_u16().is_some();
    (matches!(uri.scheme_str()?, "http" | "https") && has_valid_port).then(|| host.to_owned())
}

/// Cuts a key at its first unusual character. After a typo, the rest may be a secret value.
pub(super) fn plain_start(key: &str) -> String {
    match key.find(|c: char| !c.is_alphanumeric() && !"_.-[]".contains(c)) {
        Some(end) => format!("{}…", &key[..end]),
        None => key.to_owned(),
    }
}

fn address(text: &str) -> Result<Secret, String> {
    let text = text.trim();
    if text.contains(HIDDEN) {
        Err(format!("{HIDDEN} is what /config shows instead of a secret; put the secret itself here"))
    } else if text.is_empty() || host(text).is_some() {
        Ok(Secret::new(text.to_owned()))
    } else {
        Err("it is not an address; allowed: http://HOST[:PORT][/PATH], or the same with https".to_owned())
    }
}

/// An address that is printed without its password and query values.
pub(super) struct Address;

impl ValueFormat for Address {
    type Value = Secret;

    fn parse(node: &Yaml) -> Result<Secret, String> {
        address(&Text::parse(node)?)
    }

    fn to_json(value: &Secret) -> Value {
        shown_address(value.reveal()).into()
    }
}

/// An address that is a secret as a whole.
pub(super) struct SecretAddress;

impl ValueFormat for SecretAddress {
    type Value = Secret;

    fn parse(node: &Yaml) -> Result<Secret, String> {
        Address::parse(node)
    }

    fn to_json(value: &Secret) -> Value {
        Secret::to_json(value)
    }
}

/// Several of [`Address`]. They are printed as one text with commas, as Loki has them.
pub(super) struct Addresses;

impl ValueFormat for Addresses {
    type Value = Vec<Secret>;

    fn parse(node: &Yaml) -> Result<Vec<Secret>, String> {
        TextList::parse(node)?.iter().filter(|text| !text.is_empty()).map(|text| address(text)).collect()
    }

    fn to_json(value: &Vec<Secret>) -> Value {
        value.iter().map(|url| shown_address(url.reveal())).collect::<Vec<_>>().join(",").into()
    }
}

/// A map of names to texts.
pub(super) struct Labels;

impl ValueFormat for Labels {
    type Value = BTreeMap<String, String>;

    fn parse(node: &Yaml) -> Result<Self::Value, String> {
        if node.text().is_some() || !node.items().is_empty() {
            return Err(format!("found {}; allowed: a map such as {{name: value}}", node.kind()));
        }

        let mut labels = BTreeMap::new();
        for (name, value) in node.pairs() {
            let name = name.value.text().filter(|name| !name.is_empty()).ok_or("a name is empty; remove its entry")?;
            labels.insert(name.to_owned(), Text::parse(&value.value).map_err(|what| format!("{name}: {what}"))?);
        }
        Ok(labels)
    }

    fn to_json(value: &Self::Value) -> Value {
        Value::Object(value.iter().map(|(name, value)| (name.clone(), value.as_str().into())).collect())
    }
}

/// A map of names to paths.
pub(super) struct FilePaths;

impl ValueFormat for FilePaths {
    type Value = BTreeMap<String, PathBuf>;

    fn parse(node: &Yaml) -> Result<Self::Value, String> {
        let paths = Labels::parse(node)?;
        if let Some((name, _)) = paths.iter().find(|(_, path)| path.is_empty()) {
            return Err(format!("{}: the path is empty; name the file with the secret", plain_start(name)));
        }
        Ok(paths.into_iter().map(|(name, path)| (name, path.into())).collect())
    }

    fn to_json(value: &Self::Value) -> Value {
        Value::Object(value.iter().map(|(name, path)| (name.clone(), FilePath::to_json(path))).collect())
    }
}

/// Headers of requests, whose values are secrets.
pub(super) struct Headers;

impl ValueFormat for Headers {
    type Value = BTreeMap<String, Secret>;

    fn parse(node: &Yaml) -> Result<Self::Value, String> {
        let mut headers = BTreeMap::new();
        for (name, value) in Labels::parse(node)? {
            let name = name.trim();
            if HeaderName::try_from(name).is_err() {
                let name = plain_start(name);
                return Err(format!("{name:?} is not a header name; allowed: letters, digits, - and _"));
            }
            if HeaderValue::from_bytes(value.trim().as_bytes()).is_err() {
                return Err(format!("{name}: the value has a control character; remove it"));
            }

            let value = Secret::parse(&Yaml::Scalar(value.trim().to_owned()));
            headers.insert(name.to_owned(), value.map_err(|what| format!("{name}: {what}"))?);
        }
        Ok(headers)
    }

    fn to_json(value: &Self::Value) -> Value {
        Value::Object(value.iter().map(|(name, value)| (name.clone(), Secret::to_json(value))).collect())
    }
}

impl ValueFormat for Relabel {
    type Value = Self;

    fn parse(node: &Yaml) -> Result<Self, String> {
        Self::parse(node)
    }

    fn to_json(value: &Self) -> Value {
        value.to_json()
    }
}
