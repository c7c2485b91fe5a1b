//! Lines at their own times, and compressed input: `push`, `stream` and `agent`.

use std::io::Write as _;
use std::process::Stdio;
use std::time::Duration;

use tailwater_integration::collector::{Entry, Process, texts};
use tailwater_integration::now_ns;

use crate::support::{Fault, Setup, assert_contains, assert_numbered, ends, numbered, shell};

pub(crate) const SECOND: i64 = 1_000_000_000;

/// Longer than the idle time that parts two lines.
const PAUSE: Duration = Duration::from_millis(1500);

/// A whole second, some minutes ago.
pub(crate) fn recently() -> i64 {
    (now_ns() / SECOND - 600) * SECOND
}

/// A time without a zone, as a clock that is `hours` ahead of UTC shows it.
pub(crate) fn clock(time: i64, hours: i64) -> String {
    jiff::Timestamp::from_second(time / SECOND + hours * 3600).unwrap().strftime("%F %T").to_string()
}

pub(crate) fn gzip(content: impl AsRef<[u8]>) -> Vec<u8> {
    let mut encoder = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
    encoder.write_all(content.as_ref()).unwrap();
    encoder.finish().unwrap()
}

pub(crate) fn offsets(entries: &[Entry], start: i64) -> Vec<i64> {
    entries.iter().map(|entry| entry.timestamp - start).collect()
}

async fn push(setup: &Setup, args: &[&str], code: i32) -> Process {
    setup.project.run(&[&["push", "--addr", &setup.url, "-l", "app=x"], args].concat(), code).await
}

#[tokio::test]
async fn push_of_rotations_does_not_depend_on_their_order() {
    let setup = Setup::new().await;
    let time = clock(recently(), 0);
    setup.project.write("access.log.1", format!("{time} old\n").repeat(2));
    setup.project.write("access.log", format!("{time} new\n").repeat(3));

    for files in [["access.log", "access.log.1"], ["access.log.1", "access.log"]] {
        push(&setup, &[&["--time", "auto", "--input-zone", "utc"], &files[..]].concat(), 0).await;
    }

    let expected = ["old", "old", "new", "new", "new"].map(|word| format!("{time} {word}"));
    assert_eq!(texts(&setup.stored().await), expected);
}

#[tokio::test]
async fn push_keeps_times_order_and_equal_lines() {
    let setup = Setup::new().await;
    let start = recently();
    let [first, second] = [start, start + SECOND].map(|time| clock(time, -5));
    let trace =
        format!("{second} ERROR failed\njava.lang.IllegalStateException: no card\n\tat shop.Pay.run(Pay.java:10)");
    setup.project.write("app.log.1.gz", gzip(format!("Starting\n{first} ping\n{second} ping\n{first} ping\n")));
    setup.project.write("app.log", format!("{second} ping\n{trace}\nDone\n"));

    push(&setup, &["--time", "auto", "--input-zone", "-05:00", "app.log.1.gz", "app.log"], 0).await;

    let stored = setup.stored().await;
    let [early, late] = [first, second].map(|time| format!("{time} ping"));
    assert_eq!(texts(&stored), ["Starting", &early, &early, &late, &late, &trace, "Done"]);
    assert_eq!(offsets(&stored, start), [0, 1, 2, SECOND, SECOND + 1, SECOND + 2, SECOND + 5]);
}

#[tokio::test]
async fn push_joins_lines_and_takes_times_only_on_request() {
    let setup = Setup::new().await;
    setup.project.write("app.log", format!("{} a\n  b\n", clock(recently(), 0)));
    let before = now_ns();

    push(&setup, &["app.log"], 0).await;
    push(&setup, &["--multiline", "app.log"], 0).await;

    let stored = setup.stored().await;
    assert_eq!(Vec::from_iter(stored.iter().map(|entry| entry.line.lines().count())), [1, 1, 2]);
    assert!(stored[0].timestamp >= before);
}

#[tokio::test]
async fn push_completes_an_entry_of_an_open_pipe() {
    let setup = Setup::new().await;
    let start = recently();
    let mut command = setup.project.command(&["push", "--addr", &setup.url, "-l", "app=x", "--time", "auto"]);
    let mut process = Process::spawn(command.stdin(Stdio::piped()));

    process.input(format!("{} ERROR a\n", clock(start, 0))).await;

    assert_eq!(offsets(&setup.wait_for(1).await, start), [0]);
}

#[tokio::test]
async fn undated_line_of_an_idle_pipe_has_the_present_time() {
    let start = recently();
    for args in [&["push", "-l", "app=x"][..], &["agent", "-"], &["stream", "--", "cat"]] {
        let setup = Setup::new().await;
        let common = [args[0], "--addr", &setup.url, "--time=auto"];
        let mut command = setup.project.command(&[&common, &args[1..]].concat());
        let mut process = Process::spawn(command.stdin(Stdio::piped()));
        process.input(format!("{}Z a\nnear\n", clock(start, 0))).await;
        setup.wait_for(2).await;

        tokio::time::sleep(PAUSE).await;
        let before = now_ns();
        process.input("panic: late\n").await;

        let stored = setup.wait_for(3).await;
        assert_eq!(offsets(&stored[..2], start), [0, 1], "{args:?}");
        assert!(stored[2].timestamp >= before, "{args:?}");
    }
}

