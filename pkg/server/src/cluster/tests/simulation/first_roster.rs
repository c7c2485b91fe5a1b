//! A querier that gets a request before it has read the roster, as after a restart of all members.

use std::sync::Arc;

use serde_json::json;
use tailwater_cluster::Role;

use super::cluster::SimulatedCluster;
use super::process::call;

fn send(cluster: &SimulatedCluster, host: usize, method: &'static str, target: &str, body: String) {
    let process = cluster.hosts[host].process.as_ref().unwrap();
    let response = call(process.listening().unwrap().clone(), "t", method, target.to_owned(), body);
    process.spawn(async move { drop(response.await) });
}

#[test]
fn early_request_keeps_no_ended_log_listed() {
    let mut random = fastrand::Rng::with_seed(1);
    let mut cluster = SimulatedCluster::new(Some(2));
    let leaving = cluster.add(Role::Ingester, &mut random);
    let staying = cluster.add(Role::Ingester, &mut random);
    cluster.run_for(5);

    let time = cluster.world.begin.nanos().to_string();
    let push = json!({"streams": [{"stream": {"app": "a"}, "values": [[time, "a line"]]}]});
    send(&cluster, leaving, "POST", "/loki/api/v1/push", push.to_string());
    cluster.run_for(2);
    send(&cluster, leaving, "POST", "/flush", String::new());
    cluster.run_for(2);

    cluster.hosts[leaving].process.as_ref().unwrap().stop();
    cluster.run_for(10);

    // Now only the roster says that the log has ended, and its replica is announced.
    cluster.kill(staying);
    cluster.world.gossip.lock().clear();
    cluster.start(staying);
    cluster.run_for(5);

    let own_way = cluster.world.bucket.other_way();
    own_way.set_unavailable(true);
    let reader = cluster.add_host(Role::Querier);
    cluster.hosts[reader].bucket = Some(Arc::clone(&own_way));
    cluster.start(reader);
    cluster.run_for(2);

    let app = &cluster.hosts[reader].process.as_ref().unwrap().listening().unwrap().app;
    let logs = app.cluster.as_ref().unwrap().roster.as_ref().unwrap().directory.logs();
    assert_eq!(logs.borrow().len(), 2);
    send(&cluster, reader, "GET", "/loki/api/v1/labels", String::new());
    cluster.run_for(1);

    own_way.set_unavailable(false);
    cluster.run_for(5);
    assert_eq!(logs.borrow().len(), 1);
}
