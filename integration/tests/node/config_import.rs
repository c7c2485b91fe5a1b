//! `tailwater config import`, and a server that starts with its output.

use tailwater_integration::Server;
use tailwater_integration::server::command;

const LOKI: &str = "\
auth_enabled: false
common: {ring: {instance_addr: 127.0.0.1, kvstore: {store: inmemory}}}
querier: {query_timeout: '${TIMEOUT:-5m}'}
ruler: {alertmanager_url: 'http://localhost:9093'}
";

#[tokio::test]
async fn imported_file_starts_a_server_without_warnings() {
    let folder = tempfile::tempdir().unwrap();
    std::fs::write(folder.path().join("loki.yaml"), LOKI).unwrap();
    let output = command(["config", "import", "loki.yaml"]).current_dir(folder.path()).output().await.unwrap();
    assert!(output.status.success() && output.stderr.starts_with(b"decide: server.http_listen_address"), "{output:?}");
    let server = Server::with_config(&String::from_utf8(output.stdout).unwrap()).await;
    let diff = server.client().get("/config?mode=diff").await.text();
    assert!(diff.contains("query_timeout: 5m") && diff.contains("http://localhost:9093"), "{diff}");
    assert!(!server.log().contains("level=warn"), "{}", server.log());
}