#[tokio::test]
async fn slow_server_parts_no_line_from_its_neighbour() {
    let setup = Setup::new().await;
    let start = recently();
    let text = format!("{}Z a\n{}", clock(start, 0), numbered(0..20_000));
    setup.set_fault(Fault::Status(503));
    let mut command =
        setup.project.command(&["push", "--addr", &setup.url, "-lapp=x", "--time=auto", "--batch-kib=16"]);
    let mut process = Process::spawn(command.stdin(Stdio::piped()));

    let recover = async {
        tokio::time::sleep(PAUSE).await;
        setup.set_fault(Fault::None);
    };
    tokio::join!(process.input(text), recover);

    assert_eq!(offsets(&setup.wait_for(20_001).await, start), Vec::from_iter(0..20_001));
}

#[tokio::test]
async fn undated_line_of_an_idle_file_is_fresh_and_stored_once() {
    let setup = Setup::new().await;
    let start = recently();
    let args = ["--time=auto", "app.log"];
    setup.project.write("app.log", format!("{}Z a\nnear\n", clock(start, 0)));
    let mut agent = setup.agent(&args);
    setup.wait_for(2).await;

    tokio::time::sleep(PAUSE).await;
    setup.set_fault(Fault::NoAnswer);
    // The clock of files is coarse.
    let before = now_ns() - SECOND;
    setup.project.append("app.log", "late\n");
    setup.wait_for(3).await;
    agent.stop("KILL").await;

    setup.set_fault(Fault::None);
    setup.project.append("app.log", format!("{}Z b\n", clock(start, 0)));
    let mut agent = setup.agent(&args);
    setup.wait_for(4).await;
    assert_eq!(agent.stop("TERM").await, 0);
    setup.project.append("app.log", "while away\n");
    let _agent = setup.agent(&args);

    let stored = setup.wait_for(5).await;
    assert_eq!(offsets(&stored[..3], start), [0, 1, 3]);
    assert_eq!(texts(&stored[3..]), ["late", "while away"]);
    assert!(stored[3].timestamp >= before);
}

#[tokio::test]
async fn time_in_a_wrong_zone_loses_no_line() {
    let setup = Setup::with_config("").await;
    let line = format!("{} a", clock(now_ns(), 9));
    setup.project.write("app.log", format!("{line}\n{line}\n"));

    let pushed = push(&setup, &["--time", "auto", "app.log"], 0).await;
    let sent = setup.send_once(&["--time", "auto", "app.log"]).await;

    assert_eq!(texts(&setup.stored().await), [&line; 4]);
    for process in [pushed, sent] {
        assert_contains(&process.stderr(), &["app.log", "--input-zone"]);
    }
}

#[tokio::test]
async fn push_unpacks_by_content_and_refuses_damage() {
    let setup = Setup::new().await;
    setup.project.write("a", [gzip(numbered(0..100)), gzip(numbered(100..200))].concat());
    setup.project.write("b.log", zstd::encode_all(numbered(200..300).as_bytes(), 1).unwrap());
    let mut damaged = gzip(numbered(0..5000));
    damaged[3000] ^= 0x10;
    setup.project.write("damaged.gz", damaged);
    setup.project.write("short.gz", &gzip(numbered(300..50_000))[..9000]);

    push(&setup, &["a", "b.log"], 0).await;
    assert_contains(&push(&setup, &["damaged.gz"], 1).await.stderr(), &["damaged.gz: ", "corrupt ("]);
    assert_numbered(&texts(&setup.stored().await), 0..300);

    assert_contains(&push(&setup, &["short.gz"], 1).await.stderr(), &["short.gz: ", "truncated"]);
    let stored = setup.stored().await;
    assert!(stored.len() > 1000);
    assert_numbered(&texts(&stored), 0..stored.len());
}

#[tokio::test]
async fn no_follow_sends_compressed_lines_once() {
    let setup = Setup::new().await;
    setup.project.write("logs/app.log.2.gz", gzip(numbered(0..5)));
    setup.send_once(&["logs"]).await;
    setup.project.write("logs/app.log", numbered(5..10));
    setup.send_once(&["logs"]).await;

    // The copy has only lines that were sent before the rotation.
    shell(&setup.project, "gzip -c logs/app.log > logs/app.log.1.gz").await;
    setup.send_once(&["logs"]).await;
    setup.send_once(&["logs"]).await;

    assert_numbered(&setup.stored_of("app").await, 0..10);
}

