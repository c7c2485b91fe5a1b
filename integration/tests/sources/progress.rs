//! The line of progress, on a terminal and in a pipe.

use tailwater_integration::skips::lacks;

use crate::support::{Setup, assert_contains, bulky, ends};

const SLOW: &str = "limits_config: {ingestion_rate_mb: 99, ingestion_burst_size_mb: 99, per_stream_rate_limit: 1MB, per_stream_rate_limit_burst: 600KB}";
const SLOWED: &str = "slowed to 1.0 MiB/s by the server's limit";

#[tokio::test]
async fn slowed_push_says_so_and_prints_no_refusals() {
    if lacks("script") {
        return;
    }
    let setup = Setup::with_config(SLOW).await;
    setup.project.write("big.log", bulky(0..2000));

    let in_pipe = setup.project.spawn(&["push", "--addr", &setup.url, "-l", "app=pipe", "big.log"]);
    let on_terminal = setup.on_terminal(&format!("push --addr {} -l app=terminal big.log", setup.url));
    let quiet = setup.on_terminal(&format!("push --addr {} -l app=quiet --quiet big.log", setup.url));

    let piped = ends(in_pipe, 0).await.stderr();
    assert_contains(&piped, &[SLOWED, "pushed 2000 lines", "per_stream_rate_limit"]);
    assert!(!piped.contains(['\r', '\x1b', '%']) && !piped.contains("ignored"), "{piped}");

    let screen = ends(on_terminal, 0).await.stdout();
    assert_contains(&screen, &[&format!(" %, {SLOWED}"), "2000 lines"]);
    assert!(!screen.contains("ignored"), "{screen}");

    assert_eq!(ends(quiet, 0).await.stdout(), "");
    assert_eq!(setup.stored_of("terminal").await.len(), 2000);
}

#[tokio::test]
async fn recording_shows_progress_and_erases_it() {
    if lacks("script") {
        return;
    }
    let setup = Setup::new().await;
    let args = format!(r#"capture record --addr {} --for 2s -o saved '{{app="a"}}'"#, setup.server.url());

    let screen = ends(setup.on_terminal(&args), 0).await.stdout();

    assert_contains(&screen, &[" %, recorded 0 lines", "\r\x1b[2KRecorded 0 lines"]);
}
