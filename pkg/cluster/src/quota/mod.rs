//! Limits of tenants that hold for the whole cluster (docs/adr/0048-limits-of-the-cluster.md).
//!
//! Each tenant has a home among the members. Reports travel there in a few hops, and its decision
//! comes back in the answers. Only this file has I/O and a clock.
//!
//! Invariants:
//! * A push never waits. A tail waits for its home, at most [`CLAIM_TIMEOUT`].
//! * Silence never refuses anything. Without news, each member applies the whole limit alone.

mod account;
mod meter;
mod overlay;
mod rate;
mod state;
mod streams;
#[cfg(test)]
mod tests;
mod usage;

use std::collections::{HashMap, HashSet};
use std::fmt;
use std::net::SocketAddr;
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use parking_lot::{Mutex, RwLock};
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;
use tailwater_model::TenantId;
use tailwater_wire::peer::Draw;
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until, timeout, timeout_at};

use self::meter::Meter;
use self::overlay::{Overlay, place_of};
use self::state::QuotaState;
use self::streams::fingerprint;
pub use self::usage::{MemberUsage, TenantUsage, UsageSource};
use crate::member::{Member, MemberState, Members};
use crate::rpc::Peers;
use crate::rpc::proto::{QuotaReports, QuotaVerdicts};

/// Time for which a reading or a decision counts.
const LIFETIME: Duration = Duration::from_secs(3);

/// Time for which a new tail waits for its tenant's home.
const CLAIM_TIMEOUT: Duration = Duration::from_secs(2);

/// Number of queues in which new tails wait for their turn to ask.
const CLAIM_QUEUES: usize = 64;

/// Returns the time between two rounds. Larger clusters have more next hops.
fn round_interval(members: usize) -> Duration {
    Duration::from_millis(if members <= 16 { 200 } else { 500 })
}

fn micros(time: Duration) -> u64 {
    u64::try_from(time.as_micros()).unwrap_or(u64::MAX)
}

/// The limits of a tenant that members share. 0 means that one is not shared.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct QuotaLimits {
    /// Bytes per second.
    pub rate: u64,
    /// Bytes beyond the rate.
    pub burst: u64,
    /// Active streams.
    pub max_streams: u64,
}

/// The process whose use of limits is shared.
pub trait QuotaHost: UsageSource {
    /// Returns the limits of a tenant, or `None` if this member counts alone.
    fn limits(&self, tenant: &TenantId) -> Option<QuotaLimits>;

    /// Ends idle streams now and then. They would fill the limit while this member gets no pushes.
    fn end_idle_streams(&self);

    /// Gives up the active streams of a tenant for whose hashes `keep` returns false.
    fn retain_streams(&self, tenant: &TenantId, keep: &dyn Fn(u64) -> bool);
}

/// The members that take part.
struct Routes {
    overlay: Overlay,
    addresses: HashMap<u64, SocketAddr>,
}

impl Routes {
    fn new(me: &str, members: &Members) -> Self {
        let takes_part =
            |member: &&Member| member.alive && member.knows_version_2() && member.state != MemberState::Leaving;
        let taking_part = members.members.iter().filter(takes_part);
        let addresses: HashMap<_, _> = taking_part.map(|member| (place_of(&member.name), member.grpc)).collect();
        Self { overlay: Overlay::new(place_of(me), addresses.keys().copied()), addresses }
    }
}

/// This member's part in the limits of the cluster. Until [`Quotas::start`] it counts alone.
pub struct Quotas {
    state: QuotaState,
    origin: Instant,
    routes: RwLock<Arc<Routes>>,
    peers: OnceLock<Weak<Peers>>,
    host: Weak<dyn QuotaHost>,
    /// A member asks about one tail of a tenant at a time, or its own requests would refuse each
    /// other.
    claims: Vec<tokio::sync::Mutex<()>>,
    undecided: Gauge,
    failures: Counter,
}

/// An open tail, which counts until this is dropped.
#[derive(Debug)]
pub struct CountedTail(Arc<Mutex<Meter>>);

