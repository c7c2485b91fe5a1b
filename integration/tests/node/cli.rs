//! The commands as people and scripts use them.

use std::net::SocketAddr;
use std::path::Path;
use std::process::{Output, Stdio};

use tailwater_integration::collector::Project;
use tailwater_integration::lines::awkward_lines;
use tailwater_integration::read::metric;
use tailwater_integration::server::{command, signal};
use tailwater_integration::{Batch, Client, Server, eventually, now_ns, within};
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};

use crate::texts;

async fn run(args: &[&str]) -> Output {
    within("a command", command(args).stdin(Stdio::null()).output()).await.unwrap()
}

fn out(output: &Output) -> String {
    assert!(output.status.success(), "{:?}: {}", output.status, String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout.clone()).unwrap()
}

/// Tail and query return the pushed lines byte for byte.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn commands_return_lines_byte_for_byte() {
    let server = Server::start_with_wide_limits().await;
    let url = server.url();
    let file = server.folder().join("lines.log");
    let mut bytes = awkward_lines(1, 3000).join("\n").into_bytes();
    bytes.push(b'\n');
    std::fs::write(&file, &bytes).unwrap();
    let mut tail = command(["tail", "--addr", &url, "--limit", "100000", "--output", "raw", r#"{job="cli"}"#])
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    let mut tailed = tail.stdout.take().unwrap();
    out(&run(&["push", "--addr", &url, "--encoding", "raw", "--label", "job=cli", file.to_str().unwrap()]).await);
    let mut live = vec![0; bytes.len()];
    within("the tailed lines", tailed.read_exact(&mut live)).await.unwrap();
    assert_same(&live, &bytes);
    let queried =
        run(&["query", "--addr", &url, "--limit", "5000", "--forward", "--output", "raw", r#"{job="cli"}"#]).await;
    assert_same(&queried.stdout, &bytes);
    // Ctrl-C prints the ledger to stderr and ends with success.
    signal(tail.id().unwrap(), "INT").await;
    let ended = within("the tail to end", tail.wait_with_output()).await.unwrap();
    let stderr = String::from_utf8(ended.stderr).unwrap();
    assert_eq!(ended.status.code(), Some(0), "{stderr}");
    assert!(
        stderr.contains("3000 lines") && stderr.contains("0 dropped"),
        "the ledger does not say how many lines came: {stderr}"
    );
}

fn assert_same(found: &[u8], wanted: &[u8]) {
    let lines = |bytes: &[u8]| bytes.split(|b| *b == b'\n').map(<[u8]>::to_vec).collect::<Vec<_>>();
    for (i, (found, wanted)) in lines(found).iter().zip(&lines(wanted)).enumerate() {
        assert_eq!(String::from_utf8_lossy(found), String::from_utf8_lossy(wanted), "line {i}");
    }
    assert!(found == wanted, "{} bytes instead of {}", found.len(), wanted.len());
}

#[tokio::test]
async fn push_reads_standard_input_and_several_files() {
    let server = Server::start().await;
    let url = server.url();
    let mut child = command(["push", "--addr", &url, "--label", "job=stdin", "--label", "env=test"])
        .stdin(Stdio::piped())
        .stdout(Stdio::null())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    let mut stdin = child.stdin.take().unwrap();
    // The last line has no line feed.
    stdin.write_all(b"one\ntwo\nthree").await.unwrap();
    drop(stdin);
    let output = within("push", child.wait_with_output()).await.unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    assert_eq!(texts(&server.client().lines(r#"{job="stdin", env="test"}"#).await), ["one", "two", "three"]);
    let files: Vec<_> = ["a", "b"].iter().map(|name| server.folder().join(name)).collect();
    for file in &files {
        std::fs::write(file, format!("in {}\n", file.file_name().unwrap().display())).unwrap();
    }
    let [a, b] = [files[0].to_str().unwrap(), files[1].to_str().unwrap()];
    out(&run(&["push", "--addr", &url, "--label", "job=files", a, b]).await);
    let lines = server.client().lines(r#"{job="files"}"#).await;
    let mut found = texts(&lines);
    found.sort_unstable();
    assert_eq!(found, ["in a", "in b"]);
}

#[tokio::test]
async fn push_converts_files_and_says_so() {
    let server = Server::with_config("auth_enabled: false\nlimits_config: {max_line_size: 300KB}").await;
    let (url, file) = (server.url() + "/", server.folder().join("input"));
    let mark = " … [cut, 0.4 MB]";
    let cases: [(Vec<u8>, String, &str); 5] = [
        ("\u{feff}süß\r\nsüß\r\n".encode_utf16().flat_map(u16::to_le_bytes).collect(), "süß\nsüß\n".into(), "UTF-16LE"),
        ("\u{feff}{}\n".into(), "{}\n".into(), "byte-order mark"),
        (b"plain\n5 \x80\n".into(), "plain\n5 €\n".into(), "converted from Windows-1252"),
        (vec![b'x'; 280_000], "x".repeat(280_000) + "\n", "pushed 1 line"),
        (vec![b'x'; 400_000], "x".repeat((300 << 10) - mark.len()) + mark + "\n", "1 line cut"),
    ];
    for (number, (bytes, lines, notice)) in cases.into_iter().enumerate() {
        std::fs::write(&file, bytes).unwrap();
        let pushed = run(&["push", "--addr", &url, "--label", &format!("n={number}"), file.to_str().unwrap()]).await;
        assert!(pushed.status.success() && String::from_utf8_lossy(&pushed.stderr).contains(notice), "{pushed:?}");
        let query = format!("{{n=`{number}`}}");
        let found = run(&["query", "--addr", &url, "--from", "-30m", "--forward", "-o", "raw", &query]).await;
        assert!(out(&found) == lines, "{notice}");
    }
}

#[tokio::test]
async fn labels_of_the_first_batch_are_not_called_common_to_all() {
    let server = Server::start().await;
    let at = now_ns() - 1000;
    server.client().push_ok(&Batch::new().line(r#"{a="b", c="d"}"#, at, "1").line(r#"{a="b"}"#, at + 1, "2")).await;

    for (batch, heading) in [("1", "common labels of the first lines: {"), ("10", "common labels: {")] {
        let found = run(&["query", "--addr", &server.url(), "--batch", batch, "{a=`b`}"]).await;
        let messages = String::from_utf8_lossy(&found.stderr);
        assert!(messages.contains(heading), "{messages}");
    }
}

#[tokio::test]
async fn query_returns_everything_with_any_batch() {
    let server = Server::with_config("limits_config: {max_entries_limit_per_query: 10}").await;
    let (url, at) = (server.url(), now_ns() - 1000);
    let lines = (0..45).fold(Batch::new(), |batch, i| batch.line(r#"{a="b"}"#, at + i / 4, &i.to_string()));
    server.client().push_ok(&lines).await;
    for batch in ["1", "3", "10", "11", "99999999999"] {
        for order in ["--forward", "--from=now-1h"] {
            let found = run(&["query", "--addr", &url, "--limit=0", "--batch", batch, order, "-oraw", "{a=`b`}"]).await;
            let mut numbers: Vec<u32> = out(&found).lines().map(|line| line.parse().unwrap()).collect();
            numbers.sort_unstable();
            assert_eq!(numbers, Vec::from_iter(0..45), "{batch} {order}");
        }
    }
}

#[tokio::test]
async fn output_is_plain_without_a_terminal() {
    let server = Server::start().await;
    let url = server.url();
    let at = now_ns();
    server.client().push_ok(&Batch::new().line(r#"{app="o"}"#, at, "level=error \u{1b}[31mmsg")).await;
    let query = r#"{app="o"}"#;
    let default = out(&run(&["query", "--addr", &url, query]).await);
    assert!(default.contains("level=error") && default.lines().count() == 1, "{default:?}");
    assert!(!default.starts_with('\u{1b}'), "coloured although not a terminal: {default:?}");
    let jsonl = out(&run(&["query", "--addr", &url, "--output", "jsonl", query]).await);
    let entry: serde_json::Value = serde_json::from_str(jsonl.trim_end()).unwrap();
    assert_eq!(
        (entry["line"].as_str(), entry["labels"]["app"].as_str()),
        (Some("level=error \u{1b}[31mmsg"), Some("o"))
    );
    let raw = out(&run(&["query", "--addr", &url, "--output", "raw", query]).await);
    assert_eq!(raw, "level=error \u{1b}[31mmsg\n");
}

#[tokio::test]
async fn failures_have_a_text_and_an_exit_code() {
    let server = Server::start().await;
    let url = server.url();
    let refused = run(&["query", "--addr", &url, "{"]).await;
    let stderr = String::from_utf8_lossy(&refused.stderr);
    assert!(refused.status.code() == Some(1) && stderr.contains("parse error at line 1, col 2"), "{stderr}");
    let refused = run(&["tail", "--addr", &url, "{"]).await;
    let stderr = String::from_utf8_lossy(&refused.stderr);
    assert!(refused.status.code() == Some(1) && stderr.contains("parse error at line 1, col 2"), "{stderr}");
    // A bound port that does not listen refuses connections.
    let closed = tokio::net::TcpSocket::new_v4().unwrap();
    closed.bind(SocketAddr::from(([127, 0, 0, 1], 0))).unwrap();
    let address = closed.local_addr().unwrap();
    let nobody = run(&["query", "--addr", &format!("http://{address}"), r#"{a="b"}"#]).await;
    let stderr = String::from_utf8_lossy(&nobody.stderr);
    assert!(nobody.status.code() == Some(1) && stderr.contains(&format!("cannot connect to {address}")), "{stderr}");
    assert_eq!(run(&["query"]).await.status.code(), Some(2));
    let missing = run(&["push", "--addr", &url, "--label", "a=b", "/does/not/exist"]).await;
    let stderr = String::from_utf8_lossy(&missing.stderr);
    assert!(!missing.status.success() && stderr.contains("/does/not/exist"), "{stderr}");
    assert!(out(&run(&["--version"]).await).starts_with("tailwater "));
    let help = out(&run(&["--help"]).await);
    for subcommand in ["serve", "demo", "tail", "query", "push", "bench"] {
        assert!(help.contains(subcommand), "{help}");
    }
}

/// Returns whether a server responds at `addr`.
async fn is_up(addr: SocketAddr) -> bool {
    Client::new(addr).try_send("GET", "/ready", &[], bytes::Bytes::new()).await.is_ok_and(|reply| reply.status == 200)
}

#[tokio::test]
async fn push_retries_while_the_server_is_down() {
    let folder = tempfile::tempdir().unwrap();
    let port = tailwater_integration::ReservedPort::any();
    let addr = port.addr;
    let mut serve = serve_at(&addr.to_string(), folder.path());
    eventually("the first server", async || is_up(addr).await).await;
    let url = format!("http://{addr}");
    let mut push = command(["push", "--addr", &url, "--label", "job=late", "--batch-wait", "10ms"])
        .stdin(Stdio::piped())
        .stdout(Stdio::null())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    let mut input = push.stdin.take().unwrap();
    let mut stderr = BufReader::new(push.stderr.take().unwrap()).lines();
    let client = Client::new(addr);
    input.write_all(b"one\n").await.unwrap();
    eventually("the first line", async || client.lines(r#"{job="late"}"#).await.len() == 1).await;
    serve.kill().await.unwrap();
    input.write_all(b"two\n").await.unwrap();
    within("a word about trying again", stderr.next_line()).await.unwrap().unwrap();
    input.write_all(b"three\n").await.unwrap();
    tokio::time::sleep(std::time::Duration::from_secs(2)).await;

    let restart = now_ns();
    let mut serve = serve_at(&addr.to_string(), folder.path());
    eventually("the second server", async || is_up(addr).await).await;
    eventually("all lines", async || texts(&client.lines(r#"{job="late"}"#).await) == ["one", "two", "three"]).await;
    assert!(client.lines(r#"{job="late"}"#).await.iter().all(|line| line.timestamp < restart));
    drop(input);
    assert!(within("the push", push.wait()).await.unwrap().success());
    serve.kill().await.unwrap();
}

fn serve_at(addr: &str, folder: &Path) -> tokio::process::Child {
    let mut command = command(["serve", "--http-listen", addr, "--data-dir"]);
    command.arg(folder.join("data")).stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null()).spawn().unwrap()
}

/// A tail reconnects after its server was down, and gets everything that is pushed from then on.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn tail_reconnects_after_a_restart() {
    let folder = tempfile::tempdir().unwrap();
    let port = tailwater_integration::ReservedPort::any();
    let addr = port.addr;
    let client = Client::new(addr);
    let mut serve = serve_at(&addr.to_string(), folder.path());
    eventually("the first server", async || is_up(addr).await).await;
    let url = format!("http://{addr}");
    let mut tail = command(["tail", "--addr", &url, "--output", "raw", r#"{app="again"}"#])
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .stderr(Stdio::null())
        .spawn()
        .unwrap();
    let mut lines = BufReader::new(tail.stdout.take().unwrap()).lines();
    client.push_ok(&Batch::one(r#"{app="again"}"#, "before")).await;
    assert_eq!(within("a line", lines.next_line()).await.unwrap().as_deref(), Some("before"));
    serve.kill().await.unwrap();
    let mut serve = serve_at(&addr.to_string(), folder.path());
    eventually("the second server", async || is_up(addr).await).await;
    client.push_ok(&Batch::one(r#"{app="again"}"#, "after")).await;
    assert_eq!(within("a line", lines.next_line()).await.unwrap().as_deref(), Some("after"));
    signal(tail.id().unwrap(), "INT").await;
    assert!(within("the tail to end", tail.wait()).await.unwrap().success());
    serve.kill().await.unwrap();
}

#[tokio::test]
async fn demo_runs_and_stops() {
    let folder = tempfile::tempdir().unwrap();
    let mut demo = command(["demo", "--rate", "200"])
        .current_dir(folder.path())
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    let mut shown = BufReader::new(demo.stdout.take().unwrap()).lines();
    for _ in 0..20 {
        let line = within("a line of the demo", shown.next_line()).await.unwrap();
        assert!(line.is_some_and(|line| !line.contains('\u{1b}')), "plain when not a terminal");
    }
    let mut welcome = BufReader::new(demo.stderr.take().unwrap()).lines();
    let address = loop {
        let line = within("the address of the page", welcome.next_line()).await.unwrap().unwrap();
        if let Some(url) = line.split_whitespace().find_map(|word| word.strip_suffix("/ui/")) {
            break url.to_owned();
        }
    };
    for (query, from, to) in
        [(r#"{namespace="shop"}"#, "now-1h", "now-55m"), (r#"{app="checkout"} |= "refused""#, "now-3m", "now-1m")]
    {
        let history = command(["query", "--addr", &address, "--from", from, "--to", to, query]).output().await.unwrap();
        assert!(history.status.success() && !history.stdout.is_empty(), "{query}: {history:?}");
    }
    tokio::spawn(async move { while matches!(shown.next_line().await, Ok(Some(_))) {} });

    let mut awaited = vec!["Alert PaymentsRefused is firing since ", "Alert CheckoutOutOfMemory is firing since "];
    while !awaited.is_empty() {
        let line = within("an alert of the demo", welcome.next_line()).await.unwrap().unwrap();
        awaited.retain(|start| !line.starts_with(*start));
    }

    signal(demo.id().unwrap(), "INT").await;
    let status = within("the demo to stop", demo.wait()).await;
    assert_eq!(status.unwrap().code(), Some(0));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn bench_checks_delivered_lines() {
    let server = Server::start_with_wide_limits().await;
    let pid = server.pid().to_string();
    let url = server.url();
    let output = run(&[
        "bench",
        "--addr",
        &url,
        "--rate",
        "2000",
        "--duration",
        "2s",
        "--tails",
        "3",
        "--streams",
        "5",
        "--pid",
        &pid,
    ])
    .await;
    let text = out(&output);
    for word in ["lost", "dup", "p50", "p99", "lines/s"] {
        assert!(text.to_lowercase().contains(word), "bench does not report {word}:\n{text}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn bench_compares_two_servers() {
    let (own, other) = (Server::start_with_wide_limits().await, Server::start_with_wide_limits().await);
    let command = format!(
        "bench --json --addr {} --compare {} --compare-pid {} --rounds 2 --duration 200ms --warmup 200ms \
         --filter-tails 40 --stuck-tails 2 --flush --query count_over_time({{run}}[1m])",
        own.url(),
        other.url(),
        other.pid()
    );
    let output = run(&command.split(' ').collect::<Vec<_>>()).await;
    let report: serde_json::Value = serde_json::from_str(&out(&output)).unwrap();
    let figure = |name: &str| report["figures"].as_array().unwrap().iter().find(|f| f["name"] == name).unwrap();
    assert!(figure("query_median_seconds")["ratio"].as_f64().unwrap() > 0.0);
    assert!(figure("peak_mib")["value"].is_null());
    assert_eq!(figure("peak_mib")["compared"].as_f64().is_some_and(|peak| peak > 0.0), cfg!(target_os = "linux"));
    for (runs, server) in [("runs", &own), ("compared_runs", &other)] {
        let delivered: Vec<_> = report[runs].as_array().unwrap().iter().map(|run| &run["tails"]["delivered"]).collect();
        assert_eq!(delivered, [200, 200]);
        assert_eq!(metric(&server.client(), "tailwater_pager_lines_total").await, Some(400.0));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn bench_pushes_to_tenants_in_turn() {
    let server = Server::start_with_wide_limits().await;
    let command = format!("bench --addr {} --tenants 4 --connections 2 --duration 200ms --warmup 0s", server.url());
    let mut args: Vec<_> = command.split(' ').collect();
    assert_eq!(run(&args).await.status.code(), Some(2), "a tail reads one tenant");
    args.extend(["--tails", "0"]);
    out(&run(&args).await);
    for tenant in 0..4 {
        assert_eq!(server.tenant(&format!("bench-{tenant}")).lines(r#"{app="tailwater-bench"}"#).await.len(), 50);
    }
}

#[tokio::test]
async fn resume_file_of_a_run_without_lines_skips_nothing() {
    let (server, project) = (Server::start().await, Project::new());
    let url = server.url();
    let args = ["tail", "--addr", &url, "--limit", "0", "--output", "raw", "--resume-file", "pos", r#"{app="a"}"#];
    let mut first = project.spawn(&args);
    eventually("a position", async || project.path("pos").exists()).await;
    first.stop("INT").await;

    let lines: String = (1..=30).map(|number| number.to_string() + "\n").collect();
    project.write("lines", &lines);
    project.run(&["push", "--addr", &url, "--label", "app=a", "lines"], 0).await;
    let mut second = project.spawn(&args);
    eventually("the last line", async || second.stdout().ends_with("30\n")).await;
    second.stop("INT").await;
    assert_eq!(second.stdout(), lines);
}
