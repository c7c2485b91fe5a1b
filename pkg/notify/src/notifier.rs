//! The entrance of alerts and samples.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;

use prometheus_client::registry::Registry;
use tailwater_model::{TenantId, Timestamp};
use tokio::runtime::Handle;
use tokio::sync::watch;
use tokio::time::Instant;

use crate::alertmanager::AlertQueue;
use crate::discovery::{Discovery, Resolver};
use crate::dispatcher::{Context, Dispatchers};
use crate::metrics::Metrics;
use crate::outbox::Outbox;
use crate::queue::{Now, with_external_labels};
use crate::receiver::ReceiverQueue;
use crate::remote_write::SampleQueue;
use crate::request::Url;
use crate::settings::{Destinations, Origin};
use crate::{Alert, Firing, RuleName, Sample, Subject, Witness};

/// Returns the current destinations of a tenant. It is asked often, and must be cheap.
pub type DestinationsOf = Arc<dyn Fn(&TenantId) -> Arc<Destinations> + Send + Sync>;

/// The place of what is unsent. Without a folder, nothing survives a restart.
#[derive(Clone, Debug, Default)]
pub struct OutboxConfig {
    /// The folder.
    pub folder: Option<PathBuf>,
    /// Leaves out the alerts for receivers. In a cluster, another member repeats those, and they
    /// may be outdated when this one returns.
    pub skips_receivers: bool,
}

/// Delivers the alerts and samples of all tenants. Dropping it ends its work without saving.
pub struct Notifier {
    context: Arc<Context>,
    alertmanagers: Dispatchers<AlertQueue>,
    receivers: Dispatchers<ReceiverQueue>,
    remote_write: Dispatchers<SampleQueue>,
}

impl Notifier {
    /// Reads the outbox, and begins to send its content. The call must be made inside a runtime.
    pub fn start(destinations: DestinationsOf, outbox: OutboxConfig, registry: &mut Registry) -> Arc<Self> {
        Self::start_with(destinations, outbox, registry, None)
    }

    /// Like [`Self::start`], with a resolver in place of the one of this machine.
    pub(crate) fn start_with(
        destinations: DestinationsOf,
        outbox: OutboxConfig,
        registry: &mut Registry,
        resolver: Option<Resolver>,
    ) -> Arc<Self> {
        let metrics = Metrics::default();
        metrics.register(registry);

        let context = Arc::new(Context {
            destinations,
            discovery: Arc::new(Discovery::new(resolver, metrics.discovery_failures.clone())),
            outbox: outbox.folder.map(|folder| Arc::new(Outbox::new(folder, metrics.outbox_failures.clone()))),
            witness: Arc::default(),
            closing: watch::Sender::new(None),
            runtime: Handle::current(),
        });
        let mut of_receivers = Context::clone(&context);
        if outbox.skips_receivers {
            of_receivers.outbox = None;
        }

        Arc::new(Self {
            alertmanagers: Dispatchers::start(&context, &metrics),
            receivers: Dispatchers::start(&Arc::new(of_receivers), &metrics),
            remote_write: Dispatchers::start(&context, &metrics),
            context,
        })
    }

    /// Has messages to receivers checked before they leave. Only the first call counts.
    pub fn set_witness(&self, witness: Box<dyn Witness>) {
        self.context.witness.get_or_init(|| witness);
    }

    /// Queues alerts for all Alertmanagers, and for the receivers that match. It never waits.
    #[expect(clippy::needless_pass_by_value, reason = "callers hand their alerts over")]
    pub fn send_alerts(&self, tenant: &TenantId, alerts: Vec<Alert>) {
        self.alertmanagers.push(tenant, &alerts);
        self.receivers.push(tenant, &alerts);
    }

    /// Queues samples for all clients of remote write, in this order. It never waits.
    #[expect(clippy::needless_pass_by_value, reason = "callers hand their samples over")]
    pub fn write_samples(&self, tenant: &TenantId, samples: Vec<Sample>) {
        self.remote_write.push(tenant, &samples);
    }

    /// Returns true if the tenant has an Alertmanager, or a receiver that matches these labels.
    pub fn has_destination(&self, origin: Origin<'_>, labels: &BTreeMap<String, String>) -> bool {
        let all = (self.context.destinations)(origin.tenant);
        if !all.alertmanagers.urls.is_empty() {
            return true;
        }

        let labels = with_external_labels(labels, &all);
        all.receivers.iter().any(|one| one.wants(origin, &labels))
    }

    /// Returns the receivers that take only some alerts of a tenant, each with the labels that a
    /// rule has to add.
    pub fn needed_labels(&self, origin: Origin<'_>) -> BTreeMap<String, BTreeMap<String, String>> {
        let all = (self.context.destinations)(origin.tenant);
        let given = with_external_labels(&BTreeMap::new(), &all);

        let mut by_receiver = BTreeMap::new();
        for one in all.receivers.iter().filter(|one| one.serves(origin)) {
            let mut needed = one.matches.clone();
            needed.retain(|name, wanted| one.value_of(name, origin, &given) != wanted);
            if !needed.is_empty() {
                by_receiver.insert(one.name.clone(), needed);
            }
        }
        by_receiver
    }

    /// Returns the receivers that have yet to get a firing or resolution of a rule, each with the
    /// time of the earliest.
    pub fn lagging(&self, tenant: &TenantId, rule: &RuleName) -> BTreeMap<String, Timestamp> {
        self.receivers.values(tenant, |queue| queue.oldest_news(rule))
    }

    /// Returns the time of the samples of a tenant that have waited longest.
    pub fn unwritten_since(&self, tenant: &TenantId) -> Option<Timestamp> {
        self.remote_write.values(tenant, SampleQueue::oldest).into_values().min()
    }

    /// Sends the changes of a rule to receivers without waiting for further ones.
    pub fn hurry(&self, tenant: &TenantId, rule: &RuleName) {
        self.receivers.change(tenant, |queue| queue.hurry(rule, Now::read()));
    }

    /// Stops telling receivers about a rule, because another member does.
    pub fn withdraw(&self, tenant: &TenantId, rule: &RuleName) {
        self.receivers.change(tenant, |queue| queue.withdraw(rule));
    }

    /// Takes firings that another member has told and ended out of the messages that wait.
    pub fn forget_past(&self, Subject { tenant, rule, receiver }: &Subject, past: &[Firing]) {
        self.receivers.change_one(tenant, receiver, |queue, route| queue.forget_waiting(route, rule, past));
    }

    /// The destinations that fail now, and recent losses. The texts have no secrets and no labels.
    pub fn problems(&self, tenant: &TenantId) -> Vec<String> {
        let mut problems = Vec::new();
        let all = (self.context.destinations)(tenant);
        if all.alertmanagers.discovery_interval.is_some() {
            let urls = all.alertmanagers.urls.iter().filter_map(|url| Url::parse(url.reveal()));
            problems.extend(urls.filter_map(|url| self.context.discovery.problem(&url.host)));
        }

        problems.extend(self.alertmanagers.problems(tenant));
        problems.extend(self.receivers.problems(tenant));
        problems.extend(self.remote_write.problems(tenant));
        problems
    }

    /// Sends what waits, until a destination fails or the deadline comes, and saves the rest. Later
    /// alerts and samples are dropped.
    pub async fn close(&self, deadline: Instant) {
        let all = [self.alertmanagers.stop(), self.receivers.stop(), self.remote_write.stop()];
        self.context.closing.send_replace(Some(deadline));

        for mut tasks in all {
            while tasks.join_next().await.is_some() {}
        }
    }
}
