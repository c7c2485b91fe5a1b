//! Subsets of ingesters for tenants (`docs/adr/0049-subsets.md`). The caller reads and writes the
//! store, and announces the floor.
//!
//! Invariants:
//! * A log accepts a tenant only under a layout that is active. By then, every member has read that
//!   layout, or knows that its lease has ended.
//! * The floor of a log never passes a layout that it needs to explain an unflushed line.
//! * A member without a lease says that its answers may be partial, unless gossip shows that no
//!   ingester has a later layout.

mod coordinator;
mod follow;
mod gate;
mod layouts;
#[cfg(test)]
mod tests;
mod view;

use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::{Mutex, RwLock};
use tailwater_model::{TenantId, Timestamp};
use tailwater_wire::log::LogReader;
use tokio::sync::watch;
use tokio::time::{Instant, timeout};

use self::coordinator::{Coordinator, Situation};
pub use self::gate::{Admitted, Gate, Subset};
pub use self::layouts::Layouts;
use self::view::{Floor, View};
use crate::directory::Logs;
use crate::member::Members;

/// Time from the start of a read for which its layouts include the active one. All releases must
/// agree on it.
const LEASE: Duration = Duration::from_secs(6);

/// Time after which a new layout becomes active. The surplus covers clocks of different speeds.
const ACTIVATION_DELAY: Duration = LEASE.saturating_add(Duration::from_millis(200));

/// Time between two reads that renew the lease.
const RENEWAL_INTERVAL: Duration = Duration::from_secs(2);

/// Time between two reads while a layout is about to become active.
const ACTIVATION_INTERVAL: Duration = Duration::from_millis(500);

/// Time between two reads in a cluster that has no use for subsets.
const IDLE_INTERVAL: Duration = Duration::from_secs(60);

/// Time after which the caller must give up a read. The next one then ends within the lease.
pub const READ_TIMEOUT: Duration = Duration::from_secs(3);

/// Number of tenants whose subsets are cached. Others are computed again.
const CACHED_TENANTS: usize = 1 << 14;

/// The settings of subsets. Those of the coordinator apply to the cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SubsetConfig {
    /// Number of ingesters of a small tenant. 0 turns subsets off.
    pub size: usize,
    /// Bytes per second and ingester above which a subset doubles.
    pub rate: u64,
}

/// The logs of a tenant at one moment.
pub struct SubsetLogs {
    /// The logs that may have unflushed lines. Any change makes a new allocation.
    pub logs: Logs,
    /// Number of the newest layout.
    pub layout: u64,
    /// The reason why logs may be missing.
    pub doubt: Option<String>,
}

/// The results of this member's reads of the store.
#[derive(Clone, Default)]
struct Reads {
    /// `None` until a read has succeeded.
    layouts: Option<Arc<Layouts>>,
    /// Time at which the newest layout was first seen.
    known_since: Option<Instant>,
    /// Start of the last read that succeeded.
    confirmed_at: Option<Instant>,
    /// Number of the newest layout that was ever seen.
    highest: u64,
    /// The layouts of an object that was deleted, and the time at which that was noticed.
    deleted: Option<(Arc<Layouts>, Instant)>,
    /// End and reason of the last read, if it failed.
    failure: Option<(Instant, String)>,
}

/// The inputs from which the current view was computed.
#[derive(Default)]
struct Inputs {
    members: Arc<Members>,
    /// Stands for the layouts until they are read.
    no_layouts: Arc<Layouts>,
}

/// This member's knowledge of the subsets, and its part in changing them.
pub struct Subsets {
    me: String,
    members: watch::Receiver<Arc<Members>>,
    logs: watch::Receiver<Logs>,
    reads: watch::Sender<Reads>,
    inputs: Mutex<Inputs>,
    views: watch::Sender<Arc<View>>,
    doubts: watch::Sender<Option<String>>,
    gate: RwLock<Arc<Gate>>,
    /// Earlier gates, which pushes may still hold.
    closed_gates: Mutex<Vec<Weak<Gate>>>,
    coordinator: Mutex<Coordinator>,
    /// Set from [`Subsets::note_unrecorded_pushes`] until the stored layouts allow for them.
    unrecorded_until: Mutex<Option<Timestamp>>,
}

