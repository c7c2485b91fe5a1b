//! The ruler's settings as values of a configuration file, without secrets.

use std::collections::BTreeMap;

use serde_json::{Map, Value};
use tailwater_private::url::HIDDEN;
use tailwater_store::objects::BucketOptions;

use super::destinations::{ClientConfig, ReceiverConfig};
use super::keys::{ALERTMANAGER, CLIENT, CLIENTS, FOLDER, RECEIVER, RECEIVERS, RULER, Schema, TENANT};
use super::keys::{TENANT_ALERTMANAGER, TENANT_CLIENTS};
use super::{RuleStorage, RulerConfig, TenantConfig};
use crate::formats::{FilePath, ValueFormat};
use crate::print::{insert, shown_address, without_url_secrets};

/// All settings but the overrides, by path. Keys of a store appear only if it is in use.
pub(crate) fn printed(ruler: &RulerConfig) -> BTreeMap<String, Value> {
    let mut values = storage(&ruler.storage);
    for key in RULER.keys {
        values.insert(key.path.to_owned(), without_url_secrets(key.path, (key.get)(ruler)));
    }
    for key in ALERTMANAGER.keys {
        values.insert(format!("ruler.{}", key.path), (key.get)(&ruler.alertmanager));
    }
    for (name, value) in limits(ruler, &ruler.limits) {
        values.insert(format!("limits_config.{name}"), value);
    }

    let default = ReceiverConfig::default();
    let receivers = ruler.receivers.iter().map(|receiver| changed(&RECEIVER, &ReceiverConfig::of(receiver), &default));
    values.insert(RECEIVERS.to_owned(), receivers.collect());
    values.insert(CLIENTS.to_owned(), clients(&ruler.remote_write.clients, &BTreeMap::new()));
    values
}

/// The limits of a tenant that differ from the common ones.
pub(crate) fn printed_override(ruler: &RulerConfig, tenant: &TenantConfig) -> Map<String, Value> {
    let common = limits(ruler, &ruler.limits);
    let mut own = limits(ruler, tenant);
    own.retain(|name, value| common.get(name) != Some(value));
    own
}

fn limits(ruler: &RulerConfig, tenant: &TenantConfig) -> Map<String, Value> {
    let mut values: Map<_, _> = TENANT.keys.iter().map(|key| (key.path.to_owned(), (key.get)(tenant))).collect();
    let alertmanager = tenant.alertmanager.as_ref().map(|own| changed(&ALERTMANAGER, own, &Default::default()));

    values.insert(TENANT_ALERTMANAGER.to_owned(), alertmanager.into());
    values.insert(TENANT_CLIENTS.to_owned(), clients(&tenant.clients, &ruler.remote_write.clients));
    values
}

fn clients(clients: &BTreeMap<String, ClientConfig>, common: &BTreeMap<String, ClientConfig>) -> Value {
    let default = ClientConfig::default();
    let mut values = Map::new();
    for (name, client) in clients {
        values.insert(name.clone(), changed(&CLIENT, client, common.get(name).unwrap_or(&default)));
    }
    Value::Object(values)
}

/// The keys whose printed values differ from those of `base`.
fn changed<T>(schema: &Schema<T>, section: &T, base: &T) -> Value {
    let mut values = Map::new();
    for key in schema.keys {
        let value = (key.get)(section);
        if value != (key.get)(base) {
            insert(&mut values, key.path, value);
        }
    }
    Value::Object(values)
}

/// The store in the keys of `ruler_storage`, whichever keys have named it.
fn storage(storage: &RuleStorage) -> BTreeMap<String, Value> {
    let mut values = BTreeMap::from([(FOLDER.to_owned(), Value::from(""))]);
    let keys = match storage {
        RuleStorage::Own => Vec::new(),
        RuleStorage::Folder(folder) => {
            values.insert(FOLDER.to_owned(), FilePath::to_json(folder));
            vec![("backend", "local".to_owned())]
        }
        RuleStorage::Bucket { url, options } => bucket(url, &options.bucket),
    };

    for (key, text) in keys {
        if !text.is_empty() {
            values.insert(format!("ruler_storage.{key}"), text.into());
        }
    }
    values
}

fn bucket(url: &str, options: &BucketOptions) -> Vec<(&'static str, String)> {
    let Some((scheme @ ("s3" | "gs" | "az"), rest)) = url.split_once("://") else {
        return vec![("backend", "filesystem".to_owned()), ("filesystem.dir", url.to_owned())];
    };

    let (name, prefix) = rest.split_once('/').unwrap_or((rest, ""));
    let (backend, key) = match scheme {
        "s3" => ("s3", "s3.bucket_name"),
        "gs" => ("gcs", "gcs.bucket_name"),
        _ => ("azure", "azure.container_name"),
    };

    vec![
        ("backend", backend.to_owned()),
        (key, name.to_owned()),
        ("storage_prefix", prefix.to_owned()),
        ("s3.endpoint", options.endpoint.as_deref().map(shown_address).unwrap_or_default()),
        ("s3.region", options.region.clone().unwrap_or_default()),
        ("s3.access_key_id", options.access_key_id.clone().unwrap_or_default()),
        ("s3.secret_access_key", if options.secret_access_key.is_some() { HIDDEN } else { "" }.to_owned()),
    ]
}
