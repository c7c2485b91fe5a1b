//! The settings of the ruler, and the components that it uses.

use std::sync::Arc;
use std::time::Duration;

use tailwater_model::{Clock, TenantId, TenantLimits};
use tailwater_notify::Notifier;
use tailwater_notify::settings::Destinations;
use tailwater_querier::Querier;
use tailwater_rules::RuleGroup;
use tailwater_store::objects::Objects;
use tailwater_visibility::Views;

use crate::Peers;

/// Settings for all tenants.
#[derive(Clone, Debug)]
pub struct Config {
    /// Time between the turns of a group without `interval`.
    pub evaluation_interval: Duration,
    /// Time between two readings of all rules.
    pub poll_interval: Duration,
    /// Time after which an alert is sent again.
    pub resend_delay: Duration,
    /// Longest time whose missed turns are evaluated from history.
    pub outage_tolerance: Duration,
    /// If any are named, only their rules run.
    pub enabled_tenants: Vec<String>,
    /// Tenants whose rules do not run.
    pub disabled_tenants: Vec<String>,
    /// The address of Grafana, for links.
    pub external_url: String,
    /// The data source that those links name. Empty: none.
    pub datasource_uid: String,
    /// The address of the web page, which ends with a slash.
    pub page_url: String,
    /// The tenant that links need not name.
    pub default_tenant: Option<TenantId>,
    /// The role of groups that have no author. `None`: they see all lines.
    pub role: Option<String>,
}

impl Config {
    pub(crate) fn is_enabled(&self, tenant: &TenantId) -> bool {
        let lists = |names: &[String]| names.iter().any(|name| name == tenant.as_str());
        (self.enabled_tenants.is_empty() || lists(&self.enabled_tenants)) && !lists(&self.disabled_tenants)
    }

    pub(crate) fn interval_of(&self, group: &RuleGroup) -> Duration {
        group.interval_or(self.evaluation_interval)
    }

    /// Returns the role under which a group runs.
    pub(crate) fn role_of<'a>(&'a self, group: &'a RuleGroup) -> Option<&'a str> {
        group.role.as_deref().or(self.role.as_deref())
    }
}

/// Settings for one tenant.
#[derive(Clone, Debug, Default)]
pub struct Limits {
    /// The reason why its rules cannot run.
    pub refusal: Option<String>,
    /// Most rules of a posted group. 0: no limit.
    pub max_rules_per_group: usize,
    /// Most posted groups. 0: no limit.
    pub max_groups: usize,
    /// The `query_offset` of groups without one.
    pub query_offset: Duration,
    /// The destinations of its alerts and samples.
    pub destinations: Arc<Destinations>,
}

/// Returns the view of a role, or the reason why it has none. No role sees all lines.
pub type ViewsOf = Box<dyn Fn(Option<&str>, &TenantId) -> Result<Views, String> + Send + Sync>;

/// The components that the ruler uses.
pub struct Environment {
    /// The source of all lines.
    pub querier: Arc<Querier>,
    /// The sender of alerts and samples.
    pub notifier: Arc<Notifier>,
    /// The store of states and mutes.
    pub objects: Objects,
    /// The other members. `None` outside a cluster.
    pub peers: Option<Arc<dyn Peers>>,
    /// The current settings of a tenant.
    pub limits: Box<dyn Fn(&TenantId) -> Limits + Send + Sync>,
    /// The limits of its queries.
    pub query_limits: Arc<dyn TenantLimits>,
    /// The views of roles.
    pub views: ViewsOf,
    /// The time.
    pub clock: Arc<dyn Clock>,
}
