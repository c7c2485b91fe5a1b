//! Files: which are read, what can happen to them, their lines, and checkpoints.

use std::os::unix::fs::FileExt;

use tailwater_integration::collector::{Process, texts};
use tailwater_integration::push::rfc3339;
use tailwater_integration::{eventually, now_ns, skip};

use crate::support::{Fault, Setup, assert_contains, assert_numbered, ends, numbered, shell};

/// An agent that has sent the lines 0 to 4 of `app.log`.
pub(crate) async fn following(args: &[&str]) -> (Setup, Process) {
    let setup = Setup::new().await;
    setup.project.write("app.log", numbered(0..5));
    let agent = setup.agent(args);
    setup.wait_for(5).await;
    (setup, agent)
}

/// Runs a script in which `lines FIRST LAST` prints numbered lines.
pub(crate) async fn change(setup: &Setup, script: &str) {
    shell(&setup.project, &format!("lines() {{ seq -f 'line %g' $1 $2; }}; {script}")).await;
}

/// Checks that the lines up to `last` arrive if `script` runs between two looks of the agent.
pub(crate) async fn survives(pattern: &str, script: &str, last: usize) {
    let (setup, agent) = following(&[pattern]).await;
    agent.signal("STOP").await;
    change(&setup, script).await;
    agent.signal("CONT").await;
    setup.finish(agent, 0..last + 1).await;
}

/// Checks that the lines up to `last` arrive if `script` runs between two runs of the agent.
pub(crate) async fn survives_while_off(pattern: &str, script: &str, last: usize) {
    let (setup, mut agent) = following(&[pattern]).await;
    assert_eq!(agent.stop("TERM").await, 0);
    change(&setup, script).await;
    setup.finish(setup.agent(&[pattern]), 0..last + 1).await;
}

#[tokio::test]
async fn growing_file_has_labels_and_reading_times() {
    let (setup, _agent) = following(&["app.log"]).await;
    let before = now_ns();
    setup.project.append("app.log", "same\nsame\nsame\n");
    let stored = setup.wait_for(8).await;
    assert_eq!(texts(&stored[5..]), ["same"; 3]);
    let entry = &stored[5];
    assert!((before..now_ns()).contains(&entry.timestamp));
    assert!(entry.labels.keys().eq(["filename", "host", "job", "service_name"]), "{entry:?}");
    assert_eq!([entry.label("job"), entry.label("service_name")], ["files", "app"]);
    assert_eq!(setup.project.path("app.log").to_str(), Some(entry.label("filename")));
}

#[tokio::test]
async fn renamed_file_is_finished_before_its_successor() {
    let script = "lines 5 9 >>app.log; mv app.log app.log.1; lines 10 39 >app.log";
    tokio::join!(survives("app.log", script, 39), survives("app.log*", script, 39));
}

#[tokio::test]
async fn renamed_file_is_followed_while_it_grows() {
    let (setup, agent) = following(&["app.log"]).await;
    change(&setup, "mv app.log elsewhere; lines 5 9 >app.log").await;
    setup.wait_for(10).await;
    change(&setup, "lines 10 14 >>elsewhere").await;
    setup.finish(agent, 0..15).await;
}

#[tokio::test]
async fn truncated_file_is_read_from_its_start() {
    // The new content is shorter than the old, as long, and longer.
    tokio::join!(
        survives("app.log", "lines 5 6 >app.log", 6),
        survives("app.log", "lines 5 9 >app.log", 9),
        survives("app.log", "lines 5 99 >app.log", 99),
    );
}

#[tokio::test]
async fn truncation_is_noticed_behind_an_equal_head() {
    let setup = Setup::new().await;
    let banner = "=".repeat(2_000);
    setup.project.write("app.log", format!("{banner}\nold\n"));
    let _agent = setup.agent(&["app.log"]);
    setup.wait_for(2).await;
    setup.project.write("app.log", format!("{banner}\nnew and longer\n"));
    assert_eq!(texts(&setup.wait_for(4).await), [&banner, "old", &banner, "new and longer"]);
}

#[tokio::test]
async fn copy_contributes_only_its_unread_lines() {
    survives("app.log*", "lines 5 9 >>app.log; cp app.log app.log.1; : >app.log", 9).await;
}

