use serde_json::{Value, json};

use super::*;
use crate::kubernetes::testing::Call::{CurrentLog, FollowLog, GetPod, PreviousLog};
use crate::kubernetes::testing::{SCRIPT_TIME, Script, Step};
use crate::testing;

/// A pod whose container `app` has this status.
fn pod(mut status: Value) -> Arc<Pod> {
    status["name"] = "app".into();
    let pod = json!({
        "metadata": {"name": "web", "namespace": "shop", "uid": "1"},
        "status": {"phase": "Running", "containerStatuses": [status]},
    });
    Arc::new(serde_json::from_value(pod).unwrap())
}

fn running() -> Arc<Pod> {
    pod(json!({"state": {"running": {}}}))
}

fn restarted(count: u64) -> Arc<Pod> {
    pod(json!({"restartCount": count, "state": {"running": {}}, "lastState": {"terminated": {"exitCode": 1}}}))
}

/// A log in which each line begins with its second, such as `1 a\n2 b\n`.
fn log(lines: &str) -> String {
    lines.split_inclusive('\n').map(|line| format!("2024-01-01T00:00:0{}", line.replacen(' ', "Z ", 1))).collect()
}

fn identity(uid: &str) -> Step {
    (GetPod, 200, json!({"metadata": {"uid": uid}}).to_string())
}

struct Outcome {
    lines: Vec<String>,
    notices: Vec<String>,
    gaps: u64,
    requests: Vec<String>,
}

impl Outcome {
    fn of(context: &Context, script: &Script) -> Self {
        Self {
            requests: script.finish(),
            lines: testing::deliver(&context.sink).into_iter().map(|(_, line)| line).collect(),
            notices: testing::notices(&context.sink),
            gaps: context.sink.ledger().sum(|counts| counts.gaps),
        }
    }
}

/// Runs a reader until the script has ended.
async fn follow(updates: watch::Receiver<Arc<Pod>>, origin: Origin, steps: Vec<Step>) -> Outcome {
    let context = testing::context(|_| {});
    let script = Script::new(steps);
    let reader = ContainerReader::new(&context, &script.api(), updates, "app", origin);
    let _still_reading = timeout(SCRIPT_TIME, Box::pin(reader.run(Handover::default()))).await;

    Outcome::of(&context, &script)
}

/// Like [`follow`], for a pod that existed at the start and does not change.
async fn follow_existing(pod: Arc<Pod>, steps: Vec<Step>) -> Outcome {
    let sender = watch::Sender::new(pod);
    follow(sender.subscribe(), Origin::Existing, steps).await
}

#[tokio::test(start_paused = true)]
async fn reconnect_overlaps_without_repeats() {
    let steps = vec![(FollowLog, 200, log("1 a\n2 b\n")), identity("1"), (FollowLog, 200, log("1 a\n2 b\n3 c\n"))];
    let outcome = follow_existing(running(), steps).await;

    assert_eq!(outcome.lines, ["a", "b", "c"]);
    assert_eq!(outcome.gaps, 0);
    assert!(outcome.requests[2].ends_with("sinceTime=2024-01-01T00%3A00%3A01Z"), "{:?}", outcome.requests);
}

#[tokio::test(start_paused = true)]
async fn response_that_ends_within_a_line_is_completed() {
    let steps = vec![(FollowLog, 200, log("1 a\n2 ha")), identity("1"), (FollowLog, 200, log("1 a\n2 half\n"))];

    assert_eq!(follow_existing(running(), steps).await.lines, ["a", "half"]);
}

#[tokio::test(start_paused = true)]
async fn restart_before_its_status_loses_no_line() {
    let steps = vec![
        (FollowLog, 200, log("1 a\n")),
        identity("1"),
        (FollowLog, 200, log("5 next run\n")),
        (PreviousLog, 200, log("1 a\n2 last words\n")),
        (FollowLog, 200, log("5 next run\n")),
    ];

    let outcome = follow_existing(running(), steps).await;

    assert_eq!(outcome.lines, ["a", "last words", "next run"]);
    assert_eq!(outcome.gaps, 0);
}

