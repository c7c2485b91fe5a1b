//! The source `nats://`.

use std::time::Duration;

use async_nats::ConnectOptions;
use async_nats::jetstream::consumer::{self, AckPolicy, pull};
use async_nats::jetstream::stream::{self, RetentionPolicy, Stream};
use async_nats::jetstream::{self, Context};
use base64::prelude::{BASE64_URL_SAFE_NO_PAD, Engine as _};
use nkeys::KeyPair;
use serde_json::{Value, json};
use tailwater_integration::collector::{Process, Project, texts};
use tailwater_integration::{ReservedPort, eventually, read};

use crate::support::{Fault, Setup, assert_contains, bulky, ends};
use crate::{assert_each_once, create_certificates, lines};

const CONSUMER: &str = "tailwater-logs_all";
const ACK_WAIT: Duration = Duration::from_secs(2);

/// A server whose data is in the folder of a project.
struct Nats {
    process: Process,
    port: ReservedPort,
    /// The name of its configuration and of its data.
    name: String,
}

impl Nats {
    async fn with_config(project: &Project, config: &str) -> Self {
        let port = ReservedPort::any();
        let name = format!("nats-{}", port.addr.port());
        project.write(&format!("{name}.conf"), format!("listen: \"{}\"\n{}", port.addr, config.replace("DATA", &name)));
        Self { process: Self::spawn(project, &name).await, port, name }
    }

    async fn start(project: &Project) -> Self {
        Self::with_config(project, "jetstream { store_dir: DATA }").await
    }

    async fn spawn(project: &Project, name: &str) -> Process {
        // Debian's folder is in the path of root alone.
        let script = format!("PATH=$PATH:/usr/sbin exec nats-server -c {name}.conf");
        let process = Process::spawn(project.program("sh").args(["-c", &script]));
        process.wait_for_stderr("Server is ready").await;
        process
    }

    fn source(&self, subject: &str) -> String {
        format!("nats://{}/{subject}", self.port.addr)
    }

    /// Creates the stream `LOGS` of `logs.>`, unless it exists.
    async fn logs_with(&self, options: ConnectOptions, config: stream::Config) -> Logs {
        let context = jetstream::new(Box::pin(options.connect(self.port.addr.to_string())).await.unwrap());
        let config = stream::Config { name: "LOGS".to_owned(), subjects: vec!["logs.>".to_owned()], ..config };
        Logs { stream: context.get_or_create_stream(config).await.unwrap(), context }
    }

    async fn logs(&self) -> Logs {
        self.logs_with(ConnectOptions::new(), stream::Config::default()).await
    }
}

struct Logs {
    context: Context,
    stream: Stream,
}

impl Logs {
    async fn write(&self, subject: &'static str, texts: &[impl AsRef<str>]) {
        for part in texts.chunks(500) {
            let mut acks = Vec::new();
            for text in part {
                acks.push(self.context.publish(subject, text.as_ref().to_owned().into()).await.unwrap());
            }
            for ack in acks {
                ack.await.unwrap();
            }
        }
    }

    /// Creates the consumer of the agents, so that it delivers again soon.
    async fn create_impatient_consumer(&self) {
        let name = Some(CONSUMER.to_owned());
        let config = pull::Config { durable_name: name, ack_wait: ACK_WAIT, max_ack_pending: -1, ..Default::default() };
        self.stream.create_consumer(config).await.unwrap();
    }

    async fn consumer(&self) -> consumer::Info {
        self.stream.consumer_info(CONSUMER).await.unwrap()
    }

    async fn wait_for_acks(&self) {
        eventually("acknowledgements", async || {
            let info = self.consumer().await;
            info.num_pending == 0 && info.num_ack_pending == 0
        })
        .await;
    }
}

