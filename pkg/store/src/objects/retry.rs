//! Retries of storage operations within a time budget.
//!
//! Every operation ends, whatever the server does. An attempt is cancelled when it has made no
//! progress for [`Timing::attempt`](super::Timing::attempt), and so is the wait for a slot. Delays
//! between attempts are bounded, and no attempt is made that would start after the budget. The time
//! in which an attempt made progress does not count towards the budget.
//!
//! After a read has timed out, reads of that prefix wait no longer than their budget for a while.
//! Queries that are queued behind it, or repeat it, then fail before their own timeout.

use std::collections::HashMap;
use std::future::Future;
use std::time::Duration;

use parking_lot::Mutex;
use tailwater_model::Backoff;
use tokio::time::{Instant, sleep, timeout};

use super::failure::{ObjectError, classify, classify_listing, is_throttled};
use super::metrics::Operation;
use super::outage::OutageProbe;
use super::slots::prefix_of;
use super::transport::Progress;
use super::{Access, ObjectsInner};
use crate::Error;

/// Longest delay before the second attempt.
const INITIAL_BACKOFF: Duration = Duration::from_millis(150);

/// Longest delay between attempts.
const MAX_BACKOFF: Duration = Duration::from_secs(4);

/// Beyond it, all last errors are forgotten.
const MAX_PREFIXES: usize = 1024;

/// Shortest delay after a write has got 429. Google allows one write per second to a name.
const THROTTLE_DELAY: Duration = Duration::from_secs(1);

/// Time for which a prefix counts as throttled. It covers the delay and the next attempts.
const THROTTLE_MEMORY: Duration = Duration::from_secs(5);

/// The last failed attempt of each prefix, for callers that give up before the retries do.
#[derive(Default)]
pub(super) struct LastErrors(Mutex<HashMap<String, LastError>>);

struct LastError {
    at: Instant,
    text: String,
    /// Time of the last write that was answered with 429.
    throttled_at: Option<Instant>,
}

impl LastErrors {
    fn record(&self, prefix: &str, text: String, is_throttled: bool) {
        let mut errors = self.0.lock();
        if errors.len() >= MAX_PREFIXES {
            errors.clear();
        }

        let at = Instant::now();
        let throttled_at = if is_throttled { Some(at) } else { errors.get(prefix).and_then(|last| last.throttled_at) };
        errors.insert(prefix.to_owned(), LastError { at, text, throttled_at });
    }

    pub(super) fn find(&self, path: &str, max_age: Duration) -> Option<String> {
        self.0.lock().get(prefix_of(path)).filter(|last| last.at.elapsed() <= max_age).map(|last| last.text.clone())
    }

    pub(super) fn is_throttled(&self, path: &str) -> bool {
        let throttled_at = self.0.lock().get(prefix_of(path)).and_then(|last| last.throttled_at);
        throttled_at.is_some_and(|at| at.elapsed() <= THROTTLE_MEMORY)
    }
}

/// One operation on one object, with its retries.
pub(super) struct Retry<'a> {
    inner: &'a ObjectsInner,
    operation: Operation,
    /// Operation and URL, for messages.
    what: String,
    url: String,
    prefix: &'a str,
    started: Instant,
    deadline: Instant,
    attempts: u32,
    /// False if a request must not be under way twice.
    may_hedge: bool,
    /// True if a request was sent more than once.
    repeated: bool,
    /// True if the last attempt was a write that was answered with 429.
    is_throttled: bool,
    backoff: Backoff,
    /// Outage tracking of reads; `None` for writes.
    outage_probe: Option<OutageProbe<'a>>,
}

impl<'a> Retry<'a> {
    pub(super) fn new(inner: &'a ObjectsInner, operation: Operation, path: &'a str) -> Self {
        let url = inner.url.url_of(path);
        let started = Instant::now();
        let timing = &inner.timing;
        let budget = if operation.writes() { timing.writes } else { timing.reads };
        Self {
            inner,
            operation,
            what: format!("{} {url}", operation.word()),
            url,
            prefix: prefix_of(path),
            started,
            deadline: started + budget,
            attempts: 0,
            may_hedge: true,
            repeated: false,
            is_throttled: false,
            backoff: Backoff::new(INITIAL_BACKOFF, MAX_BACKOFF),
            outage_probe: (!operation.writes()).then(|| inner.outage.begin_read(prefix_of(path))),
        }
    }

    /// Operation and URL, for messages.
    pub(super) fn what(&self) -> &str {
        &self.what
    }

    /// Makes silent requests wait for their timeout instead of being sent again.
    pub(super) fn disable_hedging(&mut self) {
        self.may_hedge = false;
    }

    /// Returns true if a request was sent more than once. A write may then have succeeded although
    /// its last response says otherwise.
    pub(super) fn is_repeated(&self) -> bool {
        self.repeated
    }