impl Drop for CountedTail {
    fn drop(&mut self) {
        let mut meter = self.0.lock();
        meter.tails = meter.tails.saturating_sub(1);
    }
}

impl Quotas {
    /// Creates the part of a process that has not joined yet.
    #[must_use]
    pub fn new(host: Weak<dyn QuotaHost>) -> Arc<Self> {
        Arc::new(Self {
            state: QuotaState::new(fastrand::u64(..)),
            origin: Instant::now(),
            routes: RwLock::new(Arc::new(Routes::new("", &Members::default()))),
            peers: OnceLock::new(),
            host,
            claims: (0..CLAIM_QUEUES).map(|_| tokio::sync::Mutex::new(())).collect(),
            undecided: Gauge::default(),
            failures: Counter::default(),
        })
    }

    /// Registers the metrics.
    pub fn register(&self, registry: &mut Registry) {
        registry.register(
            "tailwater_limits_undecided_tenants",
            "Tenants whose limits this member enforces locally, because it has no recent cluster-wide usage",
            self.undecided.clone(),
        );
        registry.register(
            "tailwater_limits_failed_reports",
            "Limit usage reports that got no response, or did not fit into their message",
            self.failures.clone(),
        );
    }

    /// Exchanges reports in the background, until the host is dropped or gossip ends.
    pub fn start(self: &Arc<Self>, me: String, members: watch::Receiver<Arc<Members>>, peers: &Arc<Peers>) {
        self.peers.get_or_init(|| Arc::downgrade(peers));
        tokio::spawn(Arc::clone(self).run(me, members));
    }

    /// Returns true if the cluster's rate has room for a push.
    #[must_use]
    pub fn admits_bytes(&self, tenant: &TenantId, bytes: u64, draw: Option<Draw>) -> bool {
        let now = self.origin.elapsed();
        self.state.meter(now, tenant).lock().admits_bytes(now, bytes, draw)
    }

    /// Charges accepted bytes to the cluster's rate.
    pub fn add_accepted(&self, tenant: &TenantId, bytes: u64) {
        self.meter(tenant).lock().add_accepted(bytes);
    }

    /// Returns true if a stream is active on another member, or the cluster has room for it.
    #[must_use]
    pub fn admits_stream(&self, tenant: &TenantId, hash: u64, limit: usize) -> bool {
        let now = self.origin.elapsed();
        self.state.meter(now, tenant).lock().admits_stream(now, fingerprint(hash), limit)
    }

    /// Counts a stream as active on this member.
    pub fn add_stream(&self, tenant: &TenantId, hash: u64) {
        self.meter(tenant).lock().add_stream(fingerprint(hash));
    }

    /// Ends what [`Quotas::add_stream`] began.
    pub fn remove_stream(&self, tenant: &TenantId, hash: u64) {
        self.meter(tenant).lock().remove_stream(fingerprint(hash));
    }

    /// Counts a new tail, if the cluster has room for it or its home does not answer. With a limit
    /// of 0, the home is not asked.
    ///
    /// # Errors
    /// The number of tails that the tenant would have.
    pub async fn admit_tail(&self, tenant: &TenantId, limit: u32) -> Result<CountedTail, u32> {
        let count = || {
            let meter = self.meter(tenant);
            meter.lock().tails += 1;
            CountedTail(meter)
        };
        if limit == 0 {
            return Ok(count());
        }

        let place = place_of(tenant.as_str());
        let deadline = Instant::now() + CLAIM_TIMEOUT;
        let _turn = timeout_at(deadline, self.claims[place as usize % CLAIM_QUEUES].lock()).await;
        let tail = count();

        let routes = Arc::clone(&self.routes.read());
        let claim = self.state.tail_claim(self.origin.elapsed(), routes.overlay.me, tenant, limit);
        let answer = timeout_at(deadline, self.call(&routes, routes.overlay.home(place), claim)).await;

        match answer.ok().flatten().and_then(|answer| answer.verdicts.first().map(|verdict| verdict.tails)) {
            Some(tails) if tails > limit => Err(tails),
            Some(_) => Ok(tail),
            None => {
                self.failures.inc();
                Ok(tail)
            }
        }
    }

