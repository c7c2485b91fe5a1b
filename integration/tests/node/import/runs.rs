//! Imports that are interrupted or repeated.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use tailwater_integration::read::metric;
use tailwater_integration::server::signal;
use tailwater_integration::{ReservedPort, ServerConfig, eventually};

use super::proxy::Seen;
use super::*;

#[tokio::test]
async fn killed_import_continues_with_its_relative_start() {
    for name in ["KILL", "INT"] {
        let first = now_ns() - 4 * HOUR + 10 * MINUTE;
        let batch = numbered(APP, first, MINUTE, 200);
        let source = server_with(SMALL_PAGES, &batch).await;
        let is_stuck = Arc::new(AtomicBool::new(true));
        let holds = Arc::clone(&is_stuck);
        let loki = Proxy::start(&source, move |request| {
            let is_held = request.reads(first + 3 * HOUR) && holds.load(Ordering::Relaxed);
            if is_held { Answer::Hang } else { Answer::Pass }
        })
        .await;
        let destination = Server::start().await;
        let user = User::new();
        let args = ["--since", "4h", "--parallel", "1"];
        let start_of =
            |seen: &[Seen]| seen.iter().filter(|seen| seen.is_for_lines()).map(|seen| seen.number("start")).min();

        let mut child = user.command(&loki.url(), &destination.url(), &args).stderr(Stdio::null()).spawn().unwrap();
        let mut before = Vec::new();
        eventually("the import to be midway", async || {
            before.extend(loki.take_seen());
            before.iter().any(|request| request.reads(first + 3 * HOUR))
        })
        .await;
        signal(child.id().unwrap(), name).await;
        assert_eq!(child.wait().await.unwrap().code(), (name == "INT").then_some(130));

        is_stuck.store(false, Ordering::Relaxed);
        user.import(&loki.url(), &destination.url(), &args).await.assert(0, &["earlier runs have covered"]);

        let after = loki.take_seen();
        assert_eq!(start_of(&after), start_of(&before));
        assert!(!after.iter().any(|request| request.reads(first + HOUR)));
        assert_has(&destination, &batch).await;
    }
}

#[tokio::test]
async fn repeated_import_pushes_nothing() {
    let at = midnight() - HOUR;
    let batch = (0..300).fold(Batch::new(), |batch, n| batch.line(APP, at + n / 6 * 2 * MINUTE, &format!("{}", n % 2)));
    let source = server_with(SMALL_PAGES, &batch).await;
    let config = ServerConfig::new("");
    let mut destination = config.start().await;
    let user = User::new();

    let first = user.import(&source.url(), &destination.url(), &["--since", "3d"]).await;
    first.assert(0, &["copied 300 lines"]);
    user.import(&source.url(), &destination.url(), &["--since", "3d"]).await.assert(0, &["copied 0 lines (0 B) in"]);

    for (args, is_flushed) in [(["--parallel", "1"], false), (["--parallel", "64"], true), (["--since", "4d"], true)] {
        if is_flushed {
            assert_eq!(destination.client().send("POST", "/flush", &[], "").await.status, 204);
        }
        destination.kill().await;
        destination = config.start().await;

        let again = User::new().import(&source.url(), &destination.url(), &args).await;
        again.assert(0, &["copied 0 lines (0 B) and skipped 300"]);
        assert_eq!(again.out, first.out);
        assert_eq!(metric(&destination.client(), "tailwater_backfill_lines_total").await.unwrap_or(0.0), 0.0);
    }
    assert_has(&destination, &batch).await;
}

#[tokio::test]
async fn state_that_the_servers_contradict_is_corrected() {
    let batch = numbered(APP, midnight() - HOUR, HOUR, 3);
    let source = server_with("", &batch).await;
    let port = ReservedPort::any();
    let destination = ServerConfig::new("").listen_on(port.addr).start().await;
    let user = User::new();
    user.import(&source.url(), &destination.url(), &["--since", "3d"]).await.assert(0, &[]);

    let late = Batch::new().line(APP, midnight(), "late");
    store(source.client(), &late).await;
    user.import(&source.url(), &destination.url(), &["--since", "3d"]).await.assert(0, &["copied 1 line "]);

    destination.kill().await;
    let empty = ServerConfig::new("").listen_on(port.addr).start().await;
    user.import(&source.url(), &empty.url(), &["--since", "3d"]).await.assert(0, &["copied 4 lines"]);
    assert_has(&empty, &batch.line(APP, midnight(), "late")).await;
}

#[tokio::test]
async fn import_warns_of_a_waiting_delete_request() {
    let source = server_with("", &numbered(APP, now_ns() - 2 * HOUR, SECOND, 3)).await;
    let destination = Server::with_config("compactor: {retention_enabled: true}").await;
    let delete =
        tailwater_integration::client::target("/loki/api/v1/delete", &[("query", APP), ("start", "1000000000")]);
    assert_eq!(destination.client().send("POST", &delete, &[], "").await.status, 204);

    let outcome = User::new().import(&source.url(), &destination.url(), &["--since", "3h"]).await;
    outcome.assert(1, &["waiting delete request"]);
}
