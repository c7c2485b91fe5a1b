//! Pages of other sites at every HTTP port: they change nothing, and read nothing by DNS rebinding.

use tailwater_integration::collector::Project;
use tailwater_integration::{Batch, Client, Reply, ReservedPort, Server, ServerConfig, eventually, now_ns};

use crate::texts;

const STREAM: &str = r#"{app="a"}"#;
const FOREIGN: &str = "https://site.example";
const ALLOWED: &str = "https://app.example";
const LABELS: &str = "/loki/api/v1/labels";
const HOSTS_VARIABLE: &str = "TAILWATER_SERVER_ALLOWED_HOSTS";
const ORIGINS_VARIABLE: &str = "TAILWATER_SERVER_ALLOWED_ORIGINS";

fn browser(client: &Client) -> Client {
    client.clone().header("User-Agent", "Mozilla/5.0").header("Accept-Language", "en")
}

fn page(client: &Client, origin: &str) -> Client {
    browser(client).header("Origin", origin)
}

/// A public name with the port of the client.
fn public_host(client: &Client) -> String {
    format!("site.example:{}", client.addr().port())
}

/// A page that has pointed its name at this machine, and poses as a proxy.
fn rebound(client: &Client) -> Client {
    let direct = browser(client).header("Host", &public_host(client)).header("Connection", "keep-alive");
    direct.header("X-Forwarded-For", "192.0.2.1")
}

#[track_caller]
fn assert_refused(reply: &Reply, setting: &str) {
    assert!(reply.status == 403 && reply.text().contains(setting), "{} {}", reply.status, reply.text());
}

#[tokio::test]
async fn foreign_pages_change_nothing_on_a_server() {
    let yaml = format!("server: {{allowed_origins: ['{ALLOWED}']}}\ncompactor: {{retention_enabled: true}}");
    let server = ServerConfig::new(&yaml).arg("--grpc-listen=127.0.0.1:0").start().await;
    let client = server.client();
    let foreign = page(&client, FOREIGN);
    page(&client, ALLOWED).push_ok(&Batch::one(STREAM, "allowed")).await;

    let delete = format!("/loki/api/v1/delete?query=%7Bapp%3D%22a%22%7D&start={}", now_ns() - 60_000_000_000);
    for reply in [
        foreign.push(&Batch::one(STREAM, "foreign")).await,
        foreign.send("POST", "//otlp/v1/logs", &[], "").await,
        foreign.send("POST", &delete, &[], "").await,
        foreign.send("POST", "/log_level?log_level=debug", &[], "").await,
        foreign.send("DELETE", "/ring?member=a", &[], "").await,
        foreign.send("POST", "/flush", &[], "").await,
        browser(&client).header("Sec-Fetch-Site", "cross-site").get("/flush").await,
        browser(&client).send("GET", "/flush", &[("Referer", "http://site.example/")], "").await,
        page(&Client::new(server.listening().grpc.unwrap()), FOREIGN)
            .send("POST", "/logproto.Pusher/Push", &[], "")
            .await,
    ] {
        assert_refused(&reply, "server.allowed_origins");
    }

    assert_eq!(texts(&client.lines(STREAM).await), ["allowed"]);
    assert_eq!(client.get("/flush").await.status, 204);
    assert_eq!(foreign.send("POST", LABELS, &[], "").await.status, 200, "a query changes nothing");
}

#[tokio::test]
async fn own_page_makes_changes_through_a_proxy_that_rewrites_host() {
    let server = Server::start().await;
    let proxied = page(&server.client(), "http://logs.example");
    let pass = proxied.get("/ui/pass").await.text();

    assert_refused(&proxied.send("POST", "/flush", &[], "").await, "server.allowed_origins");
    for reply in [
        proxied.send("POST", &format!("/flush?pass={pass}"), &[], "").await,
        proxied.send("POST", "/flush", &[("X-Forwarded-Host", "logs.example")], "").await,
        proxied.send("POST", "/flush", &[("Sec-Fetch-Site", "same-origin")], "").await,
    ] {
        assert_eq!(reply.status, 204, "{}", reply.text());
    }
}

