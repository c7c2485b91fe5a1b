//! The `hello` with which an agent introduces itself to its server.

use std::time::Duration;

use tailwater_sessions::protocol::{self, Hello, LabelMap};
use tailwater_source::Checkpoints;
use tailwater_visibility::redact::Redactor;

/// The user's settings that the server learns.
pub struct Identity<'a> {
    /// The name in the server's list of agents. The default is the host name.
    pub name: Option<String>,
    /// The default is a UUID that the state file keeps.
    pub agent_id: Option<String>,
    /// The age up to which an on-demand agent keeps lines. `None` if the agent always sends.
    pub history_age: Option<Duration>,
    /// The labels that the user has set for each group of sources. An empty value removes one.
    pub labels: &'a [Vec<(String, String)>],
    /// Applies to the values of these labels.
    pub redactor: Option<&'a Redactor>,
}

impl Identity<'_> {
    /// The parts of `hello` that never change. `state` is `None` without a state file.
    ///
    /// Returns `None` if the agent could not keep its ID: each run would be a new agent with new
    /// streams.
    ///
    /// # Errors
    /// The state file cannot be written.
    pub fn hello(&self, state: Option<&Checkpoints>) -> Result<Option<Hello>, tailwater_source::Error> {
        let agent_id = match (&self.agent_id, state) {
            (Some(id), _) => id.clone(),
            (None, Some(state)) => state.agent_id(random_uuid())?,
            (None, None) => return Ok(None),
        };
        let host = tailwater_os::host::name();

        let mut groups: Vec<LabelMap> = self.labels.iter().map(|own| self.group_labels(own, &host)).collect();
        groups.dedup();
        let common = take_common(&mut groups);

        let always_sends = self.history_age.is_none();
        Ok(Some(Hello {
            protocol: protocol::VERSION,
            version: env!("CARGO_PKG_VERSION").to_owned(),
            agent_id,
            name: self.name.clone().unwrap_or(host),
            labels: common,
            buffer_seconds: self.history_age.unwrap_or_default().as_secs(),
            always_sends,
            // Such command lines existed before the label did, and queries rely on their streams.
            keeps_streams: always_sends && self.name.is_none() && self.agent_id.is_none(),
            source_labels: groups,
            process: format!("{:08x}", fastrand::u32(..)),
            ..Hello::default()
        }))
    }

    fn group_labels(&self, own: &[(String, String)], host: &str) -> LabelMap {
        let mut labels = LabelMap::new();
        labels.insert("host".to_owned(), host.to_owned());
        labels.extend(own.iter().cloned());
        labels.retain(|_, value| !value.is_empty());

        if let Some(redactor) = self.redactor {
            for (name, value) in &mut labels {
                *value = redactor.redact_field_str(name, value).into_owned();
            }
        }
        labels
    }
}

/// Removes the labels that all groups share, and the groups that have no others.
fn take_common(groups: &mut Vec<LabelMap>) -> LabelMap {
    let mut common = groups.first().cloned().unwrap_or_default();
    common.retain(|name, value| groups.iter().all(|group| group.get(name) == Some(value)));

    for group in groups.iter_mut() {
        group.retain(|name, _| !common.contains_key(name));
    }
    groups.retain(|group| !group.is_empty());
    common
}

/// A UUID of version 4.
fn random_uuid() -> String {
    const FIXED_BITS: u128 = 0xf << 76 | 0x3 << 62;
    const VERSION_AND_VARIANT: u128 = 0x4 << 76 | 0x2 << 62;

    let bits = fastrand::u128(..) & !FIXED_BITS | VERSION_AND_VARIANT;
    let hex = format!("{bits:032x}");
    [&hex[..8], &hex[8..12], &hex[12..16], &hex[16..20], &hex[20..]].join("-")
}