#[tokio::test]
async fn compressed_files_are_skipped_with_one_notice() {
    let setup = Setup::new().await;
    let kinds: [(&str, &[u8]); 4] = [
        ("logs/gzip", b"\x1f\x8b"),
        ("logs/zstd", b"\x28\xb5\x2f\xfd"),
        ("logs/bzip", b"BZh9"),
        ("logs/xzip", b"\xfd7zXZ"),
    ];
    for (name, magic) in kinds {
        setup.project.write(name, [magic, b"packed\n"].concat());
    }
    let mut agent = setup.agent(&["logs"]);
    agent.wait_for_stderr("compressed").await;
    setup.project.write("logs/later.log", numbered(0..1));
    setup.wait_for(1).await;
    assert_eq!(agent.stop("TERM").await, 0);
    assert_numbered(&texts(&setup.stored().await), 0..1);
    for (name, _) in kinds {
        assert!(agent.stderr().lines().filter(|line| line.contains(&name[5..])).count() <= 1, "{name}");
    }
}

#[tokio::test]
async fn deleted_file_is_finished_and_closed() {
    if tailwater_integration::skips::lacks_linux("/proc") {
        return;
    }

    let (setup, agent) = following(&["app.log"]).await;
    change(&setup, "exec >>app.log; rm app.log; lines 5 8; printf 'line 9'").await;
    eventually("the file to be closed", async || {
        let open = std::fs::read_dir(format!("/proc/{}/fd", agent.pid())).unwrap();
        !open.flatten().flat_map(|fd| fd.path().read_link()).any(|path| path.ends_with("app.log (deleted)"))
    })
    .await;
    setup.finish(agent, 0..10).await;
}

#[tokio::test]
async fn zeros_of_a_sparse_file_are_skipped() {
    let (setup, agent) = following(&["*.log"]).await;
    let truncated = std::fs::File::create(setup.project.path("app.log")).unwrap();
    truncated.write_all_at(numbered(5..10).as_bytes(), 1 << 20).unwrap();
    setup.finish(agent, 0..10).await;
}

#[tokio::test]
async fn changed_link_leads_to_the_new_file() {
    let setup = Setup::new().await;
    change(&setup, "mkdir a b; lines 0 4 >a/log; lines 10 39 >b/log; ln -s a current").await;
    let agent = setup.agent(&["current/log"]);
    setup.wait_for(5).await;
    change(&setup, "lines 5 9 >>a/log; ln -sfn b current").await;
    setup.finish(agent, 0..40).await;
}

#[tokio::test]
async fn logrotate_loses_and_repeats_nothing() {
    const LOGROTATE: &str = "/usr/sbin/logrotate";
    if !std::path::Path::new(LOGROTATE).exists() {
        return skip("logrotate_loses_and_repeats_nothing", "logrotate is not installed");
    }
    let rotate = async |pattern: &str, method: &str| {
        let (setup, agent) = following(&[pattern]).await;
        let log = setup.project.path("app.log");
        setup.project.write("rules", format!("{log:?} {{\nrotate 5\ncompress\ndelaycompress\n{method}\n}}\n"));
        for first in [5, 25, 45] {
            change(&setup, &format!("chmod go-w . rules; {LOGROTATE} --force --state status rules")).await;
            setup.project.append("app.log", numbered(first..first + 20));
            setup.wait_for(first + 20).await;
        }
        setup.finish(agent, 0..65).await;
        let _again = ends(setup.agent(&[pattern, "--no-follow"]), 0).await;
        assert_numbered(&texts(&setup.stored().await), 0..65);
    };
    tokio::join!(rotate("app.log", "create"), rotate("app.log*", "create"), rotate("app.log*", "copytruncate"));
}

#[tokio::test]
async fn restart_continues_after_the_last_line() {
    survives_while_off("app.log", "lines 5 39 >>app.log", 39).await;
}

#[tokio::test]
async fn restart_reads_a_replaced_file_from_its_start() {
    survives_while_off("app.log", "rm app.log; lines 5 39 >app.log", 39).await;
    // These reuse the inode on every file system.
    survives_while_off("app.log", "lines 5 39 >app.log", 39).await;
    survives_while_off("*.log", "mv app.log other.log; lines 5 39 >other.log", 39).await;
}

#[tokio::test]
async fn restart_reads_rotated_files_oldest_first() {
    let twice = "lines 5 19 >>app.log; mv app.log app.log.2; lines 20 39 >app.log.1; lines 40 59 >app.log";
    survives_while_off("app.log", twice, 59).await;
    survives_while_off("app.log", "lines 5 19 >>app.log; cp app.log app.log-20260102; lines 20 39 >app.log", 39).await;
}

