//! `tailwater stream`: filters, presets, formats, the project's server, and the terminal.

use tailwater_integration::collector::{ALL, Process, Project, entries, texts, wait_for_entries};
use tailwater_integration::skips::lacks;
use tailwater_integration::{Server, eventually};

use crate::support::{Setup, assert_contains, assert_numbered, ends, numbered};

/// Services and their lines. A letter after `#` names each line.
const SHOP: [(&str, &str); 3] = [
    ("api", "DEBUG payload valid #a\nINFO GET /healthz 200 #b\nINFO GET /orders 200 #c\nERROR Timeout #d\n"),
    ("db", "no level #e\nlevel=warn msg=\"lock timeout #f\"\n"),
    (
        "worker",
        "{\"level\":\"fatal\",\"status\":503,\"msg\":\"#g\"}\n{\"level\":\"trace\",\"status\":200,\"msg\":\"#h\"}\n",
    ),
];

async fn shop() -> Setup {
    let setup = Setup::new().await;
    for (service, lines) in SHOP {
        setup.project.write(&format!("logs/{service}.log"), lines);
    }
    setup
}

/// Letters of the lines that are printed with some flags. The command runs in a subfolder.
async fn printed(setup: &Setup, flags: &[&str]) -> String {
    let args = [&["stream", ".", "--addr", &setup.url, "--from-start", "--no-follow"], flags].concat();
    let stream = ends(Process::spawn(setup.project.command(&args).current_dir(setup.project.path("logs"))), 0).await;
    let mut letters: Vec<_> = stream.stdout().split('#').skip(1).filter_map(|rest| rest.chars().next()).collect();
    letters.sort_unstable();
    letters.into_iter().collect()
}

#[tokio::test]
async fn filters_choose_what_is_printed_not_stored() {
    let setup = shop().await;
    let cases: [(&[&str], &str); 14] = [
        (&["-s", "db,worker"], "efgh"),
        (&["-s", "db", "-s", "api"], "abcdef"),
        (&["-s", "!api"], "efgh"),
        (&["-l", "warn"], "dfg"),
        (&["-l", "info"], "bcdefg"),
        (&["-l", "debug"], "abcdefg"),
        (&["-p", "timeout"], "df"),
        (&["-p", "Timeout"], "d"),
        (&["-p", "get /", "-p", "time.ut", "-v", "health", "-v", "lock"], "cd"),
        (&["--query", "| json | status >= 500", "-s", "worker"], "g"),
        (&["--preset", "dev"], "cdefg"),
        (&["--preset", "dev", "-l", "debug"], "acdefg"),
        (&["--preset", "debug", "-p", "200"], "bch"),
        (&[], "abcdefgh"),
    ];
    for (flags, expected) in cases {
        assert_eq!(printed(&setup, flags).await, expected, "{flags:?}");
        assert_eq!(setup.stored().await.len(), 8, "{flags:?}");
    }
}

#[tokio::test]
async fn own_presets_yield_to_the_command_line() {
    let setup = shop().await;
    let presets = "presets:\n  backend:\n    services: [api, db]\n    level: warn\n    exclude-pattern: [lock]\n";
    setup.project.write(".tailwater.yaml", presets);
    assert_eq!(printed(&setup, &["--preset", "backend"]).await, "d");
    assert_eq!(printed(&setup, &["--preset", "backend", "-l", "info"]).await, "bcde");
    assert_eq!(printed(&setup, &["--preset", "backend", "-s", "worker"]).await, "g");
}

#[tokio::test]
async fn mistakes_are_named_with_the_choices() {
    let setup = shop().await;
    setup.project.write(".tailwater.yaml", "presets:\n  backend: {level: warn}\n  typo: {levle: warn}\n");
    let cases: [(&[&str], &[&str]); 7] = [
        (&["-s", "wroker"], &["wroker", "api", "db", "worker"]),
        (&["-l", "loud"], &["loud", "warn"]),
        (&["-p", "(open"], &["(open"]),
        (&["--query", "| jsno"], &["--query"]),
        (&["--label", "team"], &["NAME=VALUE"]),
        (&["--preset", "absent"], &["absent", "dev", "backend"]),
        (&["--preset", "typo"], &[".tailwater.yaml", "levle"]),
    ];
    for (flags, expected) in cases {
        let mut stream = setup.stream(&[&["logs", "--no-follow"], flags].concat());
        assert_ne!(stream.exit_code().await, 0);
        assert_contains(&stream.stderr(), expected);
    }
}

#[tokio::test]
async fn no_source_gives_the_help() {
    let project = Project::new();
    let mut stream = project.spawn(&["stream"]);
    stream.exit_code().await;
    assert_contains(&(stream.stdout() + &stream.stderr()), &["tailwater stream", "compose"]);
}

