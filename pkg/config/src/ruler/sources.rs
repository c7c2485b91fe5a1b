//! The ruler's settings from all sources, and their combination into a [`RulerConfig`].

use std::collections::BTreeMap;

use tailwater_access::Right;
use tailwater_model::TenantId;

use super::keys::{self, ALERTMANAGER, CLIENTS, FOLDER, ONLY_CLIENT, RECEIVERS, RULER};
use super::reader::{Carried, Reader};
use super::{Entry, RemoteWriteConfig, RuleStorage, RulerConfig, RulerOverrides};
use crate::document::{Report, Setting};
use crate::loader::Draft;
use crate::loki::{self, LokiSettings};
use crate::{Config, variables};

const ENABLED: &str = "ruler.remote_write.enabled";

/// The settings of the ruler by path, without those of its store in a file.
#[derive(Default)]
pub(crate) struct RulerSettings {
    entries: BTreeMap<String, Entry>,
}

impl RulerSettings {
    pub(crate) fn insert(&mut self, entry: Entry) {
        self.entries.insert(entry.setting.path.clone(), entry);
    }

    /// Sets a key from a variable or a flag.
    pub(crate) fn set(&mut self, setting: &Setting) {
        self.insert(Entry::of_text(setting.clone(), keys::is_structured(&setting.path)));
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    /// Sets [`Config::ruler`], once the roles and the store of blocks are known. Reports no errors.
    /// Returns the settings that an import keeps.
    pub(crate) fn apply(
        &self,
        loki: &LokiSettings,
        draft: &mut Draft,
        hides_references: bool,
        report: &mut Report,
    ) -> Vec<Carried> {
        let mut reader = Reader::new(hides_references);
        let mut ruler = RulerConfig::default();
        self.read_single_keys(&mut ruler, &mut reader);
        self.check(&ruler, draft, &mut reader);

        if let Some(list) = self.entries.get(RECEIVERS) {
            ruler.receivers = reader.receivers(list);
        }
        self.read_clients(&mut ruler.remote_write, &mut reader);
        for (path, entry) in &self.entries {
            if let Some(name) = path.strip_prefix("limits_config.") {
                reader.limit(&mut ruler.limits, &ruler.remote_write, name, entry);
            }
        }

        ruler.storage = self.read_storage(loki, &draft.config, &mut reader);
        ruler.refusal = reader.finish("the ruler is off", report);
        draft.config.ruler = ruler;
        reader.carried
    }

    fn read_single_keys(&self, ruler: &mut RulerConfig, reader: &mut Reader) {
        let known: Vec<_> = keys::paths().collect();
        let known = known.iter().map(String::as_str).chain(loki::keys::names()).filter(|key| key.starts_with("ruler"));

        for (path, entry) in &self.entries {
            let name = path.strip_prefix("ruler.").unwrap_or(path);
            if RULER.knows(path) {
                reader.read(&RULER, ruler, path, entry);
            } else if ALERTMANAGER.knows(name) {
                reader.read(&ALERTMANAGER, &mut ruler.alertmanager, name, entry);
            } else if path.starts_with("ruler.") && ![RECEIVERS, CLIENTS, ONLY_CLIENT].contains(&path.as_str()) {
                reader.unknown(entry, path, known.clone());
            }
        }
    }

    /// Checks the single keys against each other and against the roles.
    fn check(&self, ruler: &RulerConfig, draft: &Draft, reader: &mut Reader) {
        if reader.is_complete()
            && let Some(entry) = self.entries.get("ruler.alertmanager_url")
            && let Err(what) = ruler.alertmanager.check()
        {
            reader.refuse(entry, &what);
        }

        if let Some(entry) = self.entries.get("ruler.role")
            && let Err(what) = check_role(&entry.setting, &ruler.role, draft)
        {
            reader.refuse(entry, &what);
        }

        let url = &ruler.external_url;
        let is_link = url.is_empty() || url.starts_with('/') || url.contains("://");
        if let Some(entry) = self.entries.get("ruler.external_url")
            && !is_link
            && !variables::has_hidden(&entry.setting.value)
        {
            let what = "Alertmanager may reject alerts whose link has no scheme; begin it with https:// or http://";
            reader.report.warn(&entry.setting, what);
        }
    }

    fn read_clients(&self, writes: &mut RemoteWriteConfig, reader: &mut Reader) {
        let named = self.entries.get(CLIENTS);
        let only = self.entries.get(ONLY_CLIENT);
        let switch = self.entries.get(ENABLED);
        if reader.hides_references && switch.is_some_and(|entry| variables::has_hidden(&entry.setting.value)) {
            writes.enabled = true;
        }

        if !writes.enabled {
            for entry in named.into_iter().chain(only) {
                reader.warn_without_effect(entry, &format!("{ENABLED} is false"));
            }
            return;
        }

        writes.clients = reader.clients(named, only);
        if let Some(switch) = switch
            && writes.clients.is_empty()
            && reader.is_complete()
        {
            reader.refuse(switch, &format!("there is no client; set {CLIENTS}.NAME.url, or leave this out"));
        }
    }

    fn read_storage(&self, loki: &LokiSettings, config: &Config, reader: &mut Reader) -> RuleStorage {
        if let Some(folder) = self.entries.get(FOLDER).filter(|folder| !folder.is_empty()) {
            return RuleStorage::Folder(folder.setting.text().into());
        }

        let found = loki::rules::find(loki, config, &mut reader.report);
        for (path, setting) in found.settings {
            reader.carried.push(Carried { keys: path.split('.').map(str::to_owned).collect(), setting });
        }
        found.storage
    }
}

fn check_role(setting: &Setting, name: &str, draft: &Draft) -> Result<(), String> {
    if name.is_empty() {
        // An empty variable must not lift a restriction.
        let is_emptied = setting.unexpanded.is_some() && setting.unset_text().is_none();
        return if is_emptied {
            Err("its variable is empty; name a role, or leave this out".to_owned())
        } else {
            Ok(())
        };
    }

    // Invalid roles are an error of their own.
    let Ok(roles) = draft.config.roles() else { return Ok(()) };
    match roles.get(name) {
        Ok(role) if role.has(Right::Read) => Ok(()),
        Ok(_) => Err(format!("the role {name:?} may not read; choose a role with the read permission")),
        Err(_) if draft.invalid.contains_key("auth.roles") => Ok(()),
        Err(error) => Err(error.to_string()),
    }
}

/// The limits `ruler_*` in sections `overrides`, by tenant and in their order.
#[derive(Default)]
pub(crate) struct TenantEntries(BTreeMap<TenantId, Vec<Entry>>);

impl TenantEntries {
    pub(crate) fn push(&mut self, tenant: &TenantId, entry: Entry) {
        self.0.entry(tenant.clone()).or_default().push(entry);
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The overrides of `ruler` with these settings. Reports no errors.
    pub(crate) fn apply(&self, ruler: &RulerConfig, report: &mut Report) -> RulerOverrides {
        self.read(ruler, false, &mut Vec::new(), report)
    }

    /// The settings that an import keeps.
    pub(crate) fn carried(&self, ruler: &RulerConfig, report: &mut Report) -> Vec<Carried> {
        let mut carried = Vec::new();
        self.read(ruler, true, &mut carried, report);
        carried
    }

    fn read(
        &self,
        ruler: &RulerConfig,
        hides_references: bool,
        carried: &mut Vec<Carried>,
        report: &mut Report,
    ) -> RulerOverrides {
        let mut all = ruler.overrides.clone();
        for (id, entries) in &self.0 {
            let mut reader = Reader::new(hides_references);
            let mut tenant = all.remove(id).unwrap_or_else(|| ruler.limits.clone());
            for entry in entries {
                reader.limit(&mut tenant, &ruler.remote_write, entry.name(), entry);
            }

            let refusal = reader.finish(&format!("the ruler is off for the tenant {id}"), report);
            tenant.refusal = tenant.refusal.or(refusal);
            if tenant != ruler.limits {
                all.insert(id.clone(), tenant);
            }
            carried.append(&mut reader.carried);
        }
        all
    }
}
