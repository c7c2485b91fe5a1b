//! Snapshots and uploads take only the capture, and leave no copy behind.

use std::os::unix::fs::symlink;
use std::os::unix::process::ExitStatusExt as _;

use serde_json::{Value, json};
use tailwater_integration::collector::Project;
use tailwater_integration::s3::S3Server;
use tailwater_integration::{binary, server, within};
use tokio::io::AsyncReadExt as _;
use tokio::process::Child;

use crate::{capture_of, entry, read, run, texts};

#[tokio::test]
async fn links_out_of_a_capture_are_skipped_and_named() {
    let store = S3Server::start(env!("CARGO_BIN_EXE_s3-server")).await;
    let project =
        store.environment().into_iter().fold(Project::new(), |project, (name, value)| project.env(name, value));
    let url = format!("s3:/{}links", store.bucket());

    capture_of(&project, "", [entry(0, "a", "kept")]).await;
    project.write("private.key", entry(1, "a", "private"));
    project.write("capture/readme", "ours");
    project.write("capture/folder/file", "below");
    symlink("../private.key", project.path("capture/notes")).unwrap();
    symlink("notes", project.path("capture/more.jsonl")).unwrap();
    symlink("readme", project.path("capture/inside")).unwrap();

    for (share, fetch, copy) in [
        ("snapshot capture -o c.tar.zst".to_owned(), "snapshot c.tar.zst --extract".to_owned(), "unpacked"),
        (format!("upload capture --to {url}"), format!("download {url}"), "fetched"),
    ] {
        let shared = run(&project, &format!("{share} --json"), 0).await;
        let result: Value = serde_json::from_str(&shared.stdout()).unwrap();
        assert_eq!(result["skipped"], json!(["folder", "more.jsonl", "notes"]));
        assert!(shared.stderr().contains("warning: notes is skipped: it is a link"), "{}", shared.stderr());

        run(&project, &format!("{fetch} -o {copy}"), 0).await;
        assert!(!project.path(copy).join("notes").exists());
        assert_eq!(read(&project, &format!("{copy}/inside")), "ours");
        assert_eq!(texts(&project, copy).await, ["kept"]);
    }
}

/// Starts `grep` on the snapshot, and returns once it prints. It then waits for its reader.
async fn blocked_grep(project: &Project, signal_handling: &str) -> Child {
    let mut env = project.program("env");
    env.arg(signal_handling).arg(std::path::absolute(binary::path()).unwrap());
    env.args(["capture", "grep", "x", "c.tar.zst"]).env("TMPDIR", project.path("tmp"));

    let mut child = env.kill_on_drop(true).spawn().unwrap();
    within("the first match", child.stdout.as_mut().unwrap().read_u8()).await.unwrap();
    assert_eq!(temporary_files(project), 1);
    child
}

fn temporary_files(project: &Project) -> usize {
    project.path("tmp").read_dir().unwrap().count()
}

#[tokio::test]
async fn unpacked_snapshots_are_removed_however_a_command_ends() {
    if tailwater_integration::skips::lacks_linux("the list of ignored signals") {
        return;
    }

    let project = Project::new();
    std::fs::create_dir(project.path("tmp")).unwrap();
    project.write("capture/a.jsonl", entry(0, "a", &"x".repeat(1000)).repeat(2000));
    run(&project, "snapshot capture -o c.tar.zst", 0).await;

    for (name, number) in [("HUP", 1), ("INT", 2), ("TERM", 15)] {
        let mut grep = blocked_grep(&project, "--default-signal=HUP,INT,TERM").await;
        server::signal(grep.id().unwrap(), name).await;

        assert_eq!(within("the end", grep.wait()).await.unwrap().signal(), Some(number));
        assert_eq!(temporary_files(&project), 0, "{name}");
    }

    // As under `nohup`, so that the closed pipe is what ends it.
    let mut grep = blocked_grep(&project, "--ignore-signal=HUP").await;
    server::signal(grep.id().unwrap(), "HUP").await;
    grep.stdout = None;

    assert_eq!(within("the end", grep.wait()).await.unwrap().code(), Some(0));
    assert_eq!(temporary_files(&project), 0);
}
