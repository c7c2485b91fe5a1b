//! The object store of a Loki configuration: the one that the last period of `schema_config`
//! names, or else the only one that is configured.

use jiff::civil::Date;
use jiff::tz::TimeZone;
use tailwater_store::objects::{BackendOption, ConnectionString};
use tailwater_yaml::Yaml;

use super::{LokiSettings, UNKNOWN_LOCATION, is_true, location, s3};
use crate::Secret;
use crate::document::{Report, Setting};
use crate::loader::Draft;

const WAY_OUT: &str =
    "set storage.url (--storage-url) to a directory, s3://BUCKET/PREFIX, gs://BUCKET/PREFIX or az://CONTAINER/PREFIX";

/// Kinds of object stores that Loki has.
const KINDS: [&str; 10] = ["s3", "gcs", "azure", "swift", "alibabacloud", "alibaba", "bos", "cos", "oci", "filesystem"];

/// Keys that name the bucket or folder of a store.
const LOCATION_KEYS: [&str; 8] =
    ["s3", "bucketnames", "bucket_name", "bucket", "container_name", "directory", "chunks_directory", "dir"];

/// Sections with the stores of Loki's own clients, in order of precedence.
const SECTIONS: [&str; 2] = ["storage_config", "common.storage"];
/// The same for the clients of Thanos.
const THANOS_SECTIONS: [&str; 2] = ["storage_config.object_store", "common.storage.object_store"];

/// The objects that a store holds.
#[derive(Clone, Copy)]
pub(super) enum Content {
    Blocks,
    Rules,
}

impl Content {
    fn way_out(self) -> &'static str {
        match self {
            Self::Blocks => WAY_OUT,
            Self::Rules => "set ruler_storage.local.directory to a directory of rule files",
        }
    }
}

/// The settings of one store, and the configuration to which they are applied.
pub(super) struct Store<'a> {
    pub(super) loki: &'a LokiSettings,
    /// Sections that describe the store, in order of precedence.
    pub(super) sections: Vec<String>,
    /// The setting that selects the store.
    pub(super) selector: &'a Setting,
    pub(super) content: Content,
    pub(super) is_thanos: bool,
    pub(super) draft: &'a mut Draft,
    pub(super) report: &'a mut Report,
}

pub(super) fn apply(loki: &LokiSettings, draft: &mut Draft, report: &mut Report) {
    let Some((name, selector)) = last_period(loki, report).or_else(|| only_store(loki, report)) else { return };
    let prefers_thanos = is_true(loki.take("storage_config.use_thanos_objstore"));

    // The default of `use_thanos_objstore` depends on Loki's version, so the other form counts too.
    let is_configured = |thanos| {
        let (_, sections) = find(loki, &name, thanos);
        sections.iter().any(|section| loki.below(section).next().is_some())
    };

    let uses_other_form = !is_configured(prefers_thanos) && is_configured(!prefers_thanos);
    let is_thanos = if uses_other_form { !prefers_thanos } else { prefers_thanos };

    let (kind, sections) = find(loki, &name, is_thanos);
    let mut store = Store { loki, sections, selector, content: Content::Blocks, is_thanos, draft, report };
    let _applied = store.apply(kind);
}

/// The kind of the store with this name, and the sections that may describe it.
fn find<'n>(loki: &LokiSettings, name: &'n str, thanos: bool) -> (&'n str, Vec<String>) {
    let parents = if thanos { THANOS_SECTIONS } else { SECTIONS };
    for kind in KINDS {
        let named = sections(&[&format!("{}.named_stores", parents[0])], kind);
        let mut named = named.iter().map(|section| format!("{section}.{name}"));
        if let Some(section) = named.find(|section| loki.below(section).next().is_some()) {
            return (kind, vec![section]);
        }
    }

    let kind = if name == "aws" { "s3" } else { name };
    (kind, sections(&parents, kind))
}

pub(super) fn sections(parents: &[&str], kind: &str) -> Vec<String> {
    let names = if kind == "s3" { &["aws", "s3"][..] } else { &[kind] };
    parents.iter().flat_map(|parent| names.iter().map(move |name| format!("{parent}.{name}"))).collect()
}