#[tokio::test]
async fn piped_output_has_only_plain_lines() {
    let project = Project::new();
    project.write("api.log", "[req-123] paid\n");
    let output = async |flags: &[&str]| {
        let stream =
            project.run(&[&["stream", "api.log", "--from-start", "--no-follow", "-q"], flags].concat(), 0).await;
        assert_eq!((stream.lines().len(), stream.stderr().as_str()), (1, ""));
        stream.stdout().split_whitespace().collect::<Vec<_>>().join(" ")
    };
    let full = output(&[]).await;
    assert!(full.starts_with(char::is_numeric) && full.ends_with(" api.log [req-123] paid"), "{full:?}");
    assert_eq!(output(&["--no-time", "--no-labels"]).await, "[req-123] paid");
    assert_contains(output(&["--ids"]).await.split_once("paid").unwrap().1, &["req-123"]);
    let json: serde_json::Value = output(&["-o", "jsonl"]).await.parse().unwrap();
    assert_eq!([&json["line"], &json["labels"]["service_name"]], ["[req-123] paid", "api"]);
}

#[tokio::test]
async fn ctrl_c_ends_with_the_ledger() {
    let setup = shop().await;
    let mut stream = setup.stream(&["logs"]);
    setup.wait_for(8).await;
    assert_eq!(stream.stop("INT").await, 0);
    let ledger = stream.stderr().split_whitespace().collect::<Vec<_>>().join(" ");
    assert_contains(&ledger, &["api.log 4", "db.log 2", "worker.log 2", "0 dropped", "0 late"]);
}

#[tokio::test]
async fn failing_source_does_not_end_the_others() {
    let setup = Setup::new().await;
    setup.project.write("app.log", "");
    let stream = setup.stream(&["docker", "app.log"]);
    stream.wait_for_stderr("no Docker engine").await;
    setup.project.append("app.log", numbered(0..3));
    setup.finish(stream, 0..3).await;
    ends(setup.stream(&["absent.log", "app.log", "--no-follow"]), 1).await;
}

/// Lines that `query` finds without an address, from a subfolder.
async fn queried(project: &Project) -> Vec<String> {
    let mut query = project.command(&["query", ALL, "--forward", "--limit=0", "-o", "raw"]);
    ends(Process::spawn(query.current_dir(project.path(".git"))), 0).await.lines()
}

#[tokio::test]
async fn project_server_serves_other_commands_also_afterwards() {
    let project = Project::new();
    project.write("app.log", "line 0 rid=req-123\n");
    project.write("pushed.txt", numbered(1..3));
    let mut stream = project.spawn(&["stream", "app.log"]);
    let server = stream.server().await;
    wait_for_entries(&server, ALL, 1).await;
    assert_eq!(server.get("/ui/").await.status, 200);
    let tail = project.spawn(&["tail", ALL]);
    server.wait_for_tails(1).await;
    project.run(&["push", "--label", "app=pushed", "pushed.txt"], 0).await;
    tail.wait_for_stdout("line 2").await;
    drop(tail);
    assert_numbered(&queried(&project).await, 0..3);

    assert_eq!(stream.stop("INT").await, 0);
    assert_numbered(&queried(&project).await, 0..3);
    assert_contains(&project.run(&["request", "req-123"], 0).await.stdout(), &["line 0"]);
    assert_eq!(project.folder().read_dir().unwrap().count(), 3, "the project has no new files");
}

#[tokio::test]
async fn second_stream_shares_and_takes_over_the_server() {
    let take_over_after = async |signal| {
        let project = Project::new();
        project.write("a.log", numbered(0..3));
        project.write("b.log", numbered(3..6));
        let mut first = project.spawn(&["stream", "a.log"]);
        let server = first.server().await;
        wait_for_entries(&server, ALL, 3).await;
        let mut second = project.spawn(&["stream", "b.log"]);
        assert_eq!(second.server().await.addr(), server.addr());
        wait_for_entries(&server, ALL, 6).await;
        first.stop(signal).await;
        project.append("b.log", numbered(6..9));
        let is_ready = async || server.try_send("GET", "/ready", &[], "".into()).await.is_ok_and(|r| r.status == 200);
        eventually("a server at the same address", is_ready).await;
        wait_for_entries(&server, ALL, 9).await;
        assert_eq!(second.stop("INT").await, 0);
        assert_numbered(&queried(&project).await, 0..9);
    };
    tokio::join!(take_over_after("INT"), take_over_after("KILL"));
}

#[tokio::test]
async fn projects_do_not_share_lines() {
    let one = Project::new();
    let other = Project::new().env("XDG_STATE_HOME", one.home().join("state"));
    one.run(&["stream", "--", "echo", "one"], 0).await;
    other.run(&["stream", "--", "echo", "other"], 0).await;
    assert_eq!([queried(&one).await, queried(&other).await], [["one"], ["other"]]);
}

