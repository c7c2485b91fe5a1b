//! Limits of single tenants: the section `overrides`, in the configuration and in the files of
//! `runtime_config.file`.
//!
//! Invariant: a running server applies changed files as a whole or not at all.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::RwLock;
use tailwater_model::{Limits, TenantId, TenantLimits};
use tailwater_yaml::{Pair, Yaml};

use super::document::{Document, Report, Setting};
use super::file::{self, FileText};
use super::keys::{Key, LIMIT_KEYS};
use super::ruler::{Entry, RulerOverrides, TenantEntries};
use super::variables::{self, Environment};
use super::{Config, ConfigErrors, RulerLimits, auth, check, loki};

/// Shortest interval between two reads of the files.
const MIN_PERIOD: Duration = Duration::from_millis(100);

type Overrides = BTreeMap<TenantId, Limits>;

/// `runtime_config.*`
#[derive(Clone, Debug, PartialEq)]
pub struct RuntimeConfig {
    /// Files with a section `overrides`. Later ones take precedence.
    pub files: Vec<String>,
    /// Interval at which the files are read.
    pub period: Duration,
    /// The overrides with the files as they were at the start. `None` without files.
    pub(super) overrides: Option<AllOverrides>,
}

/// The overrides of the configuration, with those of the files on top.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct AllOverrides {
    pub(super) limits: Overrides,
    ruler: RulerOverrides,
}

impl Default for RuntimeConfig {
    fn default() -> Self {
        Self { files: Vec::new(), period: Duration::from_secs(10), overrides: None }
    }
}

/// The settings of sections `overrides`, in their order.
#[derive(Default)]
pub(super) struct TenantSettings {
    pub(super) limits: Vec<(TenantId, &'static Key<Limits>, Setting)>,
    pub(super) ruler: TenantEntries,
}

impl TenantSettings {
    pub(super) fn read(&mut self, document: &Document<'_>, section: &Pair, report: &mut Report) {
        for tenant in document.section("overrides", section, report) {
            let id = match TenantId::parse(&document.key(tenant)) {
                Ok(id) => id,
                Err(error) => {
                    report.error(&document.position(&tenant.0), format!("overrides: {error}"));
                    continue;
                }
            };
            for pair in document.section(&format!("overrides.{id}"), tenant, report) {
                let name = document.key(pair);
                let setting = document.setting(format!("overrides.{id}.{name}"), pair);
                if let Some(key) = LIMIT_KEYS.iter().find(|key| key.path == name) {
                    self.limits.push((id.clone(), key, setting));
                } else if loki::keys::root(&format!("limits_config.{name}")).is_some() {
                    report.ignored.insert(format!("overrides.*.{name}"));
                } else if name.starts_with("ruler_") {
                    let keys = vec!["overrides".to_owned(), id.to_string(), name];
                    self.ruler.push(&id, Entry::read(document, keys, pair));
                } else {
                    report.unknown(&setting, &name, LIMIT_KEYS.iter().map(|key| key.path));
                }
            }
        }
    }

    /// The overrides of `config` with these settings.
    pub(super) fn apply(self, config: &Config, report: &mut Report) -> Overrides {
        let mut all = config.overrides.clone();
        for (tenant, key, setting) in self.limits {
            let mut limits = all.get(&tenant).unwrap_or(&config.limits).clone();
            match (key.set)(&mut limits, &setting.value).and_then(|()| check::check_limit(&limits, key.path)) {
                Ok(()) => {
                    all.insert(tenant, limits);
                }
                Err(_) if setting.value == Yaml::Null => {}
                Err(what) => report.invalid(&setting, &what),
            }

            if auth::is_guarding(&setting.path) && setting.unset_text().is_some() {
                report.invalid(&setting, auth::INCOMPLETE);
            }
            report.warn_if_unset(&setting);
            if let Some(why) = check::reason_without_effect(config, &format!("limits_config.{}", key.path)) {
                report.warnings.push(format!("{}: {}: has no effect while {why}", setting.key_at, key.path));
            }
        }
        all
    }
}

/// The name and the content of each file.
type Files = Vec<(String, Result<FileText, String>)>;

fn read_files(config: &Config) -> Files {
    config.runtime_config.files.iter().map(|name| (name.clone(), file::read(Path::new(name)))).collect()
}

fn parse_files(files: &Files, config: &Config, environment: &Environment, report: &mut Report) -> AllOverrides {
    let mut settings = TenantSettings::default();
    for (name, content) in files {
        let Ok(content) = content else { continue };
        let document = Document::parse(&content.text, name, environment, report);
        for pair in document.top(report) {
            match document.key(pair).as_str() {
                "overrides" => settings.read(&document, pair, report),
                key @ ("configs" | "multi_kv_config") => {
                    report.ignored.insert(format!("{key} in {name}"));
                }
                key => report.unknown(&document.setting(key.to_owned(), pair), key, ["overrides"].into_iter()),
            }
        }
    }

    if config.has_unmoved_data {
        for (_, _, setting) in settings.limits.extract_if(.., |(_, key, _)| key.path.starts_with("retention_")) {
            report.warn(&setting, loki::DEFERRED);
        }
    }

    let ruler = settings.ruler.apply(&config.ruler, report);
    AllOverrides { limits: settings.apply(config, report), ruler }
}

/// Reads the files. A missing one is no error, because it may be mounted later.
pub(super) fn load_at_start(config: &Config, environment: &Environment, report: &mut Report) -> Option<AllOverrides> {
    let files = read_files(config);
    for (name, content) in &files {
        if let Err(what) = content {
            report.warnings.push(format!("runtime_config.file: {name} {what}; its limits apply once it can be read"));
        }
    }
    (!files.is_empty()).then(|| parse_files(&files, config, environment, report))
}

impl Config {
    /// The limits of all tenants. With `runtime_config.file`, a task keeps them current until they
    /// are dropped.
    pub fn tenant_limits(&self) -> Arc<dyn TenantLimits> {
        self.follow(self.limits.clone())
    }

