//! The ruler of this process, and the routes of rules.

mod cluster;
pub(crate) mod groups;
pub(crate) mod mute;
pub(crate) mod status;
mod stores;

use std::sync::Arc;
use std::time::Duration;

use axum::http::{HeaderMap, StatusCode};
use parking_lot::Mutex;
use prometheus_client::registry::Registry;
use serde_json::Value;
use tailwater_access::Right;
use tailwater_config::Config;
use tailwater_model::{Clock, TenantId, TenantIds};
use tailwater_notify::{Notifier, OutboxConfig};
use tailwater_querier::Querier;
use tailwater_ruler::{Environment, Error, Limits, Ruler, ViewsOf};
use tailwater_visibility::{Scope, Views};
use tokio::sync::oneshot;
use tokio::task::JoinHandle;
use tokio::time::Instant;

pub(crate) use self::stores::RuleStores;
use crate::access::Caller;
use crate::access::scope::{record_change, scope_of};
use crate::api_error::ApiError;
use crate::app::App;
use crate::cluster::Cluster;
use crate::push::PushReceiver;

/// The folder in the data folder for alerts and samples that are not sent yet.
const OUTBOX_FOLDER: &str = "outbox";

/// Longest time for which a shutdown saves states and sends what waits.
const STOP_TIMEOUT: Duration = Duration::from_secs(6);

/// The parts of the server that the ruler uses.
pub(crate) struct Components<'a> {
    pub(crate) querier: &'a Arc<Querier>,
    pub(crate) cluster: Option<&'a Cluster>,
    pub(crate) receiver: &'a PushReceiver,
    pub(crate) clock: &'a Arc<dyn Clock>,
    /// The address of the web page, unless the configuration has a public one.
    pub(crate) page_url: String,
}

enum Phase {
    Starting,
    Running { stop: oneshot::Sender<Instant>, task: JoinHandle<()> },
    Stopped,
}

pub(crate) struct Rules {
    /// The ruler, or the reason why it is off.
    pub(crate) ruler: Result<Arc<Ruler>, String>,
    phase: Mutex<Phase>,
}

impl Rules {
    pub(crate) fn new(
        config: &Config,
        stores: Result<RuleStores, String>,
        components: Components<'_>,
        registry: &mut Registry,
    ) -> Self {
        let is_off = prometheus_client::metrics::gauge::Gauge::<i64>::default();
        is_off.set(stores.is_err().into());
        registry.register(
            "tailwater_ruler_off",
            "1 if no rule runs, because of the configuration or the store",
            is_off,
        );

        let ruler = stores.map(|stores| new_ruler(config, stores, components, registry));
        if let Err(reason) = &ruler {
            tracing::error!("no rule runs: {reason}");
        }
        Self { ruler, phase: Mutex::new(Phase::Starting) }
    }

    /// Begins to evaluate rules. Must be called once the lines of this process can be read.
    pub(crate) fn start(&self) {
        let mut phase = self.phase.lock();
        let (Phase::Starting, Ok(ruler)) = (&*phase, &self.ruler) else { return };

        let (stop, stopped) = oneshot::channel();
        let stopped = Box::pin(async { stopped.await.unwrap_or_else(|_dropped| Instant::now()) });
        *phase = Phase::Running { stop, task: tokio::spawn(Arc::clone(ruler).run(stopped)) };
    }

    /// Ends the evaluation. The result resolves once the states are saved.
    pub(crate) fn stop(&self, deadline: Instant) -> impl Future<Output = ()> + use<> {
        let mut running = None;
        if let Phase::Running { stop, task } = std::mem::replace(&mut *self.phase.lock(), Phase::Stopped) {
            let _ended = stop.send(deadline.min(Instant::now() + STOP_TIMEOUT));
            running = Some(task);
        }

        async move {
            if let Some(task) = running {
                let _ended = task.await;
            }
        }
    }
}

