//! The manual as its reader uses it: its commands run, and its configurations load.
//!
//! The `sh` blocks of a page are one script, whose addresses and absolute paths are replaced by
//! those of the test. A `yaml` block that begins with `# NAME` is a file in the script's folder.

use std::fs::{self, File};
use std::net::UdpSocket;
use std::os::unix::fs::symlink;
use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::process::{Child, Command, Stdio};

use futures_util::{StreamExt as _, stream};
use tailwater_integration::s3::S3Server;
use tailwater_integration::server::command;
use tailwater_integration::{ReservedPort, binary, eventually, skip};

/// Pages, each with the commands that come before its own.
const PAGES: &[(&str, &str)] = &[
    ("README.md", ""),
    ("docs/access.md", "mkdir -p /var/lib/tailwater"),
    ("docs/api.md", SERVER),
    ("docs/backup.md", SERVER_WITH_BUCKET),
    ("docs/captures.md", SERVER),
    ("docs/cluster.md", ""),
    ("docs/concepts.md", SERVER),
    ("docs/expect.md", SERVER),
    ("docs/filters.md", SERVER),
    ("docs/from-loki.md", TWO_SERVERS),
    ("docs/operations.md", SERVER),
    ("docs/other-agents.md", SERVER),
    ("docs/promtail.md", PROMTAIL),
    ("docs/reading.md", SERVER),
    ("docs/reference/running.md", ""),
    ("docs/rule-files.md", SERVER),
    ("docs/rules.md", ""),
    ("docs/runbook.md", SERVER),
    ("docs/send-logs.md", SERVER),
    ("docs/sessions.md", SERVER),
    ("docs/storage.md", ""),
    ("docs/terminal.md", SERVER),
    ("docs/troubleshooting.md", SERVER),
    ("docs/upgrades.md", "echo 'common: {path_prefix: loki}' > loki.yaml"),
    ("docs/views.md", SERVER),
];

/// Each page starts servers, and all of them at once would starve each other.
const PAGES_AT_ONCE: usize = 4;

/// Starts the demo, and waits until it has pushed its history.
const DEMO: &str = "
mkdir -p /var/log; echo line > /var/log/a.log
tailwater demo --http-listen 127.0.0.1:3100 >/dev/null 2>demo.err &
until grep -qs Ctrl-C demo.err; do sleep 0.1; done
";

const PROMTAIL: &str = "
mkdir promtail; echo line > app.log
echo 'clients: [url: http://logs:3100/loki/api/v1/push]
scrape_configs: [{job_name: app, static_configs: [labels: {job: app, __path__: app.log}]}]' > /etc/promtail/config.yml
";

/// Starts a server, and gives it the lines that the examples expect.
const SERVER: &str = "
TAILWATER_COMPACTOR_RETENTION_ENABLED=true tailwater serve --data-dir /var/lib/tailwater &
mkdir -p /var/log/shop .local/bin
echo 'data_dir: /var/lib/tailwater' > /etc/tailwater/tailwater.yaml
echo 'level=error msg=timeout request_id=req-abc-123' | tee app.log /var/log/a.log > /var/log/shop/a.log
tailwater push --label app=shop app.log
";

const SERVER_WITH_BUCKET: &str = "
echo '{data_dir: ./data, storage: {url: \"s3://logs/prod\"}}' > tailwater.yaml
tailwater serve --config tailwater.yaml &
echo hello | tailwater push --label app=check
";

/// Starts a destination, and a source with a line of each tenant that the examples name.
const TWO_SERVERS: &str = "
echo 'common: {path_prefix: loki}' > loki.yaml
tailwater serve --data-dir /var/lib/tailwater &
tailwater serve --data-dir /var/lib/source --http-listen SOURCE_ADDRESS &
for tenant in fake shop billing; do
    echo line | tailwater push --addr http://SOURCE_ADDRESS --org-id $tenant --label app=shop
done
echo line | tailwater push --org-id other --label app=shop
";