#[tokio::test]
async fn loki_addr_applies_to_query_but_not_stream() {
    let production = Server::start().await;
    let project = Project::new().env("LOKI_ADDR", production.url());
    project.write("app.log", "private\n");
    let mut stream = project.spawn(&["stream", "app.log"]);
    assert_eq!(texts(&wait_for_entries(&stream.server().await, ALL, 1).await), ["private"]);
    assert!(queried(&project).await.is_empty());
    assert_eq!(stream.stop("INT").await, 0);
    assert_eq!(entries(&production.client(), ALL).await, []);
}

#[tokio::test]
async fn next_run_continues_and_stores_history_once() {
    let project = Project::new();
    let run = async |flags: &[&str]| {
        project.run(&[&["stream", "app.log", "--no-follow", "-o", "raw"], flags].concat(), 0).await.lines()
    };
    project.write("app.log", numbered(0..5));
    assert_numbered(&run(&[]).await, 0..5);
    project.append("app.log", numbered(5..30));
    let mut following = project.spawn(&["stream", "app.log", "-o", "raw"]);
    following.wait_for_stdout("line 29").await;
    assert_eq!(following.stop("INT").await, 0);
    assert_numbered(&following.lines(), 5..30);
    assert_numbered(&run(&["--tail", "3"]).await, 27..30);
    project.append("app.log", numbered(30..35));
    assert_numbered(&run(&["--from-start"]).await, 0..35);
    assert_numbered(&queried(&project).await, 0..35);
}

/// Types a key and waits for new output with `text`.
async fn press(terminal: &mut Process, key: &str, text: &str) {
    let before = terminal.stdout().matches(text).count();
    terminal.input(key).await;
    terminal.wait_until(text, |terminal| terminal.stdout().matches(text).count() > before).await;
}

#[tokio::test]
async fn pause_keeps_collecting_and_resumes_in_order() {
    if lacks("script") {
        return;
    }
    let setup = Setup::new().await;
    setup.project.write("app.log", numbered(0..1));
    let mut terminal = setup.stream_on_terminal("app.log --no-color");
    terminal.wait_for_stdout("line 0").await;
    press(&mut terminal, " ", "paused").await;
    setup.project.append("app.log", numbered(1..124));
    setup.wait_for(124).await;
    terminal.wait_for_stdout("123 lines").await;
    assert!(!terminal.stdout().contains("line 1"));
    press(&mut terminal, " ", "line 123").await;
    terminal.input("q").await;
    assert_eq!(terminal.exit_code().await, 0);
    let screen = terminal.stdout();
    assert_numbered(&screen.lines().filter_map(|row| Some(&row[row.rfind("line ")?..])).collect::<Vec<_>>(), 0..124);
}

#[tokio::test]
async fn terminal_has_status_line_and_keys() {
    if lacks("script") {
        return;
    }
    let setup = Setup::new().await;
    setup.project.write("app.log", "ERROR first\n");
    let mut terminal = setup.stream_on_terminal("app.log -l warn");
    for text in ["first", "1 source", "warn", "lines/s"] {
        terminal.wait_for_stdout(text).await;
    }
    press(&mut terminal, "C", "\x1b[2J").await;
    // The mark shows that the keys before it have arrived.
    press(&mut terminal, "TS\r", "───").await;
    setup.project.append("app.log", "ERROR second\n");
    terminal.wait_for_stdout("second").await;
    let screen = terminal.stdout();
    let row = |text| screen.split(['\r', '\n']).find(|row| row.contains(text)).unwrap();
    assert_contains(row("first"), &["earlier", "app", "\x1b[0m"]);
    assert!(!row("second").contains(':') && !row("second").contains("app"), "{:?}", row("second"));
    press(&mut terminal, "\x03", "late").await;
    assert_eq!(terminal.exit_code().await, 0);
}

#[tokio::test]
async fn query_finds_stored_errors_by_level_and_names_the_services() {
    let project = Project::new();
    project.write("app.log", "INFO a\nERROR b\n\x1b[31mERROR\x1b[0m c\nTypeError: d\n  at e\nno error\n");
    let printed = project.run(&["stream", "app.log", "--no-follow", "-l", "error", "-o", "raw"], 0).await.lines();
    assert_eq!(printed.len(), 4);
    let query = project.run(&["query", "-l", "error", "--forward", "-o", "raw", r#"{job="files"}"#], 0).await;
    assert_eq!(query.lines(), printed);
    let empty = project.run(&["query", r#"{service_name="app.log"}"#], 0).await;
    assert_contains(&empty.stderr(), &["values of service_name: app"]);
}