fn new_ruler(config: &Config, stores: RuleStores, components: Components<'_>, registry: &mut Registry) -> Arc<Ruler> {
    let Components { querier, cluster, receiver, clock, page_url } = components;
    let limits_of = config.ruler_limits();

    let destinations_of = Arc::clone(&limits_of);
    let destinations = Arc::new(move |tenant: &TenantId| Arc::clone(&destinations_of(tenant).destinations));
    let folder = config.ingester.wal.enabled.then(|| config.data_dir.join(OUTBOX_FOLDER));
    let outbox = OutboxConfig { folder, skips_receivers: cluster.is_some() };

    let environment = Environment {
        querier: Arc::clone(querier),
        notifier: Notifier::start(destinations, outbox, registry),
        objects: stores.states,
        peers: cluster.map(cluster::peers),
        limits: Box::new(move |tenant| {
            let limits = limits_of(tenant);
            Limits {
                refusal: limits.refusal.clone(),
                max_rules_per_group: limits.max_rules_per_group,
                max_groups: limits.max_groups_per_tenant,
                query_offset: limits.query_offset,
                destinations: Arc::clone(&limits.destinations),
            }
        }),
        query_limits: Arc::clone(&receiver.limits),
        views: views_of_roles(config),
        clock: Arc::clone(clock),
    };

    let ruler = &config.ruler;
    let public_url = config.server.public_url.trim_end_matches('/');
    let settings = tailwater_ruler::Config {
        evaluation_interval: ruler.evaluation_interval,
        poll_interval: ruler.poll_interval,
        resend_delay: ruler.resend_delay,
        outage_tolerance: ruler.for_outage_tolerance,
        enabled_tenants: ruler.enabled_tenants.clone(),
        disabled_tenants: ruler.disabled_tenants.clone(),
        external_url: ruler.external_url.clone(),
        datasource_uid: ruler.datasource_uid.clone(),
        page_url: if public_url.is_empty() { page_url } else { format!("{public_url}/ui/") },
        default_tenant: TenantId::parse(&config.no_auth_tenant)
            .ok()
            .filter(|_tenant| config.auth_enabled != Some(true)),
        role: Some(ruler.role.clone()).filter(|role| !role.is_empty()),
    };
    Ruler::new(settings, stores.rules, environment, registry)
}

fn views_of_roles(config: &Config) -> ViewsOf {
    let roles = config.roles().map_err(|error| error.to_string());
    Box::new(move |role, tenant| {
        let tenants = TenantIds::from(tenant.clone());
        let Some(name) = role else { return Ok(Views::unrestricted(tenants)) };

        let role = roles.as_ref().map_err(Clone::clone)?.get(name).ok().filter(|role| role.has(Right::Read));
        let advice = "restore the role, or delete the group and post it with another one";
        let role = role.ok_or_else(|| format!("the role '{name}' of this group is gone or may not read; {advice}"))?;
        Ok(role.views(tenants))
    })
}

/// Returns the rules that a request is about.
///
/// # Errors
/// The request names no tenant or several, or its caller may not read.
fn scope(app: &App, caller: &Caller, headers: &HeaderMap) -> Result<Scope, ApiError> {
    scope_of(app, caller, headers, "rules")
}

/// Returns the ruler for a route that lists or changes rules.
fn ruler(app: &App) -> Result<&Ruler, ApiError> {
    if !app.config.ruler.enable_api {
        return Err(ApiError::not_found());
    }

    // The reason may name files of the server, so only its log and the status have it.
    let off = || ApiError::new(StatusCode::SERVICE_UNAVAILABLE, "the ruler is off; the server's log has the reason");
    app.rules.ruler.as_deref().map_err(|_reason| off())
}

/// See [`tailwater_ruler::Record`].
fn audit(app: &App, caller: &Caller, event: &str, scope: &Scope, names: &[(&str, Value)]) -> bool {
    record_change(app, caller, event, scope, names).is_ok()
}

#[expect(clippy::needless_pass_by_value, reason = "it is the argument of `map_err`")]
fn api_error(error: Error) -> ApiError {
    let status = match &error {
        // Grafana and lokitool expect these statuses of Loki.
        Error::GroupInFolder | Error::Invalid(_) => StatusCode::BAD_REQUEST,
        Error::Folder { .. } | Error::ReadOnly(_) | Error::Unreadable { .. } => StatusCode::INTERNAL_SERVER_ERROR,
        Error::NoGroup | Error::NoNamespace | Error::NoRule(_) => StatusCode::NOT_FOUND,
        Error::OtherRole => StatusCode::FORBIDDEN,
        Error::Contended | Error::Unrecorded | Error::Store(_) => StatusCode::SERVICE_UNAVAILABLE,
    };
    ApiError::new(status, error.to_string())
}
