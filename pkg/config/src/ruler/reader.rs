//! Reading of entries by the keys of a [`Schema`].

use std::collections::{BTreeMap, BTreeSet};

use tailwater_notify::settings::Receiver;
use tailwater_yaml::Yaml;

use super::destinations::{AlertmanagerConfig, ClientConfig, ReceiverConfig};
use super::formats::plain_start;
use super::keys::{ALERTMANAGER, CLIENT, OLDER_CLIENT_LIMITS, RECEIVER, Schema, TENANT};
use super::keys::{TENANT_ALERTMANAGER, TENANT_CLIENTS};
use super::{Entry, RemoteWriteConfig, TenantConfig};
use crate::document::{Report, Setting};
use crate::keys::Key;
use crate::{suggest, variables};

/// Most warnings about unknown keys in one reading.
const MAX_UNKNOWN_KEYS: usize = 100;

/// Keys in which an unset variable changes neither where alerts go nor who sees them.
const MAY_BE_INCOMPLETE: [&str; 2] = ["ruler.datasource_uid", "ruler.external_labels"];

const INCOMPLETE: &str = "set the variable, or write ${NAME:-default}, or $${NAME} for the text itself";

/// A setting for the output of an import.
pub(crate) struct Carried {
    pub(crate) keys: Vec<String>,
    pub(crate) setting: Setting,
}

#[derive(Default)]
pub(super) struct Reader {
    /// Its errors are the refusals.
    pub(super) report: Report,
    /// The settings that have an effect or are refused.
    pub(super) carried: Vec<Carried>,
    /// True in an import, where the value of a variable is not known and therefore not wrong.
    pub(super) hides_references: bool,
    /// The number of values that could not be read.
    failures: usize,
    unknown_keys: usize,
}

impl Reader {
    pub(super) fn new(hides_references: bool) -> Self {
        Self { hides_references, ..Self::default() }
    }

    pub(super) fn refuse(&mut self, entry: &Entry, what: &str) {
        self.failures += 1;
        if !(self.hides_references && variables::has_hidden(&entry.setting.value)) {
            self.report.invalid(&entry.setting, what);
        }
    }

    /// Returns true if every value so far has been read. Otherwise, a wrong combination may only be
    /// a consequence.
    pub(super) fn is_complete(&self) -> bool {
        self.failures == 0
    }

    /// Moves the findings to `report`, with the refusals as warnings. Returns the first refusal.
    pub(super) fn finish(&mut self, consequence: &str, report: &mut Report) -> Option<String> {
        let refusals = std::mem::take(&mut self.report.errors);
        for refusal in &refusals {
            report.warnings.push(format!("{refusal}; {consequence} until this is corrected"));
        }

        report.merge(std::mem::take(&mut self.report));
        refusals.first().map(ToString::to_string)
    }

    fn carry(&mut self, entry: &Entry) {
        self.carried.push(Carried { keys: entry.keys.clone(), setting: entry.setting.clone() });
    }

