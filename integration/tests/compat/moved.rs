//! `./data` of a release that ignored the locations in Loki's configuration files.

use std::process::Output;

use tailwater_integration::ServerConfig;
use tailwater_integration::fixtures::{settings, unpack};
use tailwater_integration::s3::{S3Server, files};
use tailwater_integration::server::command;

use crate::{S3_SERVER, assert_queries, assert_tokens, fixture, flush, push};

fn with_release_data(loki: &str) -> ServerConfig {
    let config = ServerConfig::new(&format!("{}\n{loki}", settings().yaml())).without_data_flag();
    unpack(&fixture("killed").join("data"), config.data());
    config
}

async fn storage(config: &ServerConfig, action: &str) -> Output {
    command(["storage", action, "--config", "config.yaml"]).current_dir(config.folder()).output().await.unwrap()
}

async fn assert_move_fails(config: &ServerConfig, reason: &str) {
    let output = storage(config, "move").await;
    assert!(!output.status.success() && String::from_utf8_lossy(&output.stderr).contains(reason), "{output:?}");
}

async fn assert_used_until_moved(config: &ServerConfig) {
    let server = config.start().await;
    assert!(server.log().contains("tailwater storage move --config"), "{}", server.log());
    assert_queries("before the move", &server, 4).await;
    assert_move_fails(config, "stop it first").await;
    server.kill().await;

    for action in ["ls", "move", "move", "check", "ls"] {
        let output = storage(config, action).await;
        assert!(output.status.success(), "{action}: {output:?}");
        assert!(action != "ls" || String::from_utf8_lossy(&output.stdout).contains("blue"), "{output:?}");
    }
    let server = config.start().await;
    assert!(!server.log().contains("storage move"), "{}", server.log());
    push(&server, 4).await;
    flush(&server).await;
    assert_queries("after the move", &server, 5).await;
    assert_tokens("after the move", &server, &fixture("killed"), 5).await;
    assert!(!config.data().join("store").exists());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn release_data_moves_into_lokis_folders() {
    let config = with_release_data("common: {path_prefix: loki, storage: {filesystem: {chunks_directory: chunks}}}");
    let foreign = ["chunks/blue/7f3a/chunk", "loki/wal/00000007", "loki/wal/meta"].map(|f| config.folder().join(f));
    for file in &foreign {
        std::fs::create_dir_all(file.parent().unwrap()).unwrap();
        std::fs::write(file, "foreign").unwrap();
    }
    assert_move_fails(&config, "cannot be merged").await;
    std::fs::remove_file(&foreign[2]).unwrap();
    assert_used_until_moved(&config).await;
    assert!(foreign[0].exists() && foreign[1].exists() && files(config.data(), "").is_empty());
    assert!(!files(&config.folder().join("chunks"), ".blk").is_empty());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn release_data_moves_into_lokis_bucket() {
    let store = S3Server::start(S3_SERVER).await;
    assert_used_until_moved(&with_release_data(&format!("storage_config: {{aws: {{s3: '{}'}}}}", store.loki_url())))
        .await;
    assert!(!store.objects(".blk").is_empty());
}
