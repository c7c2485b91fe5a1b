//! The source `kafka://`.

use std::ops::Range;
use std::time::Duration;

use rdkafka::consumer::{BaseConsumer, CommitMode, Consumer as _};
use rdkafka::mocking::MockCluster;
use rdkafka::producer::{BaseProducer, BaseRecord, DefaultProducerContext, Producer as _};
use rdkafka::{ClientConfig, Offset, TopicPartitionList};
use tailwater_integration::collector::{Process, texts};
use tailwater_integration::{DEADLINE, eventually, now_ns, read};

use crate::support::{Fault, Setup, assert_contains, bulky, ends};
use crate::{assert_each_once, create_certificates, gate, lines};

pub(crate) const TOPIC: &str = "logs";
const GROUP: &str = "tailwater";
/// The mock waits almost a whole session in each rebalance.
const MAX_POLL_INTERVAL: Duration = Duration::from_secs(4);
const SHORT_TIMEOUTS: [&str; 3] = [
    "--kafka-option=session.timeout.ms=4000",
    "--kafka-option=max.poll.interval.ms=4000",
    "--kafka-option=heartbeat.interval.ms=300",
];

/// A cluster with the topic [`TOPIC`].
pub(crate) struct Kafka {
    pub(crate) mock: MockCluster<'static, DefaultProducerContext>,
    partitions: i32,
    /// All messages have this time, in milliseconds.
    pub(crate) time: i64,
}

impl Kafka {
    pub(crate) fn new(partitions: i32) -> Self {
        let mock = MockCluster::new(1).unwrap();
        mock.create_topic(TOPIC, partitions, 1).unwrap();
        Self { mock, partitions, time: now_ns() / 1_000_000 }
    }

    fn source(&self) -> String {
        format!("kafka://{}/{TOPIC}", self.mock.bootstrap_servers())
    }

    fn config(&self) -> ClientConfig {
        ClientConfig::new().set("bootstrap.servers", self.mock.bootstrap_servers()).clone()
    }

    /// Deals the texts out to the partitions.
    pub(crate) fn write_with(&self, topic: &str, codec: &str, key: &str, texts: &[impl AsRef<str>]) {
        let producer: BaseProducer = self.config().set("compression.codec", codec).create().unwrap();
        for (text, partition) in texts.iter().zip((0..self.partitions).cycle()) {
            let record = BaseRecord::to(topic).key(key).payload(text.as_ref()).partition(partition);
            producer.send(record.timestamp(self.time)).map_err(|(error, _)| error).unwrap();
        }
        producer.flush(DEADLINE).unwrap();
    }

    pub(crate) fn write(&self, texts: &[impl AsRef<str>]) {
        self.write_with(TOPIC, "none", "", texts);
    }

    fn write_bulky(&self, numbers: Range<usize>) {
        self.write(&Vec::from_iter(bulky(numbers).lines()));
    }

    fn all_at(&self, offset: Offset) -> TopicPartitionList {
        let mut list = TopicPartitionList::new();
        list.add_partition_range(TOPIC, 0, self.partitions - 1);
        list.set_all_offsets(offset).unwrap();
        list
    }

    fn client_of(&self, group: &str) -> BaseConsumer {
        self.config().set("group.id", group).set("enable.auto.commit", "false").create().unwrap()
    }

    pub(crate) fn commit(&self, group: &str, offset: i64) {
        self.client_of(group).commit(&self.all_at(Offset::Offset(offset)), CommitMode::Sync).unwrap();
    }

    /// The sum of the offsets of a group. `None` if a partition has none.
    pub(crate) fn committed(&self, group: &str) -> Option<i64> {
        let list = self.client_of(group).committed_offsets(self.all_at(Offset::Invalid), DEADLINE).unwrap();
        list.elements().iter().map(|item| item.offset().to_raw().filter(|offset| *offset >= 0)).sum()
    }

    async fn wait_for_commits(&self, sum: i64) {
        eventually("commits", async || self.committed(GROUP) == Some(sum)).await;
    }

    fn agent(&self, setup: &Setup, flags: &[&str]) -> Process {
        setup.agent(&[&[self.source().as_str()], &SHORT_TIMEOUTS[..], flags].concat())
    }
}

