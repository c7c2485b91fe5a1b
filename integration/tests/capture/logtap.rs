//! The program under the name `logtap`: settings, exit codes and errors for scripts.

use std::fs::File;
use std::time::{Duration, SystemTime};

use serde_json::{Value, json};
use tailwater_integration::binary;
use tailwater_integration::collector::{Process, Project};
use tailwater_integration::server::UNKNOWN_SYSTEM;

use crate::{capture_of, data_files, entry, push_raw, read, result, run, spawn, texts, words};

fn logtap(project: &Project, line: &str) -> Process {
    let link = project.home().join("logtap");
    drop(std::os::unix::fs::symlink(std::path::absolute(binary::path()).unwrap(), &link));
    Process::spawn(project.program(link).args(words(line)))
}

#[tokio::test]
async fn flags_override_the_environment_which_overrides_the_files() {
    let project = Project::new();
    assert_eq!(
        [result(&project, "init").await["created"].take(), result(&project, "init").await["created"].take()],
        [true, false]
    );
    project.write(
        "../home/.logtap/config.yaml",
        "recv:\n  addr: 127.0.0.1:0\n  dir: home\n  redact: true\ntap:\n  cpu: 25m\n",
    );
    project.write(".logtap.yaml", "recv:\n  dir: local\n  redact: \"false\"\n  disk_cap: 1GB\n");
    let with_environment = project.clone().env("LOGTAP_RECV_DIR", "env").env("LOGTAP_RECV_REDACT", "email");
    for (project, flags, dir, text) in [
        (&project, "", "local", "ann@example.com"),
        (&with_environment, "--timeout 5s", "env", "[REDACTED:email]"),
        (&with_environment, "--dir=flag --redact false", "flag", "ann@example.com"),
    ] {
        let mut process = logtap(project, &format!("recv {flags}"));
        push_raw(&process.client_after("logtap recv listening on ").await, entry(0, "a", "ann@example.com")).await;
        assert_eq!(process.stop("TERM").await, 0);
        assert_eq!(texts(project, dir).await, [text]);
    }
}

#[tokio::test]
async fn failures_end_with_a_line_for_scripts() {
    let project = Project::new();
    let port = tailwater_integration::ReservedPort::any();
    let closed = port.addr;
    for (line, code, name) in [
        ("inspect nowhere", 3, "not_found"),
        ("inspect", 2, "invalid_args"),
        ("slice a -o b --wrong", 2, "invalid_args"),
        ("doctor", 1, "internal"),
        (&format!("record '{{a=\"b\"}}' --addr http://{closed}"), 5, "network"),
    ] {
        let (mut plain, mut as_json) = (logtap(&project, line), logtap(&project, &format!("{line} --format json")));
        assert_eq!([plain.exit_code().await, as_json.exit_code().await], [code; 2], "{line}");
        assert!(plain.stderr().lines().last().unwrap().starts_with("error: "), "{line}");
        assert_eq!(plain.stderr().contains("Usage: logtap"), code == 2, "{line}");
        let error: Value = serde_json::from_str(&as_json.stderr()).unwrap();
        assert_eq!(json!([error["exit_code"], error["error"], error["recoverable"]]), json!([code, name, code == 5]));
    }
    assert!(run(&project, "recv --in-cluster --image x --redact", 1).await.stderr().contains("no kubeconfig"));
    let mut completion = logtap(&project, "completion bash");
    assert!(completion.exit_code().await == 0 && completion.stdout().contains("--clock-correct"));
}

#[tokio::test]
async fn inspect_writes_the_bucket_width_of_each_program() {
    let project = Project::new();
    capture_of(&project, "--dir c", [entry(0, "a", "line")]).await;

    let mut inspect = logtap(&project, "inspect c --json");
    assert_eq!(inspect.exit_code().await, 0);

    assert_eq!(serde_json::from_str::<Value>(&inspect.stdout()).unwrap()["bucket_width"], "1-min buckets");
    assert_eq!(result(&project, "inspect c").await["bucket_width"], "1m0s");
}

/// Makes a capture look like that of a logtap that is quiet, or was killed.
async fn unfinished_capture(project: &Project) {
    capture_of(project, "--compress=false", [entry(0, "a", "first")]).await;
    let mut metadata: Value = serde_json::from_str(&read(project, "capture/metadata.json")).unwrap();
    metadata.as_object_mut().unwrap().remove("writer").unwrap();
    metadata["stopped"] = "0001-01-01T00:00:00Z".into();
    project.write("capture/metadata.json", metadata.to_string());

    let data = project.path("capture").join(&data_files(project, "capture")[0]);
    File::open(data).unwrap().set_modified(SystemTime::now() - Duration::from_hours(2)).unwrap();
}

#[tokio::test]
async fn capture_whose_writer_may_run_is_not_changed() {
    let project = Project::new().env(UNKNOWN_SYSTEM, "1");
    unfinished_capture(&project).await;

    let refused = run(&project, "recv --listen 127.0.0.1:0", 1).await;
    assert!(refused.stderr().contains("does not tell if it still runs"), "{}", refused.stderr());

    let reading = run(&project, "grep first capture", 0).await;
    assert_eq!(reading.lines().len(), 1);
    assert!(reading.stderr().contains("does not tell if it still runs"), "{}", reading.stderr());

    run(&project, "inspect --write-index capture", 2).await;
    assert!(spawn(&project, "gc . --max-total 1B").exit_code().await < 2);
    assert_eq!(texts(&project, "capture").await, ["first"]);
}