/// The store of the last period. A period that has not begun counts too: blocks are in one store,
/// which must not change with the date.
fn last_period<'l>(loki: &'l LokiSettings, report: &mut Report) -> Option<(String, &'l Setting)> {
    let setting = loki.peek("schema_config.configs")?;
    let Yaml::List(items) = &setting.value else {
        report.invalid(
            setting,
            &format!("found {}; allowed: a list of periods, each after a dash", setting.value.kind()),
        );
        return None;
    };

    if setting.unset_text().is_some() && items.last()?.value.get("object_store") == Some(&Yaml::Null) {
        report.invalid(setting, UNKNOWN_LOCATION);
        return None;
    }

    let periods = items.iter().filter_map(|item| {
        let text = |key| item.value.get(key).and_then(Yaml::text).filter(|text| !text.is_empty());
        // Without `object_store`, Loki keeps chunks in the database of the index.
        let database = text("store").filter(|store| !matches!(*store, "tsdb" | "boltdb" | "boltdb-shipper"));
        let from = text("from").and_then(|from| from.get(..10)?.parse::<Date>().ok());
        Some((from, text("object_store").or(database)?))
    });

    let (_, last) = periods.clone().max_by_key(|(from, _)| *from)?;
    let today = TimeZone::UTC.to_datetime(jiff::Timestamp::now()).date();
    let begun = periods.filter(|(from, _)| *from <= Some(today)).max_by_key(|(from, _)| *from);
    if let Some((_, now)) = begun.filter(|(_, now)| *now != last) {
        report
            .warn(setting, &format!("all blocks are in one store: {last:?} of the last period, not {now:?} of today"));
    }
    Some((last.to_owned(), setting))
}

fn only_store<'l>(loki: &'l LokiSettings, report: &mut Report) -> Option<(String, &'l Setting)> {
    let parents = [SECTIONS, THANOS_SECTIONS].concat();
    let first =
        |kind: &&'static str| Some((*kind, sections(&parents, kind).iter().find_map(|s| loki.below(s).next())?));
    let mut found: Vec<_> = KINDS.iter().filter_map(first).collect();
    if found.len() > 1 {
        let has_location =
            |section: &String| LOCATION_KEYS.iter().any(|k| loki.peek(&format!("{section}.{k}")).is_some());
        found.retain(|(kind, _)| sections(&parents, kind).iter().any(has_location));
    }

    if let [(one, _), (another, setting), ..] = found[..] {
        let what =
            format!("both {one} and {another} are configured; name one as object_store in schema_config, or {WAY_OUT}");
        report.invalid(setting, &what);
        return None;
    }

    found.first().map(|(kind, setting)| ((*kind).to_owned(), *setting))
}

/// Functions that return `None` have reported an error.
impl<'a> Store<'a> {
    /// Sets `storage.*` of the draft to a store of this kind.
    pub(super) fn apply(&mut self, kind: &str) -> Option<()> {
        match kind {
            "filesystem" => self.filesystem(),
            "s3" => s3::apply(self),
            "gcs" => self.gcs(),
            "azure" => self.azure(),
            _ => {
                let what = format!(
                    "the store {kind:?} is not supported; use filesystem, s3 (also for other services with S3's API), \
                     gcs or azure, or {}",
                    self.content.way_out()
                );
                self.refuse(self.selector, &what)
            }
        }
    }