/// A block with one of these texts needs another program, another machine, root, or a secret of
/// the reader.
const CANNOT_RUN: &[&str] = &[
    "=…",
    "store.old",
    "helm ",
    "cargo ",
    "sudo ",
    "docker",
    "kubectl ",
    "packaging/",
    "npm ",
    "moto_server",
    "--join members",
    "cluster forget",
    "tailwater kube",
];

/// Stops the commands that follow lines, waits for an agent as the reader is told to, and moves a
/// restore away from the running server. `LOKI_ADDR` stands in for the default address, which the
/// agent lacks.
const PRELUDE: &str = r#"
set -ex
tailwater() {
    case "$*" in
    'agent --on-demand'*) command tailwater "$@" ;;
    'sessions agents') until command tailwater "$@" | grep edge-01; do sleep 0.1; done ;;
    agent*) env -u LOKI_ADDR timeout --foreground --signal KILL 2 tailwater "$@" || [ $? = 137 ] ;;
    tail* | view* | 'sessions start'* | 'capture open'* | 'capture recv'*)
        timeout --foreground --signal KILL 2 tailwater "$@" || [ $? = 137 ] ;;
    'storage restore'*) command tailwater "${@/%lib\/tailwater/lib/restored}" ;;
    *) command tailwater "$@" ;;
    esac
}
"#;

pub(crate) fn blocks(page: &str, language: &str) -> Vec<String> {
    let text = fs::read_to_string(binary::workspace().join(page)).unwrap();
    let start = format!("\n```{language}\n");
    text.split(&start).skip(1).map(|rest| format!("{}\n", rest.split("\n```").next().unwrap())).collect()
}

fn file_name(block: &str) -> Option<&str> {
    block.lines().next()?.strip_prefix("# ")
}

/// A script that is ended together with the servers that it has started.
struct Script(Child);

impl Drop for Script {
    fn drop(&mut self) {
        // The group is empty if the script has started nothing.
        let _ = Command::new("bash").args(["-c", &format!("kill -KILL -- -{} 2>/dev/null", self.0.id())]).status();
        let _ = self.0.wait();
    }
}

/// Runs the blocks of a page between two further scripts, and returns their output.
async fn run_page(page: &str, setup: &str, ending: &str) -> String {
    // This may compile the binary, during which the timeouts of other pages would expire.
    binary::path();

    let store = S3Server::start(env!("CARGO_BIN_EXE_s3-server")).await;
    let folder = tempfile::tempdir().unwrap();
    let home = folder.path();
    let port = ReservedPort::any();
    let http = port.addr;
    let source = ReservedPort::any();
    let gossip = UdpSocket::bind("127.0.0.1:0").unwrap().local_addr().unwrap();
    let localize = |text: &str| {
        text.replace("/var/", &format!("{}/", home.display()))
            .replace(" /etc/promtail/", " promtail/")
            .replace(" /etc/tailwater/tailwater.yaml", " server.yaml")
            .replace(" /backup/", " backup/")
            .replace("127.0.0.1:3100", &http.to_string())
            .replace("--source http://loki:3100", "--source http://SOURCE_ADDRESS")
            .replace("SOURCE_ADDRESS", &source.addr.to_string())
            .replace("https://hooks.slack.com", &format!("http://{}", source.addr))
            .replace("logs:3100", &http.to_string())
            .replace("127.0.0.1:3101", "127.0.0.1:0")
            .replace("127.0.0.1:7946", &gossip.to_string())
    };
    for block in blocks(page, "yaml") {
        if let Some(name) = file_name(&block) {
            fs::write(home.join(name), localize(&block)).unwrap();
        }
    }
    let mut runnable = blocks(page, "sh");
    runnable.retain(|block| !CANNOT_RUN.iter().any(|text| block.contains(text)));
    assert!(!runnable.is_empty(), "{page} has no block that can run");
    let script = format!("{PRELUDE}{}", localize(&format!("{setup}\n{}{ending}", runnable.concat())));

    fs::create_dir(home.join("bin")).unwrap();
    symlink(fs::canonicalize(binary::path()).unwrap(), home.join("bin/tailwater")).unwrap();
    let output = File::create(home.join("output")).unwrap();
    let child = Command::new("bash")
        .args(["-c", &script])
        .current_dir(home)
        .env_clear()
        .envs(store.environment())
        .env("PATH", format!("{}/bin:{}", home.display(), std::env::var("PATH").unwrap()))
        .env("HOME", home)
        .env("TMPDIR", home)
        .env("LOKI_ADDR", format!("http://{http}"))
        .env("TAILWATER_SERVER_HTTP_LISTEN_PORT", http.port().to_string())
        .stdin(Stdio::null())
        .stdout(output.try_clone().unwrap())
        .stderr(output)
        .process_group(0)
        .spawn();
    let mut script = Script(child.unwrap());
    eventually(page, async || script.0.try_wait().unwrap().is_some()).await;
    let output = read(&home.join("output"));
    assert!(script.0.wait().unwrap().success(), "{page}:\n{output}");
    output
}

