//! Who an agent is to its server, and whether it sends on demand.

use std::time::Duration;

use clap::Args;
use tailwater_agent::OnDemandOptions;
use tailwater_model::parse::parse_duration;
use tailwater_sessions::is_agent_id;
use tailwater_sessions::protocol::{self, Hello, LabelMap};
use tailwater_source::Sink;
use tailwater_visibility::redact::{Patterns, Redactor};

use crate::collect::args::parse_size;
use crate::error::Error;

#[derive(Args, Debug)]
#[command(next_help_heading = "Sessions")]
pub(super) struct IdentityArgs {
    /// Report only counts, and send lines while a session asks for them
    #[arg(long, conflicts_with_all = ["no_follow", "disk_buffer"])]
    pub(super) on_demand: bool,
    /// Name in the server's list of agents [default: the host name]
    #[arg(long, value_name = "NAME")]
    name: Option<String>,
    /// ID of the agent [default: a UUID that the state file keeps]
    #[arg(long, value_name = "ID", value_parser = parse_agent_id)]
    agent_id: Option<String>,
    /// With --on-demand: memory for compressed lines, for history and for a slow link
    #[arg(long, value_name = "SIZE", default_value = "16MiB", value_parser = parse_size)]
    history_buffer: usize,
    /// With --on-demand: age up to which lines are kept
    #[arg(long, value_name = "DURATION", default_value = "15m", value_parser = parse_duration)]
    history_age: Duration,
    /// With --on-demand: most compressed bytes sent per second
    #[arg(long, value_name = "SIZE", default_value = "1MiB", value_parser = parse_size)]
    max_rate: usize,
    /// Redact before lines leave this machine: all, or patterns such as credit_card,email
    #[arg(long, value_name = "PATTERNS", value_delimiter = ',')]
    redact: Vec<String>,
}

pub(crate) fn parse_agent_id(text: &str) -> Result<String, &'static str> {
    is_agent_id(text).then(|| text.to_owned()).ok_or("write a UUID, or up to 64 letters, digits, - _ and .")
}

/// A random UUID, version 4.
fn new_id() -> String {
    let bits = fastrand::u128(..) & !(0xf << 76 | 0x3 << 62) | 0x4 << 76 | 0x2 << 62;
    let hex = format!("{bits:032x}");
    [&hex[..8], &hex[8..12], &hex[12..16], &hex[16..20], &hex[20..]].join("-")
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

    /// The parts of `hello` that never change. `labels` has the `--label`s of each group of
    /// sources.
    /// `None` if the agent could not keep its ID: each run would be a new agent with new streams.
    pub(super) fn hello(
        &self,
        sink: &Sink,
        has_state: bool,
        labels: &[Vec<(String, String)>],
    ) -> Result<Option<Hello>, Error> {
        let agent_id = match &self.agent_id {
            Some(id) => id.clone(),
            None if has_state => sink.checkpoints.agent_id(new_id())?,
            None => return Ok(None),
        };
        let host = rustix::system::uname().nodename().to_string_lossy().into_owned();
        let redactor = self.redactor()?;
        let of_group = |own: &Vec<(String, String)>| {
            let all: LabelMap = [("host".to_owned(), host.clone())].into_iter().chain(own.iter().cloned()).collect();
            let redact =
                |value: String| redactor.as_ref().map_or_else(|| value.clone(), |r| r.redact_str(&value).into_owned());
            all.into_iter().filter(|(_, value)| !value.is_empty()).map(|(name, value)| (name, redact(value))).collect()
        };
        let mut groups: Vec<LabelMap> = labels.iter().map(of_group).collect();
        groups.dedup();
        let mut common = groups.first().cloned().unwrap_or_default();
        common.retain(|name, value| groups.iter().all(|group| group.get(name) == Some(value)));
        groups.iter_mut().for_each(|group| group.retain(|name, _| !common.contains_key(name)));
        groups.retain(|group| !group.is_empty());
        Ok(Some(Hello {
            protocol: protocol::VERSION,
            version: env!("CARGO_PKG_VERSION").to_owned(),
            agent_id,
            name: self.name.clone().unwrap_or(host),
            labels: common,
            buffer_seconds: if self.on_demand { self.history_age.as_secs() } else { 0 },
            always_sends: !self.on_demand,
            // Such command lines existed before the label did, and queries rely on their streams.
            keeps_streams: !self.on_demand && self.name.is_none() && self.agent_id.is_none(),
            source_labels: groups,
            process: format!("{:08x}", fastrand::u32(..)),
            ..Hello::default()
        }))
    }
}
