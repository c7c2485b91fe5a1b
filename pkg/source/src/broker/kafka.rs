//! The settings of a Kafka source, as flags and Promtail's jobs give them.

use std::path::PathBuf;

use super::Consumer;

/// Checks the settings, and creates their consumer without connecting.
pub type OpenKafka = fn(Kafka) -> Result<Box<dyn Consumer>, String>;

/// The relation of a source to a consumer group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Role {
    /// It shares the messages with the other members, and commits.
    Member(String),
    /// It reads all messages from the group's offsets on, and commits nothing.
    Preview(String),
    /// It reads all messages, and has no group.
    Observer,
}

/// The rule that divides the partitions among the members of a group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Assignor {
    /// Each member gets neighbouring partitions of each topic.
    Range,
    /// The partitions of all topics are dealt out in turn.
    RoundRobin,
    /// Members keep their partitions as far as possible.
    Sticky,
}

/// The certificates of a connection to a broker.
#[derive(Clone, Debug, Default)]
pub struct Tls {
    /// The certificates to trust, in place of those of this machine.
    pub ca: Option<PathBuf>,
    /// The client's certificate.
    pub cert: Option<PathBuf>,
    /// Its key, unless that is in `cert`.
    pub key: Option<PathBuf>,
    /// Accept every certificate. Only the files of Promtail ask for it.
    pub skips_verification: bool,
}

/// A mechanism of SASL.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Mechanism {
    /// `PLAIN`
    #[default]
    Plain,
    /// `SCRAM-SHA-256`
    ScramSha256,
    /// `SCRAM-SHA-512`
    ScramSha512,
}

impl Mechanism {
    /// All mechanisms with their names in Kafka.
    pub const ALL: [(&'static str, Self); 3] =
        [("PLAIN", Self::Plain), ("SCRAM-SHA-256", Self::ScramSha256), ("SCRAM-SHA-512", Self::ScramSha512)];

    /// The name in Kafka.
    pub fn name(self) -> &'static str {
        Self::ALL[self as usize].0
    }
}

/// The credentials of a user.
#[derive(Clone)]
pub struct Sasl {
    /// The way of proving them.
    pub mechanism: Mechanism,
    /// The name.
    pub username: String,
    /// The secret.
    pub password: String,
}

/// The settings of a Kafka source.
#[derive(Clone)]
pub struct Kafka {
    /// Addresses at which to find the cluster.
    pub brokers: Vec<String>,
    /// Names, and regular expressions that begin with `^`.
    pub topics: Vec<String>,
    /// The consumer group.
    pub role: Role,
    /// `None` leaves the choice to the client library.
    pub assignor: Option<Assignor>,
    /// `None` for plain connections.
    pub tls: Option<Tls>,
    /// `None` if the brokers ask for no password.
    pub sasl: Option<Sasl>,
    /// Further properties of librdkafka. Their values may be secrets.
    pub properties: Vec<(String, String)>,
    /// Send the time of each message instead of that of its reading.
    pub uses_incoming_time: bool,
    /// True if the rules of a job read the key of each message.
    pub labels_keys: bool,
}
