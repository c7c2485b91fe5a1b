//! Keeps this member's [`Subsets`] equal to those in the store, stores its proposals, and announces
//! the floor of its log.
//!
//! Invariant: one round runs at a time, so a floor is never computed while the layouts change.

use std::sync::{Arc, Weak};
use std::time::Duration;

use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;
use tailwater_cluster::subsets::{READ_TIMEOUT, SubsetConfig, Subsets};
use tailwater_cluster::{Directory, MemberState, Membership, Quotas};
use tailwater_ingester::Ingester;
use tailwater_model::{Clock, LogLimiter};
use tailwater_store::objects::Objects;
use tokio::time::{Instant, sleep, timeout};

use super::subsets_file::{SubsetsError, SubsetsFile};

/// Time between two rounds.
const TICK: Duration = Duration::from_millis(500);

/// Longest delay of the start for the store.
const ENTER_TIMEOUT: Duration = Duration::from_secs(2);

static FAILURES: LogLimiter = LogLimiter::new(Duration::from_secs(60));

/// Returns the settings of subsets. They depend on the scope of limits, which the store may tell
/// late.
pub(crate) type SubsetSettings = Box<dyn Fn() -> SubsetConfig + Send + Sync>;

/// The parts of a member that subsets depend on.
pub(super) struct SubsetParts {
    pub(super) settings: SubsetSettings,
    pub(super) objects: Objects,
    pub(super) clock: Arc<dyn Clock>,
    pub(super) cluster_id: String,
    pub(super) directory: Arc<Directory>,
    pub(super) membership: Arc<Membership>,
    pub(super) ingester: Option<Arc<Ingester>>,
    /// A retired log may have taken its pushes under the layouts of another store.
    pub(super) has_retired_logs: bool,
    pub(super) quotas: Option<Arc<Quotas>>,
}

pub(crate) struct SubsetsSync {
    pub(crate) subsets: Arc<Subsets>,
    parts: SubsetParts,
    state: tokio::sync::Mutex<State>,
    layout: Gauge,
    floor: Gauge,
    large_tenants: Gauge,
    failures: Counter,
}

struct State {
    file: SubsetsFile,
    /// Start of the last read. `None` makes the next round read.
    read_at: Option<Instant>,
    /// True once the log is recovered.
    has_entered: bool,
    /// The active layout for which a flush was last requested.
    flushed_for: u64,
}

impl SubsetsSync {
    /// Starts the background task, which ends when the result is dropped.
    pub(super) fn start(parts: SubsetParts) -> Arc<Self> {
        parts.membership.set_floor(0);
        let subsets = Subsets::new(parts.membership.me().name, parts.membership.members(), parts.directory.logs());
        if parts.has_retired_logs {
            subsets.note_unrecorded_pushes(parts.clock.now());
        }
        let file = SubsetsFile::new(parts.objects.clone(), parts.cluster_id.clone());

        let sync = Arc::new(Self {
            subsets: Arc::new(subsets),
            parts,
            state: State { file, read_at: None, has_entered: false, flushed_for: 0 }.into(),
            layout: Gauge::default(),
            floor: Gauge::default(),
            large_tenants: Gauge::default(),
            failures: Counter::default(),
        });
        tokio::spawn(run(Arc::downgrade(&sync)));
        sync
    }

    pub(super) fn register_metrics(&self, registry: &mut Registry) {
        registry.register(
            "tailwater_subsets_layout",
            "Number of the shuffle shard layout under which this member accepts pushes; 0 before the first layout",
            self.layout.clone(),
        );
        registry.register(
            "tailwater_subsets_floor",
            "Oldest shuffle shard layout for which this member's WAL may have unflushed lines",
            self.floor.clone(),
        );
        registry.register(
            "tailwater_subsets_large_tenants",
            "Tenants whose shuffle shard has grown beyond the initial size. At most 4096 tenants can have a larger \
             shard",
            self.large_tenants.clone(),
        );
        registry.register(
            "tailwater_subsets_store_failures",
            "Failed reads and writes of shuffle shard layouts",
            self.failures.clone(),
        );
    }

