//! Requirements on the object store: conditional writes, responses in time, and URLs
//! that name the bucket.

use std::process::Stdio;

use tailwater_integration::s3::S3Server;
use tailwater_integration::{Batch, Server, ServerConfig, eventually, now_ns, within};
use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::net::TcpListener;

use crate::{LOAD, S3_SERVER, flush};

/// Makes the server a member of a cluster.
const MEMBER: &str = "server: {grpc_listen_address: 127.0.0.1, grpc_listen_port: 0}\n\
    memberlist: {bind_addr: [127.0.0.1], bind_port: 0}\n";

async fn push(server: &Server, line: &str) {
    server.client().push_ok(&Batch::new().line(LOAD, now_ns(), line)).await;
}

async fn has_state(server: &Server, state: &str) -> bool {
    let metric = format!("tailwater_objects_conditional_writes{{state=\"{state}\"}} 1");
    server.client().get("/metrics").await.text().contains(&metric)
}

#[tokio::test]
async fn unfit_store_refuses_the_start() {
    let mut store = S3Server::start(S3_SERVER).await;
    for (fault, yaml, said) in [("ignore-conditions", MEMBER, "ignores If-Match"), ("reject-conditions", "", "501")] {
        store.set_fault(fault).await;
        let folder = tempfile::tempdir().unwrap();
        std::fs::write(folder.path().join("config.yaml"), format!("data_dir: data\n{yaml}")).unwrap();
        let args =
            ["serve", "--http-listen", "127.0.0.1:0", "--config", "config.yaml", "--storage-url", "s3://logs/here"];
        let mut command = tailwater_integration::server::command(args);
        command.current_dir(folder.path()).envs(store.environment()).stderr(Stdio::piped()).kill_on_drop(true);
        let output = within("the server to end", command.output()).await.unwrap();
        let log = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.code() == Some(1) && log.contains(said) && log.contains("upgrade it"), "{fault}: {log}");
    }
    assert_eq!(store.objects(""), store.objects(".write-check"));
}

#[tokio::test]
async fn store_that_returns_unfit_gets_no_write() {
    let mut store = S3Server::start(S3_SERVER).await;
    store.set_fault("down").await;
    let config = store.server_config(&format!("{MEMBER}querier: {{resume_secret: a-secret-of-this-test}}\n"));
    let server = config.start().await;
    push(&server, "kept").await;
    assert!(has_state(&server, "unchecked").await);
    store.set_fault("ignore-conditions").await;
    let reply = server.client().send("POST", "/flush", &[], "").await;
    assert!(reply.status == 503 && reply.text().contains("ignores If-Match"), "{} {}", reply.status, reply.text());
    assert!(has_state(&server, "unsupported").await);
    eventually("the error", async || server.log().contains("failed the check of conditional writes")).await;
    assert_eq!(store.objects(""), store.objects(".write-check"));
    server.kill().await;
    store.set_fault("ok").await;
    let server = config.start().await;
    flush(&server.client()).await;
    assert!(has_state(&server, "supported").await);
    assert_eq!((server.client().lines(LOAD).await.len(), store.objects(".blk").len()), (1, 1));
}

#[tokio::test]
async fn single_process_accepts_ignored_conditions() {
    let mut store = S3Server::start(S3_SERVER).await;
    store.set_fault("ignore-conditions").await;
    let server = store.server_config("").start().await;
    for line in ["one", "two"] {
        push(&server, line).await;
        flush(&server.client()).await;
    }
    assert!(has_state(&server, "emulated").await);
    assert_eq!(server.kill().await.matches("the store ignores").count(), 1);
    let server = store.server_config("").start().await;
    assert_eq!(server.client().lines(LOAD).await.len(), 2);
}

/// The timeout is beyond the patience of the test.
#[tokio::test]
async fn hung_request_is_sent_again() {
    let mut store = S3Server::start(S3_SERVER).await;
    let config = || store.server_config("storage: {request_timeout: 1h}");
    let (writer, reader) = (config(), config());
    let server = writer.start().await;
    push(&server, "one").await;
    store.set_fault("hang 1 PUT manifest.json").await;
    within("the flush", flush(&server.client())).await;
    store.wait_for_fault().await;
    server.kill().await;
    store.set_fault("hang 1 GET .blk").await;
    let server = reader.start().await;
    assert_eq!(within("the query", server.client().lines(LOAD)).await.len(), 1);
    store.wait_for_fault().await;
}

/// The server is given a proxy, which sees the URLs without a lookup of their hosts.
#[tokio::test]
async fn urls_name_the_bucket() {
    let own = |endpoint: &str, path: &str| {
        format!("storage: {{url: 's3://logs/prod', s3: {{endpoint: '{endpoint}', force_path_style: {path}}}}}")
    };
    let loki = "storage_config: {aws: {bucketnames: logs, endpoint: 'http://s3.localhost', s3forcepathstyle: false}}";
    let from_environment = [("AWS_ENDPOINT_URL", "http://s3.localhost"), ("AWS_VIRTUAL_HOSTED_STYLE_REQUEST", "true")];
    let cases: [(String, &[_], _); 6] = [
        (own("http://s3.localhost:9", "false"), &[], "http://logs.s3.localhost:9/prod/"),
        (own("http://logs.s3.localhost", "false"), &[], "http://logs.s3.localhost/prod/"),
        (own("http://127.0.0.1:9", "false"), &[], "http://127.0.0.1:9/logs/prod/"),
        (own("http://s3.localhost", "true"), &[], "http://s3.localhost/logs/prod/"),
        ("storage: {url: 's3://logs/prod'}".to_owned(), &from_environment, "http://logs.s3.localhost/prod/"),
        (loki.to_owned(), &[], "http://logs.s3.localhost/"),
    ];
    for (yaml, environment, expected) in cases {
        let proxy = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let config = ServerConfig::new(&yaml)
            .env("AWS_ACCESS_KEY_ID", "key")
            .env("AWS_SECRET_ACCESS_KEY", "secret")
            .env("AWS_ALLOW_HTTP", "true")
            .env("AWS_PROXY_URL", &format!("http://{}", proxy.local_addr().unwrap()));
        let server = environment.iter().fold(config, |config, (name, value)| config.env(name, value)).spawn();
        let (socket, _) = within("a request", proxy.accept()).await.unwrap();
        let request = BufReader::new(socket).lines().next_line().await.unwrap().unwrap();
        assert_eq!(request, format!("PUT {expected}.write-check HTTP/1.1"), "{yaml}");
        server.kill().await;
    }
}

#[tokio::test]
async fn missing_bucket_prevents_readiness() {
    let mut store = S3Server::start(S3_SERVER).await;
    store.set_fault("no-bucket").await;
    let server = store.server_config("").launch().await;
    let reply = server.client().get("/ready").await;
    let text = reply.text();
    assert!(reply.status == 503 && text.contains("the bucket of s3://logs/here does not exist"), "{text}");
    store.set_fault("ok").await;
    server.ready().await;
    store.set_fault("refuse").await;
    push(&server, "during an outage").await;
    assert_eq!(server.client().send("POST", "/flush", &[], "").await.status, 503);
    assert_eq!(server.client().get("/ready").await.status, 200);
}
