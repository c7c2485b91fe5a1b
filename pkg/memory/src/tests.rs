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

const MIB: usize = 1 << 20;

#[test]
fn buffers_of_one_tenant_leave_room_for_another() {
    let memory = TailMemory::within(&Budget::new(400 * MIB));
    let mut buffers: Vec<_> = (0..50).map(|_| memory.share("greedy", Purpose::Request).buffer()).collect();
    let mut kept = Vec::new();
    for _round in 0..100 {
        kept = buffers.iter_mut().map(|buffer| buffer.fit(64 * MIB)).collect();
    }
    assert!((70 * MIB..=76 * MIB).contains(&kept.iter().sum()), "{kept:?}");
    assert!(kept.iter().all(|bytes| *bytes >= MIB / 8), "{kept:?}");
    assert_eq!(memory.share("other", Purpose::Request).buffer().fit(8 * MIB), 8 * MIB);
    assert!(!memory.share("greedy", Purpose::Request).is_exhausted());
}

#[test]
fn smallest_buffers_of_one_tenant_exhaust_only_that_tenant() {
    let memory = TailMemory::within(&Budget::new(40 * MIB));
    let [greedy, other] = ["greedy", "other"].map(|tenant| memory.share(tenant, Purpose::Request));
    let mut buffers: Vec<_> = (0..500).map(|_| greedy.buffer()).collect();
    for buffer in &mut buffers {
        buffer.fit(MIB);
    }

    let mut buffer = other.buffer();
    assert_eq!(buffer.fit(MIB), MIB);
    assert!(greedy.is_exhausted() && !other.is_exhausted());
}

#[tokio::test(start_paused = true)]
async fn lines_for_a_slow_client_keep_no_other_tenant_from_a_large_read() {
    let memory = TailMemory::within(&Budget::new(40 * MIB));
    let [slow, other] = ["slow", "other"].map(|tenant| memory.share(tenant, Purpose::Request));
    let mut unsent = slow.reserve(100 * MIB).await;
    let next_of_slow = tokio::spawn(slow.reserve(100 * MIB));
    unsent.set(30 * MIB);

    assert_eq!(other.reserve(100 * MIB).await.bytes(), 100 * MIB);
    sleep(Duration::from_secs(60)).await;
    assert!(!next_of_slow.is_finished() && !other.is_exhausted());
    drop(unsent);
    next_of_slow.await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn one_read_at_a_time_may_exceed_the_memory_of_tails() {
    let share = TailMemory::within(&Budget::new(40 * MIB)).share("a", Purpose::Request);
    let first = share.reserve(100 * MIB).await;
    let withdrawn = share.reserve(100 * MIB);
    let second = tokio::spawn(share.reserve(100 * MIB));
    assert_eq!(share.reserve(MIB).await.bytes(), MIB);

    sleep(Duration::from_secs(60)).await;
    assert!(!second.is_finished() && share.is_exhausted());
    drop((first, withdrawn));
    assert_eq!(second.await.unwrap().bytes(), 100 * MIB);
    assert!(!share.is_exhausted());
}

#[tokio::test(start_paused = true)]
async fn large_queries_run_one_at_a_time_beside_full_tails() {
    let world = World::new(4096);
    let _held = TailMemory::within(&world.budget).share("a", Purpose::Request).reserve(2048 * MIB).await;
    let queries: Vec<_> = (0..3).map(|_| world.start(claim("a", Purpose::Request), 200)).collect();
    for query in queries {
        assert!(query.await.unwrap().is_ok());
    }
    assert!(world.usage.lock().peak < 400 * MIB);
}
