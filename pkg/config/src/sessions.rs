//! Settings of streaming sessions and of agents.

use std::time::Duration;

use super::Config;

/// `sessions.*`
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SessionsConfig {
    /// Length of a session whose request names none.
    pub default_timeout: Duration,
    /// Longest time that a start or an extension may ask for.
    pub max_timeout: Duration,
    /// Longest session, with all extensions.
    pub max_total: Duration,
    /// Most running sessions of one principal. 0 is unlimited, as for the next three.
    pub max_per_user: usize,
    /// Most running sessions of one agent.
    pub max_per_agent: usize,
    /// Most running sessions of one tenant.
    pub max_per_tenant: usize,
    /// Most viewers of one session.
    pub max_viewers: usize,
    /// Time without a viewer after which the agent pauses.
    pub idle_timeout: Duration,
    /// True if a session needs a reason.
    pub require_reason: bool,
}

impl Default for SessionsConfig {
    fn default() -> Self {
        Self {
            default_timeout: Duration::from_secs(300),
            max_timeout: Duration::from_secs(3600),
            max_total: Duration::from_secs(8 * 3600),
            max_per_user: 5,
            max_per_agent: 10,
            max_per_tenant: 100,
            max_viewers: 20,
            idle_timeout: Duration::from_secs(60),
            require_reason: false,
        }
    }
}

/// `agents.*`
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AgentsConfig {
    /// Time between two reports of an agent's counts.
    pub report_interval: Duration,
    /// Most known agents of one tenant. 0 is unlimited.
    pub max_per_tenant: usize,
    /// Most sources of one agent.
    pub max_sources: usize,
}

impl Default for AgentsConfig {
    fn default() -> Self {
        Self { report_interval: Duration::from_secs(240), max_per_tenant: 10_000, max_sources: 1000 }
    }
}

/// A record with this many sources still fits into a message between members.
const MAX_SOURCES: usize = 10_000;

/// Longest time of any setting here.
const MAX_TIME: Duration = Duration::from_secs(7 * 86_400);

/// Checks the value of a setting of sessions or agents. Other paths are valid.
pub(super) fn check_value(config: &Config, path: &str) -> Result<(), String> {
    let sessions = &config.sessions;
    let agents = &config.agents;
    let url = config.server.public_url.as_str();
    let time = match path {
        "sessions.default_timeout" => sessions.default_timeout,
        "sessions.max_timeout" => sessions.max_timeout,
        "sessions.max_total" => sessions.max_total,
        "sessions.idle_timeout" => sessions.idle_timeout,
        "agents.report_interval" => agents.report_interval,
        "agents.max_sources" if !(1..=MAX_SOURCES).contains(&agents.max_sources) => {
            return Err(format!("{} is out of range; allowed: 1 to {MAX_SOURCES}", agents.max_sources));
        }
        "server.public_url" if !url.is_empty() && !is_base_url(url) => {
            let url = tailwater_private::url::hide_secrets(url);
            return Err(format!("{url:?} is not a server URL; allowed: https://HOST or http://HOST:PORT/PREFIX"));
        }
        _ => return Ok(()),
    };

    let is_allowed = (Duration::from_secs(1)..=MAX_TIME).contains(&time);
    if is_allowed { Ok(()) } else { Err("it is out of range; allowed: 1s to 7d".to_owned()) }
}

fn is_base_url(url: &str) -> bool {
    let is_base = |uri: http::Uri| matches!(uri.scheme_str(), Some("http" | "https")) && uri.query().is_none();
    url.parse().is_ok_and(is_base) && !url.contains(['@', '#'])
}
