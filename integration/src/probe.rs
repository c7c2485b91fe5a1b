//! Queries all lines repeatedly during a fault and checks every result.

use std::any::Any;
use std::collections::BTreeMap;
use std::panic::{AssertUnwindSafe, resume_unwind};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use futures_util::FutureExt as _;
use tokio::task::JoinHandle;

use crate::cluster::NodeDirectory;
use crate::cluster_checks::verdict;
use crate::load::SharedLedger;
use crate::{Client, DEADLINE, eventually};

/// The pause after a query is twice its duration, within these bounds. Each query reads all lines
/// so far, and would otherwise soon take a core from the cluster.
const MIN_PAUSE: Duration = Duration::from_millis(100);
const MAX_PAUSE: Duration = Duration::from_secs(1);

/// Number of results of each kind.
#[derive(Debug, Default)]
pub struct ProbeReport {
    /// Complete results.
    pub complete: usize,
    /// Results with warnings, by the first warning.
    pub partial: BTreeMap<String, usize>,
    /// Errors by their text.
    pub failed: BTreeMap<String, usize>,
}

/// A running probe.
pub struct Probe {
    stop: Arc<AtomicBool>,
    complete: Arc<AtomicUsize>,
    task: JoinHandle<ProbeReport>,
}

impl Probe {
    /// Starts to query all lines of a tenant. A result without warnings must be complete. No result
    /// may have duplicates, lines of other tenants, or a wrong order.
    #[must_use]
    pub fn start(directory: &NodeDirectory, node: &str, tenant: &str, ledger: &SharedLedger) -> Self {
        let stop = Arc::new(AtomicBool::new(false));
        let (directory, node, tenant, ledger) =
            (directory.clone(), [node.to_owned()], tenant.to_owned(), ledger.clone());
        let stopped = stop.clone();
        let complete = Arc::new(AtomicUsize::new(0));
        let counted = complete.clone();
        let task = tokio::spawn(async move {
            let mut answers = ProbeReport::default();
            let mut pause = MIN_PAUSE;
            while !stopped.load(Ordering::Relaxed) {
                tokio::time::sleep(pause).await;
                let Some(entry) = directory.find(&node).pop() else { continue };
                let client = Client::new(entry.addr).header("X-Scope-OrgID", &tenant);
                if !is_ready(&client).await {
                    continue;
                }

                let began = Instant::now();
                let result = match AssertUnwindSafe(verdict(&client, &tenant, &ledger)).catch_unwind().await {
                    Ok(result) => result,
                    // The client panics if a request fails. The test may have stopped the node.
                    Err(panic) => {
                        let has_failed_request = is_failed_request(&*panic);
                        if has_failed_request && !is_ready(&client).await {
                            continue;
                        }
                        resume_unwind(panic)
                    }
                };
                pause = (2 * began.elapsed()).clamp(MIN_PAUSE, MAX_PAUSE);

                match result {
                    Ok((mut verdict, warnings)) => {
                        match warnings.first() {
                            None => answers.complete += 1,
                            Some(first) => *answers.partial.entry(first.clone()).or_default() += 1,
                        }
                        counted.store(answers.complete, Ordering::Relaxed);
                        if !warnings.is_empty() {
                            verdict.lost.clear();
                        }
                        assert!(verdict.is_clean(), "a query of {} at {node:?}, {warnings:?}: {verdict}", tenant);
                    }
                    Err(refused) => *answers.failed.entry(refused).or_default() += 1,
                }
            }
            answers
        });
        Self { stop, complete, task }
    }

    /// Waits until it has checked this many complete results, or has found a wrong one.
    pub async fn wait_for_complete(&self, results: usize) {
        eventually("complete results", async || {
            self.complete.load(Ordering::Relaxed) >= results || self.task.is_finished()
        })
        .await;
    }

    /// Stops after the current query.
    ///
    /// # Panics
    /// If a result was wrong.
    pub async fn stop(self) -> ProbeReport {
        self.stop.store(true, Ordering::Relaxed);
        self.task.await.expect("every result is correct")
    }
}

fn is_failed_request(panic: &(dyn Any + Send)) -> bool {
    panic.downcast_ref::<String>().is_some_and(|message| message.starts_with("GET /"))
}

async fn is_ready(client: &Client) -> bool {
    let ready = client.try_send("GET", "/ready", &[], bytes::Bytes::new());
    matches!(tokio::time::timeout(DEADLINE, ready).await, Ok(Ok(reply)) if reply.status == 200)
}
