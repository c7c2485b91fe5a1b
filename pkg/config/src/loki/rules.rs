//! The store of rules in a Loki configuration: `ruler_storage`, `ruler.storage`, or the one that
//! follows from `common.storage`.

use super::store::{self, Content, Store};
use super::{LokiSettings, is_true, location};
use crate::document::{Report, Setting};
use crate::loader::Draft;
use crate::{Config, RuleStorage, StorageConfig};

const SWITCH: &str = "storage_config.use_thanos_objstore";
const COMMON: &str = "common.storage";
const COMMON_FOLDER: &str = "common.storage.filesystem.rules_directory";

/// The kinds of stores, with the keys that show that one is configured. Loki prints defaults for
/// other keys of all kinds.
const KINDS: [(&str, &[&str]); 10] = [
    ("local", &["directory"]),
    ("filesystem", &["dir"]),
    ("s3", &["s3", "bucketnames", "bucket_name"]),
    ("gcs", &["bucket_name"]),
    ("azure", &["account_name", "connection_string"]),
    ("swift", &["auth_url"]),
    ("alibabacloud", &["bucket"]),
    ("alibaba", &["bucket"]),
    ("bos", &["bucket_name"]),
    ("cos", &["bucketnames"]),
];

/// One of the two sections for the store of rules.
#[derive(Clone, Copy)]
struct Form {
    section: &'static str,
    /// The key that names the kind.
    selector: &'static str,
    is_thanos: bool,
}

const THANOS: Form = Form { section: "ruler_storage", selector: "ruler_storage.backend", is_thanos: true };
const LEGACY: Form = Form { section: "ruler.storage", selector: "ruler.storage.type", is_thanos: false };

struct Selection<'l> {
    form: Form,
    kind: &'l str,
    /// The setting that selects the store.
    origin: &'l Setting,
}

pub(crate) struct FoundStorage {
    /// [`RuleStorage::Own`] after an error.
    pub(crate) storage: RuleStorage,
    /// Settings by path that describe the same store without `common.storage`.
    pub(crate) settings: Vec<(String, Setting)>,
}

/// Translates the store of rules. `config` has the store of blocks.
pub(crate) fn find(all: &LokiSettings, config: &Config, report: &mut Report) -> FoundStorage {
    // The copy tells which settings this store uses, apart from those for blocks.
    let loki = all.unused_copy();
    let Some(selection) = select(&loki, report) else {
        return FoundStorage { storage: RuleStorage::Own, settings: Vec::new() };
    };

    let Selection { form, kind, origin } = selection;
    let storage =
        if kind == "local" { folder(&loki, &selection, report) } else { bucket(&loki, &selection, config, report) };

    let mut settings = vec![(form.selector.to_owned(), Setting::new(form.selector, kind, &origin.at))];
    for setting in loki.used() {
        all.take(&setting.path);

        let path = match setting.path.as_str() {
            COMMON_FOLDER if kind == "local" => format!("{}.local.directory", form.section),
            COMMON_FOLDER => format!("{}.filesystem.dir", form.section),
            other => other.replacen(COMMON, form.section, 1),
        };
        settings.push((path, setting.clone()));
    }

    all.take(form.selector);
    all.take(SWITCH);
    FoundStorage { storage: storage.unwrap_or(RuleStorage::Own), settings }
}

fn select<'l>(loki: &'l LokiSettings, report: &mut Report) -> Option<Selection<'l>> {
    let thanos = select_in(loki, THANOS);
    let legacy = select_in(loki, LEGACY);

    // The default of the switch depends on Loki's version, so without it either form counts.
    let switch = loki.peek(SWITCH).filter(|switch| !switch.text().is_empty());
    let allows_legacy = !is_true(switch);
    let allows_thanos = switch.is_none() || !allows_legacy;
    let takes_thanos = allows_thanos && (thanos.is_some() || !allows_legacy);

    let (selected, other) = if takes_thanos { (thanos, legacy) } else { (legacy, thanos) };
    let selected = selected.or_else(|| {
        let bucket = configured_kind(loki, COMMON).filter(|(kind, _)| allows_legacy && *kind != "filesystem");
        let bucket = bucket.map(|(kind, origin)| Selection { form: LEGACY, kind, origin });

        let form = if allows_thanos { THANOS } else { LEGACY };
        loki.peek(COMMON_FOLDER).map(|origin| Selection { form, kind: "local", origin }).or(bucket)
    });

    // Helm's chart renders both sections for the same store.
    let is_same_kind = |other: &Selection<'_>| selected.as_ref().is_some_and(|selected| selected.kind == other.kind);
    if let Some(other) = other.filter(|other| !is_same_kind(other)) {
        let what = match switch {
            Some(switch) => format!("has no effect while {SWITCH} is {}", switch.text()),
            None => format!("{} takes precedence", THANOS.section),
        };
        report.warn(other.origin, &what);
    }
    selected
}

