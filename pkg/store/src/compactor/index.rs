//! Changes of the index of keys of a day: new blocks, merged blocks, and merges of its runs.
//!
//! Runs are stored before the head names them, and deleted after it has ceased to. All reading of
//! blocks and runs takes turns, and rests for at least as long as it has worked.

use std::collections::HashSet;
use std::ops::Range;
use std::sync::Arc;

use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio::time::{Instant, sleep_until};
use ulid::Ulid;

use super::convert::rest_after;
use super::replace::is_damage;
use super::{CompactionWorker, SMALL_REWRITE_BYTES};
use crate::Error;
use crate::block::StripeExtent;
use crate::catalog::BlockMeta;
use crate::derived::keys::{IndexBuilder, RunStore, merge_runs};
use crate::derived::{Head, TenantDay};

/// Size of its entries in bytes below which a merged block is indexed anew. It then has one zone in
/// place of many that each have the same words. Tests have few lines.
const MIN_INHERITING_BYTES: u64 = if cfg!(test) { 4096 } else { SMALL_REWRITE_BYTES };

/// Most bytes of entries that are indexed for the inheritance of a merged block.
const MAX_CATCH_UP_BYTES: u64 = 512 << 20;

/// Maximum size of the entries that are indexed per second, in bytes. It must exceed the rate at
/// which one ingester takes lines, or its index would never catch up.
const MAX_BYTES_PER_SECOND: u64 = 256 << 20;

/// State that all work on indexes shares.
#[derive(Default)]
pub(super) struct Indexer {
    /// Locked during a step. It has the time before which the next must not begin.
    rests_until: tokio::sync::Mutex<Option<Instant>>,
    /// Locked from the choice of the blocks to index until the head has them.
    indexing: tokio::sync::Mutex<()>,
    /// The blocks of all [`Succession`]s.
    merging: Mutex<HashSet<Ulid>>,
}

/// A rewrite whose result may inherit the derived data of its inputs. Until it is dropped, passes
/// leave its blocks alone, because their data looks dead from the commit until it is passed on.
pub(super) struct Succession<'a> {
    indexer: &'a Indexer,
    inputs: &'a [Arc<BlockMeta>],
    /// Size of the entries of the inputs.
    entry_bytes: u64,
    outputs: Vec<BlockMeta>,
    /// See [`Head::pass_zones`].
    kept_stripes: HashSet<StripeExtent>,
}

impl Succession<'_> {
    pub(super) fn set_outputs(&mut self, outputs: &[BlockMeta], kept_stripes: HashSet<StripeExtent>) {
        self.outputs = outputs.to_vec();
        self.kept_stripes = kept_stripes;
        self.indexer.merging.lock().extend(outputs.iter().map(|block| block.id));
    }

    /// Zones of several blocks would outlive the deletion of their lines from one. A converted
    /// block gets zones that fit its new stripes.
    fn heir_of_zones(&self) -> Option<Ulid> {
        let [output] = &self.outputs[..] else { return None };
        (self.inputs.len() > 1 && self.entry_bytes >= MIN_INHERITING_BYTES).then_some(output.id)
    }
}

impl Drop for Succession<'_> {
    fn drop(&mut self) {
        let mut merging = self.indexer.merging.lock();
        for id in self.inputs.iter().map(|block| block.id).chain(self.outputs.iter().map(|block| block.id)) {
            merging.remove(&id);
        }
    }
}

impl Indexer {
    pub(super) fn begin_succession<'a>(&'a self, inputs: &'a [Arc<BlockMeta>], entry_bytes: u64) -> Succession<'a> {
        self.merging.lock().extend(inputs.iter().map(|block| block.id));
        Succession { indexer: self, inputs, entry_bytes, outputs: Vec::new(), kept_stripes: HashSet::new() }
    }

    pub(super) fn merging_blocks(&self) -> HashSet<Ulid> {
        self.merging.lock().clone()
    }

    /// Runs work that reads `bytes` of entries on a thread that may block, once it is its turn.
    pub(super) async fn step<T: Send + 'static, E: From<Error> + Send + 'static>(
        &self,
        bytes: u64,
        work: impl FnOnce() -> Result<T, E> + Send + 'static,
    ) -> Result<T, E> {
        let mut rests_until = self.rests_until.lock().await;
        if let Some(until) = *rests_until {
            sleep_until(until).await;
        }

        let started = Instant::now();
        let joined = tokio::task::spawn_blocking(work).await;
        *rests_until = Instant::now().checked_add(rest_after(bytes, started.elapsed(), MAX_BYTES_PER_SECOND));
        joined.map_err(|error| Error::Io { what: "indexing blocks".into(), source: std::io::Error::other(error) })?
    }
}