#[tokio::test]
async fn agent_continues_where_the_last_one_ended() {
    let setup = Setup::new().await;
    let nats = Nats::start(&setup.project).await;
    let logs = nats.logs().await;
    let source = nats.source("logs.>");

    logs.write("logs.api", &lines(0..7000)).await;
    ends(setup.agent(&[&source, "--no-follow"]), 0).await;
    logs.wait_for_acks().await;

    logs.write("logs.web", &lines(7000..7010)).await;
    let second = ends(setup.agent(&[&source, "--no-follow"]), 0).await;
    assert_contains(&second.stderr(), &["ledger: 10 lines"]);

    let stored = setup.stored().await;
    assert_each_once(&stored, 0..7010);
    assert!(stored[0].labels.keys().eq(["job", "service_name", "subject"]), "{:?}", stored[0]);
    assert_eq!(stored[7000].label("service_name"), "logs.web");
}

#[tokio::test]
async fn killed_agent_loses_nothing_and_equal_messages_count_once_each() {
    let setup = Setup::new().await;
    let nats = Nats::start(&setup.project).await;
    let logs = nats.logs().await;
    logs.create_impatient_consumer().await;
    logs.write("logs.api", &["same"; 300]).await;

    setup.set_fault(Fault::NoAnswer);
    let mut first = setup.agent(&[&nats.source("logs.>")]);
    setup.wait_for(1).await;
    first.stop("KILL").await;
    assert_eq!(logs.consumer().await.ack_floor.stream_sequence, 0);

    setup.set_fault(Fault::None);
    let mut second = setup.agent(&[&nats.source("logs.>")]);
    logs.wait_for_acks().await;
    assert_eq!(second.stop("TERM").await, 0);
    assert_eq!(setup.stored().await.len(), 300);
    assert!(!second.stderr().contains("gap"), "{}", second.stderr());
}

#[tokio::test]
async fn outage_beyond_the_ack_wait_repeats_nothing() {
    let setup = Setup::new().await;
    let nats = Nats::start(&setup.project).await;
    let logs = nats.logs().await;
    logs.create_impatient_consumer().await;
    logs.write("logs.api", &Vec::from_iter(bulky(0..9000).lines())).await;

    setup.set_fault(Fault::Away);
    let mut agent = setup.agent(&[&nats.source("logs.>"), "--buffer=1MiB", "--metrics-listen=127.0.0.1:0"]);
    setup.wait_for_pushes(1).await;
    tokio::time::sleep(2 * ACK_WAIT).await;
    let lines_read = read::metric(&agent.metrics().await, "tailwater_agent_read_lines_total").await.unwrap();
    assert!(lines_read < 9000.0, "reading has not paused");
    assert_eq!(logs.consumer().await.ack_floor.stream_sequence, 0);

    setup.set_fault(Fault::None);
    logs.wait_for_acks().await;
    assert_eq!(agent.stop("TERM").await, 0);
    assert_each_once(&setup.stored().await, 0..9000);
    assert_contains(&agent.stderr(), &["ledger: 9000 lines"]);
}

#[tokio::test]
async fn agents_share_the_messages_and_stream_takes_none() {
    let setup = Setup::new().await;
    let nats = Nats::start(&setup.project).await;
    let logs = nats.logs().await;
    let source = nats.source("logs.>");
    logs.write("logs.api", &lines(0..30)).await;

    let elsewhere = Setup::new().await;
    let mut stream = elsewhere.stream(&[&source]);
    stream.wait_for_stdout("line 29").await;
    let mut agents = [setup.agent(&[&source]), setup.agent(&[&source])];
    eventually("two pulls", async || logs.stream.consumer_info(CONSUMER).await.is_ok_and(|info| info.num_waiting == 2))
        .await;

    logs.write("logs.api", &lines(30..500)).await;
    logs.wait_for_acks().await;
    stream.wait_for_stdout("line 499").await;
    assert_eq!(stream.stop("TERM").await, 0);
    assert_eq!(stream.lines(), lines(20..500));
    assert_eq!(logs.stream.get_info().await.unwrap().state.consumer_count, 1);

    for agent in &mut agents {
        assert_eq!(agent.stop("TERM").await, 0);
        assert!(!agent.stderr().contains("ledger: 0 lines") && !agent.stderr().contains("gap"), "{}", agent.stderr());
    }
    assert_each_once(&setup.stored().await, 0..500);
}

