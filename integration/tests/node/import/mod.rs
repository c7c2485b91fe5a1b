//! `tailwater import` between real servers, with a proxy that plays Loki's limits and faults.

mod faults;
mod proxy;
mod runs;

use std::process::Stdio;

use tailwater_integration::server::command;
use tailwater_integration::{Batch, Client, Server, now_ns, within};
use tempfile::TempDir;
use tokio::process::Command;

use self::proxy::{Answer, Proxy};

const SECOND: i64 = 1_000_000_000;
const MINUTE: i64 = 60 * SECOND;
const HOUR: i64 = 60 * MINUTE;
const DAY: i64 = 24 * HOUR;
const ALL: &str = r#"{service_name!=""}"#;
const APP: &str = r#"{app="a"}"#;
/// A source that returns few lines at once, and whose streams keep their labels as in Loki 2.
const SMALL_PAGES: &str = "limits_config: {max_entries_limit_per_query: 20, discover_service_name: []}";

/// The beginning of a day that has ended, so that no line is live.
fn midnight() -> i64 {
    now_ns() / DAY * DAY - DAY
}

fn numbered(labels: &str, start: i64, interval: i64, count: i64) -> Batch {
    (0..count).fold(Batch::new(), |batch, n| batch.line(labels, start + n * interval, &format!("line {n}")))
}

async fn store(client: Client, batch: &Batch) {
    client.header("x-tailwater-backfill", "true").push_ok(batch).await;
}

async fn server_with(config: &str, batch: &Batch) -> Server {
    let server = Server::with_config(config).await;
    store(server.client(), batch).await;
    server
}

/// Each entry with its time, labels and metadata, in the order of the answer's streams.
async fn entries(client: &Client, query: &str) -> Vec<String> {
    let client = client.clone().header("x-loki-response-encoding-flags", "categorize-labels");
    let parameters = [("query", query), ("since", "29d"), ("limit", "5000"), ("direction", "forward")];
    let answer = client.get_with("/loki/api/v1/query_range", &parameters).await.json();

    let mut entries = Vec::new();
    for stream in answer["data"]["result"].as_array().unwrap() {
        entries
            .extend(stream["values"].as_array().unwrap().iter().map(|value| format!("{} {value}", stream["stream"])));
    }
    entries
}

/// Asserts that the destination has what it would have if `batch` had been pushed to it.
async fn assert_has(destination: &Server, batch: &Batch) {
    let reference = format!("reference-{}", now_ns());
    store(destination.tenant(&reference), batch).await;

    let mut expected = entries(&destination.tenant(&reference), ALL).await;
    let mut found = entries(&destination.client(), ALL).await;
    expected.sort();
    found.sort();
    assert!(!expected.is_empty());
    assert_eq!(found, expected);
}

/// A user with a folder of states.
struct User {
    home: TempDir,
}

#[derive(Debug)]
struct Outcome {
    code: Option<i32>,
    out: String,
    err: String,
}

impl User {
    fn new() -> Self {
        Self { home: tempfile::tempdir().unwrap() }
    }

    fn command(&self, source: &str, destination: &str, args: &[&str]) -> Command {
        let mut command = command(["import", "--source", source, "--addr", destination]);
        command.args(args).env("XDG_STATE_HOME", self.home.path()).stdin(Stdio::null());
        command
    }

    async fn import(&self, source: &str, destination: &str, args: &[&str]) -> Outcome {
        Outcome::of(&mut self.command(source, destination, args)).await
    }
}

impl Outcome {
    async fn of(command: &mut Command) -> Self {
        let output = within("the import", command.output()).await.unwrap();
        let text = |bytes| String::from_utf8(bytes).unwrap();
        Self { code: output.status.code(), out: text(output.stdout), err: text(output.stderr) }
    }

    #[track_caller]
    fn assert(&self, code: i32, messages: &[&str]) {
        assert_eq!(self.code, Some(code), "{}\n{}", self.err, self.out);
        for message in messages {
            assert!(self.err.contains(message), "no {message:?} in:\n{}", self.err);
        }
    }

    /// The counts and the result of each day.
    fn rows(&self) -> Vec<String> {
        self.out.lines().map(|row| row.split('\t').skip(2).collect::<Vec<_>>().join(" ")).collect()
    }
}

