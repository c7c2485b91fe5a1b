//! The places of rules and of their states.

use tailwater_config::{Config, RuleStorage, read_text};
use tailwater_ruler::RuleStore;
use tailwater_store::catalog::names::RULE_GROUPS_FOLDER;
use tailwater_store::objects::{self, Objects, Options};

use crate::storage::Storage;

/// The folder in which Loki keeps the rules of a bucket.
const LOKI_FOLDER: &str = "rules";

const NOT_SHARED: &str = "the members of this cluster share no bucket that could keep rules; set storage.url to a \
     bucket, or give each member the same rules directory with ruler.storage.local.directory";

pub(crate) struct RuleStores {
    pub(super) rules: RuleStore,
    /// The store of states and mutes.
    pub(super) states: Objects,
}

impl RuleStores {
    /// # Errors
    /// The reason why the ruler is off.
    pub(crate) fn open(config: &Config, storage: &Storage) -> Result<Self, String> {
        if let Some(reason) = &config.ruler.refusal {
            return Err(reason.clone());
        }

        let open = |url: &str, options: &Options| Objects::open(url, options).map_err(|error| error.to_string());
        let states = match storage.objects().filter(|objects| !objects.read_only()) {
            Some(objects) => objects.clone(),
            None => open("memory:", &Options::default())?,
        };

        let rules = match &config.ruler.storage {
            RuleStorage::Folder(path) => RuleStore::Folder(path.clone(), read_text),
            RuleStorage::Own if storage.is_shared(config) => RuleStore::Bucket(states.clone(), RULE_GROUPS_FOLDER),
            RuleStorage::Own => RuleStore::None(NOT_SHARED.to_owned()),
            // A folder admits only one writer.
            RuleStorage::Bucket { url, .. } if is_same_folder(url, &states) => {
                RuleStore::Bucket(states.clone(), LOKI_FOLDER)
            }
            RuleStorage::Bucket { url, options } => RuleStore::Bucket(open(url, options)?, LOKI_FOLDER),
        };
        Ok(Self { rules, states })
    }
}

fn is_same_folder(url: &str, objects: &Objects) -> bool {
    let resolve = |url: &str| objects::folder_of(url)?.canonicalize().ok();
    resolve(url).is_some_and(|folder| Some(folder) == resolve(&objects.url()))
}
