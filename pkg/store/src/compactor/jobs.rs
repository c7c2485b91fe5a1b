//! Jobs: the units of a tenant's work that fail and are delayed independently of each other.
//!
//! Invariants:
//! * A job runs at most once at a time. A round skips those that earlier rounds have not finished.
//! * Every failure is counted. The log names that of a job at most once per [`REPEAT_INTERVAL`],
//!   and at most [`MAX_LOGGED`] failures per [`LOG_WINDOW`].

use std::collections::{HashMap, HashSet};
use std::time::Duration;

use parking_lot::Mutex;
use tailwater_model::TenantId;
use tokio::time::Instant;
use ulid::Ulid;

use super::CompactionWorker;
use crate::Error;
use crate::catalog::Day;

/// Time until a failure of the same job is logged again.
const REPEAT_INTERVAL: Duration = Duration::from_secs(3600);

/// Maximum number of failures logged per [`LOG_WINDOW`].
const MAX_LOGGED: usize = 20;

const LOG_WINDOW: Duration = Duration::from_secs(60);

/// Work on one tenant.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum Job {
    ReadDays,
    ReadManifest(Day),
    Purge(Day),
    Expire(Day),
    /// Retention of single streams, and compaction.
    Rewrite(Day),
    /// Names the failures of a conversion, which claims [`Job::Rewrite`].
    Convert(Day),
    /// Names the failures of work on derived data.
    Derive(Day),
    Shrink(Day),
    Measure(Ulid),
    Deletes,
    Audit,
}

impl Job {
    fn description(self) -> String {
        match self {
            Self::ReadDays => "finding the days".to_owned(),
            Self::ReadManifest(day) => format!("reading the manifest of {day}"),
            Self::Purge(day) => format!("deleting removed blocks of {day}"),
            Self::Expire(day) => format!("expiring {day}"),
            Self::Rewrite(day) => format!("rewriting blocks of {day}"),
            Self::Convert(day) => format!("converting blocks of {day}"),
            Self::Derive(day) => format!("indexing {day}"),
            Self::Shrink(day) => format!("applying storage.max_bytes to {day}"),
            Self::Measure(id) => format!("reading block {id} for storage.max_bytes"),
            Self::Deletes => "executing delete requests".to_owned(),
            Self::Audit => "auditing days and deleting orphans".to_owned(),
        }
    }
}

/// Running and failed jobs.
#[derive(Default)]
pub(super) struct Jobs {
    running: Mutex<HashSet<(TenantId, Job)>>,
    failures: Mutex<FailureLog>,
}

#[derive(Default)]
struct FailureLog {
    logged: HashMap<(TenantId, Job), Instant>,
    /// Start of the current window, and the number of failures logged in it.
    window: Option<(Instant, usize)>,
    /// Failures since the last logged one.
    omitted: u64,
}

/// The right to run a job, until it is dropped.
pub(super) struct Claim<'a> {
    jobs: &'a Jobs,
    key: (TenantId, Job),
}

impl Jobs {
    /// Returns `None` if the job is running.
    pub(super) fn claim(&self, tenant: &TenantId, job: Job) -> Option<Claim<'_>> {
        let key = (tenant.clone(), job);
        let is_free = self.running.lock().insert(key.clone());
        is_free.then(|| Claim { jobs: self, key })
    }

    /// Number of tenants with running jobs.
    pub(super) fn busy_tenants(&self) -> usize {
        self.running.lock().iter().map(|(tenant, _)| tenant).collect::<HashSet<_>>().len()
    }
}

impl Drop for Claim<'_> {
    fn drop(&mut self) {
        self.jobs.running.lock().remove(&self.key);
    }
}

impl FailureLog {
    /// Returns the number of omitted failures if this one is to be logged.
    fn admit(&mut self, key: (TenantId, Job), now: Instant) -> Option<u64> {
        if self.window.take_if(|(start, _)| now - *start >= LOG_WINDOW).is_some() {
            self.logged.retain(|_, at| now - *at < REPEAT_INTERVAL);
        }
        let (_, count) = self.window.get_or_insert((now, 0));
        if *count >= MAX_LOGGED || self.logged.contains_key(&key) {
            self.omitted += 1;
            return None;
        }
        *count += 1;
        self.logged.insert(key, now);
        Some(std::mem::take(&mut self.omitted))
    }
}

impl CompactionWorker {
    /// Counts and logs the error of a job.
    pub(super) fn report<T>(&self, tenant: &TenantId, job: Job, result: Result<T, Error>) -> Option<T> {
        let error = match result {
            Ok(value) => return Some(value),
            Err(error) => error,
        };
        self.metrics.failures.inc();
        let admitted = self.jobs.failures.lock().admit((tenant.clone(), job), Instant::now());
        if let Some(omitted) = admitted {
            let job = job.description();
            tracing::warn!(
                %tenant, job, %error, omitted,
                "compaction failed for a tenant, continuing with other tenants"
            );
        }
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn failure_log_is_limited_but_names_every_job() {
        let (mut log, start) = (FailureLog::default(), Instant::now());
        let mut logged = |after: Duration| {
            let keys = (0..30).map(|n| (TenantId::parse(&format!("t{n}")).unwrap(), Job::Deletes));
            keys.filter_map(|key| log.admit(key, start + after)).count()
        };
        let times = [Duration::ZERO, LOG_WINDOW / 2, LOG_WINDOW, LOG_WINDOW * 2, REPEAT_INTERVAL];
        assert_eq!(times.map(&mut logged), [MAX_LOGGED, 0, 30 - MAX_LOGGED, 0, MAX_LOGGED]);
    }
}
