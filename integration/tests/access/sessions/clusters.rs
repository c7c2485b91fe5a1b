//! Sessions in a cluster.

use serde_json::json;
use tailwater_integration::eventually;

use super::{Agent, Socket, agent_with_status, post, session, setup, start};
use crate::support::holder;

#[tokio::test]
async fn a_session_survives_the_loss_of_its_member() {
    let setup = setup();
    let mut cluster = setup.cluster(2, 1).await;
    let [first, second, querier] = ["i0", "i1", "q0"].map(|name| holder(cluster.server(name), "read"));
    let agent = Agent::start(cluster.server("i0").addr(), &["--on-demand"]);
    assert_eq!(agent_with_status(&querier, "online").await["member"], "i0");
    let id = start(&querier, &json!({"agent_id": "edge", "history_seconds": 60, "filters": {"pattern": "a"}})).await;
    let mut viewer = Socket::join(&querier, &id, &[("resume", "true")]).await;
    agent.write("1 a\n");
    assert_eq!(viewer.lines(1).await, ["1 a"]);
    viewer.set_filter(&json!({"pattern": "b"})).await;
    assert_eq!(viewer.next().await["complete"], json!(null));
    agent.write("2 a\n3 b\n");
    let (third, expires_at) = (viewer.next().await, session(&querier, &id).await["expires_at"].clone());
    assert_eq!(third["message"], "3 b");

    cluster.kill("q0").await;
    agent.write("4 b\n");
    let mut viewer = Socket::join(&second, &id, &[("resume", third["resume"].as_str().unwrap())]).await;
    assert_eq!(viewer.lines(1).await, ["4 b"]);
    assert_eq!(session(&first, &id).await["expires_at"], expires_at);
    assert_eq!(post(&first, "stop", &json!({ "session_id": id })).await.status, 200);
    assert_eq!(viewer.closed().await, (1000, "stopped".into()));
    eventually("the agent to stop", async || agent.errors().contains("has ended")).await;

    std::fs::remove_file(cluster.data("q0").join("sessions.jsonl")).ok();
    cluster.run("q0").await;
    let querier = holder(cluster.server("q0"), "read");
    eventually("the records at the restarted member", async || session(&querier, &id).await["status"] == "stopped")
        .await;
    agent_with_status(&querier, "online").await;
}
