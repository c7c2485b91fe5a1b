//! Kafka and NATS as sources of log lines. Each is behind a feature of its name, and without that
//! its settings are refused with advice.
//!
//! Invariants:
//! * A message is committed or acknowledged only after its receipt is confirmed.
//! * The time and the labels of a line follow from its message alone, so a server takes a message
//!   that is delivered again for a retry.
//! * A source without a group changes nothing that a group would notice.

mod address;
#[cfg(feature = "kafka")]
mod kafka;
#[cfg(feature = "nats")]
mod nats;

use std::path::PathBuf;

use tailwater_source::broker::{Consumer, Kafka, Mechanism, Role, Sasl, Tls};

use self::address::{Address, Scheme};

/// The consumer group of agents that name none.
const DEFAULT_GROUP: &str = "tailwater";

/// Reason why a source cannot start. Later failures are notices. No text has a secret.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The source, a setting or a file that it names is invalid.
    #[error("{0}")]
    Usage(String),
    /// The build lacks this feature.
    #[error(
        "this build lacks the feature `{0}`. The packages and the image for Linux with glibc have it, and so \
         does a build with `cargo build --release -p tailwater --features {0}`"
    )]
    NotBuilt(&'static str),
}

/// The agents with which a source shares its messages.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Group {
    /// None: it reads all messages, and keeps no position.
    None,
    /// All that name no group.
    Default,
    /// Those with this consumer group of Kafka, or durable consumer of NATS.
    Named(String),
}

/// A name with its password.
#[derive(Clone)]
pub struct User {
    /// The name.
    pub name: String,
    /// The secret.
    pub password: String,
}

/// The settings of a source apart from its URL.
#[derive(Clone)]
pub struct Settings {
    /// The agents that share the messages.
    pub group: Group,
    /// `None` if TLS is not demanded.
    pub tls: Option<Tls>,
    /// The user of either broker.
    pub user: Option<User>,
    /// The way in which Kafka checks the password.
    pub kafka_mechanism: Option<Mechanism>,
    /// Further properties of librdkafka.
    pub kafka_options: Vec<(String, String)>,
    /// The JetStream stream, if the subject does not determine it.
    pub nats_stream: Option<String>,
    /// A file with a token.
    pub nats_token_file: Option<PathBuf>,
    /// A file with the seed of an NKey.
    pub nats_nkey_file: Option<PathBuf>,
    /// A file with a JWT and its seed.
    pub nats_credentials_file: Option<PathBuf>,
}

/// Returns true if a source is `kafka://…` or `nats://…`.
pub fn names_broker(text: &str) -> bool {
    Scheme::split(text).is_some()
}

/// Checks a source and its settings, and creates its consumer without connecting.
///
/// # Errors
/// They are invalid, or the build lacks the client.
pub fn open(text: &str, settings: Settings) -> Result<Box<dyn Consumer>, Error> {
    let address = Address::parse(text)?;
    if address.scheme == Scheme::Nats && settings.kafka_mechanism.is_some() && settings.user.is_some() {
        return Err(Error::Usage(format!(
            "{text}: NATS would get Kafka's password as it is, because --kafka-mechanism and --broker-username \
             apply to this source too; set them in Kafka's item of `sources` in --config"
        )));
    }

    match address.scheme {
        Scheme::Kafka => open_kafka(kafka_settings(address, settings)?),
        #[cfg(feature = "nats")]
        Scheme::Nats => Ok(Box::new(nats::Source::new(address, settings)?)),
        #[cfg(not(feature = "nats"))]
        Scheme::Nats => Err(Error::NotBuilt("nats")),
    }
}

/// Like [`open`], for the settings of a Promtail job.
///
/// # Errors
/// They are invalid, or the build lacks the client.
pub fn open_kafka(settings: Kafka) -> Result<Box<dyn Consumer>, Error> {
    #[cfg(feature = "kafka")]
    return Ok(Box::new(kafka::Source::new(settings)?));

    #[cfg(not(feature = "kafka"))]
    {
        drop(settings);
        Err(Error::NotBuilt("kafka"))
    }
}

fn kafka_settings(address: Address, settings: Settings) -> Result<Kafka, Error> {
    if settings.kafka_mechanism.is_some() && settings.user.is_none() {
        return Err(Error::Usage("--kafka-mechanism also needs --broker-username".to_owned()));
    }

    // A regular expression may have commas.
    let is_pattern = address.path.starts_with('^');
    let topics = if is_pattern { vec![address.path] } else { address.path.split(',').map(str::to_owned).collect() };
    let mechanism = settings.kafka_mechanism.unwrap_or_default();
    let role = match settings.group {
        Group::None => Role::Observer,
        Group::Default => Role::Member(DEFAULT_GROUP.to_owned()),
        Group::Named(name) => Role::Member(name),
    };

    Ok(Kafka {
        brokers: address.hosts,
        topics,
        role,
        assignor: None,
        tls: settings.tls,
        sasl: settings.user.map(|user| Sasl { mechanism, username: user.name, password: user.password }),
        properties: settings.kafka_options,
        uses_incoming_time: true,
        labels_keys: false,
    })
}
