//! Reader of one log that routes each call to the best holder.
//!
//! Invariants:
//! * The owner answers if it can be reached. Otherwise the replica with the highest position before
//!   any loss answers.
//! * A replica answers only up to its end. A call for a higher position goes to another holder.
//! * Any of several replicas may be the one with all acknowledged lines. The owner changes its
//!   replicas, and a replaced one keeps what it had.
//! * So calls wait for all replicas on usable members, announced or not. An unannounced one can
//!   only be on the owner's shortlist. A replica's response is complete if all other replicas have
//!   reported their heads, and no other ingester has [just vanished](super::vanished). Otherwise it
//!   has a warning that lines may be missing.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use futures_util::TryFutureExt as _;
use futures_util::stream::unfold;
use tailwater_logql::patterns::Pattern;
use tailwater_model::{Labels, LogId, Seq};
use tailwater_wire::log::{
    FollowRequest, FollowStream, LabelValues, LabelsRequest, LogError, LogFuture, LogReader, LogState, Partial,
    PatternsRequest, ReadChunk, ReadRequest, SampledSeries, SamplesRequest, SelectRequest, SelectedLines,
    SeriesRequest, StateRequest, Stats, StreamVolume, VolumeRequest,
};

use super::follow::RoutedFollow;
use super::partial::PartialAnswer;
use super::routes::{Heads, LogRoutes, Route};

/// Reader of a log on whichever node answers for it.
pub(super) struct RoutedLog(pub(super) Arc<LogRoutes>);

impl RoutedLog {
    fn begin_read(&self) -> Arc<LogRoutes> {
        self.0.was_read.store(true, Ordering::Relaxed);
        Arc::clone(&self.0)
    }

    /// Calls holders one after the other. A replica must have everything up to `required`.
    fn call<R, T>(&self, request: R, required: Seq, method: fn(&dyn LogReader, R) -> LogFuture<T>) -> LogFuture<T>
    where
        R: Clone + Send + Sync + 'static,
        T: PartialAnswer + Send + 'static,
    {
        let log_routes = self.begin_read();
        Box::pin(async move { call_best(&log_routes, request, required, method).await })
    }
}

/// Returns the state of a log, with a warning if a holder that did not answer may have more.
pub(super) async fn verified_state(log_routes: &LogRoutes) -> Result<Partial<LogState>, LogError> {
    let state = |reader: &dyn LogReader, request: StateRequest| -> LogFuture<Partial<LogState>> {
        Box::pin(reader.state(request).map_ok(Partial::complete))
    };
    call_best(log_routes, StateRequest::default(), Seq::BEGINNING, state).await
}

async fn call_best<R, T>(
    log_routes: &LogRoutes,
    request: R,
    required: Seq,
    method: fn(&dyn LogReader, R) -> LogFuture<T>,
) -> Result<T, LogError>
where
    R: Clone + Send + Sync + 'static,
    T: PartialAnswer + Send + 'static,
{
    let routes = log_routes.routes();
    let mut reasons = Vec::new();
    let owner = routes.owner();
    let has_replicas = routes.list.iter().any(|route| !route.owner && route.usable);
    let healthy_owner = owner.filter(|owner| owner.is_healthy());
    if let Some(owner) = healthy_owner {
        match call_route(log_routes, owner, request.clone(), method, has_replicas).await {
            Ok(response) => return response,
            Err(reason) => reasons.push(reason),
        }
    }
    // A silent owner takes seconds, in which gossip may have reported its newest replica.
    let current = log_routes.routes();
    let is_departed = |old: &&Arc<Route>| {
        !current.is_flushed() && !old.is_blocks() && current.list.iter().all(|route| route.name != old.name)
    };
    let mut holders: Vec<_> = current.list.iter().chain(routes.list.iter().filter(is_departed)).cloned().collect();
    // A response as of a position that the replica has is complete.
    let may_be_partial = T::HAS_WARNINGS && required == Seq::BEGINNING;
    let has_running_replica = holders.iter().any(|route| !route.owner && !route.away && !route.is_blocks());
    if has_running_replica && may_be_partial {
        holders.extend(log_routes.unannounced(&holders).await);
    } else if has_running_replica && required == Seq::BEGINNING {
        // Rules must not take the replica's clock for the log's.
        holders.extend(log_routes.vanished(&holders));
    }
    // The owner is tried again with the replicas. After a restart it responds before gossip reports
    // it, and it may have more than any replica.
    let Heads { list, mut silent, flushed_through } = if required == Seq::BEGINNING {
        log_routes.heads(holders.iter(), true).await
    } else {
        log_routes.heads_reaching(&holders, required).await
    };
    for (head, route) in list {
        if route.owner {
            match call_route(log_routes, &route, request.clone(), method, false).await {
                Ok(response) => return response,
                Err(reason) => reasons.push(reason),
            }
            continue;
        }
        if head < required {
            reasons.push(format!("the replica on {} ends at {head}, before {required}", route.name));
            continue;
        }
        if may_be_partial && log_routes.require_complete && !silent.is_empty() {
            reasons.push(format!(
                "the replica on {} may be behind {}, which did not respond",
                route.name,
                silent.join(", ")
            ));
            break;
        }
        match call_route(log_routes, &route, request.clone(), method, false).await {
            Ok(response) => {
                log_routes.metrics.failovers.inc_by((!route.is_blocks()).into());
                let is_partial = may_be_partial && !silent.is_empty();
                return response.map(|mut response| {
                    response.add_stored(flushed_through);
                    if !silent.is_empty() && !route.is_blocks() {
                        response.mark_uncertain();
                    }
                    if is_partial { with_warning(log_routes, response, &route, &silent) } else { response }
                });
            }
            Err(reason) => {
                reasons.push(reason);
                // The failed replica has reported a head that may be higher than that of the next.
                silent.push(route.name.clone());
            }
        }
    }
    // The owner is the last resort: gossip may be wrong, and an earlier failure may have passed.
    if let (Some(owner), None) = (owner, healthy_owner) {
        match call_route(log_routes, owner, request, method, false).await {
            Ok(response) => return response,
            Err(reason) => reasons.push(reason),
        }
    }
    log_routes.metrics.unavailable.inc();
    if reasons.is_empty() {
        reasons.extend(silent.iter().map(|name| format!("ingester {name} has a replica, but did not respond")));
    }
    reasons.extend(current.owner_absence.clone());
    if reasons.is_empty() {
        reasons.push("no node that has it is known".to_owned());
    }
    Err(LogError::Unavailable { log: log_routes.log, reason: reasons.join("; ") })
}