fn read(path: &Path) -> String {
    String::from_utf8_lossy(&fs::read(path).unwrap()).into_owned()
}

#[tokio::test]
async fn manual_commands_run() {
    if ["curl", "openssl"].iter().any(|program| Command::new(program).arg("--help").output().is_err()) {
        return skip("manual_commands_run", "it needs curl and openssl");
    }

    let runs = stream::iter(PAGES).map(|(page, setup)| run_page(page, setup, ""));
    let output = runs.buffer_unordered(PAGES_AT_ONCE).collect::<Vec<_>>().await.concat();
    assert_printed(&output, &["paid with [REDACTED:cc]", "shop has logged 20 errors in 5 minutes"]);
}

/// Checks what the commands have printed, without the shell's echo of the commands themselves.
fn assert_printed(output: &str, texts: &[&str]) {
    let printed: Vec<_> = output.lines().filter(|line| !line.starts_with('+')).collect();
    for text in texts {
        assert!(printed.iter().any(|line| line.contains(text)), "no {text:?} in:\n{output}");
    }
}

#[tokio::test]
async fn tutorial_shows_what_it_says() {
    let wait_for_alert = "until tailwater rules list --alerts | grep BillingErrors; do sleep 0.5; done";
    let output = run_page("docs/tutorial.md", DEMO, wait_for_alert).await;

    let trace = "    OSError: printer is out of paper";
    assert_printed(
        &output,
        &[trace, "card service timeout", r#"{method="POST"}"#, "Best explanation", "errors in the last minute"],
    );
}

#[tokio::test]
async fn recipes_answer_their_questions() {
    let output = run_page("docs/recipes.md", DEMO, "").await;

    let answers = [
        r#"{service_name="checkout"}"#,
        r#"{detected_shape="POST /api/v1/checkout 502"}"#,
        "3 matching lines",
        "slowest step",
        "failed 502",
        "picked up",
        "5 lines, in the order of top 5 ms",
        "in the order of last 1 by",
        r#"{detected_route="/api/v1/checkout", status="502"}"#,
        r#"{path="/api/v1/checkout"}"#,
        r#"{task="send-mail"}"#,
        "{}",
        r#"{user=""#,
        r#"{detected_shape="payment refused: card service timeout"}"#,
        r#"Best explanation: new message "payment refused"#,
        r#"{service_name="cache"}"#,
    ];
    assert_printed(&output, &answers);
}

#[tokio::test]
async fn manual_configurations_load() {
    let folder = tempfile::tempdir().unwrap();
    let mut count = 0;
    for page in PAGES.iter().map(|(page, _)| *page).chain(["docs/install.md", "docs/receivers.md"]) {
        // The commands of the page load the named files.
        for block in blocks(page, "yaml").iter().filter(|block| file_name(block).is_none()) {
            fs::write(folder.path().join("config.yaml"), block).unwrap();
            let mut list = command(["storage", "ls", "--config", "config.yaml", "--storage-url", "."]);
            let output = list.current_dir(folder.path()).output().await.unwrap();
            assert!(output.status.success(), "{page}:\n{block}\n{}", String::from_utf8_lossy(&output.stderr));
            count += 1;
        }
    }
    assert!(count >= 5, "only {count} blocks were found");
}