fn select_in(loki: &LokiSettings, form: Form) -> Option<Selection<'_>> {
    let has_folder = loki.peek("ruler_storage.filesystem.dir").or(loki.peek(COMMON_FOLDER)).is_some();
    let is_default = |named: &Setting| form.is_thanos && named.text() == "filesystem" && !has_folder;

    match loki.peek(form.selector).filter(|named| !is_default(named)) {
        Some(origin) => Some(Selection { form, kind: origin.text(), origin }),
        None => configured_kind(loki, form.section).map(|(kind, origin)| Selection { form, kind, origin }),
    }
}

/// The first kind of store that a section configures, with a setting of it.
fn configured_kind<'l>(loki: &'l LokiSettings, section: &str) -> Option<(&'static str, &'l Setting)> {
    KINDS.iter().find_map(|(kind, keys)| {
        keys.iter().find_map(|key| loki.peek(&format!("{section}.{kind}.{key}"))).map(|setting| (*kind, setting))
    })
}

fn folder(loki: &LokiSettings, selection: &Selection<'_>, report: &mut Report) -> Option<RuleStorage> {
    let key = format!("{}.local.directory", selection.form.section);
    let Some(setting) = loki.take(&key).or_else(|| loki.take(COMMON_FOLDER)) else {
        report
            .invalid(selection.origin, &format!("the rule store is local, but no directory is configured; set {key}"));
        return None;
    };

    location(setting, report).map(|folder| RuleStorage::Folder(folder.into()))
}

fn bucket(loki: &LokiSettings, selection: &Selection<'_>, config: &Config, report: &mut Report) -> Option<RuleStorage> {
    let Selection { form, kind, origin } = *selection;
    let kind = if kind == "aws" { "s3" } else { kind };
    // Loki lays `ruler.storage` over `common.storage`, which may have the address and the keys.
    let parents = if form.is_thanos { &[form.section][..] } else { &[form.section, COMMON] };

    let mut draft = Draft::default();
    let mut store = Store {
        loki,
        sections: store::sections(parents, kind),
        selector: origin,
        content: Content::Rules,
        is_thanos: form.is_thanos,
        draft: &mut draft,
        report,
    };

    if kind == "filesystem" {
        let setting =
            store.get(&["dir"]).or_else(|| loki.take(COMMON_FOLDER)).or_else(|| store.missing(kind, "dir"))?;
        let folder = location(setting, store.report)?;
        store.set_url(folder, setting)?;
    } else {
        store.apply(kind)?;
    }

    let own = &draft.config.storage;
    let access = if shares_access(own, &config.storage) { &config.storage } else { own };
    Some(RuleStorage::Bucket { url: own.url.clone(), options: config.options_of(access) })
}

/// Returns true if the rules are in the S3 bucket of the blocks, without keys of their own. The
/// keys may then come from `storage.s3`.
fn shares_access(rules: &StorageConfig, blocks: &StorageConfig) -> bool {
    fn bucket(storage: &StorageConfig) -> Option<&str> {
        storage.url.strip_prefix("s3://")?.split('/').next()
    }

    let is_same_service = rules.s3.endpoint.is_empty() || rules.s3.endpoint == blocks.s3.endpoint;
    bucket(rules).is_some() && bucket(rules) == bucket(blocks) && is_same_service && rules.s3.access_key_id.is_empty()
}