#[tokio::test]
async fn unfinished_line_waits_over_a_restart() {
    let (setup, agent) = following(&["app.log"]).await;
    setup.project.append("app.log", "line 5\nli");
    setup.finish(agent, 0..6).await;
    setup.project.append("app.log", "ne 6\n");
    setup.finish(setup.agent(&["app.log"]), 0..7).await;
}

#[tokio::test]
async fn kill_before_the_checkpoint_counts_lines_once() {
    // The server has stored the last push, has not received it, or has acknowledged it.
    let kill_during = async |fault| {
        let (setup, mut agent) = following(&["app.log"]).await;
        setup.set_fault(fault);
        setup.project.append("app.log", numbered(5..50));
        setup.wait_for_pushes(1).await;
        setup.wait_for(if fault == Fault::Away { 5 } else { 6 }).await;
        agent.stop("KILL").await;
        setup.set_fault(Fault::None);
        setup.project.append("app.log", numbered(50..80));
        setup.finish(setup.agent(&["app.log"]), 0..80).await;
    };
    tokio::join!(kill_during(Fault::NoAnswer), kill_during(Fault::Away), kill_during(Fault::None));
}

#[tokio::test]
async fn repeated_kills_count_joined_lines_once() {
    let setup = Setup::new().await;
    let args = ["app.log", "--from-start", "--multiline"];
    for round in 0..4 {
        setup.project.append("app.log", numbered(round * 500..round * 500 + 500).replace('\n', " failed\n  at main\n"));
        let mut agent = setup.agent(&args);
        setup.wait_for(round * 500 + 1).await;
        agent.stop("KILL").await;
    }
    setup.project.append("app.log", numbered(2_000..2_001));
    setup.finish(setup.agent(&args), 0..2_001).await;
}

#[tokio::test]
async fn state_file_has_one_user() {
    let args = ["app.log", "--state", "positions"];
    let (setup, first) = following(&args).await;
    let mut second = setup.agent(&args);
    assert_ne!(second.exit_code().await, 0);
    assert_contains(&second.stderr(), &["positions"]);
    setup.finish(first, 0..5).await;
}

#[tokio::test]
async fn unreadable_state_file_is_kept_aside() {
    for content in ["\0\u{1}damaged", r#"{"version":999}"#] {
        let setup = Setup::new().await;
        setup.project.write("app.log", numbered(0..5));
        setup.project.write("state/positions", content);
        let agent = setup.send_once(&["app.log", "--state", "state/positions"]).await;
        assert_contains(&agent.stderr(), &["positions"]);
        assert_numbered(&setup.stored_of("app").await, 0..5);
        let mut files = setup.project.path("state").read_dir().unwrap();
        assert!(files.any(|file| std::fs::read(file.unwrap().path()).unwrap() == content.as_bytes()));
    }
}

#[tokio::test]
async fn damaged_state_file_is_a_gap() {
    let setup = Setup::new().await;
    setup.project.write("app.log", numbered(0..50));
    setup.project.write("state", "damaged");
    let mut agent = setup.agent(&["app.log", "--state", "state"]);
    setup.wait_for(10).await;
    assert_eq!(agent.stop("TERM").await, 0);
    assert_contains(&agent.stderr(), &["may be missing", "1 possible gap"]);
}

#[tokio::test]
async fn dates_are_no_services_unless_the_state_is_older() {
    let setup = Setup::new().await;
    change(&setup, "lines 0 4 >app-2026-12-25.log").await;
    setup.send_once(&["*.log", "--state", "state"]).await;

    let script = r#"sed -i 's/,"naming":"grouped"//' state; lines 0 2 >>app-2026-12-25.log
        lines 5 9 >app-2026-12-26.log"#;
    change(&setup, script).await;
    setup.send_once(&["*.log", "--state", "state"]).await;
    assert_numbered(&setup.stored_of("app").await, 0..10);

    change(&setup, "mv app-2026-12-25.log old; lines 3 5 >app-2026-12-25.log").await;
    setup.send_once(&["*.log", "--state", "state"]).await;
    assert_numbered(&setup.stored_of("app-2026-12-25").await, 0..6);
}