    /// The setting with one of these keys.
    pub(super) fn get(&self, keys: &[&str]) -> Option<&'a Setting> {
        self.sections.iter().find_map(|section| keys.iter().find_map(|key| self.loki.take(&format!("{section}.{key}"))))
    }

    /// The text of the setting with one of these keys; empty if there is none.
    pub(super) fn text(&self, keys: &[&str]) -> &'a str {
        self.get(keys).map_or("", Setting::text)
    }

    pub(super) fn option(&mut self, option: BackendOption, value: &str) {
        if !value.is_empty() {
            self.draft.config.storage.backend_options.insert(option, Secret::new(value.to_owned()));
        }
    }

    pub(super) fn refuse<T>(&mut self, setting: &Setting, what: &str) -> Option<T> {
        self.report.invalid(setting, what);
        None
    }

    /// Reports that the store has no bucket.
    pub(super) fn missing<T>(&mut self, kind: &str, key: &str) -> Option<T> {
        let section = self.sections.iter().find(|section| self.loki.below(section).next().is_some());
        let section = section.or(self.sections.first())?;
        self.refuse(
            self.selector,
            &format!("the store is {kind}, but it has no bucket; set {section}.{key}, or {}", self.content.way_out()),
        )
    }

    /// Sets `storage.url` to a bucket, which may be followed by a prefix.
    pub(super) fn set_bucket(&mut self, scheme: &str, bucket: &str, origin: &Setting) -> Option<()> {
        let name = bucket.split('/').next().unwrap_or_default();
        if !is_name(name) {
            return self.refuse(origin, &format!("{name:?} is not a bucket name; allowed: letters, digits, - _ ."));
        }
        self.set_url(&format!("{scheme}://{}", bucket.trim_end_matches('/')), origin)
    }

    pub(super) fn set_url(&mut self, root: &str, origin: &Setting) -> Option<()> {
        let prefix = match self.content {
            Content::Blocks if self.is_thanos => {
                THANOS_SECTIONS.iter().find_map(|section| self.loki.take(&format!("{section}.storage_prefix")))
            }
            Content::Blocks => self.loki.take("storage_config.object_prefix"),
            Content::Rules if self.is_thanos => self.loki.take("ruler_storage.storage_prefix"),
            Content::Rules => None,
        };

        let url = match prefix {
            Some(prefix) => format!("{root}/{}", location(prefix, self.report)?.trim_matches('/')),
            None => root.to_owned(),
        };
        self.draft.derive("storage.url", &url, origin, self.report);
        Some(())
    }

    fn filesystem(&mut self) -> Option<()> {
        let Some(setting) = self.get(&["directory", "chunks_directory", "dir"]) else {
            // The default is inside the data folder, which is wrong if the key is only misspelt.
            let mut others = self.sections.iter().flat_map(|section| self.loki.below(section));
            let known = [".rules_directory", ".admin_api_directory"];
            return match others.find(|other| !known.iter().any(|key| other.path.ends_with(key))) {
                Some(other) => self.refuse(other, "unknown key; set the path with `directory` or `chunks_directory`"),
                None => Some(()),
            };
        };

        let folder = location(setting, self.report)?;
        self.set_url(folder, setting)
    }

    fn gcs(&mut self) -> Option<()> {
        let setting = self.get(&["bucket_name"]).or_else(|| self.missing("gcs", "bucket_name"))?;
        self.option(BackendOption::GoogleServiceAccount, self.text(&["service_account"]));
        if let Some(endpoint) = self.get(&["endpoint"]) {
            let url = location(endpoint, self.report)?.trim_end_matches('/').trim_end_matches("/storage/v1");
            let url = self.endpoint(url, false, endpoint)?;
            self.option(BackendOption::Endpoint, &url);
        }

        let bucket = location(setting, self.report)?;
        self.set_bucket("gs", bucket, setting)
    }

    fn azure(&mut self) -> Option<()> {
        let connection = ConnectionString(self.text(&["connection_string"]));
        let part = |name| connection.part(name);

        let origin = self.get(&["account_name", "connection_string"]).unwrap_or(self.selector);
        let account = part("AccountName").unwrap_or(self.text(&["account_name"]));
        let account = if account.is_empty() { connection.account().unwrap_or_default() } else { account };

        if !is_name(account) {
            return self.refuse(
                origin,
                &format!("the store is azure, but it has no valid account_name; set it, or {}", self.content.way_out()),
            );
        }

        self.option(BackendOption::AzureAccount, account);
        self.option(BackendOption::AzureKey, part("AccountKey").unwrap_or(self.text(&["account_key"])));
        self.option(BackendOption::AzureSignature, part("SharedAccessSignature").unwrap_or_default());
        self.option(BackendOption::AzureClientId, self.text(&["client_id", "user_assigned_id"]));
        self.option(BackendOption::AzureClientSecret, self.text(&["client_secret"]));
        self.option(BackendOption::AzureTenantId, self.text(&["tenant_id"]));

        // The kind of authentication follows from the credentials and the environment.
        for implied in ["use_managed_identity", "use_federated_token", "use_service_principal"] {
            if is_true(self.get(&[implied])) {
                self.option(BackendOption::AzureIdentity, "true");
            }
        }

        let (cloud, authority) = match self.text(&["environment"]) {
            "AzureChinaCloud" => ("core.chinacloudapi.cn", "https://login.chinacloudapi.cn"),
            "AzureUSGovernment" => ("core.usgovcloudapi.net", "https://login.microsoftonline.us"),
            _ => ("core.windows.net", ""),
        };

        self.option(BackendOption::AzureAuthority, authority);
        let endpoint = match (part("BlobEndpoint"), self.text(&["endpoint_suffix"])) {
            (Some(url), _) => url.to_owned(),
            (None, "") => format!("{account}.blob.{}", part("EndpointSuffix").unwrap_or(cloud)),
            (None, suffix) => format!("{account}.{suffix}"),
        };

        let endpoint = self.endpoint(&endpoint, false, origin)?;
        self.option(BackendOption::Endpoint, &endpoint);
        match self.get(&["container_name"]) {
            Some(setting) => location(setting, self.report).and_then(|name| self.set_bucket("az", name, setting)),
            None => self.set_bucket("az", "loki", origin),
        }
    }

    /// The URL of a service whose scheme may be missing.
    pub(super) fn endpoint(&mut self, text: &str, insecure: bool, origin: &Setting) -> Option<String> {
        let scheme = if insecure { "http" } else { "https" };
        let url = if text.contains("://") { text.to_owned() } else { format!("{scheme}://{text}") };
        if tailwater_store::objects::is_endpoint(&url) {
            Some(url.trim_end_matches('/').to_owned())
        } else {
            // The text is not repeated, because it may contain a password.
            self.refuse(
                origin,
                "it is not a service address; allowed: HOST, HOST:PORT, https://HOST or http://HOST:PORT",
            )
        }
    }
}

/// Returns true if a text can be the name of a bucket, region or account in a URL.
pub(super) fn is_name(text: &str) -> bool {
    !text.is_empty() && text.chars().all(|c| c.is_ascii_alphanumeric() || "-_.".contains(c))
}