    /// Returns the tenants of this member of which the cluster accepts more than `least` bytes per
    /// second, with that rate.
    #[must_use]
    pub fn rates_above(&self, least: u64) -> Vec<(TenantId, u64)> {
        self.state.rates_above(self.origin.elapsed(), self.routes.read().overlay.me, least)
    }

    /// Returns true if this member is the home of a tenant.
    #[must_use]
    pub fn is_home(&self, tenant: &TenantId) -> bool {
        self.routes.read().overlay.next_hop(place_of(tenant.as_str())).is_none()
    }

    /// Asks another member for its counts.
    ///
    /// # Errors
    /// The reason why it has not answered.
    pub async fn usage_of(&self, member: &Member) -> Result<MemberUsage, String> {
        let peers = self.peers.get().and_then(Weak::upgrade).ok_or("this member is not in the cluster")?;
        peers.peer(member.grpc).usage().await.map(MemberUsage::from)
    }

    /// Answers the call for this member's counts.
    pub(crate) async fn own_usage(&self) -> Option<MemberUsage> {
        let host = self.host.upgrade()?;
        Some(host.usage().await)
    }

    /// Answers the reports of another member.
    pub(crate) fn answer(&self, message: QuotaReports) -> QuotaVerdicts {
        self.state.answer(self.origin.elapsed(), message)
    }

    fn meter(&self, tenant: &TenantId) -> Arc<Mutex<Meter>> {
        self.state.meter(self.origin.elapsed(), tenant)
    }

    async fn call(&self, routes: &Routes, to: u64, message: QuotaReports) -> Option<QuotaVerdicts> {
        if to == routes.overlay.me {
            return Some(self.answer(message));
        }

        let peer = self.peers.get()?.upgrade()?.peer(*routes.addresses.get(&to)?);
        peer.report_quotas(message).await.ok()
    }

    async fn run(self: Arc<Self>, me: String, mut members: watch::Receiver<Arc<Members>>) {
        members.mark_changed();
        let mut next_round = Instant::now();

        // A silent member has at most one call waiting.
        let mut busy = HashSet::new();
        let mut calls = FuturesUnordered::new();
        loop {
            tokio::select! {
                changed = members.changed() => {
                    if changed.is_err() {
                        return;
                    }
                    let current = Arc::clone(&members.borrow_and_update());
                    *self.routes.write() = Arc::new(Routes::new(&me, &current));
                }
                Some(hop) = calls.next() => {
                    busy.remove(&hop);
                }
                () = sleep_until(next_round) => {
                    let routes = Arc::clone(&self.routes.read());
                    let Some(messages) = self.round(&routes) else { return };
                    for (hop, message) in messages {
                        if busy.insert(hop) {
                            calls.push(self.report(Arc::clone(&routes), hop, message));
                        }
                    }
                    next_round = Instant::now() + round_interval(routes.overlay.size());
                }
            }
        }
    }

    /// Returns the messages of a round, or `None` if the host is gone.
    fn round(&self, routes: &Routes) -> Option<Vec<(u64, QuotaReports)>> {
        let host = self.host.upgrade()?;
        host.end_idle_streams();
        let round = self.state.round(self.origin.elapsed(), &routes.overlay, |tenant| host.limits(tenant));

        self.undecided.set(i64::try_from(round.undecided).unwrap_or(i64::MAX));
        self.failures.inc_by(round.postponed);
        for (tenant, admitted) in &round.surplus {
            host.retain_streams(tenant, &|hash| admitted.contains(fingerprint(hash)));
        }
        Some(round.messages.into_iter().collect())
    }

    /// Sends reports and takes their answer. Returns the receiver.
    async fn report(&self, routes: Arc<Routes>, hop: u64, message: QuotaReports) -> u64 {
        if let Ok(Some(answer)) = timeout(LIFETIME, self.call(&routes, hop, message)).await {
            self.state.apply(self.origin.elapsed(), answer);
        } else {
            self.failures.inc();
        }
        hop
    }
}

impl fmt::Debug for Quotas {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Quotas").finish_non_exhaustive()
    }
}
