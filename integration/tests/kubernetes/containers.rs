//! Containers that crash, wait or exceed the limit of streams.

use tailwater_integration::kube::End;

use crate::{assert_notices, finish, finish_unordered, read_once, seconds_ago, setup, stream};

#[tokio::test]
async fn crash_of_long_ago_is_not_read() {
    let (api, _) = setup().await;
    api.create("web", |pod| pod.at(seconds_ago(700)).start().log("crash").exit(1).start().log("ready"));
    assert_eq!(read_once(&api, &["k8s:"], 0).await.lines(), ["ready"]);
}

/// During the back-off, the previous and the current run are the same.
#[tokio::test]
async fn crash_loop_shows_each_run_once() {
    let (api, project) = setup().await;
    let (reason, message) = ("CrashLoopBackOff", "back-off 40s restarting failed container");
    api.create("web", |pod| pod.start().log("boot").log("crash 1").exit(3).wait(reason, message));
    let mut process = stream(&project, &["k8s:", "--tail", "1"]);
    process.wait_for_stdout("crash 1").await;
    process.wait_for_stderr("exit code 3").await;
    api.update("web", |pod| pod.start().log("boot").log_unfinished("crash 2").exit(3).wait(reason, message));
    process.wait_for_stdout("crash 2").await;
    api.update("web", |pod| pod.start().log("ready"));
    finish(&mut process, &["boot", "crash 1", "boot", "crash 2", "ready"]).await;
    assert_notices(&process, "could not be read", 0);
}

#[tokio::test]
async fn restart_while_disconnected_loses_no_line() {
    let (api, project) = setup().await;
    api.create("web", |pod| pod.start().log("boot"));
    let mut process = stream(&project, &["k8s:"]);
    process.wait_for_stdout("boot").await;
    api.update("web", |pod| pod.disconnect(End::Cut).log("crash").exit(1).start().log("ready"));
    finish(&mut process, &["boot", "crash", "ready"]).await;
}

/// The kubelet serves the next run before the watch has reported it.
#[tokio::test]
async fn restart_ahead_of_the_watch_loses_no_line() {
    let (api, project) = setup().await;
    api.create("web", |pod| pod.start().log("boot"));
    let mut process = stream(&project, &["k8s:"]);
    process.wait_for_stdout("boot").await;
    let requests = api.requests("get pods").len();
    api.pause_watches();
    api.update("web", |pod| pod.disconnect(End::Cut).log("crash").exit(1).at(seconds_ago(-2)).start().log("ready"));
    api.wait_for_requests("get pods", requests + 1).await;
    api.end_watches(End::Normal);
    finish(&mut process, &["boot", "crash", "ready"]).await;
}

#[tokio::test]
async fn restarts_at_once_are_reported() {
    let (api, project) = setup().await;
    api.create("web", |pod| pod.start().log("run 0"));
    let mut process = stream(&project, &["k8s:"]);
    process.wait_for_stdout("run 0").await;
    api.update("web", |pod| {
        pod.disconnect(End::Cut).log("lost").exit(1).start().log("run 1").exit(1).start().log("run 2")
    });
    process.wait_for_stderr("could not be read").await;
    finish_unordered(&mut process, &["run 0", "run 1", "run 2"]).await;
}

#[tokio::test]
async fn waiting_reasons_are_reported_once() {
    let (api, project) = setup().await;
    let reasons =
        ["ErrImagePull", "ImagePullBackOff", "InvalidImageName", "CreateContainerConfigError", "RunContainerError"];
    api.create("web", |pod| pod);
    let mut process = stream(&project, &["k8s:"]);
    for (number, reason) in reasons.into_iter().enumerate() {
        let message = format!("cause {number}");
        api.update("web", |pod| pod.wait(reason, &message));
        process.wait_for_stderr(&message).await;
        api.update("web", |pod| pod.annotation("unrelated", reason));
    }
    api.update("web", |pod| pod.start().log("ready"));
    finish(&mut process, &["ready"]).await;
    for reason in reasons {
        assert_notices(&process, reason, 1);
    }
}

#[tokio::test]
async fn oom_kill_is_reported() {
    let (api, project) = setup().await;
    api.create("web", |pod| pod.start().log("growing"));
    let mut process = stream(&project, &["k8s:"]);
    process.wait_for_stdout("growing").await;
    api.update("web", |pod| pod.exit_with_reason(137, "OOMKilled").start().log("ready"));
    process.wait_for_stderr("OOMKilled").await;
    finish(&mut process, &["growing", "ready"]).await;
}

#[tokio::test]
async fn max_streams_lets_further_containers_wait() {
    let (api, project) = setup().await;
    api.create("first", |pod| pod.never_restart().start().log("first 1"));
    let mut process = stream(&project, &["k8s:", "--max-streams", "1"]);
    process.wait_for_stdout("first 1").await;
    api.create("queued", |pod| pod.start().log("queued 1"));
    let names_both = |notice: &str| notice.contains("queued") && notice.contains("--max-streams");
    process.wait_until("the notice", |process| process.stderr().lines().any(names_both)).await;
    assert_eq!(api.requests("pods/log queued"), []);
    api.update("first", |pod| pod.log("first 2").exit(0));
    finish_unordered(&mut process, &["first 1", "first 2", "queued 1"]).await;
}