    /// Announces the floor of the recovered log. Others believe it once this member is active.
    pub(super) async fn enter(&self) {
        let entered = async {
            let mut state = self.state.lock().await;
            state.has_entered = true;
            self.read(&mut state).await;
            self.announce_floor(&mut state);
        };
        if timeout(ENTER_TIMEOUT, entered).await.is_err() {
            // Gossip may show that others have subsets.
            self.subsets.refresh();
        }
    }

    async fn round(&self) {
        let mut state = self.state.lock().await;
        let config = (self.parts.settings)();
        state.has_entered |= self.parts.membership.me().state == MemberState::Active;

        // Rounds are a tick apart, and a read must not be late.
        let interval = self.subsets.read_interval(config);
        if state.read_at.is_none_or(|at| at.elapsed() + TICK / 2 >= interval) {
            self.read(&mut state).await;
        }
        self.subsets.refresh();
        self.large_tenants.set(i64::try_from(self.subsets.large_tenants()).unwrap_or(i64::MAX));

        if let Err(error) = self.propose(&mut state, config).await {
            self.note_failure(&error);
        }
        self.announce_floor(&mut state);
    }

    async fn read(&self, state: &mut State) {
        let started_at = Instant::now();
        let result = timeout(READ_TIMEOUT, state.file.read()).await.unwrap_or(Err(SubsetsError::Timeout));
        state.read_at = Some(started_at);

        match result {
            Ok(layouts) => self.subsets.on_read(layouts, started_at),
            Err(error) => {
                self.note_failure(&error);
                self.subsets.on_failure(error.to_string());
            }
        }
    }

    async fn propose(&self, state: &mut State, config: SubsetConfig) -> Result<(), SubsetsError> {
        if self.parts.ingester.is_none() || self.parts.objects.read_only() {
            return Ok(());
        }
        let rates = self.parts.quotas.as_ref().map(|quotas| quotas.rates_above(config.rate)).unwrap_or_default();
        let Some(proposal) = self.subsets.propose(config, &rates, self.parts.clock.now()) else { return Ok(()) };

        // After a conflict or a failure, only a read tells what the store has.
        state.read_at = None;
        let started_at = Instant::now();
        let written = timeout(READ_TIMEOUT, state.file.write(proposal)).await.unwrap_or(Err(SubsetsError::Timeout))?;
        if let Some(layouts) = written {
            state.read_at = Some(started_at);
            self.subsets.on_read(layouts, started_at);
        }
        Ok(())
    }

    fn announce_floor(&self, state: &mut State) {
        let active = self.subsets.active_layout();
        self.layout.set(i64::try_from(active).unwrap_or(i64::MAX));

        let Some(ingester) = self.parts.ingester.as_ref().filter(|_ingester| state.has_entered) else { return };
        if self.parts.membership.me().floor == Some(active) {
            return;
        }
        let Some(floor) = self.subsets.floor(|| ingester.unflushed_tenants()) else { return };
        self.parts.membership.set_floor(floor);
        self.floor.set(i64::try_from(floor).unwrap_or(i64::MAX));

        // Until their lines are in blocks, the tenants that have left must still ask this log.
        if floor < active && state.flushed_for != active {
            state.flushed_for = active;
            ingester.request_flush();
        }
    }

    fn note_failure(&self, error: &SubsetsError) {
        self.failures.inc();
        if let Some(suppressed) = FAILURES.allow() {
            tracing::warn!(%error, suppressed, "tenants keep their ingesters, because the layouts cannot be updated");
        }
    }
}

async fn run(sync: Weak<SubsetsSync>) {
    while let Some(sync) = sync.upgrade() {
        let mut logs = sync.parts.directory.logs();
        logs.mark_unchanged();
        sync.round().await;

        let subsets = Arc::clone(&sync.subsets);
        drop(sync);
        let follow_logs = async {
            while logs.changed().await.is_ok() {
                subsets.refresh_logs();
            }
            std::future::pending().await
        };
        tokio::select! {
            () = sleep(TICK) => {}
            () = follow_logs => {}
        }
    }
}