#[tokio::test(start_paused = true)]
async fn rotation_past_the_known_lines_is_a_gap() {
    let steps = vec![
        (FollowLog, 200, log("1 a\n")),
        identity("1"),
        (FollowLog, 200, log("5 e\n")),
        (PreviousLog, 400, "previous terminated container not found".to_owned()),
        (FollowLog, 200, log("5 e\n")),
    ];

    let outcome = follow_existing(running(), steps).await;

    assert_eq!(outcome.lines, ["a", "e"]);
    assert_eq!(outcome.gaps, 1);
}

#[tokio::test(start_paused = true)]
async fn recent_crash_is_read_before_the_current_run() {
    let steps = vec![(PreviousLog, 200, log("1 panic\n")), (FollowLog, 200, log("2 starting\n"))];
    let outcome = follow_existing(restarted(1), steps).await;

    assert_eq!(outcome.lines, ["panic", "starting"]);
    assert_eq!(outcome.notices, ["restarted (exit code 1), 1st time"]);
}

#[tokio::test(start_paused = true)]
async fn runs_that_the_api_has_forgotten_are_a_gap() {
    let sender = watch::Sender::new(restarted(3));
    let steps = vec![(PreviousLog, 200, log("1 third\n")), (FollowLog, 200, log("2 fourth\n"))];
    let outcome = follow(sender.subscribe(), Origin::New, steps).await;

    assert_eq!(outcome.lines, ["third", "fourth"]);
    assert_eq!(outcome.gaps, 1);
    assert!(outcome.notices[1].starts_with("2 runs could not be read"), "{:?}", outcome.notices);
}

#[tokio::test(start_paused = true)]
async fn deleted_log_of_the_previous_run_is_a_gap() {
    let steps = vec![(PreviousLog, 200, "unable to retrieve logs".to_owned()), (FollowLog, 200, log("2 b\n"))];
    let outcome = follow_existing(restarted(1), steps).await;

    assert_eq!(outcome.lines, ["b"]);
    assert_eq!(outcome.gaps, 1);
}

#[tokio::test(start_paused = true)]
async fn ended_container_is_read_once_to_its_last_byte() {
    let ended = pod(json!({"state": {"terminated": {"exitCode": 137, "reason": "OOMKilled"}}}));
    let outcome = follow_existing(ended, vec![(CurrentLog, 200, log("1 a\n2 no newline"))]).await;

    assert_eq!(outcome.lines, ["a", "no newline"]);
    assert_eq!(outcome.notices, ["container ended with exit code 137, OOMKilled"]);
    assert_eq!(outcome.requests.len(), 1);
}

#[tokio::test(start_paused = true)]
async fn other_pod_with_the_same_name_is_not_read() {
    let of_deleted_pod = watch::Sender::new(running()).subscribe();
    let outcome = follow(of_deleted_pod, Origin::Existing, vec![identity("2")]).await;

    assert_eq!(outcome.requests.len(), 1);
    assert_eq!(outcome.notices, ["lines may be missing: the pod was deleted before it was read to its end"]);
}

/// Like [`follow`], for a pod whose deletion the watch reports after `steps`.
async fn follow_until_deleted(pod: Arc<Pod>, origin: Origin, mut steps: Vec<Step>) -> Outcome {
    let sender = watch::Sender::new(pod);
    let updates = sender.subscribe();
    let context = testing::context(|_| {});
    let count = steps.len();
    steps.push(pod_not_found());

    let script = Script::new(steps);
    let reader = ContainerReader::new(&context, &script.api(), updates, "app", origin);
    let deletion = async {
        while script.request_count() < count {
            sleep(Duration::from_millis(1)).await;
        }
        drop(sender);
    };
    let both = futures_util::future::join(Box::pin(reader.run(Handover::default())), deletion);
    timeout(SCRIPT_TIME, both).await.expect("the reader ends with its pod");

    Outcome::of(&context, &script)
}

fn pod_not_found() -> Step {
    (GetPod, 404, json!({"message": "pods \"web\" not found"}).to_string())
}

/// The API server's response if it has found the pod, and the kubelet has not.
fn unknown_to_kubelet() -> Step {
    let message = "the server could not find the requested resource ( pods/log web)";
    (FollowLog, 404, json!({"message": message}).to_string())
}