    /// The ruler's settings of each tenant. They are kept current as [`Config::tenant_limits`] are.
    pub fn ruler_limits(&self) -> RulerLimitsOf {
        let limits = self.follow(self.common_ruler_limits());
        Arc::new(move |tenant| limits.get(tenant))
    }

    fn follow<T: PerTenant>(&self, common: T) -> Arc<ConfiguredLimits<T>> {
        let own = || AllOverrides { limits: self.overrides.clone(), ruler: self.ruler.overrides.clone() };
        let limits = Arc::new(ConfiguredLimits { common: Arc::new(common), tenants: RwLock::default() });
        limits.replace(T::select(self, self.runtime_config.overrides.clone().unwrap_or_else(own)));

        if !self.runtime_config.files.is_empty() {
            tokio::spawn(watch(Arc::new(self.clone()), Arc::downgrade(&limits)));
        }
        limits
    }
}

/// Returns the current settings of a tenant. It is cheap.
pub type RulerLimitsOf = Arc<dyn Fn(&TenantId) -> Arc<RulerLimits> + Send + Sync>;

/// Settings that overrides can change.
trait PerTenant: PartialEq + Send + Sync + Sized + 'static {
    /// Their name in the log.
    const NAME: &str;

    fn select(config: &Config, overrides: AllOverrides) -> BTreeMap<TenantId, Self>;
}

impl PerTenant for Limits {
    const NAME: &str = "tenant limits";

    fn select(_: &Config, overrides: AllOverrides) -> Overrides {
        overrides.limits
    }
}

impl PerTenant for RulerLimits {
    const NAME: &str = "per-tenant ruler settings";

    fn select(config: &Config, overrides: AllOverrides) -> BTreeMap<TenantId, Self> {
        overrides.ruler.into_iter().map(|(id, tenant)| (id, config.ruler_limits_of(&tenant))).collect()
    }
}

struct ConfiguredLimits<T> {
    common: Arc<T>,
    tenants: RwLock<BTreeMap<TenantId, Arc<T>>>,
}

impl<T: PerTenant> ConfiguredLimits<T> {
    fn get(&self, tenant: &TenantId) -> Arc<T> {
        Arc::clone(self.tenants.read().get(tenant).unwrap_or(&self.common))
    }

    /// Returns true if a limit has changed.
    fn replace(&self, overrides: BTreeMap<TenantId, T>) -> bool {
        let new = overrides.into_iter().map(|(tenant, limits)| (tenant, Arc::new(limits))).collect();
        let is_changed = *self.tenants.read() != new;
        *self.tenants.write() = new;
        is_changed
    }

    /// Applies the files if they differ from `previous`, and returns them. Blocks.
    fn reload(&self, config: &Config, previous: &Files) -> Files {
        let files = read_files(config);
        if files == *previous {
            return files;
        }

        let mut report = Report::default();
        for (name, content) in &files {
            if let Err(what) = content {
                report.error(name, what.clone());
            }
        }

        let overrides = parse_files(&files, config, &variables::environment().collect(), &mut report);
        if let Some(what) = auth::check_redact(config, &overrides.limits) {
            report.error("overrides", what);
        }

        if !report.errors.is_empty() {
            let error = ConfigErrors(report.errors).to_string();
            tracing::warn!(error, "runtime_config.file cannot be used; {} stay as they are", T::NAME);
        } else if self.replace(T::select(config, overrides)) {
            tracing::info!("{} were read again", T::NAME);
            for warning in &report.warnings {
                tracing::warn!("{warning}");
            }
        }
        files
    }
}

impl TenantLimits for ConfiguredLimits<Limits> {
    fn limits(&self, tenant: &TenantId) -> Arc<Limits> {
        self.get(tenant)
    }
}

async fn watch<T: PerTenant>(config: Arc<Config>, limits: Weak<ConfiguredLimits<T>>) {
    let mut files = Files::new();
    loop {
        tokio::time::sleep(config.runtime_config.period.max(MIN_PERIOD)).await;
        let Some(limits) = limits.upgrade() else { return };
        let config = Arc::clone(&config);
        files = tokio::task::spawn_blocking(move || limits.reload(&config, &files)).await.unwrap_or_default();
    }
}
