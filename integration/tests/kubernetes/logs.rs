//! The log of one running container: its start, broken responses and rotation.

use tailwater_integration::kube::{End, LogFailure};

use crate::{GAP, MILLISECOND, assert_notices, finish, finish_unordered, read_once, seconds_ago, setup, stream};

#[tokio::test]
async fn start_flags_choose_the_history() {
    let (api, project) = setup().await;
    let lines: Vec<_> = (0..15).map(|number| format!("line {number}")).collect();
    api.create("web", |pod| pod.at(seconds_ago(1800)).start().log(&lines[..3].join("\n")));
    api.update("web", |pod| pod.at(seconds_ago(5)).log(&lines[3..].join("\n")));
    let lines: Vec<_> = lines.iter().map(String::as_str).collect();
    finish(&mut stream(&project, &["k8s:"]), &lines[5..]).await;
    assert_eq!(read_once(&api, &["k8s:", "--tail", "2"], 0).await.lines(), lines[13..]);
    assert_eq!(read_once(&api, &["k8s:", "--since", "15m"], 0).await.lines(), lines[3..]);
}

/// All lines are in one second, so every request returns all of them.
#[tokio::test]
async fn reconnect_neither_repeats_nor_skips_lines() {
    for end in [End::Normal, End::Cut] {
        let (api, project) = setup().await;
        let second = seconds_ago(5);
        let ms = |count| second + count * MILLISECOND;
        api.create("web", |pod| pod.zone(2).at(ms(0)).start().log("early").at(ms(900)).log("same\nsame"));
        let mut process = stream(&project, &["k8s:"]);
        process.wait_for_stdout("same\nsame").await;
        api.update("web", |pod| pod.disconnect(end).log("same").at(ms(880)).log("out of order"));
        process.wait_for_stdout("out of order").await;
        api.update("web", |pod| pod.disconnect(end).at(ms(950)).log("last"));
        finish(&mut process, &["early", "same", "same", "same", "out of order", "last"]).await;
        assert_eq!(api.requests("sinceTime=").len(), 2);
    }
}

#[tokio::test]
async fn reconnect_before_the_first_line_skips_nothing() {
    let (api, project) = setup().await;
    api.create("web", |pod| pod.at(seconds_ago(60)).start().log("history"));
    let mut process = stream(&project, &["k8s:", "--tail", "0"]);
    api.wait_for_requests("follow=true", 1).await;
    api.update("web", |pod| pod.disconnect(End::Normal).at(tailwater_integration::now_ns()).log("one\ntwo"));
    finish(&mut process, &["one", "two"]).await;
}

#[tokio::test]
async fn overlap_check_reports_only_a_missed_rotation() {
    let (api, project) = setup().await;
    api.create("web", |pod| pod.start().log("zero").exit(1).start().log("one"));
    let mut process = stream(&project, &["k8s:"]);
    process.wait_for_stdout("one").await;
    api.update("web", |pod| pod.rotate().log("two"));
    process.wait_for_stdout("two").await;
    api.update("web", |pod| pod.disconnect(End::Normal).log("lost").rotate().log("three"));
    finish_unordered(&mut process, &["zero", "one", "two", "three"]).await;
    assert_notices(&process, GAP, 1);
}

#[tokio::test]
async fn silent_log_of_old_kubelet_is_reopened() {
    let (api, project) = setup().await;
    api.set_minor_version(28);
    api.create("web", |pod| pod.start().log("one").log("two"));
    let mut process = stream(&project, &["k8s:"]);
    process.wait_for_stdout("two").await;
    api.update("web", |pod| pod.rotate().log("three"));
    finish_unordered(&mut process, &["one", "two", "three"]).await;
}

#[tokio::test]
async fn log_failures_are_retried_and_never_printed() {
    let (api, project) = setup().await;
    let failures = [
        ("no-node", LogFailure::NoNode),
        ("waiting", LogFailure::WaitingToStart),
        ("kubelet-away", LogFailure::KubeletAway),
        ("node-unknown", LogFailure::NodeUnknown),
        ("container-gone", LogFailure::ContainerGone),
    ];
    for (name, failure) in failures {
        api.create(name, |pod| pod.start().log(name).fail_logs(Some(failure)));
    }
    let mut process = stream(&project, &["k8s:"]);
    process.wait_for_stderr("connection refused").await;
    for (name, _) in failures {
        api.wait_for_requests(&format!("pods/log {name}"), 1).await;
        api.update(name, |pod| pod.fail_logs(None));
    }
    finish_unordered(&mut process, &failures.map(|(name, _)| name)).await;
    assert_notices(&process, "waiting to start", 0);
}