#[tokio::test]
async fn followed_file_is_converted_from_windows_1252() {
    let (setup, agent) = following(&["app.log"]).await;
    setup.project.append("app.log", b"Gr\xf6\xdfe\n");
    assert_eq!(setup.wait_for(6).await[5].line, "Größe");
    agent.wait_for_stderr("converted from Windows-1252").await;
}

#[tokio::test]
async fn present_files_begin_at_their_last_lines() {
    let setup = Setup::new().await;
    for (name, flags, first) in
        [("a", &[][..], 0), ("b", &["--tail=3"], 27), ("c", &["--tail=0"], 30), ("d", &["--from-start"], 0)]
    {
        setup.project.write(name, numbered(0..30));
        let _agent = ends(setup.agent(&[&[name, "--no-follow"], flags].concat()), 0).await;
        assert_numbered(&setup.stored_of(name).await, first..30);
    }
    let setup = Setup::new().await;
    setup.project.write("followed", numbered(0..30));
    setup.finish(setup.agent(&["followed"]), 20..30).await;
}

#[tokio::test]
async fn later_files_begin_at_their_first_line() {
    let (setup, agent) = following(&["**/*.log", "named.txt"]).await;
    agent.wait_for_stderr("does not exist yet").await;
    // Both begin like the known file, but are no copies of it.
    setup.project.write("new/folder/deep.log", numbered(0..30));
    setup.project.write("named.txt", numbered(0..30));
    setup.wait_for(65).await;
    assert_numbered(&setup.stored_of("deep").await, 0..30);
    assert_numbered(&setup.stored_of("named").await, 0..30);
}

#[tokio::test]
async fn patterns_choose_each_file_once() {
    let cases: [(&[&str], &[&str]); 6] = [
        (&["logs/"], &["a.log", "b.txt", "c.csv", "sub/dd.log"]),
        (&["logs/**/*.{log,txt}"], &["a.log", "b.txt", "sub/dd.log"]),
        (&["logs/*.log", "logs/?.csv"], &["a.log", "c.csv"]),
        (&["logs", "--exclude", "*.txt", "--exclude", "**/sub/**"], &["a.log", "c.csv"]),
        (&["logs/.hidden.log", "logs/binary.log"], &[".hidden.log", "binary\0\0data"]),
        (&["logs/a.log", "logs/a.*", "./docker"], &["a.log"]),
    ];
    for (args, expected) in cases {
        let setup = Setup::new().await;
        for name in ["a.log", "b.txt", "c.csv", "sub/dd.log", ".hidden.log"] {
            setup.project.write(&format!("logs/{name}"), format!("{name}\n"));
        }
        setup.project.write("logs/binary.log", "binary\0\0data\n");
        change(&setup, "ln -s logs/a.log docker; ln -s .. logs/sub/loop").await;
        let _agent = setup.send_once(args).await;
        let stored = setup.stored().await;
        let mut found = texts(&stored);
        found.sort_unstable();
        assert_eq!(found, expected, "{args:?}");
    }
}

#[tokio::test]
async fn over_a_thousand_files_are_followed() {
    let setup = Setup::new().await;
    let append = |text: &str| (0..1_001).for_each(|n| setup.project.append(&format!("logs/f{n}.log"), text));
    append("first\n");
    let mut agent = setup.agent(&["logs"]);
    agent.wait_for_stderr("001 files").await;
    setup.wait_for(1_001).await;
    append("second\n");
    setup.wait_for(2_002).await;
    assert_eq!(agent.stop("TERM").await, 0);
    assert_eq!(setup.stored().await.len(), 2_002);
}

#[tokio::test]
async fn encodings_and_line_ends_are_converted() {
    let setup = Setup::new().await;
    // In UTF-16, Ċ and 上 have the byte of a newline.
    let text = "\u{feff}größe Ċ上😀\r\nlast";
    setup.project.write("logs/utf8", text);
    setup.project.write("logs/little", text.encode_utf16().flat_map(u16::to_le_bytes).collect::<Vec<_>>());
    setup.project.write("logs/big", text.encode_utf16().flat_map(u16::to_be_bytes).collect::<Vec<_>>());
    setup.project.write("logs/windows", b"gr\xf6\xdfe 5 \x80\r\n");
    let agent = setup.send_once(&["logs"]).await;
    for name in ["utf8", "little", "big"] {
        assert_eq!(setup.stored_of(name).await, ["größe Ċ上😀", "last"], "{name}");
    }
    assert_eq!(setup.stored_of("windows").await, ["größe 5 €"]);
    assert_contains(&agent.stderr(), &["1252", "--encoding"]);

    setup.project.write("japanese", b"\x93\xfa\x96\x7b\n");
    setup.send_once(&["japanese", "--encoding", "shift_jis"]).await;
    assert_eq!(setup.stored_of("japanese").await, ["日本"]);
}

