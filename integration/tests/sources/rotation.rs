//! Files that are rotated under other names and into other folders, replaced, or filled in later.

use futures_util::future::join_all;
use tailwater_integration::collector::texts;
use tailwater_integration::skip;

use crate::files::{change, following, survives, survives_while_off};
use crate::support::{Setup, assert_contains, assert_numbered, numbered};

const LOGROTATE: &str = "/usr/sbin/logrotate";

/// A script that rotates `app.log` twice, and writes the lines up to 59.
fn twice(first: &str, second: &str) -> String {
    format!(
        "mkdir -p old/2026; lines 5 19 >>app.log; mv app.log {first}; lines 20 39 >app.log; mv app.log {second}
        lines 40 59 >app.log"
    )
}

#[tokio::test]
async fn rotations_are_found_under_any_scheme() {
    for (first, second) in [
        ("app-2026-12-26T10-00-00.000.log", "app-2026-12-26T10-05-00.000.log"),
        ("app.2.log", "app.1.log"),
        ("app-9.log", "app-10.log"),
        ("20261225-app.log", "20261226-app.log"),
        ("old/2026/app-12-26-2026-1.log", "old/2026/app-12-26-2026-2.log"),
    ] {
        let script = twice(first, second);
        tokio::join!(
            survives("app.log", &script, 59),
            survives("*.log", &script, 59),
            survives_while_off("app.log", &script, 59),
            survives_while_off("*.log", &script, 59),
        );
    }
}

/// Where times of creation are unknown, a reused inode looks the same.
#[tokio::test]
async fn rotation_with_the_known_inode_and_other_lines_is_read() {
    let script = "lines 5 14 >>app.log; cp app.log app.log.2; lines 15 34 >app.log; mv app.log app.log.1
        lines 35 44 >app.log";
    tokio::join!(survives_while_off("app.log", script, 44), survives_while_off("app.log*", script, 44));

    let (setup, mut agent) = following(&["app.log"]).await;
    assert_eq!(agent.stop("TERM").await, 0);
    change(&setup, script).await;
    setup.send_once(&["app.log"]).await;
    assert_numbered(&texts(&setup.stored().await), 0..45);
}

#[tokio::test]
async fn other_logs_are_no_rotations() {
    let others =
        "for name in app-2.log app2.log app-error.log app-2-20261226.log web-20261226.log b/app.log b/app.log.1
        do mkdir -p b; { lines 0 4; echo foreign; } >$name; done";
    let renamed = format!("{others}; {}", twice("app-20261225.log", "app-20261226.log"));
    let truncated = format!("lines 5 9 >app.log; sleep 0.1; {others}");
    tokio::join!(survives_while_off("app.log", &renamed, 59), survives_while_off("app.log", &truncated, 9));
}

#[tokio::test]
async fn content_tells_a_backup_from_a_rotation() {
    for name in ["app.log.bak", "app.log.old"] {
        let backup = format!("cp app.log {name}; mv app.log app.log.1; lines 5 9 >app.log");
        let rotation = format!("mv app.log {name}; lines 5 9 >app.log; mv app.log {name}; lines 10 14 >app.log");
        tokio::join!(survives_while_off("app.log", &backup, 9), survives_while_off("app.log", &rotation, 14));
    }
}

#[tokio::test]
async fn search_that_reaches_its_bound_is_reported() {
    let (setup, mut agent) = following(&["app.log"]).await;
    assert_eq!(agent.stop("TERM").await, 0);
    change(&setup, "mkdir $(seq 300) z; lines 5 9 >>app.log; mv app.log z/app.log.1; touch app.log").await;
    assert_contains(
        &setup.send_once(&["app.log"]).await.stderr(),
        &["too many entries to search", "lines may be missing"],
    );
}

#[tokio::test]
async fn log_that_repeats_another_is_read() {
    let (setup, _agent) = following(&["*.log"]).await;
    setup.project.write("app-2.log", numbered(0..5));
    setup.wait_for(10).await;
    assert_numbered(&setup.stored_of("app-2").await, 0..5);
}

