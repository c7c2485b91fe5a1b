//! Lines that their manifest does not take. They must be readable exactly once, before and after
//! their release.

use std::collections::HashSet;

use bytes::Bytes;
use futures_util::TryStreamExt as _;
use tailwater_store::catalog::{Advance, Change, Committed, Day};

use super::*;
use crate::flush::{MAX_FLUSH_SCALE, scale_after};

const NEWER: &[u8] = br#"{"version":3}"#;

fn tenant() -> TenantId {
    TenantId::parse("a").unwrap()
}

fn today() -> Day {
    Day::from_nanos(NOW)
}

impl FlushFixture {
    /// Makes today's manifest of tenant `a` unreadable, and returns its content.
    async fn break_manifest(&self) -> Option<Bytes> {
        let path = names::manifest_path(&tenant(), today());
        let before = self.objects.get(&path).await.unwrap().map(|(content, _)| content);
        self.objects.put(&path, vec![Bytes::from_static(NEWER)]).await.unwrap();
        before
    }

    async fn repair_manifest(&self, content: Option<Bytes>) {
        let path = names::manifest_path(&tenant(), today());
        assert_eq!(self.objects.get(&path).await.unwrap().unwrap().0, NEWER, "it is never replaced");
        match content {
            Some(content) => self.objects.put(&path, vec![content]).await.unwrap(),
            None => self.objects.delete(&path).await.unwrap(),
        }
    }

    /// Releases today's held lines of tenant `a`. Without `mark` the index does not learn of it, as
    /// after a crash.
    async fn release(&self, mark: bool) {
        let released = self.catalog.release(&tenant(), today(), self.ingester.log.id(), Timestamp(NOW)).await;
        assert!(released.error.is_none(), "{released:?}");
        if mark {
            self.catalog.mark_released(&HashSet::from_iter(released.ranges), Timestamp(NOW)).await.unwrap();
        }
    }

    async fn assert_all_in_manifests(&self, when: &str) {
        assert_eq!(self.catalog.held_now().await.unwrap().size().ranges, 0, "{when}");
        let mut all = self.lines_in_blocks(|_, _| true).await;
        all.sort();
        assert_eq!(all, self.expected_lines(), "{when}");
        assert_eq!(self.ingester.log.listed_through(), self.ingester.log.head(), "{when}");
    }
}

#[tokio::test]
async fn held_lines_survive_a_crash_during_a_flush() {
    for step in (0..).step_by(7) {
        let mut fixture = FlushFixture::new();
        fixture.break_manifest().await;
        fixture.push_varied_lines().await;
        let result = fixture.flush_all(&fixture.worker(Some(fail_at(step))), 6000).await;
        let mut fixture = fixture.crash();
        assert_eq!(fixture.visible_lines().await, fixture.expected_lines(), "after the crash after step {step}");
        fixture.push("a", &[("later", NOW, "later", &[])]).await;
        fixture.flush_all(&fixture.worker(None), 9000).await.unwrap();
        assert_eq!(fixture.visible_lines().await, fixture.expected_lines(), "held, step {step}");
        fixture.repair_manifest(None).await;
        fixture.release(false).await;
        assert_eq!(fixture.visible_lines().await, fixture.expected_lines(), "moved, step {step}");
        fixture.release(true).await;
        fixture.assert_all_in_manifests(&format!("step {step}")).await;
        if result.is_ok() {
            return assert!(step > 20);
        }
    }
}

#[tokio::test]
async fn reported_positions_stay_before_held_lines() {
    let mut fixture = FlushFixture::new();
    fixture.break_manifest().await;
    fixture.push("b", &[("x", NOW, "first", &[])]).await;
    fixture.push_varied_lines().await;
    fixture.clock.advance(Duration::from_secs(3600));
    fixture.flush_all(&fixture.worker(None), u64::MAX).await.unwrap();
    assert!(fixture.ingester.log.before_disk() > Seq::new(2), "the log is trimmed past them");
    for restart in [false, true] {
        if restart {
            fixture = fixture.crash();
            fixture.ingester.log.attach(&fixture.catalog);
        }
        let state = fixture.ingester.log.log_state(Some(Duration::from_secs(30)));
        assert_eq!(state.flushed_through, Seq::new(1), "{restart}");
        assert!(state.aged_through > state.flushed_through, "{restart}: {state:?}");
        assert!(fixture.ingester.log.listed_until() <= Timestamp(NOW), "{restart}");
    }
    assert!(fixture.catalog.holds(&tenant()).await.unwrap());
    fixture.repair_manifest(None).await;
    fixture.flush_all(&fixture.worker(None), u64::MAX).await.unwrap();
    fixture.release(true).await;
    fixture.assert_all_in_manifests("released").await;
    assert!(fixture.ingester.log.listed_until() > Timestamp(NOW));
}

