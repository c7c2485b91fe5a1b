//! Routes to the holders of a log, and the observed health of each.

use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use futures_util::future::join_all;
use futures_util::stream::{FuturesUnordered, StreamExt as _};
use parking_lot::Mutex;
use tailwater_model::{LogId, Seq};
use tailwater_wire::log::{LogReader, StateRequest};
use tailwater_wire::peer::PeerService;
use tokio::sync::watch;
use tokio::time::{Instant, timeout};

use super::metrics::DirectoryMetrics;
use super::probe::Probes;
use super::transport::LogTransport;
use super::vanished::VanishedIngesters;
use crate::member::{Member, Members};
use crate::replicate::possible_replicas;

/// Timeout for the head of a replica.
const HEAD_TIMEOUT: Duration = Duration::from_millis(300);

/// Timeout for the head of a replica on a usable member, for responses that must be complete.
const COMPLETE_HEAD_TIMEOUT: Duration = Duration::from_secs(2);

/// Time for which a member is tried last after a call to it failed.
const FAILED_PEER_BACKOFF: Duration = Duration::from_secs(1);

/// Maximum number of vanished ingesters that a warning names.
const MAX_VANISHED_ROUTES: usize = 3;

/// Access to a log through one of its holders.
pub(super) enum Endpoint {
    /// This node.
    Local(Arc<dyn PeerService>),
    /// Another node.
    Remote(Arc<dyn LogReader>),
    /// A member that cannot be called, with the reason.
    Absent(String),
    /// The blocks of a flushed log.
    Blocks(Arc<dyn LogReader>),
}

/// The means to reach any member, this node included.
pub(super) struct MemberAccess {
    pub(super) me: String,
    pub(super) members: watch::Receiver<Arc<Members>>,
    pub(super) local: Arc<dyn PeerService>,
    pub(super) transport: Arc<dyn LogTransport>,
    pub(super) vanished: Mutex<VanishedIngesters>,
}

impl MemberAccess {
    /// Returns the present members, after bringing `vanished` up to them.
    pub(super) fn note_members(&self) -> Arc<Members> {
        let mut vanished = self.vanished.lock();
        let members = Arc::clone(&self.members.borrow());
        vanished.update(Instant::now(), &members);
        members
    }

    pub(super) fn endpoint(&self, log: LogId, member: &Member, owner: bool) -> Endpoint {
        if member.name == self.me {
            Endpoint::Local(Arc::clone(&self.local))
        } else {
            Endpoint::Remote(self.transport.reader(log, member, owner))
        }
    }

    /// Returns whether a member has a log, or `None` if it does not answer.
    async fn has_log(&self, member: &Member, log: LogId) -> Option<bool> {
        let logs = if member.name == self.me {
            self.local.logs()
        } else {
            timeout(COMPLETE_HEAD_TIMEOUT, self.transport.logs(member)).await.ok()?.ok()?
        };
        Some(logs.contains(&log))
    }
}

/// Health of a member as observed by calls. Updates of gossip do not reset it.
#[derive(Default)]
pub(super) struct PeerHealth {
    suspect_until: Mutex<Option<Instant>>,
}

/// Route to a holder of a log.
pub(super) struct Route {
    /// Name of the member.
    pub(super) name: String,
    /// True if the member owns the log.
    pub(super) owner: bool,
    /// True if gossip reports the member as alive and ready.
    pub(super) usable: bool,
    /// True if no running process has this copy of the log.
    pub(super) away: bool,
    /// True if the member may have acknowledged lines that no other has.
    pub(super) needed: bool,
    pub(super) endpoint: Arc<Endpoint>,
    pub(super) health: Arc<PeerHealth>,
}

impl Route {
    fn to_possible_replica(name: &str, endpoint: Endpoint) -> Arc<Self> {
        let name = name.to_owned();
        let endpoint = Arc::new(endpoint);
        Arc::new(Self { name, owner: false, usable: true, away: false, needed: true, endpoint, health: Arc::default() })
    }

    fn silent(name: &str) -> Arc<Self> {
        Self::to_possible_replica(name, Endpoint::Absent(format!("{name} does not respond")))
    }

    /// Returns a reader of the log, or `None` if this node no longer has it.
    pub(super) fn reader(&self, log: LogId) -> Option<Arc<dyn LogReader>> {
        match &*self.endpoint {
            Endpoint::Local(service) => service.log(log),
            Endpoint::Remote(reader) | Endpoint::Blocks(reader) => Some(Arc::clone(reader)),
            Endpoint::Absent(_) => None,
        }
    }