#[tokio::test]
async fn stack_traces_are_joined_within_their_subject() {
    let setup = Setup::new().await;
    let nats = Nats::start(&setup.project).await;
    let logs = nats.logs().await;
    let mut acks = Vec::new();
    for (subject, text) in [("logs.a", "java.lang.Error: a"), ("logs.b", "between"), ("logs.a", "\tat A.b(A.java:1)")] {
        acks.push(logs.context.publish(subject, text.into()).await.unwrap());
    }
    for ack in acks {
        ack.await.unwrap();
    }

    let _agent = setup.agent(&[&nats.source("logs.>"), "--multiline"]);
    assert_eq!(texts(&setup.wait_for(2).await), ["java.lang.Error: a\n\tat A.b(A.java:1)", "between"]);
    logs.wait_for_acks().await;
}

#[tokio::test]
async fn restart_of_the_broker_loses_nothing() {
    let setup = Setup::new().await;
    let mut nats = Nats::start(&setup.project).await;
    nats.logs().await.write("logs.api", &lines(0..10)).await;
    let mut agent = setup.agent(&[&nats.source("logs.>")]);
    setup.wait_for(10).await;

    nats.process.stop("INT").await;
    agent.wait_for_stderr("the connection is lost").await;
    nats.process = Nats::spawn(&setup.project, &nats.name).await;
    nats.logs().await.write("logs.api", &lines(10..20)).await;

    setup.wait_for(20).await;
    assert_eq!(agent.stop("TERM").await, 0);
    assert_each_once(&setup.stored().await, 0..20);
    assert!(!agent.stderr().contains("gap") && !agent.stderr().contains("removed"), "{}", agent.stderr());
}

#[tokio::test]
async fn subjects_that_are_added_to_the_stream_are_left_alone() {
    let setup = Setup::new().await;
    let nats = Nats::start(&setup.project).await;
    let logs = nats.logs().await;
    let mut agent = setup.agent(&[&nats.source("logs.>")]);
    agent.wait_for_stderr("reads the stream").await;

    let subjects = vec!["logs.>".to_owned(), "orders.>".to_owned()];
    logs.context.update_stream(stream::Config { subjects, ..logs.stream.cached_info().config.clone() }).await.unwrap();
    logs.write("orders.new", &["order"]).await;
    logs.write("logs.api", &["line"]).await;
    logs.wait_for_acks().await;

    assert_eq!(agent.stop("TERM").await, 0);
    assert_eq!(texts(&setup.stored().await), ["line"]);
    assert!(!ends(setup.agent(&[&nats.source("logs.>"), "--no-follow"]), 0).await.stderr().contains("gap"));
}

#[tokio::test]
async fn messages_that_are_removed_after_their_delivery_are_reported() {
    let setup = Setup::new().await;
    let nats = Nats::start(&setup.project).await;
    let logs = nats.logs_with(ConnectOptions::new(), stream::Config { max_messages: 10, ..Default::default() }).await;
    logs.write("logs.api", &lines(0..10)).await;

    setup.set_fault(Fault::Away);
    let mut killed = setup.agent(&[&nats.source("logs.>")]);
    setup.wait_for_pushes(1).await;
    eventually("the delivery", async || logs.consumer().await.num_ack_pending == 10).await;
    killed.stop("KILL").await;
    let mut agent = setup.agent(&[&nats.source("logs.>")]);
    agent.wait_for_stderr("reads the stream").await;

    logs.write("logs.api", &lines(10..20)).await;
    agent.wait_for_stderr("that another agent had not stored").await;
    eventually("the delivery", async || logs.consumer().await.num_ack_pending == 10).await;
    logs.write("logs.api", &lines(20..21)).await;
    agent.stop("TERM").await;
    assert_contains(&agent.stderr(), &["that this agent had not stored"]);
}