#[tokio::test]
async fn all_streams_are_copied_once_with_their_metadata() {
    let at = midnight() - 10 * MINUTE;
    let mut batch = numbered(r#"{app="a", service_name="shop"}"#, at, 10 * SECOND, 100)
        .with_metadata(APP, at, "level=info größe \"x\"\n", &[("trace_id", "7"), ("host", "no label")])
        .with_metadata(APP, at + 1, "all is well", &[("detected_level", "error")])
        .line(r#"{app="a", host="two\nlines"}"#, at, "both")
        .line(r#"{host="h"}"#, at, "")
        .line(r#"{__pattern__="p"}"#, at, "internal");
    for pod in 0..40 {
        batch.streams.extend(numbered(&format!(r#"{{pod="p{pod}"}}"#), at + pod, SECOND, 3).streams);
    }
    let source = server_with(&SMALL_PAGES.replace("20", "50"), &batch).await;
    let destination = Server::start().await;
    let mut tail = destination.client().tail(&[("query", ALL)]).await;

    let outcome = User::new().import(&source.url(), &destination.url(), &["--since", "3d"]).await;

    outcome.assert(0, &["copied 225 lines", "the counts of all days are equal"]);
    assert_eq!(outcome.rows(), ["185 185 equal", "40 40 equal"]);
    assert_has(&destination, &batch).await;
    destination.client().push_ok(&Batch::one(APP, "live")).await;
    assert_eq!(tail.lines_until("live").await.len(), 1);
}

#[tokio::test]
async fn range_and_selector_are_exact() {
    let from = midnight() - 1_500_007;
    let to = midnight() + 2_000_003;
    let mut inside = Batch::new();
    for time in [from, from + 1, midnight() - 1, midnight(), to - 1] {
        inside = inside.line(APP, time, "inside");
    }
    let outside = Batch::new().line(APP, from - 1, "early").line(APP, to, "late").line(r#"{app="b"}"#, from, "other");
    let source = server_with("", &inside).await;
    store(source.client(), &outside).await;
    let destination = Server::start().await;

    let args = [APP, "--from", &from.to_string(), "--to", &to.to_string()];
    let outcome = User::new().import(&source.url(), &destination.url(), &args).await;

    outcome.assert(0, &[]);
    assert_eq!(outcome.rows(), ["3 3 equal", "2 2 equal"]);
    assert_has(&destination, &inside).await;
}

#[tokio::test]
async fn shards_are_joined_and_lines_of_one_time_keep_their_order() {
    let at = midnight();
    let lines = ["level=error z", "a", "level=info m", "a"];
    let mut sharded = lines.iter().fold(Batch::new(), |batch, line| batch.line(r#"{app="b"}"#, at, line));
    for shard in [r#"{app="a", __stream_shard__="1"}"#, r#"{app="a", __time_shard__="1_2"}"#] {
        sharded = sharded.line(shard, at, "twice");
    }
    let source =
        server_with("", &sharded.with_metadata(APP, at + 1, "parsed", &[("__error__", "JSONParserErr")])).await;
    let destination = Server::start().await;

    User::new().import(&source.url(), &destination.url(), &[]).await.assert(0, &["copied 7 lines"]);

    let ordered = r#"{app="b"} | drop detected_level"#;
    assert_eq!(entries(&destination.client(), ordered).await, entries(&source.client(), ordered).await);
    let joined = Batch::new().line(APP, at, "twice").line(APP, at, "twice").line(APP, at + 1, "parsed");
    assert_has(&destination, &lines.iter().fold(joined, |batch, line| batch.line(r#"{app="b"}"#, at, line))).await;
}

#[tokio::test]
async fn crowded_timestamp_survives_a_source_that_cannot_page() {
    let at = midnight();
    let mut batch = numbered(APP, at, 0, 150).line(APP, at - 1, "before").line(APP, at + 1, "after");
    for n in 0..60 {
        batch = batch
            .line(&format!(r#"{{app="b", pod="{n}"}}"#), at, "heartbeat")
            .with_metadata(r#"{app="c"}"#, at, "request", &[("id", &n.to_string())])
            .line(r#"{app="d"}"#, at, &format!("equal {}", n % 4));
    }
    let source = server_with(SMALL_PAGES, &batch).await;
    let loki = Proxy::start(&source, |_| Answer::Pass).await;
    let destination = Server::start().await;

    User::new().import(&loki.url(), &destination.url(), &[]).await.assert(0, &["copied 332 lines"]);

    assert_has(&destination, &batch).await;
}

#[tokio::test]
async fn more_equal_lines_than_the_limit_are_a_gap_unless_the_source_pages() {
    let at = midnight();
    let batch = (0..50).fold(Batch::new(), |batch, _| batch.line(APP, at, "same")).line(APP, at, "other");
    let source = server_with(SMALL_PAGES, &batch).await;
    let loki = Proxy::start(&source, |_| Answer::Pass).await;
    let destination = Server::start().await;

    let outcome = User::new().import(&loki.url(), &destination.url(), &[]).await;
    outcome.assert(1, &[&format!("(timestamp {at}) may be missing: 20 or more lines")]);
    assert_eq!(outcome.rows(), ["51 21 gap"]);

    User::new().import(&source.url(), &destination.url(), &[]).await.assert(0, &[]);
    assert_has(&destination, &batch).await;
}

#[tokio::test]
async fn tenants_keep_their_names_or_get_another() {
    let source = Server::with_config("auth_enabled: true").await;
    store(source.tenant("a"), &numbered(APP, midnight(), 1, 2)).await;
    store(source.tenant("b"), &numbered(APP, midnight(), 1, 3)).await;
    let destination = Server::start().await;
    let import = async |args: &[&str]| User::new().import(&source.url(), &destination.url(), args).await;

    let both = import(&["--source-org-id", "a|b"]).await;
    both.assert(0, &[]);
    assert_eq!(both.out.lines().map(|row| &row[..2]).collect::<Vec<_>>(), ["a\t", "b\t"]);
    import(&["--source-org-id", "a", "--org-id", "c"]).await.assert(0, &[]);
    for (tenant, lines) in [("a", 2), ("b", 3), ("c", 2), ("fake", 0)] {
        assert_eq!(entries(&destination.tenant(tenant), ALL).await.len(), lines, "{tenant}");
    }

    import(&["--org-id", "a"]).await.assert(1, &["the source returned 401", "--source-org-id or LOKI_SOURCE_ORG_ID"]);
    import(&["--source-org-id", "a|b", "--org-id", "c"]).await.assert(2, &["renames one tenant"]);

    let single = Server::with_config("auth_enabled: false").await;
    for (from, to) in [(&single, &destination), (&source, &single)] {
        let outcome = User::new().import(&from.url(), &to.url(), &["--source-org-id", "a|b"]).await;
        outcome.assert(2, &[&format!("{} ignores the name of a tenant", single.url())]);
    }
}

#[tokio::test]
async fn hint_at_other_tenants_is_no_gap() {
    let source = server_with("", &numbered(APP, midnight(), 1, 1)).await;
    let destination = Server::start().await;

    let outcome =
        User::new().import(&source.url(), &destination.url(), &["--source-org-id", "a", "--since", "2d"]).await;

    outcome.assert(0, &["the source has no lines for this tenant"]);
}

#[tokio::test]
async fn credentials_reach_only_their_own_server() {
    let servers = [server_with("", &numbered(APP, midnight(), 1, 1)).await, Server::start().await];
    let source = Proxy::start(&servers[0], |_| Answer::Pass).await;
    let destination = Proxy::start(&servers[1], |_| Answer::Pass).await;

    let of_loki = [("LOKI_ADDR", &*source.url()), ("LOKI_BEARER_TOKEN", "s"), ("LOKI_ORG_ID", "s")];
    let of_tailwater = [("LOKI_ADDR", &*destination.url()), ("LOKI_BEARER_TOKEN", "d")];
    for (variables, args, expected) in [
        (&[("LOKI_BEARER_TOKEN", "d")][..], &[][..], ["", "Bearer d"]),
        (&[("LOKI_SOURCE_BEARER_TOKEN", "s")], &[], ["Bearer s", ""]),
        (&of_tailwater, &["--source-username", "s", "--source-password", "s"], ["Basic czpz", "Bearer d"]),
        (&of_loki, &[], ["", ""]),
        (&of_loki, &["--bearer-token", "d", "--source-header", "Authorization: s"], ["s", "Bearer d"]),
    ] {
        let user = User::new();
        let mut command = user.command(&source.url(), &destination.url(), args);
        Outcome::of(command.args(["--since", "2d"]).envs(variables.iter().copied())).await.assert(0, &[]);

        for (proxy, expected) in [&source, &destination].into_iter().zip(expected) {
            let requests = proxy.take_seen();
            assert!(!requests.is_empty());
            for request in requests {
                assert_eq!(request.headers.get("authorization").map_or("", String::as_str), expected, "{variables:?}");
                assert_ne!(request.headers.get("x-scope-orgid").map(String::as_str), Some("s"));
            }
        }
    }
}

#[tokio::test]
async fn mistakes_name_the_flag_of_the_right_server() {
    let server = Server::start().await;
    let url = server.url();
    let closed = Proxy::start(&server, |_| Answer::Refuse(401, "")).await;
    let user = User::new();

    for (source, args, code, message) in [
        (&*url, &[][..], 2, "is both source and destination"),
        ("loki:3100", &[], 2, "--source \"loki:3100\""),
        ("http://a:secret@127.0.0.1:1", &[], 2, "use --source-username and --source-password"),
        (&closed.url(), &[r#"{app="a"} |= "x""#], 2, "the selector is invalid"),
        (&closed.url(), &[r#"{__stream_shard__="1"}"#], 2, "is not copied"),
        (&closed.url(), &[], 1, "log in with --source-username and --source-password, or --source-bearer-token"),
    ] {
        let outcome = user.import(source, &url, args).await;
        outcome.assert(code, &[message]);
        assert!(!outcome.err.contains("secret"));
    }
    user.import(&url, &closed.url(), &[]).await.assert(1, &["the destination returned 401", "with --username and"]);
}
