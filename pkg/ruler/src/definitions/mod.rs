//! The rules of all tenants, as they were last read from a folder or a bucket.
//!
//! Invariants:
//! * A file or object that cannot be used affects only itself. Its earlier rules go on, and it is
//!   listed as a problem.
//! * A source that cannot be read changes no rule.

mod bucket;
mod folder;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use tailwater_model::TenantId;
use tailwater_rules::RuleGroup;
use tailwater_store::objects::Objects;
use xxhash_rust::xxh3::xxh3_128;

pub(crate) use self::bucket::Bucket;
use self::folder::Folder;
use crate::Error;

/// The groups of a tenant by namespace. Those of a file keep its order, others are sorted by name.
pub type Namespaces = BTreeMap<String, Vec<Arc<RuleGroup>>>;

/// Reads a text file of at most so many bytes. The error continues a sentence about the file.
pub type ReadText = fn(&Path, u64) -> Result<String, String>;

/// The place of rules.
pub enum RuleStore {
    /// Files at `TENANT/NAMESPACE` below a folder.
    Folder(PathBuf, ReadText),
    /// Objects at `TENANT/NAMESPACE/GROUP` below a folder of a store.
    Bucket(Objects, &'static str),
    /// No place, for this reason.
    None(String),
}

/// The identity of a group.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct GroupId {
    pub(crate) tenant: TenantId,
    pub(crate) namespace: String,
    pub(crate) name: String,
}

impl GroupId {
    /// Returns the number that names its state and selects its owner.
    pub(crate) fn digest(&self) -> u128 {
        let Self { tenant, namespace, name } = self;
        xxh3_128(format!("{tenant}/{}/{namespace}{name}", namespace.len()).as_bytes())
    }
}

/// The rules of one tenant.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct TenantRules {
    pub(crate) namespaces: Namespaces,
    pub(crate) problems: Vec<String>,
}

impl TenantRules {
    /// Returns each group with its namespace.
    pub(crate) fn groups(&self) -> impl Iterator<Item = (&str, &Arc<RuleGroup>)> {
        let namespaces = self.namespaces.iter();
        namespaces.flat_map(|(namespace, groups)| groups.iter().map(move |group| (namespace.as_str(), group)))
    }
}

/// The rules of all tenants.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Definitions {
    pub(crate) tenants: BTreeMap<TenantId, Arc<TenantRules>>,
    /// Problems that belong to no tenant.
    pub(crate) problems: Vec<String>,
    /// True once all of the source has been read.
    pub(crate) is_loaded: bool,
}

impl Definitions {
    pub(crate) fn of(&self, tenant: &TenantId) -> Arc<TenantRules> {
        self.tenants.get(tenant).cloned().unwrap_or_default()
    }

    pub(crate) fn all_problems(&self) -> impl Iterator<Item = &String> {
        self.problems.iter().chain(self.tenants.values().flat_map(|rules| &rules.problems))
    }

    pub(crate) fn groups(&self) -> impl Iterator<Item = (GroupId, &Arc<RuleGroup>)> {
        self.tenants.iter().flat_map(|(tenant, rules)| {
            rules.groups().map(|(namespace, group)| {
                (GroupId { tenant: tenant.clone(), namespace: namespace.to_owned(), name: group.name.clone() }, group)
            })
        })
    }
}

/// A [`RuleStore`] with the contents that it had last.
pub(crate) enum Source {
    Folder(Folder),
    Bucket(Bucket),
    None(String),
}

impl Source {
    pub(crate) fn new(store: RuleStore) -> Self {
        match store {
            RuleStore::Folder(path, read_text) => Self::Folder(Folder::new(path, read_text)),
            RuleStore::Bucket(objects, folder) => Self::Bucket(Bucket::new(objects, folder)),
            RuleStore::None(reason) => Self::None(reason),
        }
    }

    /// Reads the rules of all tenants.
    pub(crate) async fn load_all(&self) -> Result<Definitions, Error> {
        match self {
            Self::Folder(folder) => Ok(folder.load_all()),
            Self::Bucket(bucket) => bucket.load_all().await,
            Self::None(_) => Ok(Definitions { is_loaded: true, ..Definitions::default() }),
        }
    }

    /// Reads the rules of one tenant.
    pub(crate) async fn load(&self, tenant: &TenantId) -> Result<TenantRules, Error> {
        match self {
            Self::Folder(folder) => Ok(folder.load(tenant)),
            Self::Bucket(bucket) => bucket.load(tenant).await,
            Self::None(_) => Ok(TenantRules::default()),
        }
    }

    /// Returns the bucket, for the operation of this name.
    pub(crate) fn writable(&self, operation: &'static str) -> Result<&Bucket, Error> {
        match self {
            Self::Folder(_) => Err(Error::Folder { operation }),
            Self::Bucket(bucket) => Ok(bucket),
            Self::None(reason) => Err(Error::ReadOnly(reason.clone())),
        }
    }
}