impl CompactionWorker {
    /// Adds blocks to the index, unless they are damaged, gone or in it. Returns the new head.
    pub(super) async fn index_blocks(&self, day: &TenantDay, blocks: &[Arc<BlockMeta>]) -> Result<Head, Error> {
        // A pass and a merge often want the same blocks. The later one finds them indexed, or gone
        // with their zones passed on. The head is read first, because it changes last.
        let _indexing = self.indexer.indexing.lock().await;
        let head = Head::read(self.catalog.objects(), day).await?;
        let mut live: HashSet<Ulid> = self.listed_blocks(day).await?.iter().map(|block| block.id).collect();
        live.extend(self.indexer.merging_blocks());

        let mut inputs = blocks.to_vec();
        inputs.retain(|block| live.contains(&block.id) && !head.blocks.contains_key(&block.id));
        if inputs.is_empty() {
            return Ok(head);
        }

        let mut builder = IndexBuilder::new(self.run_store(day));
        let bytes = self.total_entry_bytes(&day.tenant, &inputs).await?;
        let step = self.indexer.step(bytes, move || {
            let mut damaged = Vec::new();
            for block in inputs {
                match builder.add(&block) {
                    Err(error) if is_damage(&error) => damaged.push((block, error)),
                    result => result?,
                }
            }
            builder.finish().map(|built| (built, damaged))
        });
        let (built, damaged) = step.await?;

        for (block, error) in damaged {
            self.mark_damaged_if_listed(day, &block, &error).await?;
        }

        let head = Head::update(self.catalog.objects(), day, |head| head.append(built.clone())).await?;
        for zone in built.blocks.values().flatten() {
            self.metrics.derived.indexed_lines.inc_by(zone.lines);
            self.metrics.derived.saturated_lines.inc_by(if zone.is_saturated { zone.lines } else { 0 });
        }
        Ok(head)
    }

    /// A block that cannot be read may also have been replaced by a merge meanwhile.
    pub(super) async fn mark_damaged_if_listed(
        &self,
        day: &TenantDay,
        block: &BlockMeta,
        error: &Error,
    ) -> Result<(), Error> {
        if self.listed_blocks(day).await?.iter().any(|listed| listed.id == block.id) {
            self.mark_damaged(&day.tenant, block, error);
        }
        Ok(())
    }

    /// Replaces some runs of a head by one. Returns the new head.
    pub(super) async fn merge_key_runs(&self, day: &TenantDay, head: Head, runs: Range<usize>) -> Result<Head, Error> {
        let objects = self.catalog.objects();
        let store = self.run_store(day);
        let inputs = head.runs[runs.clone()].to_vec();

        let output = match self.indexer.step(0, move || merge_runs(&store, &head, &head.runs[runs])).await {
            Err(error) if is_damage(&error) => {
                // Another owner may have merged them first.
                let head = Head::read(objects, day).await?;
                return if inputs.iter().all(|run| head.has_run(run)) { Err(error) } else { Ok(head) };
            }
            result => result?,
        };

        let head = Head::update(objects, day, |head| head.replace_runs(&inputs, output.clone())).await?;
        let mut unused = Vec::new();
        for run in inputs.iter().chain(&output).filter(|run| !head.has_run(run)) {
            unused.extend(run.paths(day).map(|path| (path, ())));
        }
        self.delete_objects(unused, |_, ()| {}).await?;
        Ok(head)
    }

    /// Passes derived data on after a rewrite that has dropped only `repeated` entries. That spares
    /// reading lines once per merge. Where it fails or saves little, a pass does the work later.
    pub(super) async fn inherit_derived(&self, day: TenantDay, succession: Succession<'_>, repeated: u64) {
        if !self.wants_derived() || succession.outputs.is_empty() {
            return;
        }

        let inheritance = async {
            // Volumes include repeated entries. Most days of small tenants have no summary to read.
            if repeated == 0 && self.may_have_derived(&day) {
                self.inherit_summary(&day, succession.inputs, &succession.outputs).await?;
            }
            let Some(output) = succession.heir_of_zones() else { return Ok(()) };
            self.inherit_index(&day, &succession, output).await
        };
        if let Err(error) = inheritance.await {
            self.derivation_failed(&day, error);
        }
    }

    async fn inherit_index(&self, day: &TenantDay, succession: &Succession<'_>, output: Ulid) -> Result<(), Error> {
        let inputs = succession.inputs;
        let objects = self.catalog.objects();
        let head = Head::read(objects, day).await?;

        // The block whose arrival causes a merge has seldom been indexed.
        let missing: Vec<_> = inputs.iter().filter(|block| !head.blocks.contains_key(&block.id)).cloned().collect();
        if !missing.is_empty() {
            let bytes = self.total_entry_bytes(&day.tenant, &missing).await?;
            if bytes > MAX_CATCH_UP_BYTES || head.is_full() || !self.may_index() {
                return Ok(());
            }
            self.index_blocks(day, &missing).await?;
        }

        let inputs: Vec<Ulid> = inputs.iter().map(|block| block.id).collect();
        Head::update(objects, day, |head| head.pass_zones(&inputs, output, &succession.kept_stripes)).await?;
        Ok(())
    }

    fn run_store(&self, day: &TenantDay) -> RunStore {
        let objects = self.catalog.objects().clone();
        RunStore { objects, day: day.clone(), runtime: Handle::current(), cancel: Arc::clone(&self.stop) }
    }
}

/// Returns the size of the lines of blocks in bytes.
pub(super) fn raw_bytes(blocks: &[Arc<BlockMeta>]) -> u64 {
    blocks.iter().fold(0, |bytes, block| block.raw_bytes.saturating_add(bytes))
}