#[tokio::test(start_paused = true)]
async fn deletion_during_a_repeated_request_is_no_gap() {
    let steps = vec![(FollowLog, 200, log("1 a\n")), identity("1"), unknown_to_kubelet(), pod_not_found()];
    let outcome = follow_until_deleted(running(), Origin::Existing, steps).await;

    assert_eq!(outcome.lines, ["a"]);
    assert_eq!(outcome.notices, ["pod deleted"]);
}

#[tokio::test(start_paused = true)]
async fn deletion_during_the_first_request_is_a_gap() {
    let outcome = follow_until_deleted(running(), Origin::Existing, vec![unknown_to_kubelet(), pod_not_found()]).await;

    assert_eq!(outcome.gaps, 1);
}

#[tokio::test(start_paused = true)]
async fn refused_log_of_an_existing_pod_is_a_gap() {
    let steps = vec![(FollowLog, 200, log("1 a\n")), identity("1"), unknown_to_kubelet(), identity("1")];
    let outcome = follow_until_deleted(running(), Origin::Existing, steps).await;

    assert!(outcome.notices[0].contains("pods/log web"), "{:?}", outcome.notices);
    assert_eq!(outcome.gaps, 1);
}

#[tokio::test(start_paused = true)]
async fn deletion_before_a_later_run_is_read_is_a_gap() {
    let unknown_to_api = (FollowLog, 404, pod_not_found().2);
    for refusal in [unknown_to_api, unknown_to_kubelet()] {
        let steps = vec![(PreviousLog, 200, log("1 a\n")), refusal];
        let outcome = follow_until_deleted(restarted(1), Origin::New, steps).await;

        assert_eq!(outcome.lines, ["a"]);
        assert_eq!(outcome.gaps, 1, "{:?}", outcome.notices);
    }
}

/// After this error, the kubelet omits its last read of the file.
#[tokio::test(start_paused = true)]
async fn container_removed_during_its_response_is_a_gap() {
    let body = log("1 a\n") + "rpc error: code = NotFound desc = no such container";
    let outcome = follow_until_deleted(running(), Origin::Existing, vec![(FollowLog, 200, body)]).await;

    assert_eq!(outcome.lines, ["a"]);
    assert_eq!(outcome.gaps, 1);
}

#[tokio::test(start_paused = true)]
async fn waiting_container_is_explained_without_requests() {
    let waiting = pod(json!({"state": {"waiting": {"reason": "ErrImagePull", "message": "no such image"}}}));
    let outcome = follow_existing(waiting, Vec::new()).await;

    assert_eq!(outcome.notices, ["cannot start: ErrImagePull: no such image"]);
    assert!(outcome.requests.is_empty());
}

/// The status of each container that has not ended when the kubelet gives up its pod.
fn given_up(container_id: &str) -> Arc<Pod> {
    let end = json!({"exitCode": 137, "reason": "ContainerStatusUnknown"});
    pod(json!({"containerID": container_id, "state": {"terminated": end}}))
}

#[tokio::test(start_paused = true)]
async fn deleted_container_that_never_ran_is_no_gap() {
    let of_deleted_pod = watch::Sender::new(given_up("")).subscribe();
    let outcome = follow(of_deleted_pod, Origin::New, Vec::new()).await;

    assert!(outcome.notices.is_empty(), "{:?}", outcome.notices);
    assert!(outcome.requests.is_empty());
    assert_eq!(outcome.gaps, 0);
}

#[tokio::test(start_paused = true)]
async fn deleted_container_that_ran_unread_is_a_gap() {
    let of_deleted_pod = watch::Sender::new(given_up("containerd://1")).subscribe();
    let outcome = follow(of_deleted_pod, Origin::New, vec![identity("2")]).await;

    assert_eq!(outcome.gaps, 1);
}

#[tokio::test(start_paused = true)]
async fn missing_command_is_not_called_a_start() {
    let sender = watch::Sender::new(pod(json!({"state": {"terminated": {"exitCode": 128, "reason": "StartError"}}})));
    let outcome = follow(sender.subscribe(), Origin::New, vec![(CurrentLog, 200, String::new())]).await;

    assert_eq!(outcome.notices, ["container ended with exit code 128, StartError"]);
}