impl Subsets {
    /// Creates the state of a member that has not read the store yet.
    #[must_use]
    pub fn new(me: String, members: watch::Receiver<Arc<Members>>, logs: watch::Receiver<Logs>) -> Self {
        Self {
            me,
            members,
            logs,
            reads: watch::Sender::default(),
            inputs: Mutex::default(),
            views: watch::Sender::new(Arc::new(View::empty())),
            doubts: watch::Sender::default(),
            gate: RwLock::new(Arc::new(Gate::new(Some(Arc::default())))),
            closed_gates: Mutex::default(),
            coordinator: Mutex::default(),
            unrecorded_until: Mutex::default(),
        }
    }

    /// Notes that this member may have taken pushes under the layouts of another store, until a
    /// time. Its next proposal makes tails from before that time ask all logs.
    pub fn note_unrecorded_pushes(&self, until: Timestamp) {
        *self.unrecorded_until.lock() = Some(until);
    }

    /// Takes the layouts that the store had at some time after `started_at`. Unchanged ones should
    /// be the same allocation.
    pub fn on_read(&self, layouts: Arc<Layouts>, started_at: Instant) {
        self.reads.send_modify(|reads| {
            if reads.layouts.as_ref().is_none_or(|known| known.newest() != layouts.newest()) {
                reads.known_since = Some(Instant::now());
            }
            if let Some(known) = reads.layouts.take().filter(|known| known.newest() > layouts.newest()) {
                reads.deleted = Some((known, Instant::now()));
            }
            reads.highest = reads.highest.max(layouts.newest());
            reads.layouts = Some(layouts);
            reads.confirmed_at = Some(started_at);
            reads.failure = None;
        });
        self.refresh();
    }

    /// Notes that the store could not be read.
    pub fn on_failure(&self, reason: String) {
        self.reads.send_modify(|reads| reads.failure = Some((Instant::now(), reason)));
        self.refresh();
    }

    /// Applies the current members, logs and time. Must be called about once per second.
    pub fn refresh(&self) {
        self.update_view(true);

        let doubt = self.doubt();
        if doubt.is_some() != self.doubts.borrow().is_some() {
            self.doubts.send_replace(doubt);
        }

        let reads = self.reads.borrow().clone();
        let layouts = reads.still_leased().or(reads.layouts);
        let layouts = layouts.or_else(|| (self.highest_floor() == 0).then(Arc::default));
        let numbers = layouts.as_ref().map(|layouts| (layouts.active, layouts.newest()));

        let mut closed_gates = self.closed_gates.lock();
        closed_gates.retain(|gate| gate.strong_count() > 0);
        if self.gate.read().numbers() != numbers {
            let closed = std::mem::replace(&mut *self.gate.write(), Arc::new(Gate::new(layouts)));
            closed_gates.push(Arc::downgrade(&closed));
        }
    }

    /// Tells open tails of new and ended logs without waiting for [`Subsets::refresh`].
    pub fn refresh_logs(&self) {
        self.update_view(false);
    }

    /// Returns the time that may pass between two reads of the store.
    #[must_use]
    pub fn read_interval(&self, config: SubsetConfig) -> Duration {
        let Some(layouts) = self.reads.borrow().layouts.clone() else { return RENEWAL_INTERVAL };
        if layouts.active < layouts.newest() {
            return ACTIVATION_INTERVAL;
        }

        let ingesters = self.members.borrow().members.iter().filter(|member| member.accepts_pushes()).count();
        let may_get_subsets = (1..ingesters).contains(&config.size) || self.highest_floor() > layouts.newest();
        if layouts.has_subsets() || may_get_subsets { RENEWAL_INTERVAL } else { IDLE_INTERVAL }
    }