/// Adds a warning to a replica's response that other replicas, which are silent, may have more.
fn with_warning<T: PartialAnswer>(log_routes: &LogRoutes, mut response: T, route: &Route, silent: &[String]) -> T {
    log_routes.metrics.uncertain.inc();
    let (log, name, silent) = (log_routes.log, &route.name, silent.join(", "));
    response.add_warning(format!(
        "the answer may be partial: for WAL {log}, only the replica on {name} was reachable; it may lack the newest \
         lines, because {silent} did not respond"
    ));
    response
}

/// Calls one holder. The outer error is the reason why another holder must be tried. With
/// `has_alternative`, the call is given up once gossip reports the member as dead.
async fn call_route<R, T>(
    log_routes: &LogRoutes,
    route: &Route,
    request: R,
    method: fn(&dyn LogReader, R) -> LogFuture<T>,
    has_alternative: bool,
) -> Result<Result<T, LogError>, String> {
    let Some(reader) = route.reader(log_routes.log) else { return Err(route.absence()) };
    let mut changes = log_routes.routes.subscribe();
    let dead = async {
        if !has_alternative {
            return std::future::pending().await;
        }
        let is_usable = |other: &Arc<Route>| other.name == route.name && other.usable;
        // The sender is in `log_routes`, which outlives the call.
        let _ = changes.wait_for(|routes| !routes.list.iter().any(is_usable)).await;
    };
    let response = tokio::select! {
        biased;
        response = method(&*reader, request) => response,
        () = dead => Err(LogError::Unavailable { log: log_routes.log, reason: format!("{} is silent", route.name) }),
    };
    match response {
        Err(LogError::Unavailable { reason, .. }) => {
            route.mark_failed();
            Err(reason)
        }
        response => {
            route.mark_healthy();
            Ok(response)
        }
    }
}

/// Returns the position that a replica must have to answer as of `as_of`. `Seq::MAX` means the
/// newest available position and requires none.
fn required_position(as_of: Seq) -> Seq {
    if as_of == Seq::MAX { Seq::BEGINNING } else { as_of }
}

impl LogReader for RoutedLog {
    fn log_id(&self) -> LogId {
        self.0.log
    }

    fn owner(&self) -> Option<Arc<str>> {
        self.0.owner.lock().clone()
    }

    fn has_living_holder(&self) -> bool {
        self.0.routes().list.iter().any(|route| route.usable)
    }

    fn state(&self, request: StateRequest) -> LogFuture<LogState> {
        self.call(request, Seq::BEGINNING, |reader, request| reader.state(request))
    }

    fn follow(&self, request: FollowRequest) -> FollowStream {
        let follow = RoutedFollow::new(self.begin_read(), request);
        Box::pin(unfold(follow, |mut follow| async move { Some((follow.next().await?, follow)) }))
    }

    fn read(&self, request: ReadRequest) -> LogFuture<ReadChunk> {
        let required = required_position(request.range.through).max(request.range.after);
        self.call(request, required, |reader, request| reader.read(request))
    }

    fn select(&self, request: SelectRequest) -> LogFuture<SelectedLines> {
        let required = required_position(request.as_of);
        self.call(request, required, |reader, request| reader.select(request))
    }

    fn samples(&self, request: SamplesRequest) -> LogFuture<SampledSeries> {
        let required = required_position(request.range.through).max(request.range.after);
        self.call(request, required, |reader, request| reader.samples(request))
    }

    fn labels(&self, request: LabelsRequest) -> LogFuture<Partial<Vec<String>>> {
        self.call(request, Seq::BEGINNING, |reader, request| reader.labels(request))
    }

    fn series(&self, request: SeriesRequest) -> LogFuture<Partial<Vec<Labels>>> {
        self.call(request, Seq::BEGINNING, |reader, request| reader.series(request))
    }

    fn label_values(&self, request: SeriesRequest) -> LogFuture<Partial<LabelValues>> {
        self.call(request, Seq::BEGINNING, |reader, request| reader.label_values(request))
    }

    fn stats(&self, request: SeriesRequest) -> LogFuture<Partial<Stats>> {
        self.call(request, Seq::BEGINNING, |reader, request| reader.stats(request))
    }

    fn volume(&self, request: VolumeRequest) -> LogFuture<Partial<Vec<StreamVolume>>> {
        self.call(request, Seq::BEGINNING, |reader, request| reader.volume(request))
    }

    fn patterns(&self, request: PatternsRequest) -> LogFuture<Partial<Vec<Pattern>>> {
        self.call(request, Seq::BEGINNING, |reader, request| reader.patterns(request))
    }
}