#[tokio::test]
async fn local_server_refuses_rebinding_but_not_programs_or_proxies() {
    let server = Server::start().await;
    let client = server.client();
    for path in [LABELS, "/loki/api/v1/tail", "/ui/pass", "/config"] {
        assert_refused(&rebound(&client).get(path).await, "server.allowed_hosts");
    }

    let program = client.clone().header("Host", &public_host(&client));
    let grafana = browser(&program).header("X-Forwarded-For", "192.0.2.1");
    let nginx = browser(&client).header("Host", "logs.example");
    for allowed in [program, grafana, nginx] {
        assert_eq!(allowed.get(LABELS).await.status, 200, "{allowed:?}");
    }

    let listed = Server::with_config("server: {allowed_hosts: [site.example]}").await;
    assert_eq!(rebound(&listed.client()).get(LABELS).await.status, 200);
}

#[tokio::test]
async fn receiver_takes_pushes_only_of_allowed_pages() {
    let project = Project::new().env(ORIGINS_VARIABLE, ALLOWED);
    let receiver = project.spawn(&["capture", "recv", "--listen", "127.0.0.1:0"]);
    let client = receiver.client_after("listening on ").await;
    let push = async |sender: Client| sender.send("POST", "/logtap/raw", &[], r#"{"msg":"a"}"#).await;

    assert_refused(&push(page(&client, FOREIGN)).await, ORIGINS_VARIABLE);
    assert_refused(&push(rebound(&client)).await, HOSTS_VARIABLE);
    assert_eq!(push(page(&client, ALLOWED)).await.status, 204);
}

#[tokio::test]
async fn agent_hides_its_metrics_from_rebinding() {
    let server = Server::start().await;
    let project = Project::new();
    project.write("a.log", "");
    let agent = project.spawn(&["agent", "a.log", "--addr", &server.url(), "--metrics-listen=127.0.0.1:0"]);
    let client = agent.metrics().await;

    assert_refused(&rebound(&client).get("/metrics").await, HOSTS_VARIABLE);
    assert_eq!(browser(&client).get("/metrics").await.status, 200);
}

#[tokio::test]
async fn promtail_ports_refuse_foreign_pages() {
    let server = Server::start().await;
    let project = Project::new();
    let status_port = ReservedPort::any();
    let push_port = ReservedPort::any();
    let yaml = format!(
        "server: {{http_listen_address: 127.0.0.1, http_listen_port: {}, enable_runtime_reload: true}}\n\
         positions: {{filename: positions.yaml}}\n\
         clients: [{{url: '{}/loki/api/v1/push'}}]\n\
         scrape_configs:\n\
         - job_name: push\n  \
           loki_push_api: {{server: {{http_listen_address: 127.0.0.1, http_listen_port: {}}}, labels: {{app: a}}}}\n",
        status_port.addr.port(),
        server.url(),
        push_port.addr.port()
    );
    project.write("promtail.yaml", yaml);
    let agent = project.spawn(&["agent", "--config", "promtail.yaml"]);
    for port in [&status_port, &push_port] {
        agent.wait_for_stderr(&format!("listening on http://{}", port.addr)).await;
    }
    let status = Client::new(status_port.addr);
    eventually("the jobs to run", async || status.get("/config").await.status == 200).await;

    let push = page(&Client::new(push_port.addr), FOREIGN).send("POST", "/promtail/api/v1/raw", &[], "line").await;
    assert_refused(&push, ORIGINS_VARIABLE);
    assert_refused(&rebound(&status).get("/config").await, HOSTS_VARIABLE);

    let link = browser(&status).header("Sec-Fetch-Site", "cross-site");
    assert_refused(&link.get("/reload").await, ORIGINS_VARIABLE);
    assert_eq!(link.get("/targets").await.status, 200);
}
