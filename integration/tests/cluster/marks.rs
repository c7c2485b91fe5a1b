//! Marks and expectations while ingesters pause, die, leave and join.

use tailwater_integration::cluster::{Cluster, Role, Settings};
use tailwater_integration::collector::{Process, Project};
use tailwater_integration::{Batch, eventually, read};

use crate::{S3_SERVER, with_two_replicas};

const STREAM: &str = r#"{app="a"}"#;

fn spawn(project: &Project, cluster: &Cluster, node: &str, args: &[&str]) -> Process {
    project.spawn(&[args, &["--org-id", "a", "--addr", &cluster.server(node).url()]].concat())
}

pub(crate) async fn mark(cluster: &Cluster, node: &str, tenant: &str) -> String {
    let project = Project::new();
    let mark = project.run(&["mark", "--org-id", tenant, "--addr", &cluster.server(node).url()], 0).await;
    mark.stdout().trim().to_owned()
}

/// Returns the exit code of an expectation about the lines that have arrived, and its lines.
async fn judge(cluster: &Cluster, node: &str, mark: &str, flags: &[&str]) -> (i32, Vec<String>) {
    let project = Project::new();
    let args = [&["expect", STREAM, "-o", "raw", "--within", "0", "--after", mark], flags].concat();
    let mut expect = spawn(&project, cluster, node, &args);

    let code = expect.exit_code().await;
    let mut lines = expect.lines();
    lines.sort();
    (code, lines)
}

fn verdict(code: i32, lines: &[&str]) -> (i32, Vec<String>) {
    (code, lines.iter().map(|line| (*line).to_owned()).collect())
}

/// Waits until a member is certain that exactly these lines have arrived.
async fn wait_for_all(cluster: &Cluster, node: &str, mark: &str, lines: &[&str]) {
    eventually("a complete answer", async || {
        let judged = judge(cluster, node, mark, &["--count", "100"]).await;
        assert!(judged.0 == 3 || judged == verdict(1, lines), "{judged:?}");
        judged.0 == 1
    })
    .await;
}

async fn push(cluster: &Cluster, node: &str, line: &str) {
    cluster.tenant(node, "a").push_ok(&Batch::one(STREAM, line)).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn log_that_is_away_allows_no_verdict_of_absence() {
    let mut cluster = Cluster::start(S3_SERVER, Settings::new(), 2, 1).await;
    let project = Project::new();
    push(&cluster, "i1", "before").await;
    let mark = mark(&cluster, "i0", "a").await;
    assert_eq!(judge(&cluster, "q0", &mark, &["--none"]).await, verdict(0, &[]));

    cluster.pause("i1").await;
    let no_mark = async { cluster.tenant("q0", "a").get("/api/v1/mark").await };
    let (judged, no_mark) = tokio::join!(judge(&cluster, "q0", &mark, &["--none"]), no_mark);
    assert_eq!(judged, verdict(3, &[]));
    assert!(no_mark.status == 503 && no_mark.text().contains("of i1"), "{}", no_mark.text());

    push(&cluster, "i0", "near").await;
    assert_eq!(judge(&cluster, "q0", &mark, &[]).await, verdict(0, &["near"]));
    assert_eq!(judge(&cluster, "q0", &mark, &["--none"]).await, verdict(1, &["near"]));

    cluster.resume("i1").await;
    cluster.converge().await;
    push(&cluster, "i1", "on a killed one").await;
    cluster.kill("i1").await;
    assert_eq!(judge(&cluster, "q0", &mark, &["--count", "2"]).await, verdict(3, &["near"]));

    let args = ["expect", STREAM, "-o", "raw", "--count", "2", "--within", "1h", "--after", &mark];
    let mut waiting = spawn(&project, &cluster, "q0", &args);
    waiting.wait_for_stderr("trying again").await;
    cluster.run("i1").await;
    assert_eq!(waiting.exit_code().await, 0);
    assert_eq!(waiting.lines(), ["near", "on a killed one"]);

    cluster.converge().await;
    assert_eq!(cluster.tenant("i1", "a").send("POST", "/flush", &[], "").await.status, 204);
    push(&cluster, "i1", "lost").await;
    cluster.kill("i1").await;
    let forget = async || cluster.tenant("q0", "a").send("DELETE", "/ring?member=i1", &[], "").await.status < 300;
    eventually("it to be given up", forget).await;
    assert_eq!(judge(&cluster, "q0", &mark, &["--count", "3"]).await, verdict(3, &["near", "on a killed one"]));

    let later = self::mark(&cluster, "q0", "a").await;
    assert_eq!(judge(&cluster, "q0", &later, &["--none"]).await, verdict(0, &[]));
    cluster.assert_healthy();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn replicas_and_blocks_answer_for_logs_that_come_and_go() {
    let mut cluster = Cluster::start(S3_SERVER, with_two_replicas(), 3, 0).await;
    let project = Project::new();
    push(&cluster, "i2", "before").await;
    let mark = mark(&cluster, "i2", "a").await;

    push(&cluster, "i2", "killed").await;
    cluster.kill("i2").await;
    wait_for_all(&cluster, "i0", &mark, &["killed"]).await;
    let during = self::mark(&cluster, "i1", "a").await;

    let args = ["expect", STREAM, "-o", "raw", "--within", "1h", "--after", &during];
    let mut waiting = spawn(&project, &cluster, "i0", &args);
    let client = cluster.server("i0").client();
    eventually("the wait", async || read::metric(&client, "tailwater_querier_arrivals_active").await == Some(1.0))
        .await;
    cluster.define("i3", Role::Ingester, &Settings::default());
    cluster.run("i3").await;
    let joined = Batch::one(STREAM, "joined");
    eventually("a push", async || cluster.tenant("i3", "a").push(&joined).await.status == 204).await;
    assert_eq!(waiting.exit_code().await, 0);
    assert_eq!(waiting.lines(), ["joined"]);

    // This member has never seen the log that has joined and left.
    cluster.terminate("i3").await;
    cluster.define("q0", Role::Querier, &Settings::default());
    cluster.run("q0").await;
    wait_for_all(&cluster, "q0", &mark, &["joined", "killed"]).await;
    wait_for_all(&cluster, "q0", &during, &["joined"]).await;
    wait_for_all(&cluster, "q0", &self::mark(&cluster, "q0", "a").await, &[]).await;
    cluster.assert_healthy();
}