#[tokio::test]
async fn utf16_is_tailed_and_continued() {
    let setup = Setup::new().await;
    let utf16 =
        |text: &str| text.replace('\n', " 上\r\n").encode_utf16().flat_map(u16::to_le_bytes).collect::<Vec<_>>();
    let rest = utf16(&numbered(30..50));
    setup.project.write("app.log", [&utf16("\u{feff}"), &utf16(&numbered(0..30))[..]].concat());
    let agent = setup.agent(&["app.log"]);
    setup.wait_for(10).await;
    // This ends within a character of line 31.
    setup.project.append("app.log", &rest[..25]);
    setup.finish(agent, 20..31).await;
    setup.project.append("app.log", &rest[25..]);
    setup.finish(setup.agent(&["app.log"]), 20..50).await;
}

#[tokio::test]
async fn line_of_ten_megabytes_is_cut() {
    let setup = Setup::with_config("").await;
    setup.project.write("app.log", format!("before\n{}\nafter\n", "é".repeat(5_000_000)));
    let agent = setup.send_once(&["app.log"]).await;
    let [before, long, after] = &setup.stored_of("app").await[..] else { panic!("not three lines") };
    assert_eq!([before, after], ["before", "after"]);
    assert!((250_000..=256 << 10).contains(&long.len()), "{}", long.len());
    assert_eq!(long.trim_start_matches('é'), " … [cut, 10.0 MB]");
    assert_contains(&agent.stderr(), &["cut"]);
}

#[tokio::test]
async fn stack_traces_are_joined_also_at_the_end() {
    let expected = [
        "Traceback (most recent call last):\n  File \"a.py\", line 1\n    run()\nValueError: bad",
        "plain",
        "panic: boom\n\ngoroutine 1 [running]:\nmain.main()\n\t/app/main.go:5 +0x1d",
        "2026-01-02T15:04:05Z restarted",
        "Error: lost {\n  code: 5\n}",
        r#"{"msg":"JSON is never joined"}"#,
        "  indented",
        "ERROR failed\n\tat A.run(A.java:1)\nCaused by: Timeout\n\tat B.run(B.java:2)\n\t... 3 more",
    ];
    let setup = Setup::new().await;
    setup.project.write("app.log", expected.join("\n") + "\n");
    let _stream = setup.stream(&["app.log", "--from-start"]);
    assert_eq!(texts(&setup.wait_for(expected.len()).await), expected);
}

#[tokio::test]
async fn joining_follows_its_flags_and_limit() {
    let setup = Setup::new().await;
    let cases: [(&str, &[&str], &[usize]); 3] = [
        ("off", &[], &[1; 603]),
        ("on", &["--multiline"], &[1, 1, 500, 101]),
        ("own", &["--multiline-start", "^#"], &[2, 500, 101]),
    ];
    for (name, flags, lengths) in cases {
        setup.project.write(name, format!("#1\nmore\n#2\n{}", "  at\n".repeat(600)));
        let _agent = setup.send_once(&[&[name], flags].concat()).await;
        assert_eq!(setup.stored_of(name).await.iter().map(|entry| entry.lines().count()).collect::<Vec<_>>(), lengths);
    }
}

const POD_LOG: &str = "var/log/pods/shop_web-0_0b5e1c9a-6f0d-4c57-9d3e-2a7c8e4f1b60/app/2.log";

#[tokio::test]
async fn node_files_have_own_times_and_labels() {
    let (setup, time) = (Setup::new().await, now_ns() - 60_000_000_000);
    let records = [
        (0, "stdout P one "),
        (100, "stderr F between"),
        (200, "stdout F:x line"),
        (300, "stdout F same"),
        (300, "stdout F same"),
    ];
    setup.project.write(POD_LOG, records.map(|(offset, rest)| format!("{} {rest}\n", rfc3339(time + offset))).concat());
    change(
        &setup,
        &format!("mkdir var/log/containers; ln -s \"$PWD/{POD_LOG}\" var/log/containers/web-0_shop_app-1f.log"),
    )
    .await;
    let _agent = setup.send_once(&["var/log"]).await;
    let stored = setup.stored().await;
    let found: Vec<_> = stored.iter().map(|e| (e.timestamp - time, e.label("stream"), e.line.as_str())).collect();
    assert_eq!(
        found,
        [(0, "stdout", "one line"), (100, "stderr", "between"), (300, "stdout", "same"), (301, "stdout", "same")]
    );
    assert_eq!(
        ["namespace", "pod", "container", "job"].map(|name| stored[0].label(name)),
        ["shop", "web-0", "app", "shop/app"]
    );
    assert_eq!(["pod_uid", "restart"].map(|name| stored[0].meta(name)), ["0b5e1c9a-6f0d-4c57-9d3e-2a7c8e4f1b60", "2"]);
}