    /// Makes one attempt, once a slot is available.
    ///
    /// # Errors
    /// The classified error. After [`ObjectError::Transient`] a write may have happened.
    pub(super) async fn attempt<T>(
        &mut self,
        attempt: impl Future<Output = object_store::Result<T>>,
    ) -> Result<T, ObjectError> {
        self.attempts += 1;
        let timing = &self.inner.timing;
        let is_silent = self.outage_probe.as_ref().is_some_and(OutageProbe::is_silent);
        let limit = if is_silent { timing.attempt.min(timing.reads) } else { timing.attempt };
        let Ok(slot) = timeout(limit, self.inner.slots.acquire(self.prefix)).await else {
            return Err(ObjectError::Transient("too many other operations are under way".to_owned()));
        };
        let metrics = &self.inner.metrics;
        let _gauge = InFlight::new(&metrics.in_flight);
        let started = Instant::now();
        let progress = Progress::new(limit, self.may_hedge);
        let response = progress.watch(Box::pin(attempt)).await;
        drop(slot);
        self.deadline += progress.last().saturating_duration_since(started);
        for _ in 0..progress.hedges() {
            self.repeated = true;
            metrics.retried(self.operation);
        }
        self.is_throttled = self.operation.writes() && matches!(&response, Some(Err(error)) if is_throttled(error));
        let access = if self.operation.writes() { Access::Write } else { Access::Read };
        if let Some(result) = &response {
            self.inner.admission.record(access, result.as_ref().err());
        }
        let credentials = self.inner.credentials.as_deref();
        let response = match response {
            Some(Ok(value)) => Ok(value),
            Some(Err(error)) if self.operation == Operation::List => {
                Err(classify_listing(&error, &self.what, credentials))
            }
            Some(Err(error)) => Err(classify(&error, &self.what, credentials)),
            None => {
                if let Some(outage_probe) = self.outage_probe.as_ref().filter(|_| !is_silent) {
                    outage_probe.record_timeout(timing.attempt);
                }
                Err(ObjectError::Transient(format!("no response in time ({limit:.1?}, see storage.request_timeout)")))
            }
        };
        let has_failed = matches!(response, Err(ObjectError::Transient(_) | ObjectError::Permanent(_)));
        self.inner.reach.record(access, has_failed && !self.is_throttled);
        if let (
            Some(outage_probe),
            Ok(_) | Err(ObjectError::NotFound | ObjectError::NotModified | ObjectError::OutOfRange(_)),
        ) = (&self.outage_probe, &response)
        {
            outage_probe.record_response();
        }
        response
    }

    /// Waits before the next attempt. `reason` is the error of the last one.
    ///
    /// # Errors
    /// The budget leaves no time for another attempt.
    pub(super) async fn back_off(&mut self, reason: String) -> Result<(), ObjectError> {
        self.inner.last_errors.record(self.prefix, format!("{}: {reason}", self.what), self.is_throttled);
        let mut delay = self.backoff.next_delay();
        if self.is_throttled {
            // The jitter spreads the members that want to write the same object.
            delay = delay.max(THROTTLE_DELAY.mul_f64(1.0 + fastrand::f64()));
        }
        if Instant::now() + delay >= self.deadline {
            let reason = match self.attempts {
                1 => reason,
                attempts => format!("{reason} ({attempts} attempts in {:.1} s)", self.started.elapsed().as_secs_f64()),
            };
            return Err(ObjectError::Permanent(Error::Unavailable { what: self.what.clone(), reason }));
        }
        tracing::debug!(what = self.what, reason, "an object store request failed, retrying");
        self.repeated = true;
        self.inner.metrics.retried(self.operation);
        sleep(delay).await;
        Ok(())
    }

    /// Repeats an unconditional operation until it succeeds, fails permanently, or exhausts its
    /// budget. Never returns [`ObjectError::Transient`] or [`ObjectError::PreconditionFailed`].
    pub(super) async fn run<T, F>(&mut self, attempt: impl Fn() -> F) -> Result<T, ObjectError>
    where
        F: Future<Output = object_store::Result<T>>,
    {
        loop {
            match self.attempt(attempt()).await {
                Err(ObjectError::Transient(reason)) => self.back_off(reason).await?,
                // Without a condition this means that the server is busy with concurrent writes.
                Err(ObjectError::PreconditionFailed) => {
                    self.back_off("others write to it at the same time".to_owned()).await?
                }
                result => return result,
            }
        }
    }

    /// Records the result in the metrics and returns it.
    pub(super) fn finish<T>(self, result: Result<T, ObjectError>) -> Result<T, ObjectError> {
        let outcome = match &result {
            Ok(_) => "ok",
            Err(failure) => failure.outcome(),
        };
        self.inner.metrics.record(self.operation, outcome, self.started.elapsed());
        result
    }

    /// As [`Self::finish`], with an error for callers without special cases.
    pub(super) fn finish_plain<T>(self, result: Result<T, ObjectError>) -> Result<T, Error> {
        let (what, url) = (self.what.clone(), self.url.clone());
        self.finish(result).map_err(|failure| failure.into_error(&what, &url))
    }
}

/// Counts one operation in the gauge until it is dropped.
struct InFlight<'a>(&'a prometheus_client::metrics::gauge::Gauge);

impl<'a> InFlight<'a> {
    fn new(gauge: &'a prometheus_client::metrics::gauge::Gauge) -> Self {
        gauge.inc();
        Self(gauge)
    }
}

impl Drop for InFlight<'_> {
    fn drop(&mut self) {
        self.0.dec();
    }
}
