//! The client of librdkafka: its properties, its events, and the partitions that it fetches.

use std::collections::VecDeque;
use std::ops::Deref;
use std::path::Path;
use std::sync::LazyLock;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use rdkafka::consumer::{BaseConsumer, Consumer as _, ConsumerContext, RebalanceProtocol};
use rdkafka::error::{KafkaError, KafkaResult, RDKafkaErrorCode};
use rdkafka::types::RDKafkaRespErr;
use rdkafka::{ClientConfig, ClientContext, TopicPartitionList};
use tailwater_source::broker::{Assignor, Kafka, Role, Tls};

use super::offsets::{PartitionId, ids_of};
use crate::DEFAULT_GROUP;

/// The time for which a request may block the thread.
pub(super) const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
/// Most events that are searched for the cause of a failed request.
const MAX_SEARCHED_EVENTS: usize = 100;

/// Brokers begin the ID of a member with it.
pub(super) static CLIENT_ID: LazyLock<String> = LazyLock::new(|| format!("tailwater-{}", tailwater_os::host::name()));

/// Properties that the user may change.
const DEFAULTS: [(&str, &str); 7] = [
    // The partitions of a killed agent wait this long.
    ("session.timeout.ms", "10000"),
    ("topic.metadata.refresh.interval.ms", "30000"),
    ("queued.max.messages.kbytes", "8192"),
    ("fetch.max.bytes", "4194304"),
    // The default of a second would leave so small a queue empty most of the time.
    ("fetch.queue.backoff.ms", "10"),
    ("socket.keepalive.enable", "true"),
    ("enable.metrics.push", "false"),
];
/// Properties without which lines could be lost silently.
const FIXED: [(&str, &str); 4] = [
    ("enable.auto.commit", "false"),
    ("enable.auto.offset.store", "false"),
    ("auto.offset.reset", "error"),
    ("enable.partition.eof", "false"),
];
/// Parts of the names of [`FIXED`], of their aliases, and of the properties that have flags.
const RESERVED: [&str; 6] =
    ["auto.commit", "auto.offset", "partition.eof", "group.id", "bootstrap.servers", "broker.list"];

/// Translates and checks the settings.
pub(super) fn config(settings: &Kafka) -> Result<ClientConfig, String> {
    let mut config = ClientConfig::new();
    for (name, value) in DEFAULTS.into_iter().chain(FIXED) {
        config.set(name, value);
    }
    config.set("client.id", &*CLIENT_ID);

    if let Some(assignor) = settings.assignor {
        let name = match assignor {
            Assignor::Range => "range",
            Assignor::RoundRobin => "roundrobin",
            Assignor::Sticky => "cooperative-sticky",
        };
        config.set("partition.assignment.strategy", name);
    }
    set_security(&mut config, settings)?;

    for (name, value) in &settings.properties {
        if RESERVED.iter().any(|part| name.contains(part)) {
            return Err(format!("--kafka-option cannot set {name}: the source manages brokers, group and offsets"));
        }
        config.set(name, value);
    }

    // With the new protocol of groups, the brokers decide the timeout.
    if config.get("group.protocol") == Some("consumer")
        && settings.properties.iter().all(|(name, _)| name != "session.timeout.ms")
    {
        config.remove("session.timeout.ms");
    }

    // A client without brokers connects to nothing, but it loads the certificates.
    config.create::<BaseConsumer>().map_err(describe_refusal)?;

    // The library fetches only with the name of a group, even if it never joins that.
    let group = match &settings.role {
        Role::Member(name) | Role::Preview(name) => name,
        Role::Observer => DEFAULT_GROUP,
    };
    config.set("group.id", group).set("bootstrap.servers", settings.brokers.join(","));
    Ok(config)
}

fn set_security(config: &mut ClientConfig, settings: &Kafka) -> Result<(), String> {
    let protocol = match (&settings.sasl, &settings.tls) {
        (None, None) => "plaintext",
        (None, Some(_)) => "ssl",
        (Some(_), None) => "sasl_plaintext",
        (Some(_), Some(_)) => "sasl_ssl",
    };
    config.set("security.protocol", protocol);

    if let Some(sasl) = &settings.sasl {
        config.set("sasl.mechanism", sasl.mechanism.name());
        config.set("sasl.username", &sasl.username).set("sasl.password", &sasl.password);
    }

    let Some(Tls { ca, cert, key, skips_verification }) = &settings.tls else { return Ok(()) };
    config.set("ssl.ca.location", ca.as_deref().map_or_else(|| Ok(system_certificates()), readable)?);
    match (cert, key) {
        (Some(cert), key) => {
            config.set("ssl.certificate.location", readable(cert)?);
            config.set("ssl.key.location", readable(key.as_ref().unwrap_or(cert))?);
        }
        (None, Some(key)) => return Err(format!("the key {} also needs a certificate", key.display())),
        (None, None) => {}
    }

    if *skips_verification {
        config.set("enable.ssl.certificate.verification", "false");
        config.set("ssl.endpoint.identification.algorithm", "none");
    }
    Ok(())
}

/// The place of this machine's CA certificates. The linked OpenSSL knows only that of its own
/// build, so `probe` tries those of all common systems.
fn system_certificates() -> String {
    let mut named = ["SSL_CERT_FILE", "SSL_CERT_DIR"].into_iter().filter_map(|name| std::env::var(name).ok());
    named.find(|path| !path.is_empty()).unwrap_or("probe".to_owned())
}