    /// Returns the layouts that this member wants to store in place of those that it has last read.
    /// `rates` are those of its tenants in the whole cluster, in bytes per second.
    #[must_use]
    pub fn propose(&self, config: SubsetConfig, rates: &[(TenantId, u64)], time: Timestamp) -> Option<Layouts> {
        let reads = self.reads.borrow().clone();
        if reads.failure.is_some() || reads.still_leased().is_some() {
            return None;
        }
        let Reads { layouts, known_since, highest, .. } = reads;
        let layouts = layouts?;
        let unrecorded_until = *self.unrecorded_until.lock();
        if let Some(redated) = unrecorded_until.and_then(|until| layouts.redate(until)) {
            return Some(redated);
        }
        // A clock that was far ahead must not change all later layouts too.
        *self.unrecorded_until.lock() = None;

        let members = Arc::clone(&self.members.borrow());
        self.coordinator.lock().propose(&Situation {
            me: &self.me,
            config,
            layouts: &layouts,
            known_since: known_since?,
            highest: highest.max(highest_floor(&members)),
            members: &members,
            view: &self.update_view(false),
            rates,
            now: Instant::now(),
            time,
        })
    }

    /// Returns the current rule for pushes.
    #[must_use]
    pub fn gate(&self) -> Arc<Gate> {
        Arc::clone(&self.gate.read())
    }

    /// Returns the number of the layout under which this member takes pushes.
    #[must_use]
    pub fn active_layout(&self) -> u64 {
        self.gate.read().numbers().map_or(0, |(active, _)| active)
    }

    /// Returns the floor of this member's log, given its tenants with unflushed lines. `None` while
    /// pushes of an earlier layout are under way. Must not overlap with [`Subsets::refresh`].
    pub fn floor(&self, unflushed_tenants: impl FnOnce() -> Vec<TenantId>) -> Option<u64> {
        if self.closed_gates.lock().iter().any(|gate| gate.strong_count() > 0) {
            return None;
        }
        let Some(layouts) = self.reads.borrow().layouts.clone() else { return Some(0) };

        let last_layout = |tenant: &TenantId| {
            let ranking = layouts.ranking(tenant);
            let is_here = |number: &u64| ranking.subset(*number).is_none_or(|names| names.contains(&self.me.as_str()));
            (0..=layouts.active).rev().find(is_here).unwrap_or(0)
        };
        Some(unflushed_tenants().iter().map(last_layout).fold(layouts.active, u64::min))
    }

    /// Waits for the next read of the store if the lease has ended, as after a pause.
    pub async fn renew(&self) {
        let is_settled = |reads: &Reads| reads.has_lease() || reads.has_just_failed();
        let mut reads = self.reads.subscribe();
        let _in_time = timeout(READ_TIMEOUT + RENEWAL_INTERVAL, reads.wait_for(is_settled)).await;
    }

    /// Returns the logs that may have unflushed lines of a tenant.
    #[must_use]
    pub fn logs_of(&self, tenant: &TenantId) -> SubsetLogs {
        // The lease is checked first, so that it belongs to these layouts or to earlier ones.
        let doubt = self.doubt();
        let view = self.update_view(false);
        SubsetLogs { logs: view.logs_of(tenant), layout: view.layouts.newest(), doubt }
    }

    /// Returns the logs that a new tail of these tenants must follow, and notifies of changes.
    /// Needs a runtime.
    #[must_use]
    pub fn follow(&self, tenants: &[TenantId]) -> watch::Receiver<Logs> {
        if self.update_view(false).layouts.has_subsets() {
            follow::follow(tenants.to_vec(), self.views.subscribe())
        } else {
            self.logs.clone()
        }
    }

    /// Returns the logs that may have accepted lines of a tenant since a time.
    #[must_use]
    pub fn logs_since(&self, tenant: &TenantId, time: Timestamp) -> Logs {
        let view = self.update_view(false);
        let since = view.layouts.oldest_since(time);
        let residence = view.layouts.ranking(tenant).residence(since, view.layouts.newest());

        // Tails get a log without a known floor anyway, unless it turns out to lack the tenant.
        let had_tenant = |log: &Arc<dyn LogReader>| log.owner().is_none_or(|it| residence.last_layout(&it).is_some());
        let logs =
            view.select(tenant, since).filter(|(log, floor)| matches!(floor, Floor::Known(_)) || had_tenant(log));
        logs.map(|(log, _)| Arc::clone(log)).collect()
    }