#[tokio::test]
async fn all_codecs_are_read_and_committed() {
    let setup = Setup::new().await;
    let kafka = Kafka::new(2);
    for (index, codec) in ["none", "gzip", "snappy", "lz4", "zstd"].into_iter().enumerate() {
        kafka.write_with(TOPIC, codec, "", &lines(index * 200..index * 200 + 200));
    }

    ends(kafka.agent(&setup, &["--no-follow", "--label", "env=prod"]), 0).await;
    let stored = setup.stored().await;
    assert_each_once(&stored, 0..1000);
    assert_eq!(kafka.committed(GROUP), Some(1000));

    assert!(stored.iter().all(|entry| entry.timestamp / 1_000_000 == kafka.time));
    assert!(stored[0].labels.keys().eq(["env", "job", "partition", "service_name", "topic"]), "{:?}", stored[0]);
    assert_eq!(["job", "service_name", "topic"].map(|name| stored[0].label(name)), ["kafka", TOPIC, TOPIC]);
}

#[tokio::test]
async fn killed_agent_loses_nothing_and_equal_messages_count_once_each() {
    let setup = Setup::new().await;
    let kafka = Kafka::new(3);
    kafka.write(&["same"; 300]);
    let flags = ["--label=partition=", "--disk-buffer=10MiB", "--metrics-listen=127.0.0.1:0"];

    // The server stores the first push, but the agent never learns that.
    setup.set_fault(Fault::NoAnswer);
    let mut first = kafka.agent(&setup, &flags);
    setup.wait_for(1).await;
    let metrics = first.metrics().await;
    eventually("a spill", async || read::metric(&metrics, "tailwater_agent_disk_buffer_bytes").await > Some(0.0)).await;
    tokio::time::sleep(Duration::from_secs(2)).await;
    first.stop("KILL").await;
    assert_eq!(kafka.committed(GROUP), Some(0));

    setup.set_fault(Fault::None);
    ends(kafka.agent(&setup, &["--label=partition=", "--no-follow"]), 0).await;
    assert_eq!(setup.stored().await.len(), 300);
    assert_eq!(kafka.committed(GROUP), Some(300));
}

#[tokio::test]
async fn outage_beyond_the_poll_interval_keeps_the_membership() {
    let setup = Setup::new().await;
    let kafka = Kafka::new(4);
    kafka.write_bulky(0..6000);

    setup.set_fault(Fault::Away);
    let mut agent = kafka.agent(&setup, &["--buffer=1MiB", "--metrics-listen=127.0.0.1:0"]);
    setup.wait_for_pushes(1).await;
    tokio::time::sleep(MAX_POLL_INTERVAL + Duration::from_secs(2)).await;
    let lines_read = read::metric(&agent.metrics().await, "tailwater_agent_read_lines_total").await.unwrap();
    assert!(lines_read < 4000.0, "reading has not paused at {lines_read}");
    assert_eq!(kafka.committed(GROUP), Some(0));

    setup.set_fault(Fault::None);
    kafka.wait_for_commits(6000).await;
    assert_eq!(agent.stop("TERM").await, 0);
    assert_each_once(&setup.stored().await, 0..6000);
    assert_eq!(agent.stderr().matches("as a member").count(), 1);
    assert_contains(&agent.stderr(), &["ledger: 6000 lines"]);
}

#[tokio::test]
async fn agents_share_partitions_through_rebalances() {
    let share = async |assignor: &str| {
        let setup = Setup::new().await;
        let kafka = Kafka::new(4);
        let strategy = format!("--kafka-option=partition.assignment.strategy={assignor}");
        kafka.write(&lines(0..100));

        // The first agent gives up partitions whose lines no server has.
        setup.set_fault(Fault::Away);
        let mut first = kafka.agent(&setup, &[&strategy]);
        setup.wait_for_pushes(1).await;
        let mut second = kafka.agent(&setup, &[&strategy]);
        second.wait_for_stderr("reads 2 partitions").await;
        assert_eq!(kafka.committed(GROUP), Some(0));

        setup.set_fault(Fault::None);
        kafka.write(&lines(100..200));
        kafka.wait_for_commits(200).await;

        first.stop("KILL").await;
        kafka.write(&lines(200..300));
        kafka.wait_for_commits(300).await;
        assert_eq!(second.stop("TERM").await, 0);
        assert_each_once(&setup.stored().await, 0..300);
    };
    tokio::join!(share("range"), share("cooperative-sticky"));
}

