//! A querier that does not run while an ingester joins, and gets a request as soon as it wakes.

use std::collections::BTreeSet;

use tailwater_cluster::Role;
use tailwater_querier::LogCoverage;

use super::cluster::SimulatedCluster;

#[test]
fn woken_querier_doubts_its_logs_until_it_has_read_the_roster() {
    let mut random = fastrand::Rng::with_seed(1);
    let mut cluster = SimulatedCluster::new(Some(1));
    cluster.add(Role::Ingester, &mut random);
    let reader = cluster.add(Role::Querier, &mut random);
    cluster.run_for(5);

    let frozen = cluster.hosts[reader].process.take().unwrap();
    cluster.world.network.isolate(BTreeSet::from([reader]));
    cluster.add(Role::Ingester, &mut random);
    cluster.run_for(8);

    let roster = frozen.listening().unwrap().app.cluster.as_ref().unwrap().roster.clone().unwrap();
    let knowledge = || (roster.coverage(), roster.known_roster().unwrap().iter().count());
    let (at_once, renewed) = frozen.wake_at(cluster.now, async {
        let at_once = knowledge();
        roster.renew().await;
        (at_once, knowledge())
    });

    assert!(matches!(at_once, (LogCoverage::Unknown(_), 1)), "{at_once:?}");
    assert_eq!(renewed, (LogCoverage::Complete, 2));
}