#[tokio::test]
async fn release_omits_lines_that_the_manifest_has() {
    let mut fixture = FlushFixture::new();
    fixture.push("a", &[("x", NOW, "listed", &[("trace", "1")])]).await;
    // The manifest has the line, but the log does not learn of it.
    let crash: StepHook = Arc::new(|step| {
        Box::pin(async move { if step == FlushStep::AllCommitted { Err(Error::Conflict) } else { Ok(()) } })
    });
    fixture.flush_all(&fixture.worker(Some(crash)), u64::MAX).await.unwrap_err();
    let content = fixture.break_manifest().await;
    let mut fixture = fixture.crash();
    fixture.push("a", &[("x", NOW - 1, "held", &[("trace", "2")]), ("y", NOW, "held too", &[])]).await;
    fixture.flush_all(&fixture.worker(None), u64::MAX).await.unwrap();
    fixture.repair_manifest(content).await;
    let found = catalog(&fixture.objects).blocks(&tenant(), NOW - 1, NOW).await.unwrap();
    assert_eq!((found.blocks.len(), found.held.len(), found.corrupt.len()), (1, 0, 1), "the lack is named");
    fixture.release(true).await;
    fixture.assert_all_in_manifests("released").await;
}

#[tokio::test]
async fn release_adds_lines_that_an_older_writer_passed() {
    let mut fixture = FlushFixture::new();
    fixture.break_manifest().await;
    fixture.push_varied_lines().await;
    fixture.flush_all(&fixture.worker(None), 6000).await.unwrap();
    fixture.repair_manifest(None).await;
    let advance = Advance { log: fixture.ingester.log.id(), expected: Seq::BEGINNING, to: Seq::new(1000) };
    let change = Change { covered: Some(advance), ..Change::default() };
    assert_eq!(fixture.catalog.commit(&tenant(), today(), &change).await.unwrap(), Committed::Done);
    fixture.release(true).await;
    fixture.assert_all_in_manifests("released").await;
}

#[tokio::test]
async fn reader_with_an_old_manifest_finds_released_lines() {
    let mut fixture = FlushFixture::new();
    fixture.push("a", &[("x", NOW, "listed", &[])]).await;
    fixture.flush_all(&fixture.worker(None), u64::MAX).await.unwrap();
    let reader = Catalog::new(fixture.objects.clone(), Refresh::Shared { max_age: Duration::from_secs(3600) });
    assert_eq!(reader.blocks(&tenant(), NOW, NOW).await.unwrap().blocks.len(), 1);
    let content = fixture.break_manifest().await;
    fixture.push("a", &[("x", NOW, "held", &[])]).await;
    fixture.flush_all(&fixture.worker(None), u64::MAX).await.unwrap();
    fixture.repair_manifest(content).await;
    fixture.release(true).await;
    reader.held_now().await.unwrap();
    let found = reader.blocks(&tenant(), NOW, NOW).await.unwrap();
    assert_eq!((found.blocks.len(), found.held.len()), (2, 0));
}

#[tokio::test]
async fn only_unneeded_held_objects_are_deleted() {
    let mut fixture = FlushFixture::new();
    fixture.break_manifest().await;
    fixture.push("a", &[("x", NOW, "held", &[])]).await;
    fixture.flush_all(&fixture.worker(None), u64::MAX).await.unwrap();
    fixture.objects.put(".held/unlisted.blk", vec![Bytes::from_static(b"x")]).await.unwrap();
    let blocks = async || {
        let objects: Vec<_> = fixture.objects.list(names::HELD_FOLDER).try_collect().await.unwrap();
        objects.iter().filter(|object| object.path.ends_with(".blk")).count()
    };
    fixture.catalog.delete_held_orphans(Timestamp(NOW)).await.unwrap();
    assert_eq!(blocks().await, 2, "a young object may be listed soon");
    fixture.catalog.delete_held_orphans(Timestamp::MAX).await.unwrap();
    assert_eq!(blocks().await, 1);
    fixture.repair_manifest(None).await;
    fixture.release(true).await;
    let mut seen = BTreeMap::new();
    fixture.catalog.purge_released(&mut seen, Timestamp(NOW + DAY)).await.unwrap();
    assert_eq!(blocks().await, 1, "the delay counts from the first sight");
    fixture.catalog.purge_released(&mut seen, Timestamp(NOW + 2 * DAY)).await.unwrap();
    assert_eq!((blocks().await, fixture.catalog.held_now().await.unwrap().ranges().count()), (0, 0));
    fixture.assert_all_in_manifests("purged").await;
}

#[test]
fn only_slow_flushes_of_many_tenants_grow() {
    let seconds = Duration::from_secs;
    assert_eq!(scale_after(3, seconds(100)), 1);
    assert_eq!(scale_after(10_000, seconds(1)), 1);
    assert_eq!(scale_after(10_000, seconds(7)), 4);
    assert_eq!(scale_after(10_000, seconds(100)), MAX_FLUSH_SCALE);
}