#[tokio::test]
async fn node_files_of_docker_survive_rotation() {
    let setup = Setup::new().await;
    let log = |text: &str| {
        let record = serde_json::json!({"log": text, "stream": "stderr", "time": rfc3339(now_ns())});
        setup.project.append(POD_LOG, format!("{record}\n"));
    };
    log("line 0\n");
    log("li");
    setup.finish(setup.agent(&["var/log/pods"]), 0..1).await;
    log("ne 1\n");
    change(&setup, &format!("mv {POD_LOG} {POD_LOG}.20260102-150405")).await;
    log("line 2\n");
    setup.finish(setup.agent(&["var/log/pods"]), 0..3).await;
    assert!(
        setup.stored().await.iter().all(|entry| entry.label("stream") == "stderr" && entry.label("pod") == "web-0")
    );
}

#[tokio::test]
async fn later_run_stores_the_backlog_and_prints_only_the_asked_history() {
    let setup = Setup::new().await;
    for (written, printed) in [(0..3, 0..3), (3..4, 1..4), (4..50, 47..50)] {
        setup.project.append("app.log", numbered(written));
        let stream = ends(setup.stream(&["app.log", "--no-follow", "--tail", "3"]), 0).await;
        assert_numbered(&stream.lines(), printed);
    }
    assert_numbered(&texts(&setup.stored().await), 0..50);
}

#[tokio::test]
async fn own_output_is_not_read() {
    let setup = Setup::new().await;
    setup.project.write("logs/app.log", numbered(0..3));
    let (binary, flags) =
        (tailwater_integration::binary::path().display(), "--http-listen 127.0.0.1:0 --no-follow -o raw");
    let script = format!(
        "echo old | tee logs/out >logs/err; '{binary}' stream logs {flags} --state logs/state >>logs/out 2>>logs/err"
    );
    shell(&setup.project, &script).await;
    assert_eq!(std::fs::read_to_string(setup.project.path("logs/out")).unwrap(), format!("old\n{}", numbered(0..3)));
}

#[tokio::test]
async fn pattern_passes_through_a_link_beside_its_target() {
    let setup = Setup::new().await;
    change(&setup, "for n in 0 1 2 3 4 5; do mkdir -p $n/v$n; ln -s v$n $n/current; lines $n $n >$n/v$n/a.log; done")
        .await;
    setup.send_once(&["*/current/*.log"]).await;
    assert_eq!(setup.stored().await.len(), 6);
}

#[tokio::test]
async fn positions_outlive_another_set_of_sources_and_a_missing_folder() {
    let setup = Setup::new().await;
    setup.project.write("empty.log", "");
    for (number, sources) in [&["logs"][..], &["logs/app.log", "empty.log"], &["logs"]].into_iter().enumerate() {
        setup.project.append("logs/app.log", numbered(number..number + 1));
        setup.send_once(sources).await;
    }
    change(&setup, "mv logs unmounted").await;
    let agent = setup.agent(&["logs"]);
    agent.wait_for_stderr("does not exist yet").await;
    change(&setup, "lines 3 3 >>unmounted/app.log; mv unmounted logs").await;
    setup.finish(agent, 0..4).await;
}

#[tokio::test]
async fn interrupted_history_is_sent_by_the_next_run() {
    let setup = Setup::new().await;
    setup.project.write("app.log", crate::support::bulky(0..4000));
    let stream = format!(
        "'{}' stream app.log --no-follow --addr {}",
        tailwater_integration::binary::path().display(),
        setup.url
    );
    shell(&setup.project, &format!("({stream} --tail 1; {stream} | head -1; {stream}) >/dev/null")).await;
    assert_eq!(std::collections::BTreeSet::from_iter(texts(&setup.stored().await)).len(), 4000);
}
