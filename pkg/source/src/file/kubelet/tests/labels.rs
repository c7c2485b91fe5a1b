//! The origin of labels, and the choice of pods.

use super::*;

const LOG: &str = "app/0.log";

fn workloads(agent: &Agent) -> Vec<&str> {
    agent.sent.iter().map(|sent| sent.label("workload")).collect()
}

#[tokio::test(start_paused = true)]
async fn lines_wait_for_labels_that_come_late() {
    let node = Node::new();
    node.log(LOG, &["a"]);
    let mut agent = node.start_with(|_| {}).without_api_server();
    agent.run_for(LABEL_WAIT / 2).await;
    node.delete_pod();
    agent.settle().await;
    agent.assert_complete(&[]);

    agent.describe(POD, description("shop-web"));
    agent.settle().await;

    agent.assert_complete(&["a"]);
    assert_eq!(workloads(&agent), ["shop-web"]);
    assert_eq!(agent.notices(NoticeKind::Warning), [""; 0]);
}

#[tokio::test(start_paused = true)]
async fn labels_of_the_path_hold_until_the_next_file() {
    let node = Node::new();
    node.log(LOG, &["a"]);
    let mut agent = node.start_with(|_| {});
    agent.run_for(LABEL_WAIT + SETTLED).await;

    let labels = ["namespace", "pod", "container", "app", "workload"].map(|name| agent.sent[0].label(name));
    assert_eq!(labels, ["shop", "web-7d9f8b6c5-x2x9z", "app", "web", ""]);
    assert!(matches!(agent.notices(NoticeKind::Warning)[..], [text] if text.contains("labels of their path")));

    agent.describe(POD, description("shop-web"));
    node.log(LOG, &["b"]);
    agent.settle().await;
    assert_eq!(workloads(&agent), ["", ""]);

    let mut agent = node.start();
    node.log_and_rotate(LOG, &["c"]);
    node.log(LOG, &["d"]);
    agent.settle().await;
    agent.assert_complete(&["c", "d"]);
    assert_eq!(workloads(&agent), ["", "web"]);
}

#[tokio::test(start_paused = true)]
async fn saved_labels_serve_while_the_api_server_is_away() {
    let node = Node::new();
    node.log(LOG, &["a"]);
    node.start().settle().await;

    node.log_and_rotate(LOG, &["b"]);
    node.log(LOG, &["c"]);
    node.log("app/1.log", &["d"]);
    let mut agent = node.start_with(|_| {}).without_api_server();
    agent.settle().await;

    agent.assert_complete(&["b", "c", "d"]);
    assert_eq!(workloads(&agent), ["web"; 3]);
}

#[tokio::test(start_paused = true)]
async fn lines_written_during_an_exclusion_are_never_sent() {
    let node = Node::new();
    node.log(LOG, &["a"]);
    let mut agent = node.start();
    agent.settle().await;

    agent.describe(POD, NodePod { is_excluded: true, ..description("web") });
    node.log_and_rotate(LOG, &["hidden"]);
    agent.settle().await;
    agent.assert_complete(&["a"]);

    let mut agent = node.start_with(|_| {}).without_api_server();
    node.log("app/1.log", &["hidden"]);
    agent.settle().await;
    agent.describe(POD, description("web"));
    agent.settle().await;
    node.log("app/1.log", &["b"]);
    agent.settle().await;
    agent.assert_complete(&["b"]);
}

#[tokio::test(start_paused = true)]
async fn excluded_pod_is_forgotten_without_a_gap() {
    let node = Node::new();
    node.log(LOG, &["hidden"]);
    let mut agent = node.start_with(|_| {});
    agent.run_for(STEP).await;
    agent.describe(POD, NodePod { excluded_containers: vec!["app".to_owned()], ..description("web") });
    agent.settle().await;
    agent.assert_complete(&[]);

    node.delete_pod();
    let mut agent = node.start();
    agent.settle().await;

    agent.assert_complete(&[]);
    assert_eq!(node.positions(), 0);
}

#[tokio::test(start_paused = true)]
async fn flags_choose_namespaces_pods_and_containers() {
    let node = Node::new();
    let logs = ["shop_web_1/app/0.log", "shop_web_1/proxy/0.log", "shop_db_2/app/0.log", "office_web_3/app/0.log"];
    let start = |change: fn(&mut Options)| {
        for log in logs {
            node.log(log, &[log]);
        }
        node.start_with(change).described("shop_web_1", "a").described("shop_db_2", "b").described("office_web_3", "c")
    };
    start(|_| {}).settle().await;
    assert_eq!(node.positions(), 4);

    let mut agent = start(|options| {
        options.kubernetes.namespace = Some("shop".to_owned());
        options.kubernetes.containers = vec!["app".to_owned()];
        options.excludes = vec!["*_db_*".to_owned()];
    });
    agent.settle().await;

    agent.assert_complete(&logs[..1]);
    assert_eq!(node.positions(), 1);
}