    /// Returns true if an ingester may have accepted lines of a tenant since a time.
    #[must_use]
    pub fn had_tenant(&self, name: &str, tenant: &TenantId, since: Timestamp) -> bool {
        let layouts = Arc::clone(&self.update_view(false).layouts);
        layouts.ranking(tenant).residence(layouts.oldest_since(since), layouts.newest()).last_layout(name).is_some()
    }

    /// Returns the reason why tails may lack logs, and notifies when one appears or goes.
    #[must_use]
    pub fn doubts(&self) -> watch::Receiver<Option<String>> {
        self.doubts.subscribe()
    }

    /// Returns the number of tenants that should have more ingesters than usual.
    #[must_use]
    pub fn large_tenants(&self) -> usize {
        self.reads.borrow().layouts.as_ref().map_or(0, |layouts| layouts.wanted.len())
    }

    fn doubt(&self) -> Option<String> {
        let reads = self.reads.borrow();
        if reads.has_lease() {
            return None;
        }

        let layouts = reads.layouts.as_ref()?;
        let members = self.members.borrow();
        let is_alive = |name: &str| members.get(name).is_some_and(|member| member.alive);
        let is_unchanged = layouts.current_ingesters().all(is_alive) && highest_floor(&members) <= layouts.newest();
        if is_unchanged && reads.has_just_failed() {
            return None;
        }

        let reason = reads.failure.as_ref().map_or("the store has not responded yet", |(_, reason)| reason);
        Some(format!("the tenant may have moved to other ingesters: {reason}"))
    }

    fn highest_floor(&self) -> u64 {
        highest_floor(&self.members.borrow())
    }

    /// Returns the current view. Without `has_time_passed`, only new inputs can change it.
    fn update_view(&self, has_time_passed: bool) -> Arc<View> {
        let mut inputs = self.inputs.lock();
        let members = Arc::clone(&self.members.borrow());
        let logs = Arc::clone(&self.logs.borrow());
        let reads = self.reads.borrow();
        let layouts = reads.layouts.as_ref().unwrap_or(&inputs.no_layouts);

        let mut view = Arc::clone(&self.views.borrow());
        let is_current = Arc::ptr_eq(&inputs.members, &members)
            && Arc::ptr_eq(&view.logs, &logs)
            && Arc::ptr_eq(&view.layouts, layouts);
        let is_due = !is_current || (has_time_passed && view.known_floors().count() < logs.len());
        if is_due && let Some(updated) = View::updated(&view, layouts, &logs, &members) {
            view = Arc::new(updated);
            self.views.send_replace(Arc::clone(&view));
        }

        *view.confirmed_at.lock() = reads.confirmed_at;
        inputs.members = members;
        view
    }
}

impl Reads {
    /// Returns deleted layouts on which other members may still hold a lease.
    fn still_leased(&self) -> Option<Arc<Layouts>> {
        let (layouts, noticed_at) = self.deleted.as_ref()?;
        (noticed_at.elapsed() < ACTIVATION_DELAY).then(|| Arc::clone(layouts))
    }

    /// Returns true if readers that go by these layouts miss no log.
    fn has_lease(&self) -> bool {
        let asks_all_logs = self.layouts.as_ref().is_none_or(|layouts| !layouts.has_subsets());
        asks_all_logs || self.confirmed_at.is_some_and(|at| at.elapsed() < LEASE)
    }

    /// Returns true if a read has failed lately, which also shows that the process was not paused.
    fn has_just_failed(&self) -> bool {
        self.failure.as_ref().is_some_and(|(at, _)| at.elapsed() < LEASE)
    }
}

fn highest_floor(members: &Members) -> u64 {
    members.members.iter().filter_map(|member| member.floor).max().unwrap_or(0)
}
