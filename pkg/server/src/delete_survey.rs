//! The read of all delete requests at the start. It warns of those that this server does not apply,
//! and fills the cache for the first pushes, which do not wait for the store.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use tailwater_config::Config;
use tailwater_model::{DeletionMode, TenantId, TenantLimits};
use tailwater_store::catalog::Catalog;
use tailwater_store::deletes::{Deletes, RequestStatus};
use tailwater_store::{Error, ErrorKind};
use tokio::task::JoinSet;

/// Longest delay of the start of an ingester that applies requests.
const START_TIMEOUT: Duration = Duration::from_secs(1);

/// Time between two attempts while the store is unavailable.
const RETRY_INTERVAL: Duration = Duration::from_secs(30);

const MAX_CONCURRENT_READS: usize = 16;

struct Survey {
    catalog: Arc<Catalog>,
    requests: Arc<Deletes>,
    limits: Arc<dyn TenantLimits>,
    is_enabled: bool,
}

/// Starts the survey. It goes on in the background until the result is dropped.
pub(crate) async fn start(
    config: &Config,
    catalog: &Arc<Catalog>,
    requests: &Arc<Deletes>,
    limits: &Arc<dyn TenantLimits>,
) -> JoinSet<()> {
    let is_enabled = config.compactor.retention_enabled;
    let survey =
        Survey { catalog: Arc::clone(catalog), requests: Arc::clone(requests), limits: Arc::clone(limits), is_enabled };
    let mut task = JoinSet::new();
    task.spawn(survey.run());

    if is_enabled && config.target.ingests() {
        drop(tokio::time::timeout(START_TIMEOUT, task.join_next()).await);
    }
    task
}

impl Survey {
    async fn run(self) {
        // The load of the catalog reports a store that fails, and queries report a damaged object.
        let tenants = loop {
            match self.catalog.tenants().await {
                Ok(tenants) => break tenants,
                Err(error) if is_temporary(&error) => {}
                Err(_) => return,
            }
            tokio::time::sleep(RETRY_INTERVAL).await;
        };

        for some in tenants.chunks(MAX_CONCURRENT_READS) {
            let mut checks = Vec::new();
            for tenant in some {
                checks.push(self.check_with_retries(tenant));
            }
            join_all(checks).await;
        }
    }

    async fn check_with_retries(&self, tenant: &TenantId) {
        while self.check(tenant).await.is_err_and(|error| is_temporary(&error)) {
            tokio::time::sleep(RETRY_INTERVAL).await;
        }
    }

    async fn check(&self, tenant: &TenantId) -> Result<(), Error> {
        let listed = self.requests.list(tenant).await?;
        let requests = listed.iter().filter(|request| request.status == RequestStatus::Received).count();
        if requests == 0 {
            return Ok(());
        }

        if !self.is_enabled {
            tracing::warn!(
                %tenant,
                requests,
                "delete requests are not applied, so queries return their lines; set compactor.retention_enabled"
            );
        } else if self.limits.limits(tenant).deletion_mode != DeletionMode::FilterAndDelete {
            tracing::warn!(
                %tenant,
                requests,
                "delete requests are not processed, so their lines are hidden but stay in the store; \
                 deletion_mode: filter-and-delete removes them"
            );
        }
        Ok(())
    }
}

fn is_temporary(error: &Error) -> bool {
    error.kind() == ErrorKind::Unavailable
}
