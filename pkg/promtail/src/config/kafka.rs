//! The key `kafka` of a job.

use tailwater_private::url::hide_secrets;
use tailwater_relabel::Relabel;
use tailwater_source::broker::{self, Assignor, Consumer, Kafka, Mechanism, Role, Sasl};

use super::client::{TLS_KEYS, Tls};
use super::item::Item;
use crate::stages::Surroundings;

const DEFAULT_GROUP: &str = "promtail";
const ASSIGNORS: [(&str, Assignor); 3] =
    [("range", Assignor::Range), ("roundrobin", Assignor::RoundRobin), ("sticky", Assignor::Sticky)];

pub(crate) struct KafkaJob {
    pub(crate) consumer: Box<dyn Consumer>,
    pub(crate) description: String,
    pub(crate) uses_incoming_time: bool,
}

impl KafkaJob {
    pub(super) fn parse(item: &Item<'_>, rules: &Relabel, surroundings: &Surroundings) -> Option<Self> {
        let settings = parse_settings(item, rules, surroundings.mode.is_dry_run)?;
        let brokers: Vec<_> = settings.brokers.iter().map(|broker| hide_secrets(broker)).collect();
        let description =
            format!("Kafka's {} on {} as group {}", settings.topics.join(", "), brokers.join(", "), group(item));

        let Some(open) = surroundings.open_kafka else { return item.fail("is not supported here") };
        let uses_incoming_time = settings.uses_incoming_time;
        Some(Self { consumer: item.check(open(settings))?, description, uses_incoming_time })
    }

    /// The stage joins lines by their labels, which by default are equal for all partitions.
    pub(super) fn check_multiline(job: &Item<'_>, rules: &Relabel) {
        if rules.maps_labels() || rules.reads("__meta_kafka_partition") {
            return;
        }

        for stage in job.get("pipeline_stages").list().iter().map(|stage| stage.get("multiline")) {
            if stage.exists() {
                stage.warn("may join lines of different partitions; relabel __meta_kafka_partition to a label");
            }
        }
    }
}

fn group(item: &Item<'_>) -> String {
    item.get("group_id").string().unwrap_or(DEFAULT_GROUP.to_owned())
}

fn parse_settings(item: &Item<'_>, rules: &Relabel, is_dry_run: bool) -> Option<Kafka> {
    item.keys("brokers topics group_id assignor version authentication labels use_incoming_timestamp");
    // The client asks the brokers for their versions.
    item.get("version").text();

    let uses_incoming_time = item.get("use_incoming_timestamp").is_true();
    if !uses_incoming_time {
        item.note(
            "lines get the time of reading, so those that are read again after a crash count twice; \
             use_incoming_timestamp: true prevents that",
        );
    }

    let assignor = item.get("assignor").choose(&ASSIGNORS).unwrap_or(Assignor::Range);
    if assignor == Assignor::Sticky {
        item.get("assignor").note("is cooperative-sticky here, so stop all Promtails of the group before the start");
    }

    let authentication = item.get("authentication");
    authentication.keys("type tls_config sasl_config");
    let mut tls = None;
    let mut sasl = None;
    match authentication.get("type").choice(&["none", "ssl", "sasl"]) {
        Some("ssl") => tls = Some(parse_tls(authentication.get("tls_config").keys(TLS_KEYS))),
        Some("sasl") => {
            let config = authentication.get("sasl_config");
            config.keys(&format!("mechanism user password use_tls {TLS_KEYS}"));
            tls = config.get("use_tls").is_true().then(|| parse_tls(&config));
            sasl = Some(parse_sasl(&config)?);
        }
        _ => {}
    }

    let brokers = required_texts(&item.get("brokers"));
    let topics = required_texts(&item.get("topics"));
    Some(Kafka {
        brokers: brokers?,
        topics: topics?,
        role: if is_dry_run { Role::Preview(group(item)) } else { Role::Member(group(item)) },
        assignor: Some(assignor),
        tls,
        sasl,
        properties: Vec::new(),
        uses_incoming_time,
        labels_keys: rules.maps_labels() || rules.reads("__meta_kafka_message_key"),
    })
}

fn required_texts(item: &Item<'_>) -> Option<Vec<String>> {
    let texts = item.texts();
    if texts.is_empty() { item.fail("is missing") } else { Some(texts) }
}

fn parse_sasl(item: &Item<'_>) -> Option<Sasl> {
    let mechanism = item.get("mechanism").choose(&Mechanism::ALL).unwrap_or_default();
    let username = item.get("user").required();
    let password = item.get("password").required();
    Some(Sasl { mechanism, username: username?.to_owned(), password: password?.to_owned() })
}

fn parse_tls(item: &Item<'_>) -> broker::Tls {
    let Tls { ca_file, cert_file, key_file, server_name, skips_verification } = Tls::among_other_keys(item);
    if server_name.is_some() && !skips_verification {
        item.get("server_name").warn("is ignored: the certificate of each broker must have that broker's own name");
    }

    broker::Tls { ca: ca_file, cert: cert_file, key: key_file, skips_verification }
}
