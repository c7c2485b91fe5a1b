//! Queries that compete for a budget, in simulated time.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::task::JoinHandle;
use tokio::time::sleep;

use super::*;

const LIMIT: usize = 256 << 20;

/// Duration of a query that has enough memory.
const RUN: Duration = Duration::from_secs(1);

struct World {
    budget: Budget,
    usage: Mutex<Usage>,
}

#[derive(Default)]
struct Usage {
    now: usize,
    peak: usize,
    finished: usize,
}

fn claim(tenant: &str, purpose: Purpose) -> Claim {
    Claim { tenant: tenant.into(), purpose, demand: Demand::Elastic, limit: LIMIT }
}

impl World {
    fn new(mebibytes: usize) -> Arc<Self> {
        Arc::new(Self { budget: Budget::new(mebibytes << 20), usage: Mutex::default() })
    }

    /// Starts a query. It returns the number of queries that have finished before it, or else its
    /// last allowance.
    fn start(self: &Arc<Self>, claim: Claim, mebibytes: usize) -> JoinHandle<Result<usize, usize>> {
        let world = Arc::clone(self);
        tokio::spawn(async move { world.budget.run(claim, |_| true, |_| world.attempt(mebibytes << 20)).await })
    }

    async fn attempt(&self, bytes: usize) -> Result<usize, usize> {
        let allowance = allowance().unwrap();
        if bytes > allowance {
            return Err(allowance);
        }
        self.usage.lock().now += bytes;
        sleep(RUN).await;
        let mut usage = self.usage.lock();
        usage.peak = usage.peak.max(usage.now);
        usage.now -= bytes;
        usage.finished += 1;
        Ok(usage.finished - 1)
    }
}

#[tokio::test(start_paused = true)]
async fn all_queries_answer_within_the_budget() {
    let world = World::new(1024);
    let sizes = [250, 1, 60, 8, 200].into_iter().cycle().take(200);
    let tenants = ["a", "b", "c"].into_iter().cycle();
    let queries: Vec<_> =
        sizes.zip(tenants).map(|(size, tenant)| world.start(claim(tenant, Purpose::Request), size)).collect();
    for query in queries {
        query.await.unwrap().unwrap();
    }
    assert!(world.usage.lock().peak <= 640 << 20);
}

#[tokio::test(start_paused = true)]
async fn a_crowd_of_large_queries_starves_nobody() {
    for (tenant, purpose, mebibytes) in [
        ("other", Purpose::Request, 250),
        ("busy", Purpose::Rule, 250),
        ("busy", Purpose::Request, 30),
        ("busy", Purpose::Request, 1),
    ] {
        let world = World::new(1024);
        for _ in 0..50 {
            world.start(claim("busy", Purpose::Request), 250);
        }
        sleep(RUN / 2).await;
        assert_eq!(world.start(claim(tenant, purpose), mebibytes).await.unwrap(), Ok(1), "{tenant} {mebibytes}");
    }
}

#[tokio::test(start_paused = true)]
async fn smaller_queries_do_not_starve_a_large_one() {
    let world = World::new(1024);
    for number in 0..200 {
        world.start(claim(["a", "b", "c", "d", "e"][number % 5], Purpose::Request), 30);
    }
    sleep(RUN * 3 / 2).await;
    assert!(world.start(claim("f", Purpose::Request), 250).await.unwrap().unwrap() < 30);
}

#[tokio::test(start_paused = true)]
async fn a_query_gets_its_limit_from_any_budget() {
    let world = World::new(1);
    assert_eq!(world.start(claim("a", Purpose::Rule), 256).await.unwrap(), Ok(0));
    assert_eq!(world.start(claim("a", Purpose::Rule), 257).await.unwrap(), Err(LIMIT));
}

#[tokio::test(start_paused = true)]
async fn cancelled_queries_and_sent_responses_free_their_memory() {
    let world = World::new(1024);
    let whole = Claim { demand: Demand::Whole, ..claim("a", Purpose::Request) };
    let (_, mut response) =
        world.budget.run_and_hold(whole.clone(), |_| true, |_| world.attempt(1), || ()).await.unwrap();
    response.keep_only(400 << 20);

    let [running, waiting, last] = [(); 3].map(|()| world.start(whole.clone(), 1));
    sleep(RUN * 10).await;
    assert!(!running.is_finished());
    assert_eq!(world.start(claim("b", Purpose::Request), 250).await.unwrap(), Ok(1));
    drop(response);
    sleep(RUN / 2).await;
    waiting.abort();
    running.abort();
    assert_eq!(last.await.unwrap(), Ok(2));
}

#[tokio::test(start_paused = true)]
async fn slow_small_queries_leave_room_for_others() {
    let world = World::new(1024);
    let mut slow = Vec::new();
    for _ in 0..20 {
        slow.push(world.budget.run_and_hold(claim("a", Purpose::Request), |_| true, |_| world.attempt(1), || ()).await);
    }
    for mebibytes in [1, 60, 250] {
        tokio::time::timeout(RUN * 2, world.start(claim("b", Purpose::Request), mebibytes))
            .await
            .unwrap()
            .unwrap()
            .unwrap();
    }
}
