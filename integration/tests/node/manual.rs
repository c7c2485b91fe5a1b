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

use tailwater_integration::s3::S3Server;
use tailwater_integration::server::command;
use tailwater_integration::{ReservedPort, binary, eventually, skip};

/// Pages, each with the commands that come before its own.
const PAGES: [(&str, &str); 17] = [
    ("README.md", ""),
    ("docs/tutorial.md", SERVER),
    ("docs/install.md", "echo 'common: {path_prefix: loki}' > loki.yaml"),
    ("docs/send-logs.md", SERVER),
    ("docs/operations.md", SERVER),
    ("docs/cluster.md", ""),
    ("docs/commands.md", SERVER),
    ("docs/expect.md", SERVER),
    ("docs/loki-configuration.md", "echo 'common: {path_prefix: loki}' > loki.yaml"),
    ("docs/access.md", "mkdir -p /var/lib/tailwater"),
    ("docs/api.md", SERVER),
    ("docs/captures.md", SERVER),
    ("docs/sessions.md", SERVER),
    ("docs/rules-commands.md", SERVER),
    ("docs/terminal.md", SERVER),
    ("docs/promtail.md", PROMTAIL),
    ("docs/import.md", TWO_SERVERS),
];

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

/// Starts a destination, and a source with a line of each tenant that the examples name.
const TWO_SERVERS: &str = "
tailwater serve --data-dir /var/lib/tailwater &
tailwater serve --data-dir /var/lib/source --http-listen SOURCE_ADDRESS &
for tenant in fake shop billing; do
    echo line | tailwater push --addr http://SOURCE_ADDRESS --org-id $tenant --label app=shop
done
echo line | tailwater push --org-id other --label app=shop
";

/// A block with one of these texts needs another program, another machine or root.
const CANNOT_RUN: [&str; 10] = [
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
/// restore away from the running server.
const PRELUDE: &str = r#"
set -ex
tailwater() {
    case "$*" in
    'agent --on-demand'*) command tailwater "$@" ;;
    'sessions agents') until command tailwater "$@" | grep edge-01; do sleep 0.1; done ;;
    tail* | agent* | view* | 'sessions start'* | 'capture open'* | 'capture recv'*)
        timeout --foreground --signal KILL 2 tailwater "$@" || [ $? = 137 ] ;;
    'storage restore'*) command tailwater "${@/%lib\/tailwater/lib/restored}" ;;
    *) command tailwater "$@" ;;
    esac
}
"#;

fn blocks(page: &str, language: &str) -> Vec<String> {
    let text = fs::read_to_string(binary::workspace().join(page)).unwrap();
    let start = format!("\n```{language}\n");
    text.split(&start).skip(1).map(|rest| rest.split("```").next().unwrap().to_owned()).collect()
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

/// Runs the blocks of a page, and returns their output.
async fn run_page(page: &str, setup: &str, store: &S3Server) -> String {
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
    let script = format!("{PRELUDE}{}", localize(&format!("{setup}\n{}", runnable.concat())));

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

    let store = S3Server::start(env!("CARGO_BIN_EXE_s3-server")).await;
    let outputs = futures_util::future::join_all(PAGES.map(|(page, setup)| run_page(page, setup, &store))).await;
    assert!(outputs.concat().contains("paid with [REDACTED:cc]"), "{outputs:#?}");
}

#[tokio::test]
async fn manual_configurations_load() {
    let folder = tempfile::tempdir().unwrap();
    let mut count = 0;
    for (page, _) in PAGES {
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
