//! The flags that say who an agent is to its server, and whether it sends on demand.

use std::time::Duration;

use clap::Args;
use tailwater_agent::{Identity, OnDemandOptions};
use tailwater_model::parse::parse_duration;
use tailwater_sessions::is_agent_id;
use tailwater_sessions::protocol::Hello;
use tailwater_source::Checkpoints;
use tailwater_visibility::redact::{Patterns, Redactor};

use crate::collect::args::parse_size;
use crate::error::Error;

#[derive(Args, Debug)]
#[command(next_help_heading = "Sessions")]
pub(super) struct IdentityArgs {
    /// Report only counts, and send lines only while a session requests them
    #[arg(long, conflicts_with_all = ["no_follow", "disk_buffer"])]
    pub(super) on_demand: bool,
    /// Name in the server's agent list [default: the host name]
    #[arg(long, value_name = "NAME")]
    name: Option<String>,
    /// Agent ID [default: a UUID saved in the state file]
    #[arg(long, value_name = "ID", value_parser = parse_agent_id)]
    agent_id: Option<String>,
    /// With --on-demand: memory for compressed lines, used for history and to buffer a slow
    /// connection
    #[arg(long, value_name = "SIZE", default_value = "16MiB", value_parser = parse_size)]
    history_buffer: usize,
    /// With --on-demand: maximum age of buffered lines
    #[arg(long, value_name = "DURATION", default_value = "15m", value_parser = parse_duration)]
    history_age: Duration,
    /// With --on-demand: maximum compressed bytes sent per second
    #[arg(long, value_name = "SIZE", default_value = "1MiB", value_parser = parse_size)]
    max_rate: usize,
    /// Redact before lines leave this machine: all, or patterns such as credit_card,email
    #[arg(long, value_name = "PATTERNS", value_delimiter = ',')]
    redact: Vec<String>,
}

pub(crate) fn parse_agent_id(text: &str) -> Result<String, &'static str> {
    if is_agent_id(text) { Ok(text.to_owned()) } else { Err("write a UUID, or up to 64 letters, digits, - _ and .") }
}

impl IdentityArgs {
    /// Returns true if the agent needs a state file for its ID.
    pub(super) fn needs_state(&self) -> bool {
        self.on_demand && self.agent_id.is_none()
    }

    pub(super) fn options(&self) -> Option<OnDemandOptions> {
        let Self { history_buffer, history_age, max_rate, .. } = *self;
        self.on_demand.then_some(OnDemandOptions { history_bytes: history_buffer, history_age, max_rate })
    }

    pub(super) fn redactor(&self) -> Result<Option<Redactor>, Error> {
        Patterns::default().redactor(&self.redact).map_err(|error| Error::Usage(format!("--redact: {error}")))
    }

    /// Returns [`Identity::hello`]. `labels` has the `--label`s of each group of sources.
    pub(super) fn hello(
        &self,
        state: Option<&Checkpoints>,
        labels: &[Vec<(String, String)>],
        redactor: Option<&Redactor>,
    ) -> Result<Option<Hello>, Error> {
        let identity = Identity {
            name: self.name.clone(),
            agent_id: self.agent_id.clone(),
            history_age: self.on_demand.then_some(self.history_age),
            labels,
            redactor,
        };
        Ok(identity.hello(state)?)
    }
}
