//! The settings and checkpoints of servers, for commands that audit the store beside them.

use std::sync::Arc;

use tailwater_config::Config;
use tailwater_ingester::LogFolder;
use tailwater_model::{SystemClock, Timestamp};
use tailwater_store::audit::{Auditor, Flushed};
use tailwater_store::catalog::Catalog;
use tailwater_store::deletes::Deletes;
use tailwater_store::objects::Objects;
use tailwater_store::removals::Policy;

use crate::cluster::open_logs;

/// The settings of a store's servers, and the progress of their logs.
#[derive(Debug)]
pub struct AuditContext {
    /// The settings by which the store loses lines on purpose.
    pub policy: Policy,
    /// Lower bounds of the checkpoints of the logs. The store may have recorded later ones.
    pub flushed: Flushed,
}

impl AuditContext {
    /// Reads the roster and the configured data folder. They tell of the logs that the store has no
    /// record of, because they are new or an earlier release runs them.
    pub async fn read(config: &Config, store: &Objects) -> Self {
        let mut flushed = Flushed { others_until: Timestamp::now(), ..Flushed::all() };
        match open_logs(store).await {
            Ok(open) => flushed.open = open.keys().filter_map(|log| log.parse().ok()).collect(),
            // Any log may then be open.
            Err(_) => flushed.others_until = Timestamp::MIN,
        }
        let folder = LogFolder(config.wal_dir());
        if let Some(log) = folder.log() {
            flushed.advance(log, folder.flushed());
        }

        let compactor = &config.compactor;
        let deletes = Deletes::new(store.clone(), Arc::new(SystemClock), compactor.delete_request_cancel_period);
        let policy = Policy {
            limits: config.tenant_limits(),
            deletes: Arc::new(deletes),
            retention: compactor.retention_enabled,
            retention_from_arrival: compactor.retention_from_arrival,
        };
        Self { policy, flushed }
    }

    /// Returns an auditor for the catalog of that store.
    #[must_use]
    pub fn auditor<'a>(&'a self, catalog: &'a Catalog) -> Auditor<'a> {
        let flushed = self.flushed.clone();
        Auditor { catalog, policy: &self.policy, flushed, includes_uncertain: false, now: Timestamp::now() }
    }
}
