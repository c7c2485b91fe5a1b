//! Decides whether the limits of tenants hold for the cluster or for each member.
//!
//! Invariants:
//! * `cluster.global_limits` takes precedence, and is not recorded.
//! * Only a member that finds both its data folder and the store unused creates the record.
//! * A member counts alone until it knows better, which refuses less.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use tailwater_store::limits_record::{is_global, record_global};
use tailwater_store::objects::Objects;
use tailwater_store::{Error, ErrorKind};
use tokio::sync::oneshot;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};

use crate::first_start::{DataFolder, is_store_new};

/// Time for which the start of the process waits for the store.
const START_TIMEOUT: Duration = Duration::from_secs(1);

const RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// Time between two looks for a record that a member which started earlier has yet to write.
const RECHECK_INTERVAL: Duration = Duration::from_secs(15);

const RECHECKS: usize = 20;

const COUNTS_ALONE: &str = "each member applies tenant limits separately, so a tenant gets its rate, streams and \
     tails once per member; set cluster.global_limits to true on all members to apply them to the whole cluster, or \
     to false to keep this";

/// The members for which limits hold.
#[derive(Debug)]
pub(super) struct LimitScope {
    is_global: Arc<AtomicBool>,
    _tasks: JoinSet<()>,
}

impl LimitScope {
    pub(super) fn fixed(is_global: bool) -> Self {
        Self { is_global: Arc::new(AtomicBool::new(is_global)), _tasks: JoinSet::new() }
    }

    /// Finds the scope of a member. It must be called before the process writes other objects. If
    /// the store does not answer soon, that continues in the background.
    pub(super) async fn open(configured: Option<bool>, objects: Option<Objects>, data_folder: DataFolder) -> Self {
        if let Some(is_global) = configured {
            return Self::fixed(is_global);
        }
        let Some(objects) = objects else {
            tracing::warn!("{COUNTS_ALONE}");
            return Self::fixed(false);
        };

        let is_global = Arc::new(AtomicBool::new(false));
        let search = Search { objects, data_folder, opened_at: Instant::now() };
        let (attempted, was_attempted) = oneshot::channel();
        let mut tasks = JoinSet::new();
        tasks.spawn(Box::pin(search.run(Arc::clone(&is_global), attempted)));

        let _in_time = timeout(START_TIMEOUT, was_attempted).await;
        Self { is_global, _tasks: tasks }
    }

    pub(super) fn is_global(&self) -> bool {
        self.is_global.load(Ordering::Relaxed)
    }
}

struct Search {
    objects: Objects,
    data_folder: DataFolder,
    opened_at: Instant,
}

impl Search {
    async fn run(self, result: Arc<AtomicBool>, attempted: oneshot::Sender<()>) {
        let mut attempted = Some(attempted);
        let mut is_found = loop {
            match self.read_or_create(attempted.is_none()).await {
                Ok(is_found) => break is_found,
                Err(error) if error.kind() == ErrorKind::Corrupt => {
                    return tracing::warn!(%error, "{COUNTS_ALONE}");
                }
                Err(error) => tracing::debug!(%error, "the store does not tell yet whether limits are global"),
            }
            attempted = None;
            sleep(RETRY_INTERVAL).await;
        };

        if !is_found {
            tracing::warn!("{COUNTS_ALONE}");
            drop(attempted.take());
        }
        for _ in 0..RECHECKS {
            if is_found {
                break;
            }
            sleep(RECHECK_INTERVAL).await;
            is_found = is_global(&self.objects).await.unwrap_or(false);
        }

        if is_found {
            result.store(true, Ordering::Relaxed);
            tracing::info!("tenant limits apply to the whole cluster");
        }
    }

    async fn read_or_create(&self, is_retry: bool) -> Result<bool, Error> {
        if is_global(&self.objects).await? {
            return Ok(true);
        }
        if self.is_store_new(is_retry).await? {
            record_global(&self.objects).await?;
        }

        // The objects that were found may be those of a member that has just created the record.
        is_global(&self.objects).await
    }

    async fn is_store_new(&self, is_retry: bool) -> Result<bool, Error> {
        let Self { objects, data_folder, opened_at } = self;
        is_store_new(objects, *data_folder, *opened_at, || is_retry || opened_at.elapsed() >= START_TIMEOUT).await
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use tailwater_store::limits_record::LIMITS_PATH;
    use tailwater_store::objects::Options;

    use super::*;

    fn empty_store() -> Objects {
        Objects::open("memory:", &Options::default()).unwrap()
    }

    async fn put(objects: &Objects, path: &str, content: &'static str) {
        objects.put(path, vec![Bytes::from_static(content.as_bytes())]).await.unwrap();
    }

    async fn start(objects: &Objects, configured: Option<bool>, data_folder: DataFolder) -> bool {
        LimitScope::open(configured, Some(objects.clone()), data_folder).await.is_global()
    }

    #[tokio::test(start_paused = true)]
    async fn new_store_is_global_for_all_members() {
        let objects = empty_store();
        let member = async || {
            let is_global = start(&objects, None, DataFolder::New).await;
            put(&objects, ".roster", "{").await;
            is_global
        };

        assert_eq!(tokio::join!(member(), member(), member()), (true, true, true));
        assert!(start(&objects, None, DataFolder::Used).await);
        assert!(!start(&objects, Some(false), DataFolder::Used).await);
    }

    #[tokio::test(start_paused = true)]
    async fn used_store_or_folder_needs_the_key() {
        let objects = empty_store();
        assert!(!start(&objects, None, DataFolder::Used).await);

        put(&objects, ".resume-secret", "x").await;
        assert!(!start(&objects, None, DataFolder::New).await);
        assert!(start(&objects, Some(true), DataFolder::New).await);
        assert!(!start(&objects, None, DataFolder::New).await);
    }

    #[tokio::test(start_paused = true)]
    async fn record_that_comes_late_is_followed() {
        let objects = empty_store();
        put(&objects, ".roster", "{").await;
        let scope = LimitScope::open(None, Some(objects.clone()), DataFolder::New).await;
        assert!(!scope.is_global());

        record_global(&objects).await.unwrap();
        sleep(2 * RECHECK_INTERVAL).await;
        assert!(scope.is_global());
    }

    #[tokio::test]
    async fn objects_written_since_the_start_leave_a_store_new() {
        let search = Search { objects: empty_store(), data_folder: DataFolder::New, opened_at: Instant::now() };
        put(&search.objects, ".roster", "{").await;

        assert!(search.read_or_create(true).await.unwrap());
    }

    #[tokio::test(start_paused = true)]
    async fn unreadable_record_is_kept() {
        for content in ["{", r#"{"version":2,"global":true}"#] {
            let objects = empty_store();
            put(&objects, LIMITS_PATH, content).await;

            assert!(!start(&objects, None, DataFolder::New).await);
            assert_eq!(objects.get(LIMITS_PATH).await.unwrap().unwrap().0, content.as_bytes());
        }
    }
}
