//! Compressed files under `--no-follow`: each line is sent once.

use tailwater_integration::collector::texts;

use crate::support::{Setup, assert_contains, assert_numbered, numbered, shell};
use crate::times::gzip;

#[tokio::test]
async fn log_that_begins_like_another_is_sent_whole() {
    let setup = Setup::new().await;
    setup.project.write("x/web.log", numbered(0..1));
    setup.project.write("x/job.log", numbered(0..1));
    setup.send_once(&["--state", "s", "x"]).await;

    shell(&setup.project, "rm x/job.log").await;
    setup.project.write("y/db.log.gz", gzip(numbered(0..100)));
    setup.project.write("x/web.log.1.gz", gzip(numbered(0..3)));
    setup.send_once(&["--state", "s", "x", "y"]).await;

    assert_numbered(&setup.stored_of("db").await, 0..100);
    assert_numbered(&setup.stored_of("web").await[1..], 0..3);
}

#[tokio::test]
async fn files_are_known_by_their_content() {
    let setup = Setup::new().await;
    for numbers in [0..100, 100..220, 100..230] {
        setup.project.write("export.log.gz", gzip(numbered(numbers)));
        setup.send_once(&["export.log.gz"]).await;
    }
    shell(&setup.project, "cp export.log.gz new; mv new export.log.gz").await;
    setup.send_once(&["export.log.gz"]).await;
    setup.send_once(&["export.log.gz"]).await;

    assert_numbered(&texts(&setup.stored().await), 0..230);
}

#[tokio::test]
async fn equal_short_rotations_are_all_sent() {
    let setup = Setup::new().await;
    for day in 1..=3 {
        setup.project.write(&format!("logs/job.log-2026010{day}.gz"), gzip("ok\n"));
        shell(&setup.project, &format!("rm -f logs/job.log-2026010{}.gz", day - 1)).await;
        setup.send_once(&["logs"]).await;
    }

    assert_eq!(texts(&setup.stored().await), ["ok"; 3]);
}

#[tokio::test]
async fn unread_end_of_a_compressed_rotation_is_sent() {
    for (sent, rotate) in
        [(50, "mv app.log app.log.2"), (500, "cp app.log app.log.2; : >app.log"), (0, "mv app.log app.log.2")]
    {
        let setup = Setup::new().await;
        setup.project.write("app.log", numbered(0..sent));
        setup.send_once(&["app.log*"]).await;

        setup.project.append("app.log", numbered(sent..600));
        shell(&setup.project, &format!("{rotate}; gzip app.log.2; sleep 0.05")).await;
        setup.project.write("app.log.1.gz", gzip(numbered(600..610)));
        setup.project.write("app.log", numbered(610..620));
        let stderr = setup.send_once(&["app.log*"]).await.stderr();
        setup.send_once(&["app.log*"]).await;

        assert_numbered(&texts(&setup.stored().await), 0..620);
        assert!(!stderr.contains("missing"), "{stderr}");
    }
}

#[tokio::test]
async fn binary_content_is_skipped_unless_it_is_named() {
    let setup = Setup::new().await;
    setup.project.write("logs/wtmp.1.gz", gzip(b"\x07\0\0\0\x01\x02\0\0pts/0\0\0\0\n"));

    assert_contains(&setup.send_once(&["logs"]).await.stderr(), &["wtmp.1.gz", "is binary"]);
    assert_eq!(setup.stored().await.len(), 0);

    setup.send_once(&["logs/wtmp.1.gz"]).await;
    assert_eq!(setup.stored().await.len(), 1);
}

#[tokio::test]
async fn archive_from_before_a_state_of_0_2_is_left_out() {
    let setup = Setup::new().await;
    setup.project.write("logs/app.log", numbered(5..10));
    setup.send_once(&["--state", "s", "logs"]).await;

    // That release has no records of compressed files.
    let mut state = std::fs::read_to_string(setup.project.path("s")).unwrap();
    state = state.replace("#compressed", "#other");
    setup.project.write("s", state);
    setup.project.write("logs/app.log.3.gz", gzip(numbered(0..5)));
    shell(&setup.project, "touch -t 202001010000 logs/app.log.3.gz").await;
    setup.project.write("logs/app.log.1.gz", gzip(numbered(10..15)));

    assert_contains(&setup.send_once(&["--state", "s", "logs"]).await.stderr(), &["left out 1 compressed file"]);
    assert!(!setup.send_once(&["--state", "s", "logs"]).await.stderr().contains("left out"));
    assert_numbered(&texts(&setup.stored().await), 5..15);
}

