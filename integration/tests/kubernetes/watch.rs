//! Pods that come and go, and watches that fail.

use tailwater_integration::kube::{End, LogFailure, Refusal};

use crate::{GAP, assert_notices, finish, finish_unordered, setup, stream};

#[tokio::test]
async fn watch_continues_after_both_ends() {
    let (api, project) = setup().await;
    let mut process = stream(&project, &["k8s:"]);
    for (watches, name, end) in [(1, "normal", End::Normal), (2, "cut", End::Cut)] {
        api.wait_for_requests("watch pods", watches).await;
        assert_eq!(api.requests("list pods").len(), 1, "a normal end needs no list");
        api.pause_watches();
        api.create(name, |pod| pod.start().log(name));
        api.end_watches(end);
        process.wait_for_stdout(name).await;
    }
    finish(&mut process, &["normal", "cut"]).await;
}

/// The new pod gets the second stream only when the deleted one has released it.
#[tokio::test]
async fn expired_watch_finds_changes_by_listing() {
    for as_status in [false, true] {
        let (api, project) = setup().await;
        api.create("kept", |pod| pod.start().log("kept 1"));
        api.create("gone", |pod| pod.start().log("gone"));
        let mut process = stream(&project, &["k8s:", "--tail", "1", "--max-streams", "2"]);
        process.wait_until("both pods", |process| process.lines().len() == 2).await;
        api.wait_for_requests("watch pods", 1).await;

        api.pause_watches();
        api.update("gone", |pod| pod.exit(0).delete());
        api.create("new", |pod| pod.start().log("new 1\nnew 2"));
        api.compact();
        if as_status {
            api.refuse_once("watch pods", Refusal::Expired);
        }
        api.end_watches(End::Normal);
        process.wait_for_stdout("new 2").await;
        api.update("kept", |pod| pod.log("kept 2"));
        finish_unordered(&mut process, &["kept 1", "gone", "new 1", "new 2", "kept 2"]).await;
    }
}

#[tokio::test]
async fn list_starts_again_after_an_expired_page() {
    let (api, project) = setup().await;
    let names = ["a", "b", "c", "d", "e"];
    for name in names {
        api.create(name, |pod| pod.start().log("history").log(name));
    }
    api.set_page_size(2);
    api.refuse_once("continue=", Refusal::Expired);
    finish_unordered(&mut stream(&project, &["k8s:", "--tail", "1"]), &names).await;
}

/// A forced deletion removes the pod from the API before its container has ended.
#[tokio::test]
async fn deleted_pod_is_read_to_its_end() {
    let (api, project) = setup().await;
    api.create("old", |pod| pod.start().log("old 1"));
    let mut process = stream(&project, &["k8s:"]);
    process.wait_for_stdout("old 1").await;

    api.update("old", |pod| pod.delete());
    api.create("new", |pod| pod.start().log("new"));
    process.wait_for_stdout("new").await;

    api.update("old", |pod| pod.log("old 2").exit(0));
    finish(&mut process, &["old 1", "new", "old 2"]).await;
}

/// A kubelet removes the container of a terminating pod as soon as it has ended.
#[tokio::test]
async fn terminated_pod_ends_without_warning() {
    let (api, project) = setup().await;
    api.create("web", |pod| pod.start().terminate().log("stopping"));
    let mut process = stream(&project, &["k8s:"]);
    process.wait_for_stdout("stopping").await;
    api.update("web", |pod| pod.log_unfinished("bye").exit(0).fail_logs(Some(LogFailure::ContainerGone)));
    process.wait_for_stdout("bye").await;
    api.update("web", |pod| pod.delete());
    process.wait_for_stderr("- web/app").await;
    finish(&mut process, &["stopping", "bye"]).await;
    assert_notices(&process, " ! ", 0);
}

#[tokio::test]
async fn pod_deleted_while_unreachable_is_a_gap() {
    let (api, project) = setup().await;
    api.create("web", |pod| pod.start().log("seen"));
    let process = stream(&project, &["k8s:"]);
    process.wait_for_stdout("seen").await;
    api.update("web", |pod| pod.disconnect(End::Normal).fail_logs(Some(LogFailure::KubeletAway)).log("lost"));
    process.wait_for_stderr("connection refused").await;
    api.update("web", |pod| pod.delete());
    process.wait_for_stderr(GAP).await;
}

#[tokio::test]
async fn pod_that_matches_again_is_not_repeated() {
    let (api, project) = setup().await;
    api.create("web", |pod| pod.label("role", "leader").start().log("one"));
    let mut process = stream(&project, &["k8s:role=leader"]);
    process.wait_for_stdout("one").await;
    api.update("web", |pod| pod.label("role", "follower"));
    api.update("web", |pod| pod.label("role", "leader"));
    api.create("marker", |pod| pod.label("role", "leader").start().log("marker"));
    process.wait_for_stdout("marker").await;
    api.update("web", |pod| pod.log("two"));
    finish(&mut process, &["one", "marker", "two"]).await;
}

#[tokio::test]
async fn new_skips_the_present_pods() {
    let (api, project) = setup().await;
    api.create("old", |pod| pod.start().log("old 1"));
    let mut process = stream(&project, &["k8s:", "--new"]);
    api.wait_for_requests("watch pods", 1).await;
    api.update("old", |pod| pod.exit(1).start().log("old 2"));
    api.create("new", |pod| pod.start().log("new"));
    finish(&mut process, &["new"]).await;
    assert_eq!(api.requests("pods/log old"), []);
}

/// The log endpoint takes a name, so the reader of the first pod could reach the second.
#[tokio::test]
async fn reused_name_is_another_pod() {
    let (api, project) = setup().await;
    api.create("db-0", |pod| pod.start().log("first"));
    let mut process = stream(&project, &["k8s:pod/db-0"]);
    process.wait_for_stdout("first").await;
    api.update("db-0", |pod| pod.exit(0).delete());
    api.create("db-0", |pod| pod.start().log("second"));
    finish(&mut process, &["first", "second"]).await;
}