    /// Returns the reason why the route has no reader.
    pub(super) fn absence(&self) -> String {
        match &*self.endpoint {
            Endpoint::Absent(reason) => reason.clone(),
            _ => format!("{} has it no more", self.name),
        }
    }

    pub(super) fn is_blocks(&self) -> bool {
        matches!(*self.endpoint, Endpoint::Blocks(_))
    }

    /// Returns true if the member is usable and no call to it has failed lately.
    pub(super) fn is_healthy(&self) -> bool {
        self.usable && self.health.suspect_until.lock().is_none_or(|until| until <= Instant::now())
    }

    pub(super) fn mark_failed(&self) {
        *self.health.suspect_until.lock() = Some(Instant::now() + FAILED_PEER_BACKOFF);
    }

    pub(super) fn mark_healthy(&self) {
        *self.health.suspect_until.lock() = None;
    }
}

/// All routes to a log.
#[derive(Clone, Default)]
pub(super) struct Routes {
    /// The owner first, then the usable holders.
    pub(super) list: Vec<Arc<Route>>,
    /// Why the owner is not in the list, for the error of a call that no replica answers.
    pub(super) owner_absence: Option<String>,
    /// True if the log has ended for good.
    pub(super) ended: bool,
}

impl Routes {
    pub(super) fn owner(&self) -> Option<&Arc<Route>> {
        self.list.first().filter(|route| route.owner)
    }

    /// Returns true if the log is closed and all its lines are in blocks.
    pub(super) fn is_flushed(&self) -> bool {
        self.list.iter().any(|route| route.is_blocks())
    }

    /// Returns true if the log has its owner, and all holders are usable.
    pub(super) fn is_settled(&self) -> bool {
        self.owner().is_some() && !self.is_flushed() && self.list.iter().all(|route| route.usable)
    }

    /// Returns true if the log may have lines outside blocks, and its owner does not answer.
    pub(super) fn is_orphaned(&self) -> bool {
        !self.is_flushed() && !self.owner().is_some_and(|owner| owner.usable)
    }
}

/// Last positions of several holders of a log.
#[derive(Default)]
pub(super) struct Heads {
    /// The owner first, then the replicas by their last position before any loss, highest first.
    pub(super) list: Vec<(Seq, Arc<Route>)>,
    /// Holders that did not respond in time. Any of them may have more than all others.
    pub(super) silent: Vec<String>,
    /// Highest flush checkpoint that a holder has reported, without doubts about the store.
    pub(super) flushed_through: Seq,
}

impl Heads {
    /// Returns the flush checkpoint if only replicas have answered, all of them, and none has more.
    fn flushed_head(&self) -> Option<Seq> {
        let is_flushed = self.list.iter().all(|(head, route)| !route.owner && *head <= self.flushed_through);
        (is_flushed && self.silent.is_empty() && !self.list.is_empty()).then_some(self.flushed_through)
    }
}

/// Routes of a log as shared by all its calls and follows.
pub(super) struct LogRoutes {
    pub(super) log: LogId,
    /// Turns responses that may be incomplete into errors (`querier.allow_partial: false`).
    pub(super) require_complete: bool,
    pub(super) routes: watch::Sender<Arc<Routes>>,
    /// Name of the last known owner. It outlasts the routes.
    pub(super) owner: Mutex<Option<Arc<str>>>,
    /// True once the log's reader has been called, so that a tail may have a position in it.
    pub(super) was_read: AtomicBool,
    pub(super) probes: Probes,
    pub(super) access: Arc<MemberAccess>,
    pub(super) metrics: DirectoryMetrics,
}

impl LogRoutes {
    pub(super) fn routes(&self) -> Arc<Routes> {
        Arc::clone(&self.routes.borrow())
    }

    /// Returns the owner as gossip lists it, unless it has started again with another log.
    pub(super) fn owning_member(&self) -> Option<Member> {
        let name = self.owner.lock().clone()?;
        let members = self.access.members.borrow();
        members.get(&name).filter(|member| member.own_log() == Some(self.log)).cloned()
    }

    /// Marks the log as ended for good.
    pub(super) fn end(&self) {
        self.routes.send_replace(Arc::new(Routes { ended: true, ..Routes::default() }));
    }

