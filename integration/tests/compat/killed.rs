//! The folder of a killed server: its newest lines are only in the write-ahead log.

use tailwater_integration::ServerConfig;
use tailwater_integration::fixtures::{settings, unpack};

use crate::{
    FIRST_RELEASE, FIRST_WITH_TIES, FIRST_WITH_VERSION_2, LAST_WITH_VERSION_1, assert_batches_in_blocks,
    assert_queries, assert_tokens, fixture_of, flush, push,
};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn killed_release_leaves_a_readable_folder() {
    assert_folder_is_readable(FIRST_RELEASE).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn killed_fbbe21d_leaves_a_readable_folder() {
    assert_folder_is_readable(LAST_WITH_VERSION_1).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn killed_52df84b4_leaves_a_readable_folder() {
    assert_folder_is_readable(FIRST_WITH_VERSION_2).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn killed_2d01853a_leaves_a_readable_directory() {
    assert_folder_is_readable(FIRST_WITH_TIES).await;
}

async fn assert_folder_is_readable(release: &str) {
    let fixture = fixture_of(release, "killed");
    let config = ServerConfig::new(&settings().yaml());
    unpack(&fixture.join("data"), config.data());
    assert_batches_in_blocks("before the start", config.data(), 1).await;

    let server = config.start().await;
    assert!(!config.data().join("wal/retired").exists(), "an upgrade must continue the WAL");
    assert_queries("opened", &server, 4).await;
    push(&server, 4).await;
    assert_queries("after a push", &server, 5).await;
    assert_tokens("after a push", &server, &fixture, 5).await;
    server.kill().await;

    let server = config.start().await;
    assert_queries("opened again", &server, 5).await;
    flush(&server).await;
    assert_queries("in blocks", &server, 5).await;
    assert_tokens("in blocks", &server, &fixture, 5).await;
    assert_batches_in_blocks("in blocks", config.data(), 5).await;
}