#[tokio::test]
async fn second_source_of_the_same_messages_is_refused() {
    let setup = Setup::new().await;
    let port = ReservedPort::any();
    let source = |team| format!("{{source: 'nats://{}/logs', label: [team={team}]}}", port.addr);
    setup.project.write("agent.yaml", format!("sources: [{}, {}]", source("a"), source("b")));

    let check = ends(setup.project.spawn(&["agent", "check", "agent.yaml"]), 2).await;
    assert_contains(&check.stderr(), &["another source reads the same messages"]);
}

#[tokio::test]
async fn removed_messages_are_reported() {
    let setup = Setup::new().await;
    let nats = Nats::start(&setup.project).await;
    let logs = nats.logs_with(ConnectOptions::new(), stream::Config { max_messages: 10, ..Default::default() }).await;
    let read = async |subject| ends(setup.agent(&[&nats.source(subject), "--no-follow"]), 0).await.stderr();

    // Those before the first start were never wanted.
    logs.write("logs.api", &lines(0..15)).await;
    assert!(!read("logs.>").await.contains("gap"));
    assert!(!read("logs.api").await.contains("gap"));

    logs.write("logs.api", &lines(15..50)).await;
    assert_contains(&read("logs.>").await, &["has removed 25 messages that no agent had read", "1 possible gap"]);
    assert_contains(&read("logs.api").await, &["sequence numbers 16 to 40", "1 possible gap"]);
    assert!(!read("logs.>").await.contains("gap"));
}

#[tokio::test]
async fn subjects_that_cannot_be_read_safely_say_why() {
    let setup = Setup::new().await;
    let plain = Nats::with_config(&setup.project, "").await;
    let agent = ends(setup.agent(&[&plain.source("logs"), "--no-follow"]), 1).await;
    assert_contains(&agent.stderr(), &["has no JetStream"]);

    let nats = Nats::start(&setup.project).await;
    let source = nats.source("logs.>");
    let waiting = setup.agent(&[&source]);
    waiting.wait_for_stderr("no JetStream stream stores logs.>").await;
    let queue = stream::Config { retention: RetentionPolicy::WorkQueue, ..Default::default() };
    let logs = nats.logs_with(ConnectOptions::new(), queue).await;
    logs.write("logs.api", &["kept"]).await;
    setup.wait_for(1).await;

    let stream = ends(setup.stream(&[&source, "--no-follow"]), 1).await;
    assert_contains(&stream.stderr(), &["is a work queue"]);

    let config = stream::Config { name: "audit".to_owned(), ..Default::default() };
    let audit = logs.context.create_stream(config).await.unwrap();
    let name = Some("lax".to_owned());
    audit
        .create_consumer(pull::Config { durable_name: name, ack_policy: AckPolicy::All, ..Default::default() })
        .await
        .unwrap();
    let agent = ends(setup.agent(&[&nats.source("audit"), "--no-follow", "--consumer-group=lax"]), 1).await;
    assert_contains(&agent.stderr(), &["the consumer lax does not wait for the acknowledgement of each message"]);
}

#[tokio::test]
async fn mirror_is_read_by_its_name() {
    let setup = Setup::new().await;
    let nats = Nats::start(&setup.project).await;
    let logs = nats.logs().await;
    logs.write("logs.web", &["other"]).await;
    logs.write("logs.api", &["copied"]).await;
    let mirror = Some(stream::Source { name: "LOGS".to_owned(), ..Default::default() });
    logs.context.create_stream(stream::Config { name: "HUB".to_owned(), mirror, ..Default::default() }).await.unwrap();

    let agent = setup.agent(&[&nats.source("logs.api"), "--nats-stream=HUB"]);
    assert_eq!(texts(&setup.wait_for(1).await), ["copied"]);
    agent.wait_for_stderr("reads the stream HUB").await;
}

fn jwt(issuer: &KeyPair, subject: &KeyPair, claims: &Value) -> String {
    let encode = |value: Value| BASE64_URL_SAFE_NO_PAD.encode(value.to_string());
    let header = encode(json!({"typ": "JWT", "alg": "ed25519-nkey"}));
    let body = encode(json!({"iat": 1, "iss": issuer.public_key(), "sub": subject.public_key(), "nats": claims}));

    let signature = issuer.sign(format!("{header}.{body}").as_bytes()).unwrap();
    format!("{header}.{body}.{}", BASE64_URL_SAFE_NO_PAD.encode(signature))
}

