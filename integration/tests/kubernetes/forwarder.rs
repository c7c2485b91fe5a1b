//! The forwarder of a tap, run with the container that `tap` has written.

use std::collections::BTreeMap;

use serde_json::Value;
use tailwater_integration::collector::{Process, Project};
use tailwater_integration::eventually;
use tailwater_integration::kube::{ApiServer, End};
use tailwater_integration::released::{assert_kept, metrics_in};
use tailwater_integration::seeds::short_or_long;

use crate::setup;
use crate::taps::{kube, workload};

/// The labels and texts in a capture that is not compressed.
pub(crate) fn captured(project: &Project, folder: &str) -> Vec<Value> {
    let mut files: Vec<_> =
        std::fs::read_dir(project.path(folder)).into_iter().flatten().map(|file| file.unwrap().path()).collect();
    files.retain(|path| path.file_name().unwrap().to_string_lossy().starts_with('2'));
    files.sort();
    let text: String = files.iter().map(|path| std::fs::read_to_string(path).unwrap()).collect();
    text.lines().filter_map(|line| serde_json::from_str(line).ok()).collect()
}

/// Starts a receiver, and taps a workload for it.
async fn tap(flags: &str) -> (ApiServer, Project, Process) {
    let (api, project) = setup().await;
    api.put(workload("Deployment", "till"));
    let receiver = project.spawn(&["capture", "recv", "--listen", "127.0.0.1:0", "--compress=false"]);
    receiver.wait_for_stderr(", writing to").await;
    let target = receiver.stderr().split_once("listening on ").unwrap().1.split(',').next().unwrap().to_owned();
    kube(&project, &format!("tap --deployment till --image i --target {target}{flags}"), 0).await;
    (api, project, receiver)
}

async fn wait_for(project: &Project, text: &str) {
    let (path, wanted) = (project.path("capture"), format!("\"msg\":\"{text}\""));
    let has_text =
        |file: std::fs::DirEntry| std::fs::read_to_string(file.path()).is_ok_and(|all| all.contains(&wanted));
    eventually(text, async || std::fs::read_dir(&path).unwrap().flatten().any(has_text)).await;
}

#[tokio::test]
async fn each_line_arrives_once_through_breaks_restarts_and_rotations() {
    let per_round = short_or_long(1000, 10_000);
    let (api, project, _receiver) = tap("").await;
    let sidecar = api.objects("deployments")[0]["spec"]["template"]["spec"]["containers"][1].clone();
    let own = sidecar["name"].as_str().unwrap();
    api.create("till-1", |pod| pod.start().add(own).start().log("own output"));
    api.create("other", |pod| pod.start().log("another pod"));
    let mut forwarder = api.run_forwarder(&project, &sidecar, ("shop", "till-1"));
    for round in 0..10 {
        let lines = |range: std::ops::Range<usize>| {
            range.map(|n| (round * per_round + n).to_string()).collect::<Vec<_>>().join("\n")
        };
        api.update("till-1", |pod| pod.log(&lines(0..per_round / 2)));
        api.update("till-1", |pod| match round % 4 {
            0 => pod.disconnect(End::Cut),
            1 => pod.exit(1).start(),
            2 => pod.disconnect(End::Normal),
            _ => pod,
        });
        api.update("till-1", |pod| pod.log(&lines(per_round / 2..per_round)));
        wait_for(&project, &((round + 1) * per_round - 1).to_string()).await;
        if round % 4 == 3 {
            api.update("till-1", |pod| pod.rotate());
        } else if round == 4 {
            // The sidecar itself is restarted.
            assert_eq!(forwarder.stop("TERM").await, 0);
            forwarder = api.run_forwarder(&project, &sidecar, ("shop", "till-1"));
        }
    }
    assert_kept("forwarder-metrics", &metrics_in(&forwarder.metrics().await.get("/metrics").await.text()));

    api.update("till-1", |pod| pod.terminate().log(&"x".repeat(300 << 10)));
    let looks = api.requests("get pods till-1").len();
    forwarder.signal("TERM").await;
    api.wait_for_requests("get pods till-1", looks + 1).await;
    api.update("till-1", |pod| pod.log("last words").exit(0));
    assert_eq!(forwarder.exit_code().await, 0);

    // A break right after a rotation cannot be told from a gap, so there may be notices.
    let mut entries = captured(&project, "capture");
    entries.retain(|entry| entry["labels"]["container"] != "logtap-forwarder");
    let texts: Vec<_> = entries.iter().map(|entry| entry["msg"].as_str().unwrap()).collect();
    let (numbers, last) = texts.split_at(10 * per_round);
    assert!(numbers.iter().zip(0..).all(|(text, number)| text.parse() == Ok(number)));
    assert!(last[0].ends_with("MB]") && last[1..] == ["last words"], "{:.80?}", &last[1..]);
    let session = own.trim_start_matches("logtap-forwarder-");
    let labels = BTreeMap::from([("container", "app"), ("namespace", "shop"), ("pod", "till-1"), ("session", session)]);
    assert_eq!(entries[0]["labels"], serde_json::json!(labels));
}

#[tokio::test]
async fn a_follower_reads_new_lines_and_reports_gaps_in_the_capture() {
    let (api, project, _receiver) = tap(" --follow").await;
    assert_eq!(api.objects("deployments")[0]["metadata"]["generation"], 1, "no pod restarts");
    api.create("till-1", |pod| pod.label("app", "till").start().log("first"));
    api.create("other", |pod| pod.start().log("another workload"));
    let _follower = api.run_forwarder(&project, &api.objects("pods")[0]["spec"]["containers"][0], ("shop", "follower"));
    wait_for(&project, "first").await;
    api.update("till-1", |pod| pod.disconnect(End::Cut).log("lost").rotate().log("second"));
    wait_for(&project, "second").await;
    let texts =
        || Vec::from_iter(captured(&project, "capture").iter().map(|entry| entry["msg"].as_str().unwrap().to_owned()));
    eventually("the notice", async || {
        texts().iter().any(|text| text.contains("till-1/app") && text.contains(crate::GAP))
    })
    .await;
    assert_eq!(texts().len(), 3);
}