#[tokio::test]
async fn last_lines_are_committed_at_the_stop() {
    let setup = Setup::new().await;
    let kafka = Kafka::new(1);
    kafka.write(&["old"; 5]);
    let mut agent = kafka.agent(&setup, &["--tail=1", "--multiline", "--stages", r#"!= "noise""#]);
    kafka.wait_for_commits(5).await;

    kafka.write(&["java.lang.Error: a\n", "\tat A.b(A.java:1)\n", "noise", "{}", "{\"noise\":1}"]);
    setup.wait_for(3).await;
    assert_eq!(agent.stop("TERM").await, 0);

    assert_eq!(texts(&setup.stored().await), ["old", "java.lang.Error: a\n\tat A.b(A.java:1)", "{}"]);
    assert_eq!(kafka.committed(GROUP), Some(10));
}

#[tokio::test]
async fn removed_messages_are_reported() {
    let setup = Setup::new().await;
    let kafka = Kafka::new(1);
    kafka.commit(GROUP, 3);
    // The mock keeps 5 MiB of a partition.
    kafka.write_bulky(0..7000);

    let agent = ends(kafka.agent(&setup, &["--no-follow"]), 0).await;
    let stored = setup.stored().await;
    let first = 7000 - stored.len();
    assert_each_once(&stored, first..7000);
    assert_contains(
        &agent.stderr(),
        &[&format!("before they were read (offsets 3 to {})", first - 1), "1 possible gap"],
    );
}

#[tokio::test]
async fn offset_beyond_the_end_is_reported() {
    let setup = Setup::new().await;
    let kafka = Kafka::new(1);
    kafka.commit(GROUP, 50);
    kafka.write(&lines(0..10));

    let agent = ends(kafka.agent(&setup, &["--no-follow"]), 0).await;
    assert_each_once(&setup.stored().await, 0..10);
    assert_contains(&agent.stderr(), &["ends at offset 10, before 50"]);
    assert_eq!(kafka.committed(GROUP), Some(10));
}

#[tokio::test]
async fn stream_leaves_the_group_alone_and_outlasts_the_broker() {
    let setup = Setup::new().await;
    let kafka = Kafka::new(1);
    kafka.write(&lines(0..30));

    let mut stream = setup.stream(&[&kafka.source()]);
    stream.wait_for_stdout("line 29").await;
    kafka.mock.broker_down(1).unwrap();
    stream.wait_for_stderr("onnect").await;
    kafka.mock.broker_up(1).unwrap();
    kafka.write(&lines(30..40));
    stream.wait_for_stdout("line 39").await;

    assert_eq!(stream.stop("TERM").await, 0);
    assert_eq!(stream.lines(), lines(20..40));
    assert_eq!(kafka.committed(GROUP), None);
}

#[tokio::test]
async fn old_messages_are_backfill() {
    let setup = Setup::with_config("").await;
    let mut kafka = Kafka::new(1);
    kafka.write(&["new"]);
    kafka.time -= 48 * 3_600_000;
    kafka.write(&["old"]);

    let stream = setup.project.run(&["stream", &kafka.source(), "--no-follow", "--addr", &setup.server.url()], 0).await;
    assert_eq!(texts(&setup.stored().await), ["old", "new"]);
    assert_contains(&stream.stderr(), &["1 as backfill"]);
}

#[tokio::test]
async fn tls_and_sasl_let_only_the_right_user_in() {
    let setup = Setup::new().await;
    let kafka = Kafka::new(1);
    kafka.write(&["secret line"]);

    create_certificates(&setup.project).await;
    let address = gate::start(kafka.mock.bootstrap_servers().parse().unwrap(), setup.project.folder()).await;
    let source = format!("kafka://{address}/{TOPIC}");
    setup.project.write("password", format!("{}\r\n", gate::PASSWORD));
    let read = async |flags: &str, code, expected| {
        let all = format!("{source} --no-follow --broker-username {} {flags}", gate::USER);
        let stream = ends(setup.stream(&Vec::from_iter(all.split(' '))), code).await;

        let output = stream.stdout() + &stream.stderr();
        assert_contains(&output, &[expected]);
        assert!(!output.contains("hunter"), "{output}");
    };

    let identity = "--broker-tls-cert client.pem --broker-tls-key client.key";
    let valid = format!("{identity} --broker-tls-ca ca.pem --broker-password-file password");
    for mechanism in ["plain", "scram-sha-256", "SCRAM-SHA-512"] {
        read(&format!("{valid} --kafka-mechanism {mechanism}"), 0, "secret line").await;
    }

    let wrong_password = format!("{identity} --broker-tls-ca ca.pem --broker-password hunter3");
    let unknown_authority = format!("{identity} --broker-password-file password");
    tokio::join!(
        read(&wrong_password, 1, "wrong password"),
        read(&unknown_authority, 1, "certificate verify failed"),
        read("--broker-tls-ca ca.pem --broker-password-file password", 1, "cannot reach the brokers"),
    );
}

#[tokio::test]
async fn mistakes_are_named_without_secrets() {
    let setup = Setup::new().await;
    let kafka = Kafka::new(1);
    let source = kafka.source();
    let missing = format!("{source}-old");
    let with_password = source.replace("//", "//ann:hunter2@");
    let nats = source.replace("kafka://", "nats://");

    for (arguments, code, expected) in [
        (&[missing.as_str(), "--no-follow"][..], 1, "the topic logs-old does not exist"),
        (&[&with_password], 2, "credentials belong in flags"),
        (&[&source, "--kafka-option=enable.auto.commit=true"], 2, "cannot set enable.auto.commit"),
        (&[&source, "--kafka-option=sasl.pasword=hunter2"], 2, "sasl.pasword"),
        (&[&source, "--broker-tls-ca=absent.pem"], 2, "absent.pem"),
        (&[&source, "--broker-username=ann"], 2, "--broker-password-file"),
        (&[&source, "--broker-password=hunter2", "--broker-password-file=absent"], 2, "a source has both"),
        (
            &[&nats, "--broker-username=ann", "--broker-password=hunter2", "--kafka-mechanism=scram-sha-512"],
            2,
            "NATS would get",
        ),
        (&[&source, "--on-demand", "--consumer-group=a"], 2, "--on-demand cannot join"),
    ] {
        let agent = ends(setup.agent(arguments), code).await;
        assert_contains(&agent.stderr(), &[expected]);
        assert!(!agent.stderr().contains("hunter2"), "{}", agent.stderr());
    }

    setup.project.write(".tailwater.yaml", "presets: {shared: {consumer-group: tailwater}}");
    let stream = ends(setup.stream(&[&source, "--preset=shared"]), 2).await;
    assert_contains(&stream.stderr(), &["not allowed here"]);
}

#[tokio::test]
async fn partition_without_a_leader_stops_no_other() {
    let setup = Setup::new().await;
    let kafka = Kafka::new(2);
    kafka.write(&lines(0..100));
    kafka.mock.partition_leader(TOPIC, 1, None).unwrap();

    let agent = kafka.agent(&setup, &[]);
    setup.wait_for(50).await;
    kafka.mock.partition_leader(TOPIC, 1, Some(1)).unwrap();
    kafka.wait_for_commits(100).await;

    assert_each_once(&setup.stored().await, 0..100);
    assert_contains(&agent.stderr(), &["partition 1 of logs has no leader"]);
}

#[tokio::test]
async fn clock_ahead_and_tombstone_lose_and_add_no_line() {
    let setup = Setup::new().await;
    let mut kafka = Kafka::new(1);
    kafka.time += 3_600_000;
    kafka.write(&["early"]);
    let producer: BaseProducer = kafka.config().create().unwrap();
    producer.send(BaseRecord::<str, str>::to(TOPIC).key("gone")).unwrap();
    producer.flush(DEADLINE).unwrap();

    ends(setup.agent(&[&kafka.source(), "--no-follow", "--kafka-option=group.protocol=consumer"]), 0).await;
    assert_eq!(texts(&setup.stored().await), ["early"]);
    assert_eq!(kafka.committed(GROUP), Some(2));
}