/// The text of a path. OpenSSL's own error would not name a missing file.
fn readable(path: &Path) -> Result<String, String> {
    std::fs::File::open(path).map_err(|error| format!("{}: {error}", path.display()))?;
    Ok(path.display().to_string())
}

/// Words an error of the settings without their values.
fn describe_refusal(error: KafkaError) -> String {
    match error {
        KafkaError::ClientConfig(_, reason, name, _) => format!("the Kafka client rejected {name}: {reason}"),
        KafkaError::ClientCreation(reason) => format!("the Kafka client rejected the settings: {reason}"),
        other => other.to_string(),
    }
}

/// A change of the partitions that the group has given to this member.
pub(super) enum Rebalance {
    Assigned(Vec<PartitionId>),
    Revoked(Vec<PartitionId>),
}

/// Keeps the events of a poll for the session, which answers them outside the callback.
#[derive(Default)]
pub(super) struct Events {
    /// The library sends no further one before the answer.
    rebalances: Mutex<VecDeque<Rebalance>>,
    /// The text of the last error. A poll returns only its code.
    reason: Mutex<String>,
    is_closing: AtomicBool,
}

impl ClientContext for Events {
    fn error(&self, _: KafkaError, reason: &str) {
        // The rest has durations and counts, which would keep repeats from being merged.
        reason.split(" (after ").next().unwrap_or(reason).clone_into(&mut self.reason.lock());
    }
}

impl ConsumerContext for Events {
    fn rebalance(&self, consumer: &BaseConsumer<Self>, kind: RDKafkaRespErr, partitions: &mut TopicPartitionList) {
        if self.is_closing.load(Ordering::Relaxed) {
            let _closing = fetch_nothing(consumer);
        } else if kind == RDKafkaRespErr::RD_KAFKA_RESP_ERR__ASSIGN_PARTITIONS {
            self.rebalances.lock().push_back(Rebalance::Assigned(ids_of(partitions)));
        } else {
            self.rebalances.lock().push_back(Rebalance::Revoked(ids_of(partitions)));
        }
    }
}

fn fetch_nothing(consumer: &BaseConsumer<Events>) -> KafkaResult<()> {
    match consumer.rebalance_protocol() {
        RebalanceProtocol::Cooperative => consumer.incremental_unassign(&consumer.assignment()?),
        RebalanceProtocol::Eager | RebalanceProtocol::None => consumer.unassign(),
    }
}

/// A consumer that leaves its group when it is dropped.
pub(super) struct Client(BaseConsumer<Events>);

impl Client {
    pub(super) fn new(config: &ClientConfig) -> Result<Self, String> {
        config.create_with_context(Events::default()).map(Self).map_err(describe_refusal)
    }

    /// The next rebalance. [`Self::fetch`] answers an assignment, and [`Self::fetch_nothing`] a
    /// revocation.
    pub(super) fn next_rebalance(&self) -> Option<Rebalance> {
        self.context().rebalances.lock().pop_front()
    }

    /// Begins to fetch from these offsets on. Nothing else may be fetched at that moment.
    pub(super) fn fetch(&self, offsets: &TopicPartitionList) -> Result<(), String> {
        let result = match self.rebalance_protocol() {
            RebalanceProtocol::Cooperative => self.incremental_assign(offsets),
            RebalanceProtocol::Eager | RebalanceProtocol::None => self.assign(offsets),
        };
        result.map_err(|error| format!("cannot begin to fetch: {error}"))
    }

    /// Stops fetching, and discards the messages that have not been polled. The group notices
    /// nothing, unless it waits for this answer.
    pub(super) fn fetch_nothing(&self) -> Result<(), String> {
        fetch_nothing(self).map_err(|error| format!("cannot stop fetching: {error}"))
    }

    /// The text of the error that the last poll has returned.
    pub(super) fn reason(&self, error: &KafkaError) -> String {
        let reason = std::mem::take(&mut *self.context().reason.lock());
        if reason.is_empty() { error.to_string() } else { reason }
    }

    /// The last failure of a connection. It discards events, so nothing may be fetched.
    pub(super) fn connection_failure(&self) -> Option<String> {
        let errors = (0..MAX_SEARCHED_EVENTS).filter_map(|_| self.poll(Duration::ZERO)?.err());
        let specific = errors.filter(|error| error.rdkafka_error_code() != Some(RDKafkaErrorCode::AllBrokersDown));
        specific.map(|error| self.reason(&error)).reduce(|_, later| later)
    }
}

impl Deref for Client {
    type Target = BaseConsumer<Events>;

    fn deref(&self) -> &Self::Target {
        &self.0
    }
}

impl Drop for Client {
    fn drop(&mut self) {
        // Closing waits for the answer to every rebalance.
        self.context().is_closing.store(true, Ordering::Relaxed);
        while let Some(rebalance) = self.next_rebalance() {
            let _closing = match rebalance {
                Rebalance::Assigned(_) => self.fetch(&TopicPartitionList::new()),
                Rebalance::Revoked(_) => self.fetch_nothing(),
            };
        }
    }
}