#[tokio::test]
async fn agent_repeats_the_times_of_lines_after_a_crash() {
    let setup = Setup::new().await;
    let start = recently();
    let lines = format!("{} ping\n", clock(start, 2)).repeat(3);
    setup.project.write("app.log", &lines);
    setup.project.write("agent.yaml", "sources: [{source: app.log, time: auto, input-zone: '+02:00'}]");
    let mut agent = setup.agent(&["--config", "agent.yaml"]);
    setup.wait_for(3).await;
    assert_eq!(agent.stop("TERM").await, 0);

    setup.set_fault(Fault::NoAnswer);
    setup.project.append("app.log", &lines);
    let mut agent = setup.agent(&["--config", "agent.yaml"]);
    setup.wait_for(6).await;
    agent.stop("KILL").await;

    setup.set_fault(Fault::None);
    setup.project.append("app.log", "no time\n");
    let _agent = setup.agent(&["--config", "agent.yaml"]);

    assert_eq!(offsets(&setup.wait_for(7).await, start), [0, 1, 2, 3, 4, 5, 6]);
}

#[tokio::test]
async fn equal_lines_around_a_rotation_stay_separate() {
    let setup = Setup::new().await;
    let start = recently();
    let lines = format!("{} ping\n", clock(start, 0)).repeat(2);
    setup.project.write("app.log", &lines);
    let _agent = setup.agent(&["--time", "auto", "app.log"]);
    setup.wait_for(2).await;

    shell(&setup.project, "mv app.log app.log.1").await;
    setup.project.write("app.log", &lines);

    assert_eq!(offsets(&setup.wait_for(4).await, start), [0, 1, 2, 3]);
}

#[tokio::test]
async fn stream_merges_large_files_and_selects_by_time() {
    let setup = Setup::new().await;
    let start = recently() - 20_000 * SECOND;
    let lines = |first: i64| -> String {
        (first..20_000).step_by(2).map(|n| format!("{} line {n} {:80}.\n", clock(start + n * SECOND, 0), "")).collect()
    };
    setup.project.write("a.log", lines(0));
    setup.project.write("b.log.gz", gzip(lines(1)));
    let args = ["stream", "--no-follow", "--time", "auto", "-o", "raw", "a.log", "b.log.gz"];

    let all = setup.project.run(&args, 0).await.lines();
    assert_numbered(&Vec::from_iter(all.iter().map(|line| &line[20..])), 0..20_000);

    let last = setup.project.run(&[&args[..], &["--since", "1h"]].concat(), 0).await.lines();
    assert!((2900..=3000).contains(&last.len()) && all.ends_with(&last), "{} lines", last.len());
}

#[tokio::test]
async fn request_has_the_true_order_of_old_files() {
    let setup = Setup::new().await;
    let start = recently() - 4 * 24 * 3600 * SECOND;
    let at = |seconds: i64| clock(start + seconds * SECOND, 0) + ".25";
    setup
        .project
        .write("api.log", format!("Up\n{}Z request_id=abc-123 received\n{}Z request_id=abc-123 done\n", at(0), at(3)));
    setup.project.write("db.log", format!("{}+02:00 request_id=abc-123 ERROR duplicate key\n", at(7201)));

    ends(setup.project.spawn(&["stream", "--no-follow", "--time", "auto", "api.log", "db.log"]), 0).await;

    let lines = setup.project.run(&["request", "abc-123"], 0).await.lines();
    assert_contains(&lines[0], &["3 lines, 2 services, 3000 ms"]);
    assert_contains(&lines[3], &["+1000 ms", "duplicate key"]);
}

#[tokio::test]
async fn clock_keeps_its_day_when_it_is_sent_again_after_a_later_write() {
    let setup = Setup::new().await;
    let first = recently() - 2 * 86_400 * SECOND;
    let line = format!("{} job\n", &clock(first, 0)["2026-01-02 ".len()..]);
    setup.project.write("app.log", &line);
    shell(&setup.project, &format!("touch -d @{} app.log", first / SECOND)).await;
    let args = ["app.log", "--time=auto", "--input-zone=utc"];

    setup.set_fault(Fault::NoAnswer);
    let mut agent = setup.agent(&[&args[..], &["--from-start"]].concat());
    setup.wait_for(1).await;
    agent.stop("KILL").await;

    setup.project.append("app.log", &line);
    setup.set_fault(Fault::None);
    setup.send_once(&args).await;
    assert_eq!(offsets(&setup.stored().await, first), [0, 2 * 86_400 * SECOND]);
}

#[tokio::test]
async fn push_names_assumptions_per_file_and_cut_traces_once() {
    let setup = Setup::new().await;
    setup.project.write("app.log", "10:00:00 ERROR a\n\tat a.B.c(B.java:1)\n\tat a.B.d(B.java:2)\n");

    for (flag, hint, count) in
        [("--time=auto", "--last-date", 2), ("--time=read", "--multiline", 1), ("--no-multiline", "--multiline", 0)]
    {
        let process =
            setup.project.run(&["push", "--addr", &setup.url, "-l", "app=a", flag, "app.log", "app.log"], 0).await;
        assert_eq!(process.stderr().matches(hint).count(), count, "{}", process.stderr());
    }
}