#[tokio::test]
async fn rotations_are_found_beside_the_target_of_a_link() {
    let setup = Setup::new().await;
    change(&setup, "mkdir -p pods/a/b links; lines 0 4 >pods/a/b/0.log; ln -s ../pods/a/b/0.log links/web.log").await;
    setup.send_once(&["links"]).await;
    let script = "cd pods/a/b; lines 5 9 >>0.log; mv 0.log 0.log.20261226-100000; lines 10 14 >0.log
        mv 0.log 0.log.20261226-100500; lines 15 19 >0.log; echo foreign >1.log";
    change(&setup, script).await;

    let agent = setup.send_once(&["links"]).await;
    assert_numbered(&texts(&setup.stored().await), 0..20);
    assert!(!agent.stderr().contains("missing"), "{}", agent.stderr());
}

#[tokio::test]
async fn compressed_rotation_that_was_never_read_is_a_gap() {
    let (setup, mut agent) = following(&["app.log"]).await;
    agent.signal("STOP").await;
    let script = "mv app.log app-20261225.log; sleep 0.1; echo lost >app-20261226.log; gzip app-*; lines 5 9 >app.log";
    change(&setup, script).await;
    agent.signal("CONT").await;

    setup.wait_for(10).await;
    assert_eq!(agent.stop("TERM").await, 0);
    assert_contains(&agent.stderr(), &["lines may be missing", "1 rotated file"]);
}

#[tokio::test]
async fn unread_end_in_a_compressed_copy_is_a_gap() {
    let (setup, mut agent) = following(&["app.log"]).await;
    agent.signal("STOP").await;
    change(&setup, "sleep 0.1; echo lost >>app.log; gzip <app.log >app.log.1.gz; lines 5 9 >app.log").await;
    agent.signal("CONT").await;

    setup.wait_for(10).await;
    assert_eq!(agent.stop("TERM").await, 0);
    assert_contains(&agent.stderr(), &["lines are missing", "5 B unread"]);
}

#[tokio::test]
async fn copy_of_a_file_that_was_only_seen_empty_is_read() {
    let (setup, agent) = following(&["app.log"]).await;
    change(&setup, ": >app.log").await;
    agent.wait_for_stderr("was truncated").await;
    change(&setup, "sleep 0.5").await;

    agent.signal("STOP").await;
    change(&setup, "lines 5 9 >>app.log; cp app.log app.log.1; : >app.log").await;
    agent.signal("CONT").await;
    setup.finish(agent, 0..10).await;
}

/// Rotates three times under a running agent, and twice without it.
async fn rotate_with(pattern: &str, rules: &str) {
    let setup = Setup::new().await;
    let log = setup.project.path("logs/app.log");
    setup.project.write("logs/app.log", numbered(0..5));
    setup.project.write("rules", format!("{log:?} {{\nrotate 9\n{}\n}}\n", rules.replace(", ", "\n")));
    let rotate = async |first: usize| {
        // Names with dates must differ.
        let pause = if rules.contains("dateext") { "sleep 1" } else { ":" };
        let script = format!(
            "mkdir -p logs/old old; chmod go-w . logs rules; {pause}; lines {first} {} >>logs/app.log
            {LOGROTATE} --force --state status rules; lines {} {} >>logs/app.log",
            first + 9,
            first + 10,
            first + 19
        );
        change(&setup, &script).await;
    };

    let mut agent = setup.agent(&[pattern]);
    setup.wait_for(5).await;
    for first in [5, 25, 45] {
        rotate(first).await;
        setup.wait_for(first + 20).await;
    }
    assert_eq!(agent.stop("TERM").await, 0);

    rotate(65).await;
    rotate(85).await;
    for _ in 0..2 {
        let again = setup.send_once(&[pattern]).await;
        assert_eq!(texts(&setup.stored().await).join("\n") + "\n", numbered(0..105), "{pattern}: {rules}");
        assert!(!again.stderr().contains("missing"), "{pattern}: {rules}: {}", again.stderr());
    }
}

#[tokio::test]
async fn every_method_of_logrotate_gives_each_line_once() {
    if !std::path::Path::new(LOGROTATE).exists() {
        return skip("every_method_of_logrotate_gives_each_line_once", "logrotate is not installed");
    }

    for rules in [
        "copytruncate, extension .log",
        "copytruncate, extension .log, dateext, dateformat -%Y%m%d-%s",
        "copytruncate, olddir old",
        "create, olddir old",
        "create, olddir ../old, extension .log",
        "renamecopy",
        "renamecopy, olddir old",
    ] {
        join_all(["logs", "logs/*.log", "logs/app.log"].map(|pattern| rotate_with(pattern, rules))).await;
    }
}