#[tokio::test]
async fn since_limits_only_the_first_run() {
    let setup = Setup::new().await;
    for (name, numbers) in [("logs/app.log.2.gz", 0..5), ("logs/app.log.1.gz", 5..9)] {
        setup.project.write(name, gzip(numbered(numbers)));
        shell(&setup.project, &format!("touch -d '2 hours ago' {name}")).await;
        setup.send_once(&["--since", "1h", "logs"]).await;
    }

    assert_numbered(&texts(&setup.stored().await), 5..9);
}

#[tokio::test]
async fn compressed_records_of_containers_are_skipped_with_a_notice() {
    let setup = Setup::new().await;
    let record = "2026-01-02T10:00:00Z stdout F hello\n";
    setup.project.write("pods/shop_web_1234/web/0.log.20260102-100000.gz", gzip(record));

    assert_contains(&setup.send_once(&["pods"]).await.stderr(), &["0.log.20260102-100000.gz", "compressed"]);
    assert_eq!(setup.stored().await.len(), 0);
}

#[tokio::test]
async fn tail_selects_the_last_lines() {
    let setup = Setup::new().await;
    setup.project.write("t.log.gz", gzip(numbered(0..100)));

    for (tail, first) in [("5", 95), ("2", 98), ("20", 80)] {
        let args = ["stream", "--no-follow", "--tail", tail, "-o", "raw", "t.log.gz"];
        assert_numbered(&setup.project.run(&args, 0).await.lines(), first..100);
    }

    setup.send_once(&["--tail", "5", "t.log.gz"]).await;
    setup.send_once(&["--tail", "5", "t.log.gz"]).await;
    assert_numbered(&texts(&setup.stored().await), 95..100);
}

#[tokio::test]
async fn positions_survive_a_release_that_drops_their_text() {
    let setup = Setup::new().await;
    setup.project.write("app.log.gz", gzip(numbered(0..5)));
    setup.send_once(&["--state", "s", "app.log.gz"]).await;

    let state = std::fs::read_to_string(setup.project.path("s")).unwrap();
    assert_contains(&state, &[r#""text":"#]);
    setup.project.write("s", state.replace(r#""text":"#, r#""unknown":"#));
    setup.send_once(&["--state", "s", "app.log.gz"]).await;

    assert_numbered(&texts(&setup.stored().await), 0..5);
}

#[tokio::test]
async fn following_agent_reads_rotations_that_were_compressed_in_its_absence() {
    let setup = Setup::new().await;
    setup.project.write("app.log.3.gz", gzip("never wanted\n"));
    setup.project.write("app.log", numbered(0..3));
    setup.finish(setup.agent(&["app.log", "--from-start"]), 0..3).await;

    setup.project.write("app.log.2.gz", gzip(numbered(0..5)));
    setup.project.write("app.log.1.gz", gzip(numbered(5..7)));
    std::fs::remove_file(setup.project.path("app.log")).unwrap();
    for end in [8, 9] {
        setup.project.write("app.log", numbered(7..end));
        setup.finish(setup.agent(&["app.log"]), 0..end).await;
    }
    assert!(setup.stored().await.iter().all(|entry| entry.label("filename").ends_with("app.log")));
}

#[tokio::test]
async fn push_takes_folders_and_archives_and_goes_on_after_a_bad_file() {
    let setup = Setup::new().await;
    setup.project.write("logs/a.gz", &gzip("lost\n")[..12]);
    setup.project.write("logs/b.log", numbered(0..2));
    setup.project.write("logs/c.png", b"\x89PNG\r\n\x1a\n\0\0\0\rIHDR");
    setup.project.write("member.log", numbered(2..4));
    shell(&setup.project, "tar czf logs/d.tgz member.log").await;

    let process = setup.project.run(&["push", "--addr", &setup.url, "-l", "app=a", "missing.log", "logs"], 1).await;
    assert_numbered(&texts(&setup.stored().await), 0..4);
    assert_contains(
        &process.stderr(),
        &["missing.log: ", "a.gz: the compressed data is truncated", "c.png: is binary", "2 inputs not read whole"],
    );
}

#[tokio::test]
async fn rotations_of_a_log_that_was_empty_keep_their_equal_lines() {
    let setup = Setup::new().await;
    let line = format!("{:.0} ERROR no answer\n", jiff::Timestamp::now());
    let args = ["agent", "app.log", "--from-start", "--no-follow", "--time=auto", "--addr", &setup.url];
    setup.project.write("app.log", "");
    setup.project.run(&args, 0).await;

    setup.project.write("app.log.2.gz", gzip(line.repeat(3)));
    setup.project.write("app.log.1.gz", gzip(line.repeat(2)));
    setup.project.write("app.log", &line);
    for _ in 0..2 {
        setup.project.run(&args, 0).await;
        assert_eq!(setup.stored().await.len(), 6);
    }
}
