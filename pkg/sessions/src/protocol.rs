//! The messages between a server and an agent (docs/formats/agents.md): one JSON document per text
//! frame of a WebSocket.
//!
//! Invariants:
//! * Unknown fields are ignored, and missing ones have their defaults.
//! * All numbers of an agent are totals, so a lost message costs nothing.
//! * `start` may be repeated. It continues a session that the agent knows.

#![expect(missing_docs, reason = "docs/formats/agents.md describes the fields")]

use std::collections::BTreeMap;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::Value;

/// The newest version, and so far the only one.
pub const VERSION: u32 = 1;

pub const CONNECT_PATH: &str = "/api/v1/agents/connect";

/// Names the agent in its pushes and in its handshake.
pub const AGENT_HEADER: &str = "x-tailwater-agent";

/// Present in the requests of an agent with [`Hello::keeps_streams`].
pub const KEEP_STREAMS_HEADER: &str = "x-tailwater-keep-streams";

/// Longest history of a session.
pub const MAX_HISTORY_SECONDS: u64 = 900;

/// Close code: the ID belongs to another token.
pub const CLOSE_FORBIDDEN: u16 = 4403;
/// Close code: there is no common version.
pub const CLOSE_VERSION: u16 = 4406;
/// Close code: another process has connected with this ID.
pub const CLOSE_REPLACED: u16 = 4409;
/// Close code: an administrator has removed the agent.
pub const CLOSE_FORGOTTEN: u16 = 4410;
/// Close code: the tenant has too many agents.
pub const CLOSE_TOO_MANY: u16 = 4429;

pub type LabelMap = BTreeMap<String, String>;

fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Hello {
    pub protocol: u32,
    pub version: String,
    pub agent_id: String,
    pub name: String,
    pub time: String,
    pub labels: LabelMap,
    pub sources: Vec<String>,
    pub buffer_seconds: u64,
    #[serde(skip_serializing_if = "is_default")]
    pub always_sends: bool,
    /// Without access control, its streams have `agent_id` only while a session needs that.
    #[serde(skip_serializing_if = "is_default")]
    pub keeps_streams: bool,
    #[serde(skip_serializing_if = "is_default")]
    pub source_labels: Vec<LabelMap>,
    pub process: String,
    pub uptime_ms: Option<u64>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Welcome {
    pub protocol: u32,
    pub member: String,
    pub report_seconds: u64,
    pub reconnect_seconds: u64,
    pub sessions: Vec<String>,
    pub labels: LabelMap,
    #[serde(skip_serializing_if = "is_default")]
    pub max_sources: usize,
    #[serde(skip_serializing_if = "is_default")]
    pub replaced: bool,
    /// A session runs on an agent that always sends.
    #[serde(skip_serializing_if = "is_default")]
    pub watched: bool,
}

/// The state of an agent's queue. A message has it as a list of two numbers.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "[u64; 2]", into = "[u64; 2]")]
pub struct Queue {
    pub bytes: u64,
    pub dropped_lines: u64,
}

impl From<[u64; 2]> for Queue {
    fn from([bytes, dropped_lines]: [u64; 2]) -> Self {
        Self { bytes, dropped_lines }
    }
}

impl From<Queue> for [u64; 2] {
    fn from(queue: Queue) -> Self {
        [queue.bytes, queue.dropped_lines]
    }
}

/// The fields of `start` and `update`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Order {
    pub session: String,
    pub query: String,
    #[serde(skip_serializing_if = "is_default")]
    pub queries: Vec<String>,
    pub seconds: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub history_seconds: Option<u64>,
    pub revision: Option<u64>,
}

/// The fields of `started` and `updated`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Confirmation {
    pub session: String,
    #[serde(skip_serializing_if = "is_default")]
    pub from: String,
    #[serde(skip_serializing_if = "is_default")]
    pub run: String,
    #[serde(skip_serializing_if = "is_default")]
    pub history_cut: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub revision: Option<u64>,
}

/// The fields of `progress` and `stopped`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Progress {
    pub session: String,
    pub lines: u64,
    pub bytes: u64,
    #[serde(skip_serializing_if = "is_default")]
    pub behind: bool,
    #[serde(skip_serializing_if = "is_default")]
    pub reason: String,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Lost {
    pub session: String,
    pub count: u64,
    pub from: String,
    pub to: String,
    pub total: Option<u64>,
    #[serde(skip_serializing_if = "is_default")]
    pub refused: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "type", rename_all = "snake_case")]
pub enum FromAgent {
    Hello(Box<Hello>),
    Sources {
        add: Vec<String>,
    },
    Counts {
        #[serde(default)]
        seq: u64,
        #[serde(default, skip_serializing_if = "is_default")]
        n: BTreeMap<String, Vec<u64>>,
        #[serde(default, skip_serializing_if = "Option::is_none")]
        q: Option<Queue>,
    },
    Started(Confirmation),
    Updated(Confirmation),
    Progress(Progress),
    Lost(Lost),
    Stopped(Progress),
    Unsupported {
        #[serde(default)]
        what: String,
    },
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "type", rename_all = "snake_case")]
pub enum ToAgent {
    Welcome(Welcome),
    Start(Order),
    Update(Order),
    Stop {
        session: String,
        #[serde(default, skip_serializing_if = "is_default")]
        idle: bool,
    },
    Unsupported {
        #[serde(default)]
        what: String,
    },
}

/// Reads a message.
///
/// # Errors
/// The `what` of the answer `unsupported`: the type of the message, if it has one.
pub fn decode<T: DeserializeOwned>(text: &[u8]) -> Result<T, String> {
    serde_json::from_slice(text).map_err(|_| {
        let json: Value = serde_json::from_slice(text).unwrap_or_default();
        match json["type"].as_str() {
            Some(kind) => kind.chars().take(64).collect(),
            None => "a message without a type".to_owned(),
        }
    })
}

/// Writes a message.
#[must_use]
pub fn encode(message: &impl Serialize) -> String {
    serde_json::to_string(message).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn messages_tolerate_missing_and_unknown_fields() {
        let start = br#"{"type":"start","session":"s","query":"|= \"a\"","seconds":300,"later":[1]}"#;
        let order = Order { session: "s".into(), query: "|= \"a\"".into(), seconds: 300, ..Order::default() };
        assert_eq!(decode(start), Ok(ToAgent::Start(order)));
        let counts = r#"{"type":"counts","seq":41,"n":{"0":[91011,0,0,812,3]}}"#;
        assert_eq!(encode(&decode::<FromAgent>(counts.as_bytes()).unwrap()), counts);
        assert_eq!(decode::<ToAgent>(br#"{"type":"exec","command":"ls"}"#), Err("exec".to_owned()));
    }
}
