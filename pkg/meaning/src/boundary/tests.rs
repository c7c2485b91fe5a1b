use super::Section;

/// Checks that the lines of these entries are joined to them again.
#[track_caller]
fn check(entries: &[&str]) {
    let mut joined: Vec<String> = Vec::new();
    let mut section = Section::COMPLETE;
    for line in entries.join("\n").split('\n') {
        let continued = joined.last().and_then(|entry| section.follow(entry.as_bytes(), line.as_bytes()));
        section = continued.unwrap_or_else(|| Section::begin(line.as_bytes()));
        match joined.last_mut() {
            Some(entry) if continued.is_some() => entry.extend(["\n", line]),
            _ => joined.push(line.to_owned()),
        }
    }
    assert_eq!(joined, entries);
}

const JAVA: &str = "java.io.IOException: disk\n\tat a.B.c(B.java:1)\nCaused by: a.b.Full: full\n\t... 3 more";
const PYTHON: &str = "Traceback (most recent call last):\n  File \"a.py\", line 1, in f\n    g()\nKeyError: 1";

#[test]
fn a_trace_belongs_to_the_failure_before_it() {
    for trace in [JAVA, PYTHON] {
        for failure in
            ["10:00:00 ERROR no luck", "[WARN] retrying", "could not save: it failed", "\x1b[31mERROR\x1b[0m a"]
        {
            check(&[&format!("{failure}\n{trace}"), "INFO next"]);
            check(&[&format!("{failure}\r\n\r\n{trace}\n"), "10:00:01 INFO next"]);
        }
    }
}

#[test]
fn a_trace_after_another_line_begins_its_own_entry() {
    for trace in [JAVA, PYTHON, "TypeError: a\n    at f (/a.js:1:2)"] {
        check(&["10:00:00 INFO retry after error", trace, "listening", trace, trace]);
    }
    check(&["ERROR a", "Exception in thread \"main\" a.b.BadError\n\tat a.B.c(B.java:1)"]);
}

#[test]
fn messages_of_exceptions_may_have_several_lines() {
    check(&["10:00:00 ERROR a\norg.db.SqlException: bad\nselect 1\n\nfrom t\n\tat a.B.c(B.java:1)", "plain"]);
    check(&["ERROR a\ncom.shop.pay.Declined: no\n\tat a.B.c(B.java:1)", "plain"]);
    check(&["Error: file not found", "usage: tool FILE"]);
    check(&["java.lang.IllegalStateException: printed without frames", "retrying", "connected"]);
    check(&[&format!("2026-01-02 10:00:00 ERROR a\n{PYTHON}\n[SQL: select 1]\n(see the manual)"), "INFO b"]);
    check(&[&format!("10:00:00 ERROR a\nsecond line\n{PYTHON}\nprice\n  required\n\nLINE 1: insert\n2 rows"), PYTHON]);
    check(&["10:00:00 INFO got:\n{\n  \"time\": \"2024-03-04T10:00:00Z\"\n}", "10:00:01 INFO b"]);
}

#[test]
fn traces_of_go_end_after_their_last_frame() {
    let frames =
        "main.(*cart).item(0x1, {0x2?, 0x3})\n\t/a/main.go:27 +0x1b\ncreated by main.main in goroutine 1\n\t/a.go:3";
    check(&[
        &format!("panic: a\n[signal SIGSEGV]\n\ngoroutine 1 [running]:\n{frames}\nexit status 2"),
        "level=info msg=started",
        &format!("fatal error: all asleep\n\ngoroutine 1 [chan receive]:\n{frames}\n\ngoroutine 7 [idle]:\n{frames}"),
        "started",
        "2026-01-02T10:00:00Z\tERROR\ta.go:1\tfailed\ngo.example/shop.Pay\n\t/a.go:1\nruntime.main\n\t/proc.go:2",
        "2026-01-02T10:00:00Z\tINFO\ta.go:1\tfiles:",
        "notes.txt",
    ]);
}

#[test]
fn crashes_are_entries_of_their_own() {
    check(&[
        "ERROR a",
        "thread 'main' (7) panicked at src/a.rs:1:2:\nno card\nstack backtrace:\n   0: a::b\nnote: Some details are omitted",
        "starting",
        "node:events:497\n      throw er;\n      ^\n\nError: listen EADDRINUSE\n    at a (node:net:1:2) {\n}\n\nNode.js v22.1.0",
        "[02-Jan-2026 10:00:00 UTC] PHP Fatal error:  Uncaught TypeError: a in /a.php:3\nStack trace:\n#0 {main}\n  thrown in /a.php",
        "Unhandled exception. System.Exception: a\n   at A.B()\n--- End of stack trace from previous location ---\n   at A.C()",
    ]);
}

#[test]
fn parts_of_a_report_come_from_its_process() {
    check(&["10:00:00 [7] ERROR:  a\n10:00:00 [7] HINT:  b", "10:00:00 [8] STATEMENT:  c"]);
}

#[test]
fn ordinary_lines_stay_apart() {
    check(&[
        "2026/01/02 15:04:05 order {\n  id: 1\n}",
        "{\"a\":1}",
        "  indented after JSON",
        "",
        "ERROR a",
        " INFO shop: aligned level",
        "[req-1] save failed",
        "[req-1] next step",
        "10:00:00 started",
        "plain",
        "INFO: a",
    ]);
}

#[test]
fn aligned_headers_begin_entries() {
    check(&[
        "    INFO 2026-12-20 10:00:00,100 a",
        "   ERROR 2026-12-20 10:00:01,100 b\n    detail",
        "CRITICAL 2026-12-20 10:00:02,100 c",
    ]);
    check(&[" 9:00:01 a", " 9:00:02 b"]);
    check(&["   77 2026-12-20 10:00:00 a", "    8 2026-12-20 10:00:00 b"]);
    check(&["    INFO a", "   ERROR b"]);
    check(&["2026-12-20 10:00:00 INFO due:\n    2024-03-04 10:00:00 rent"]);
}

#[test]
fn slow_query_is_one_entry() {
    let query = "# User@Host: a[a] @ localhost []\n# Query_time: 2.1\nSET timestamp=1798000000;\nselect\n1;";
    check(&[&format!("# Time: 261220 10:00:00\n{query}"), query, "2026-12-20T10:00:01Z 0 [ERROR] a"]);
    check(&["# Time: 12s", "done"]);
}
