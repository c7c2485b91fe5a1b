//! Detection of tenants and days whose requests are slow while the object store is not.
//!
//! A fixed timeout cannot tell the two apart. A group that has waited for [`MIN_PATIENCE`]
//! therefore probes the store outside of all tenants' folders:
//!
//! * If the probe fails, the store is unavailable, and the flush fails.
//! * Otherwise the group may wait [`PROBES_OF_PATIENCE`] times as long as the probe took.
//!
//! A group whose writes the store throttles waits up to [`THROTTLED_PATIENCE`] before the probe.
//! Members take turns at its manifest then, and holding the lines would only add writes. So does
//! a group of a crowded tenant, whose change waits for those of other members.
//!
//! The probe comes earlier if the log is about to be full, because all pushes would be refused.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use tailwater_model::TenantId;
use tailwater_store::Error;
use tailwater_store::catalog::Catalog;
use tailwater_store::catalog::names::PROBE_PATH;
use tailwater_store::objects::Objects;
use tokio::sync::Mutex;
use tokio::time::{Instant, sleep, sleep_until};

use crate::log::ArrivalLog;

/// Time that a group may wait for the store while the log has room. It exceeds the delay after
/// which a hung request is repeated.
const MIN_PATIENCE: Duration = Duration::from_secs(3);

/// Time that a group may wait while the store answers its writes with 429.
const THROTTLED_PATIENCE: Duration = Duration::from_secs(30);

/// Interval at which a waiting group checks whether the log has room.
const ROOM_CHECK_INTERVAL: Duration = Duration::from_millis(250);

/// A probe has two requests. A group has up to six, and more after lost races.
const PROBES_OF_PATIENCE: u32 = 8;

/// Time for which the result of a probe is used.
const PROBE_VALIDITY: Duration = Duration::from_secs(1);

/// Upload rate below which a block counts as slow, in bytes per second.
const MIN_UPLOAD_RATE: u64 = 512 << 10;

/// Reason why a group was not committed.
pub(super) enum Trouble {
    /// The error may concern only this tenant and day.
    Group(Error),
    /// The error ends the flush.
    Flush(Error),
}

/// Measures the latency of the store, for all groups together.
pub(super) struct StoreProbe {
    objects: Objects,
    log: Arc<ArrivalLog>,
    /// End and duration of the last probe. The lock is held during a probe.
    last: Mutex<Option<(Instant, Duration)>>,
}

/// Time that one group has waited for the store.
pub(super) struct Patience<'a> {
    probe: &'a StoreProbe,
    catalog: &'a Catalog,
    tenant: &'a TenantId,
    waited: Duration,
    /// Additional time for the bytes of uploads.
    allowance: Duration,
}

impl StoreProbe {
    pub(super) fn new(objects: Objects, log: Arc<ArrivalLog>) -> Self {
        Self { objects, log, last: Mutex::default() }
    }

    pub(super) fn patience<'a>(&'a self, catalog: &'a Catalog, tenant: &'a TenantId) -> Patience<'a> {
        Patience { probe: self, catalog, tenant, waited: Duration::ZERO, allowance: Duration::ZERO }
    }

    /// Time of one read and one write.
    async fn latency(&self) -> Result<Duration, Error> {
        let mut last = self.last.lock().await;
        if let Some((_, latency)) = last.filter(|(at, _)| at.elapsed() < PROBE_VALIDITY) {
            return Ok(latency);
        }
        let start = Instant::now();
        self.objects.get(PROBE_PATH).await?;
        self.objects.put(PROBE_PATH, vec![Bytes::from_static(b"written to measure the storage's latency\n")]).await?;
        let latency = start.elapsed();
        *last = Some((Instant::now(), latency));
        Ok(latency)
    }
}

impl Patience<'_> {
    /// Extends the patience for an upload.
    pub(super) fn allow_upload(&mut self, bytes: u64) {
        self.allowance += Duration::from_millis(bytes.saturating_mul(1000) / MIN_UPLOAD_RATE);
    }

    /// Waits for requests that concern the object at `path`. Cancels them when the patience ends.
    pub(super) async fn wait<T>(
        &mut self,
        path: impl Fn() -> String,
        requests: impl Future<Output = Result<T, Error>>,
    ) -> Result<T, Trouble> {
        let (start, waited, allowance, probe) = (Instant::now(), self.waited, self.allowance, self.probe);
        let end = |patience: Duration| start + (patience + allowance).saturating_sub(waited);
        let Self { catalog, tenant, .. } = *self;
        let takes_turns = || probe.objects.is_throttled(&path()) || catalog.is_crowded(tenant);
        let patience = || if takes_turns() { THROTTLED_PATIENCE } else { MIN_PATIENCE };
        let overdue = async {
            sleep(ROOM_CHECK_INTERVAL).await;
            while Instant::now() < end(patience()) && !probe.log.is_filling_up() {
                sleep(ROOM_CHECK_INTERVAL).await;
            }
            loop {
                let latency = Box::pin(probe.latency()).await?;
                // A committer waits for its turn even while the store is quick.
                let least = if catalog.is_crowded(tenant) { MIN_PATIENCE } else { Duration::ZERO };
                let end = end((latency * PROBES_OF_PATIENCE).max(least));
                if Instant::now() >= end {
                    return Ok(latency);
                }
                sleep_until(end).await;
            }
        };
        let result = tokio::select! {
            biased;
            result = Box::pin(requests) => result.map_err(|error| match error {
                Error::Config { .. } => Trouble::Flush(error),
                _ => Trouble::Group(error),
            }),
            overdue = overdue => Err(overdue.map_or_else(Trouble::Flush, |latency| {
                let (seconds, millis) = ((waited + start.elapsed()).as_secs_f64(), latency.as_millis());
                let (path, max_age) = (path(), waited + start.elapsed());
                let what = probe.objects.url_of(&path);
                let cause = match probe.objects.last_error(&path, max_age) {
                    Some(error) => format!("failed ({})", error.replace(&format!(" {what}"), "")),
                    None => "got no response".to_owned(),
                };
                let reason =
                    format!("for {seconds:.1} s its requests {cause}, while the store serves others in {millis} ms");
                Trouble::Group(Error::Unavailable { what, reason })
            })),
        };
        self.waited += start.elapsed();
        result
    }
}