/// The configuration of a server with an operator, and the file of credentials of `user`.
fn operator_mode(user: &KeyPair) -> (String, String) {
    let operator = KeyPair::new_operator();
    let system = KeyPair::new_account();
    let account = KeyPair::new_account();
    let limits = json!({
        "subs": -1, "data": -1, "payload": -1, "imports": -1, "exports": -1, "conn": -1, "leaf": -1, "wildcards": true,
        "mem_storage": -1, "disk_storage": -1, "streams": -1, "consumer": -1,
    });

    let config = format!(
        "operator: \"{}\"\nsystem_account: {system_key}\nresolver: MEMORY\n\
         resolver_preload: {{ {system_key}: \"{}\", {}: \"{}\" }}",
        jwt(&operator, &operator, &json!({"type": "operator", "version": 2})),
        jwt(&operator, &system, &json!({"type": "account", "version": 2})),
        account.public_key(),
        jwt(&operator, &account, &json!({"type": "account", "version": 2, "limits": limits})),
        system_key = system.public_key(),
    );
    let credentials = format!(
        "-----BEGIN NATS USER JWT-----\n{}\n------END NATS USER JWT------\n\n\
         -----BEGIN USER NKEY SEED-----\n{}\n------END USER NKEY SEED------\n",
        jwt(&account, user, &json!({"type": "user", "version": 2, "subs": -1, "data": -1, "payload": -1})),
        user.seed().unwrap(),
    );
    (config, credentials)
}

#[tokio::test]
async fn every_kind_of_credentials_works() {
    let setup = Setup::new().await;
    let project = &setup.project;
    let user = KeyPair::new_user();
    let seed = user.seed().unwrap();
    let (operator, credentials) = operator_mode(&user);
    create_certificates(project).await;
    project.write("secret", "hunter2\n");
    project.write("user.nk", format!("{seed}\n"));
    project.write("user.creds", credentials.replace('\n', "\r\n"));

    let with_certificate = ConnectOptions::new()
        .add_root_certificates(project.path("ca.pem"))
        .add_client_certificate(project.path("client.pem"), project.path("client.key"));
    let kinds = [
        (
            "authorization { user: ann, password: hunter2 }".to_owned(),
            ConnectOptions::with_user_and_password("ann".to_owned(), "hunter2".to_owned()),
            "--broker-username ann --broker-password-file secret",
        ),
        (
            "authorization { token: hunter2 }".to_owned(),
            ConnectOptions::with_token("hunter2".to_owned()),
            "--nats-token-file secret",
        ),
        (
            format!("authorization {{ users: [{{ nkey: {} }}] }}", user.public_key()),
            ConnectOptions::with_nkey(seed.clone()),
            "--nats-nkey-file user.nk",
        ),
        (operator, ConnectOptions::with_credentials(&credentials).unwrap(), "--nats-credentials-file user.creds"),
        (
            "tls { cert_file: server.pem, key_file: server.key, ca_file: ca.pem, verify: true }".to_owned(),
            with_certificate,
            "--broker-tls-ca ca.pem --broker-tls-cert client.pem --broker-tls-key client.key",
        ),
    ];

    for (config, options, flags) in kinds {
        let nats = Nats::with_config(project, &format!("jetstream {{ store_dir: DATA }}\n{config}")).await;
        nats.logs_with(options, stream::Config::default()).await.write("logs.api", &["inside"]).await;
        let read = async |flags: &str, code| {
            let all = format!("{} --no-follow {flags}", nats.source("logs.api"));
            let stream = ends(setup.stream(&Vec::from_iter(all.split(' '))), code).await;

            assert!(!stream.stderr().contains("hunter") && !stream.stderr().contains(&seed), "{}", stream.stderr());
            stream.stdout()
        };

        assert_eq!(read(flags, 0).await, "inside\n", "{flags}");
        assert_eq!(read("--broker-username ann --broker-password hunter3", 1).await, "", "{flags}");
    }
}
