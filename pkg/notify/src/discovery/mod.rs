//! The targets of the SRV names of Alertmanagers.
//!
//! Invariants:
//! * A name is looked up only while somebody asks for it, and once at a time.
//! * A failed lookup keeps the targets of the last good one.

mod dns;

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use prometheus_client::metrics::counter::Counter;
use tokio::runtime::Handle;
use tokio::sync::watch;
use tokio::time::Instant;

pub(crate) use self::dns::Resolver;

/// The longest time after which a failed lookup is repeated.
const RETRY_INTERVAL: Duration = Duration::from_secs(5);
const UNUSED_LIFE: Duration = Duration::from_secs(3600);

#[derive(Default)]
struct Name {
    targets: Vec<String>,
    problem: Option<String>,
    /// The end of the last lookup.
    looked_up: Option<Instant>,
    is_running: bool,
}

struct Inner {
    /// `None` stands for the one of this machine, whose file is read for each lookup.
    resolver: Option<Resolver>,
    names: Mutex<HashMap<String, Name>>,
    changes: watch::Sender<()>,
    failures: Counter,
}

pub(crate) struct Discovery {
    inner: Arc<Inner>,
    runtime: Handle,
}

impl Discovery {
    pub(crate) fn new(resolver: Option<Resolver>, failures: Counter) -> Self {
        let inner = Inner { resolver, names: Mutex::default(), changes: watch::Sender::new(()), failures };
        Self { inner: Arc::new(inner), runtime: Handle::current() }
    }

    /// The known targets as `host:port`. Begins a lookup if they are older than `interval`.
    pub(crate) fn targets(&self, host: &str, interval: Duration) -> Vec<String> {
        let mut names = self.inner.names.lock();
        if !names.contains_key(host) {
            names.retain(|_, name| name.is_running || name.looked_up.is_some_and(|at| at.elapsed() < UNUSED_LIFE));
        }

        let name = names.entry(host.to_owned()).or_default();
        let interval = if name.problem.is_some() { interval.min(RETRY_INTERVAL) } else { interval };
        if !name.is_running && name.looked_up.is_none_or(|at| at.elapsed() >= interval) {
            name.is_running = true;
            self.runtime.spawn(Arc::clone(&self.inner).look_up(host.to_owned()));
        }
        name.targets.clone()
    }

    pub(crate) fn problem(&self, host: &str) -> Option<String> {
        self.inner.names.lock().get(host)?.problem.clone()
    }

    /// Signals each change of targets.
    pub(crate) fn changes(&self) -> watch::Receiver<()> {
        self.inner.changes.subscribe()
    }
}

impl Inner {
    async fn look_up(self: Arc<Self>, host: String) {
        let result = match &self.resolver {
            Some(resolver) => resolver.targets(&host).await,
            None => async { Resolver::of_machine().await?.targets(&host).await }.await,
        };

        let mut names = self.names.lock();
        let Some(name) = names.get_mut(&host) else { return };
        name.is_running = false;
        name.looked_up = Some(Instant::now());

        match result {
            Ok(targets) => {
                name.problem = None;
                if name.targets != targets {
                    name.targets = targets;
                    self.changes.send_replace(());
                }
            }
            Err(reason) => {
                self.failures.inc();
                let problem = format!("the Alertmanagers of {host} cannot be discovered: {reason}");
                if name.problem.as_ref() != Some(&problem) {
                    tracing::warn!("{problem}");
                }
                name.problem = Some(problem);
            }
        }
    }
}
