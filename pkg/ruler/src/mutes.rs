//! Mutes of rules, in one object per tenant (docs/formats/rule-state.md).

use std::collections::{BTreeMap, BTreeSet};

use futures_util::TryStreamExt as _;
use parking_lot::RwLock;
use serde::{Deserialize, Serialize};
use tailwater_model::{TenantId, Timestamp};
use tailwater_store::catalog::names::{RULE_MUTES_FOLDER, tenant_folder, tenant_from_folder};
use tailwater_store::objects::{Objects, PutOutcome, Version};

use crate::Error;

const VERSION: u32 = 1;

/// Most attempts to change an object that others change too.
const MAX_ATTEMPTS: usize = 8;

/// The mute of all rules of a name.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Mute {
    rule: String,
    /// If set, only the groups of this role are muted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    role: Option<String>,
    /// In nanoseconds.
    until: i64,
}

#[derive(Default, Serialize, Deserialize)]
struct Document {
    version: u32,
    /// Time of the change in nanoseconds, which makes each content unique.
    changed: i64,
    mutes: Vec<Mute>,
}

/// The mutes of all tenants, as they were last read.
pub(crate) struct Mutes {
    objects: Objects,
    by_tenant: RwLock<BTreeMap<TenantId, Vec<Mute>>>,
}

impl Mutes {
    pub(crate) fn new(objects: Objects) -> Self {
        Self { objects, by_tenant: RwLock::default() }
    }

    /// Returns the end of the mute of a rule whose group has this role.
    pub(crate) fn until(&self, tenant: &TenantId, rule: &str, role: Option<&str>, now: Timestamp) -> Option<Timestamp> {
        let by_tenant = self.by_tenant.read();
        let applies = |mute: &&Mute| mute.rule == rule && (mute.role.is_none() || mute.role.as_deref() == role);
        let until = by_tenant.get(tenant)?.iter().filter(applies).map(|mute| Timestamp(mute.until)).max()?;
        (until > now).then_some(until)
    }

    /// Reads the mutes of all tenants. One that fails does not keep the others from being read.
    pub(crate) async fn load_all(&self) -> Result<(), Error> {
        let listed: Vec<_> = self.objects.list(RULE_MUTES_FOLDER).try_collect().await?;
        let mut tenants: BTreeSet<TenantId> = self.by_tenant.read().keys().cloned().collect();
        let names = listed.iter().filter_map(|object| object.path.rsplit('/').next()?.strip_suffix(".json"));
        tenants.extend(names.filter_map(tenant_from_folder));

        let mut outcome = Ok(());
        for tenant in tenants {
            outcome = outcome.and(self.load(&tenant).await);
        }
        outcome
    }

    pub(crate) async fn load(&self, tenant: &TenantId) -> Result<(), Error> {
        let (document, _) = self.read(tenant).await?;
        self.keep(tenant, document.mutes);
        Ok(())
    }

    /// Replaces the mute of a rule. `role` limits the change to that role's groups, and no `until`
    /// ends the mute.
    pub(crate) async fn set(
        &self,
        tenant: &TenantId,
        rule: &str,
        role: Option<&str>,
        until: Option<Timestamp>,
        now: Timestamp,
    ) -> Result<(), Error> {
        for _ in 0..MAX_ATTEMPTS {
            let (Document { mut mutes, .. }, version) = self.read(tenant).await?;
            let is_replaced = |mute: &Mute| mute.rule == rule && (role.is_none() || mute.role.as_deref() == role);
            mutes.retain(|mute| mute.until > now.nanos() && !is_replaced(mute));
            if let Some(until) = until {
                mutes.push(Mute { rule: rule.to_owned(), role: role.map(str::to_owned), until: until.nanos() });
            }

            let document = Document { version: VERSION, changed: now.nanos(), mutes };
            let content = serde_json::to_vec(&document).expect("plain data is always JSON");
            if self.objects.put_if(&path(tenant), content.into(), version.as_ref()).await? != PutOutcome::Conflict {
                self.keep(tenant, document.mutes);
                return Ok(());
            }
        }
        Err(Error::Contended)
    }

    fn keep(&self, tenant: &TenantId, mutes: Vec<Mute>) {
        let mut by_tenant = self.by_tenant.write();
        if mutes.is_empty() {
            by_tenant.remove(tenant);
        } else {
            by_tenant.insert(tenant.clone(), mutes);
        }
    }

    async fn read(&self, tenant: &TenantId) -> Result<(Document, Option<Version>), Error> {
        let path = path(tenant);
        let Some((content, version)) = self.objects.get(&path).await? else { return Ok((Document::default(), None)) };

        let unreadable = |reason: String| Error::Unreadable { url: self.objects.url_of(&path), reason };
        let document: Document =
            serde_json::from_slice(&content).map_err(|error| unreadable(format!("{error}; delete it")))?;
        if document.version > VERSION {
            return Err(unreadable("a later release has written it".to_owned()));
        }
        Ok((document, Some(version)))
    }
}

fn path(tenant: &TenantId) -> String {
    format!("{RULE_MUTES_FOLDER}/{}.json", tenant_folder(tenant))
}

#[cfg(test)]
mod tests {
    use tailwater_store::objects::Options;

    use super::*;

    #[tokio::test]
    async fn mute_of_a_role_concerns_only_its_groups() {
        let objects = Objects::open("memory:", &Options::default()).unwrap();
        let tenant = TenantId::parse("shop").unwrap();
        let writer = Mutes::new(objects.clone());
        writer.set(&tenant, "A", Some("support"), Some(Timestamp(9)), Timestamp(1)).await.unwrap();
        writer.set(&tenant, "B", None, Some(Timestamp(9)), Timestamp(2)).await.unwrap();
        writer.set(&tenant, "B", Some("support"), None, Timestamp(3)).await.unwrap();

        let reader = Mutes::new(objects);
        reader.load_all().await.unwrap();
        let is_muted = |rule, role, now| reader.until(&tenant, rule, role, Timestamp(now)).is_some();
        assert!(is_muted("A", Some("support"), 8) && !is_muted("A", None, 8) && !is_muted("A", Some("support"), 9));
        assert!(is_muted("B", Some("support"), 8) && is_muted("B", None, 8));
    }
}