#[tokio::test]
async fn longer_replacement_continues_at_the_position() {
    let (setup, agent) = following(&["app.log"]).await;
    change(&setup, "lines 0 9 >.new; mv .new app.log").await;
    setup.wait_for(10).await;
    change(&setup, "rm app.log; sleep 0.5; lines 0 2 >app.log; sleep 0.5; lines 3 19 >>app.log").await;
    setup.finish(agent, 0..20).await;

    change(&setup, "lines 0 29 >.new; mv .new app.log").await;
    setup.finish(setup.agent(&["app.log"]), 0..30).await;
    survives("app.log", "lines 5 39 >.new; mv .new app.log", 39).await;
}

#[tokio::test]
async fn positions_outlive_an_empty_mount_point() {
    let setup = Setup::new().await;
    setup.project.write("logs/app.log", numbered(0..5));
    setup.send_once(&["logs"]).await;
    change(&setup, "mkdir -p far/away/disk; mv logs/app.log far/away/disk; lines 5 9 >>far/away/disk/app.log").await;

    let mut agent = setup.agent(&["logs"]);
    agent.wait_for_stderr("its directory is empty").await;
    change(&setup, "cp far/away/disk/app.log .new; mv .new logs/app.log").await;
    setup.wait_for(10).await;
    assert_eq!(agent.stop("TERM").await, 0);
    assert_numbered(&texts(&setup.stored().await), 0..10);
    assert!(!agent.stderr().contains("missing"), "{}", agent.stderr());
}

#[tokio::test]
async fn deleted_file_is_a_gap_once() {
    let (setup, mut agent) = following(&["app.log"]).await;
    assert_eq!(agent.stop("TERM").await, 0);
    change(&setup, "rm app.log; touch other").await;

    let mut agent = setup.agent(&["app.log"]);
    agent.wait_for_stderr("lines may be missing").await;
    assert_eq!(agent.stop("TERM").await, 0);

    setup.project.write("app.log", numbered(5..9));
    assert!(!setup.send_once(&["app.log"]).await.stderr().contains("missing"));
    assert_numbered(&texts(&setup.stored().await), 0..9);
}

#[tokio::test]
async fn preallocated_file_is_read_as_it_is_filled() {
    let setup = Setup::new().await;
    let fill = async |offset: usize, text: &str| {
        setup.project.write("piece", text);
        change(&setup, &format!("dd if=piece of=app.log bs=1 seek={offset} conv=notrunc")).await;
    };
    change(&setup, "lines 0 4 >app.log; truncate -s 4M app.log").await;
    let agent = setup.agent(&["*.log"]);
    setup.wait_for(5).await;
    fill(numbered(0..5).len(), "line 5\nli").await;
    setup.finish(agent, 0..6).await;

    let agent = setup.agent(&["*.log"]);
    fill(numbered(0..6).len(), &numbered(6..300)).await;
    setup.wait_for(300).await;
    fill(3 << 20, &numbered(300..305)).await;
    setup.finish(agent, 0..305).await;
}

#[tokio::test]
async fn one_zero_makes_no_binary_file() {
    let setup = Setup::new().await;
    setup.project.write("logs/ldap.log", "bind failed: data 52e, v4563\0\nnext\n");
    setup.project.write("logs/wtmp", b"\x07\0\0\0pts/0\0\0\0root\n");
    setup.send_once(&["logs"]).await;
    assert_eq!(texts(&setup.stored().await), ["bind failed: data 52e, v4563\0", "next"]);
}

#[tokio::test]
async fn push_skips_holes() {
    let setup = Setup::new().await;
    change(&setup, "truncate -s 400K app.log; lines 0 4 >>app.log; truncate -s 1M app.log").await;
    setup.project.run(&["push", "--addr", &setup.url, "-l", "service_name=app", "app.log"], 0).await;
    assert_numbered(&setup.stored_of("app").await, 0..5);
}