    pub(super) fn unknown<'k>(&mut self, entry: &Entry, name: &str, known: impl Iterator<Item = &'k str> + Clone) {
        self.unknown_keys += 1;
        if self.unknown_keys > MAX_UNKNOWN_KEYS {
            return;
        }

        let Setting { key_at, path, .. } = &entry.setting;
        let path =
            path.strip_suffix(name).map_or_else(|| plain_start(path), |start| start.to_owned() + &plain_start(name));
        let hint =
            suggest::nearest(name, known).map_or(String::new(), |key| format!("; the nearest known key is {key:?}"));
        self.report.warnings.push(format!("{key_at}: unknown key {path:?} has no effect{hint}"));
    }

    fn ignore(&mut self, entry: &Entry) {
        if !entry.is_empty() {
            let keys = &entry.keys;
            let is_override = keys.len() > 2 && keys[0] == "overrides";
            let path = if is_override { format!("overrides.*.{}", keys[2..].join(".")) } else { keys.join(".") };
            self.report.ignored.insert(path);
        }
    }

    /// The keys of a section.
    fn section<'e>(&mut self, entry: &'e Entry) -> &'e [Entry] {
        let value = &entry.setting.value;
        if matches!(value, Yaml::Map(_)) {
            return &entry.below;
        }

        if !entry.is_blank() {
            self.refuse(entry, &format!("found {}; allowed: a map of keys", value.kind()));
        }
        &[]
    }

    /// Applies the entry of the key `name`. One without a value changes nothing.
    pub(super) fn read<T>(&mut self, schema: &Schema<T>, target: &mut T, name: &str, entry: &Entry) {
        if let Some(key) = schema.keys.iter().find(|key| key.path == name) {
            if !(schema.not_zero.contains(&name) && entry.is_zero()) {
                self.set(key, target, entry);
            }
        } else if let Some((_, advice)) = schema.unsupported.iter().find(|(known, _)| *known == name) {
            if entry.is_blank() {
                return self.ignore(entry);
            }
            self.failures += 1;
            self.report.invalid(&entry.setting, &format!("it is not supported; {advice}"));
            self.carry(entry);
        } else if schema.ignored.contains(&name) {
            self.ignore(entry);
        } else if schema.is_section(name) {
            for below in self.section(entry) {
                self.read(schema, target, &format!("{name}.{}", below.name()), below);
            }
        } else {
            self.unknown(entry, name, schema.names());
        }
    }

    fn read_all<T>(&mut self, schema: &Schema<T>, target: &mut T, section: &Entry) {
        for entry in self.section(section) {
            self.read(schema, target, entry.name(), entry);
        }
    }

    fn set<T>(&mut self, key: &Key<T>, target: &mut T, entry: &Entry) {
        let setting = &entry.setting;
        if setting.unset_text().is_some() {
            // Numbers, durations and switches cannot be empty, and have defaults.
            let has_default = entry.is_empty() && (key.set)(target, &Yaml::Null).is_err();
            if !has_default && !MAY_BE_INCOMPLETE.contains(&key.path) {
                return self.refuse(entry, INCOMPLETE);
            }
            self.report.warn_if_unset(setting);
        }
        if entry.is_empty() {
            return;
        }

        // A text keeps its spelling, such as `007`. A number may need that of YAML, as in `1e+06`.
        let is_set = setting.spelling.clone().is_some_and(|text| (key.set)(target, &Yaml::Scalar(text)).is_ok());
        if !is_set && let Err(what) = (key.set)(target, &setting.value) {
            self.refuse(entry, &what);
        }
        self.carry(entry);
    }

    pub(super) fn receivers(&mut self, list: &Entry) -> Vec<Receiver> {
        if list.is_blank() && !matches!(list.setting.value, Yaml::List(_)) {
            return Vec::new();
        }

        self.carry(list);
        if !matches!(list.setting.value, Yaml::List(_)) {
            let found = list.setting.value.kind();
            self.refuse(list, &format!("found {found}; allowed: a list such as [{{name: NAME, slack_url: ADDRESS}}]"));
            return Vec::new();
        }

        let carried = self.carried.len();
        let mut receivers = Vec::new();
        let mut names = BTreeSet::new();
        for item in &list.below {
            let failures = self.failures;
            let mut config = ReceiverConfig::default();
            self.read_all(&RECEIVER, &mut config, item);

            match config.destination() {
                _ if self.failures > failures => {}
                Ok(receiver) if names.insert(receiver.name.clone()) => receivers.push(receiver),
                Ok(receiver) => self.refuse(item, &format!("the name {:?} is taken; choose another", receiver.name)),
                Err(what) => self.refuse(item, &what),
            }
        }

        // The list is carried as a whole.
        self.carried.truncate(carried);
        receivers
    }

    /// The clients of `ruler.remote_write`, from their map or from the only one of older files.
    pub(super) fn clients(&mut self, map: Option<&Entry>, only: Option<&Entry>) -> BTreeMap<String, ClientConfig> {
        let named = map.map_or(&[][..], |map| self.section(map));
        // Loki prints the keys of the older client also if there is none.
        let only = only.filter(|only| only.below.iter().any(|key| key.name() == "url" && !key.is_blank()));
        if let Some(only) = only
            && !named.is_empty()
        {
            self.refuse(only, "ruler.remote_write.clients is set too; move this client there");
        }

        let mut clients = BTreeMap::new();
        for (name, entry) in named.iter().map(|entry| (entry.name(), entry)).chain(only.map(|only| ("default", only))) {
            let mut client = ClientConfig::default();
            self.client(&mut client, entry);
            clients.insert(name.to_owned(), client);
        }
        clients
    }

    fn client(&mut self, client: &mut ClientConfig, entry: &Entry) {
        let failures = self.failures;
        self.read_all(&CLIENT, client, entry);
        self.remove_tenant_header(client, entry);

        if self.failures == failures
            && let Err(what) = client.check()
        {
            self.refuse(entry, &what);
        }
    }

    /// As in Loki, one tenant cannot write as another.
    fn remove_tenant_header(&mut self, client: &mut ClientConfig, entry: &Entry) {
        let headers = &mut client.plain.headers;
        let count = headers.len();
        headers.retain(|name, _| !name.eq_ignore_ascii_case("X-Scope-OrgID"));

        if headers.len() < count {
            let what = "the header X-Scope-OrgID is left out; ruler.remote_write.add_org_id_header sends the tenant";
            self.report.warn(&entry.setting, what);
        }
    }

    /// Applies a limit `ruler_*`.
    pub(super) fn limit(&mut self, tenant: &mut TenantConfig, writes: &RemoteWriteConfig, name: &str, entry: &Entry) {
        if name == TENANT_ALERTMANAGER {
            if !entry.is_empty() || entry.setting.unset_text().is_some() {
                tenant.alertmanager = Some(self.tenant_alertmanager(entry));
            }
        } else if name == TENANT_CLIENTS {
            for entry in self.section(entry) {
                self.tenant_client(tenant, writes, entry);
            }
        } else if let Some((_, key)) = OLDER_CLIENT_LIMITS.iter().find(|(older, _)| *older == name) {
            self.older_client_limit(tenant, writes, key, entry);
        } else if TENANT.knows(name) {
            self.read(&TENANT, tenant, name, entry);
        } else {
            self.unknown(entry, name, TENANT.names().chain([TENANT_ALERTMANAGER, TENANT_CLIENTS]));
        }
    }

    fn tenant_alertmanager(&mut self, entry: &Entry) -> AlertmanagerConfig {
        // Also a section without an address replaces that of `ruler`.
        let keys = [&entry.keys[..], &["alertmanager_url".to_owned()]].concat();
        self.carried.push(Carried { keys, setting: Setting::new("", "", "") });

        let failures = self.failures;
        let mut config = AlertmanagerConfig::default();
        self.read_all(&ALERTMANAGER, &mut config, entry);

        if self.failures == failures
            && let Err(what) = config.check()
        {
            self.refuse(entry, &what);
        }
        config
    }

    fn tenant_client(&mut self, tenant: &mut TenantConfig, writes: &RemoteWriteConfig, entry: &Entry) {
        let name = entry.name();
        match writes.clients.get(name) {
            Some(common) => self.client(tenant.clients.entry(name.to_owned()).or_insert_with(|| common.clone()), entry),
            None if writes.enabled => self.warn_without_effect(entry, "ruler.remote_write has no client of this name"),
            None => self.warn_without_effect(entry, "ruler.remote_write.enabled is false"),
        }
    }

    fn older_client_limit(&mut self, tenant: &mut TenantConfig, writes: &RemoteWriteConfig, key: &str, entry: &Entry) {
        // An empty list of rules replaces those of the clients.
        if entry.is_blank() && !matches!(entry.setting.value, Yaml::List(_)) {
            return;
        }
        if !writes.enabled {
            return self.warn_without_effect(entry, "ruler.remote_write.enabled is false");
        }

        for (name, common) in &writes.clients {
            let client = tenant.clients.entry(name.clone()).or_insert_with(|| common.clone());
            self.read(&CLIENT, client, key, entry);
            self.remove_tenant_header(client, entry);
        }
    }

    /// Warns of a setting that others make ineffective. An import keeps it for the day they change.
    pub(super) fn warn_without_effect(&mut self, entry: &Entry, why: &str) {
        if !entry.is_blank() {
            self.report.warn(&entry.setting, &format!("has no effect while {why}"));
            self.carry(entry);
        }
    }
}