    /// Asks for replicas that gossip has not announced yet, wherever the owner may have begun one.
    /// An owner uses a new replica at once. Members that do not answer are returned as absent, and
    /// so are those that have just [vanished](Self::vanished).
    pub(super) async fn unannounced(&self, known: &[Arc<Route>]) -> Vec<Arc<Route>> {
        let members = Arc::clone(&self.access.members.borrow());
        let owner = self.owner.lock().clone().and_then(|name| members.get(&name));
        let mut possible = possible_replicas(self.log, owner, &members);
        possible.retain(|member| known.iter().all(|route| route.name != member.name));
        let vanished = self.vanished(known);

        let routes = possible.into_iter().map(|member| async move {
            match self.access.has_log(member, self.log).await {
                Some(false) => None,
                Some(true) => {
                    Some(Route::to_possible_replica(&member.name, self.access.endpoint(self.log, member, false)))
                }
                None => Some(Route::silent(&member.name)),
            }
        });
        join_all(routes).await.into_iter().flatten().chain(vanished).collect()
    }

    /// Returns absent routes for some of the ingesters that have [just vanished](super::vanished).
    pub(super) fn vanished(&self, known: &[Arc<Route>]) -> Vec<Arc<Route>> {
        self.access.note_members();
        let owner = self.owner.lock().clone();
        let vanished = self.access.vanished.lock();
        let others = vanished.names().filter(|name| owner.as_deref() != Some(name));
        let unknown = others.filter(|name| known.iter().all(|route| route.name != *name));
        unknown.take(MAX_VANISHED_ROUTES).map(Route::silent).collect()
    }

    /// Returns the last batch of an orphaned log, if all its replicas answer and have flushed all
    /// their lines.
    pub(super) async fn flushed_head(&self) -> Option<Seq> {
        let routes = self.routes();
        // The search for further replicas takes many calls, so it waits for the known ones.
        self.heads(routes.list.iter(), true).await.flushed_head()?;

        let unannounced = self.unannounced(&routes.list).await;
        self.heads(routes.list.iter().chain(&unannounced), true).await.flushed_head()
    }

    /// Requests the last positions to find one holder with all batches up to `required`. It waits
    /// for slow replicas only if no quick holder has them.
    pub(super) async fn heads_reaching(&self, routes: &[Arc<Route>], required: Seq) -> Heads {
        let quick = self.heads(routes.iter(), false).await;
        let has_holder = quick.list.iter().any(|(head, route)| route.owner || *head >= required);
        let mut replicas = routes.iter().filter(|route| route.usable && !route.owner);
        if has_holder || replicas.all(|replica| quick.list.iter().any(|(_, route)| Arc::ptr_eq(route, replica))) {
            return quick;
        }
        self.heads(routes.iter(), true).await
    }

    /// Requests the last positions of the log from these holders. With `wait_longer`, replicas on
    /// usable members have more time, so that the following response is complete.
    pub(super) async fn heads(&self, routes: impl Iterator<Item = &Arc<Route>>, wait_longer: bool) -> Heads {
        let requests: FuturesUnordered<_> = routes
            .map(|route| {
                let reader = route.reader(self.log);
                let needs_time = wait_longer && route.usable && !route.owner;
                let head_timeout = if needs_time { COMPLETE_HEAD_TIMEOUT } else { HEAD_TIMEOUT };
                let route = Arc::clone(route);
                async move {
                    let state = match reader {
                        Some(reader) => timeout(head_timeout, reader.state(StateRequest::default())).await.ok(),
                        None => None,
                    };
                    (state.and_then(Result::ok), route)
                }
            })
            .collect();
        let (mut heads, mut silent, mut flushed_through) = (Vec::new(), Vec::new(), Seq::BEGINNING);
        for (state, route) in requests.collect::<Vec<_>>().await {
            match state {
                Some(state) => {
                    if !state.is_unconfirmed {
                        flushed_through = flushed_through.max(state.stored_through);
                    }
                    heads.push(((state.complete_through, state.head), route));
                }
                None if route.needed => silent.push(route.name.clone()),
                None => {}
            }
        }
        heads.sort_by(|(a, route_a), (b, route_b)| {
            route_b.owner.cmp(&route_a.owner).then(b.cmp(a)).then_with(|| route_a.name.cmp(&route_b.name))
        });
        silent.sort();
        Heads { list: heads.into_iter().map(|((_, head), route)| (head, route)).collect(), silent, flushed_through }
    }
}
