//! The commands that make something of captures.

use serde_json::json;
use tailwater_integration::collector::Project;
use tailwater_integration::s3::S3Server;

use crate::{capture_of, entries, entry, read, receiver, result, run, shop};

#[tokio::test]
async fn triage_groups_errors_and_suggests_commands_that_work() {
    let project = Project::new();
    capture_of(&project, "", shop().chain([entry(1, "<i>", "panic: <script>alert(1)</script>")])).await;
    let triage = result(&project, "triage capture").await;
    assert_eq!(
        json!([triage["total_lines"], triage["error_lines"], triage["timeline"].as_array().unwrap().len()]),
        json!([601, 31, 10])
    );
    assert_eq!(
        json!([triage["errors"][0]["signature"], triage["errors"][0]["count"]]),
        json!(["card reader <IP> refused write <N>", 30])
    );
    assert_eq!(result(&project, "triage capture --jobs 1").await, triage);
    assert_eq!(
        result(&project, "triage capture --not-error panic --error receipt.2.p").await["errors"][1]["signature"],
        "receipt <N> printed"
    );
    run(&project, "triage capture --out t --html --jobs 8", 0).await;
    assert!(
        read(&project, "t/timeline.csv").starts_with("minute,total_lines,error_lines\n2026-03-01T10:00:00Z,61,1\n")
    );
    assert!(
        ["summary.md", "top_errors.txt", "top_talkers.txt", "windows.json", "sequence.txt"]
            .iter()
            .all(|name| project.path("t").join(name).exists())
    );
    assert!(!["<script", "<i>"].iter().any(|markup| read(&project, "t/report.html").contains(markup)));

    let report = result(&project, "report capture").await;
    assert_eq!(report["severity"], "high");
    let commands = report["suggested_commands"].as_array().unwrap();
    assert!(!commands.is_empty());
    for command in commands {
        run(&project, command.as_str().unwrap().strip_prefix("tailwater capture ").unwrap(), 0).await;
    }
}

#[tokio::test]
async fn diff_judges_injected_faults() {
    let project = Project::new();
    capture_of(&project, "", shop()).await;
    let injected =
        result(&project, "open capture --inject error-spike --at 2026-03-01T10:01:00Z --duration 30s --inject-out bad")
            .await;
    assert_eq!(json!([injected["original_lines"], injected["injected_lines"]]), json!([600, 90]));
    assert_eq!(result(&project, "diff capture capture --ci").await["verdict"], "stable");
    assert!(run(&project, "diff capture bad --ci", 6).await.stdout().contains("regression"));
    assert_eq!(result(&project, "diff bad capture --ci").await["verdict"], "improvement");
    assert_eq!(result(&project, "diff capture bad").await["labels_only_b"], json!(["_injected"]));
}

#[tokio::test]
async fn nothing_is_replaced_that_the_command_did_not_make() {
    let project = Project::new();
    capture_of(&project, "--dir all/old", shop()).await;
    project.write("out/mine.txt", "mine");
    run(&project, "slice all/old -o out --grep nothing", 1).await;
    assert_eq!(read(&project, "out/mine.txt"), "mine");
    assert!(run(&project, "slice all/old -o all/old", 1).await.stderr().contains("capture"));
    let _running = receiver(&project, "--dir all/running").await;
    assert_eq!(result(&project, "catalog -r").await[0]["active"], true);
    assert_eq!(result(&project, "gc all --max-total 1B --dry-run").await[0]["reasons"], json!(["max-total"]));
    assert_eq!(result(&project, "gc all --max-total 1B").await.as_array().unwrap().len(), 1);
    assert!(project.path("all/running").exists() && !project.path("all/old").exists());
}

#[tokio::test]
async fn captures_travel_whole() {
    let store = S3Server::start(env!("CARGO_BIN_EXE_s3-server")).await;
    let project =
        store.environment().into_iter().fold(Project::new(), |project, (name, value)| project.env(name, value));
    capture_of(&project, "--max-file 16KB", shop()).await;
    let signed = result(&project, "sign capture").await;
    let url = format!("s3:/{}monday", store.bucket());
    assert!(run(&project, &format!("upload capture --to {url} --share"), 1).await.stderr().contains("--force"));
    let shared = result(&project, &format!("upload capture --to {url} --share --force")).await;
    assert_eq!(shared["share_urls"].as_object().unwrap().len(), shared["files"]);
    run(&project, &format!("download {url} -o fetched"), 0).await;
    run(&project, &format!("download {url}x -o nothing"), 3).await;
    run(&project, "snapshot fetched -o c.tar.zst", 0).await;
    run(&project, "snapshot c.tar.zst --extract -o unpacked", 0).await;
    assert_eq!(result(&project, "sign unpacked --verify").await["root_hash"], signed["root_hash"]);
    assert_eq!(entries(&project, "c.tar.zst").await, entries(&project, "capture").await);
    assert_eq!(result(&project, "merge capture unpacked -o both").await["entries"], 1200);
    assert_eq!(entries(&project, "both").await.len(), 1200);
    project.append("unpacked/index.jsonl", "\n");
    assert!(run(&project, "sign unpacked --verify --json", 6).await.stdout().contains("index.jsonl"));
}
