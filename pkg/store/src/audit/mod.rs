//! Audit of a day: its manifest is compared with the blocks in its folder, which are the truth
//! (docs/adr/0058-audits.md).
//!
//! Servers may flush, merge and remove blocks meanwhile. An audit therefore reads in this order:
//!
//! 1. The folder is listed. Later blocks are not judged.
//! 2. The checkpoints of the logs are read. The catalog already has all lines up to them.
//! 3. The index of held blocks is read, and then the manifest. A released line is in one of them.
//! 4. The reasons for removals are read. Each was recorded before its lines left the manifest.
//!
//! An audit changes nothing. [`Auditor::publish`] and [`Auditor::repair`] act on its findings.

mod compare;
mod findings;
mod folder;
mod repair;

use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::sync::Arc;

use futures_util::future::BoxFuture;
use futures_util::stream::{StreamExt as _, iter};
use tailwater_model::{LogId, Seq, TenantId, Timestamp};

pub use self::compare::Flushed;
pub(crate) use self::compare::{Comparison, Missing, StoredBlock, Verdict};
pub use self::findings::Findings;
use self::folder::Folder;
use crate::block::{OnDamage, read_units};
use crate::catalog::{BlockMeta, Catalog, Day, Manifest, Salvaged, Seal, names};
use crate::log_record::LogRecord;
use crate::removals::{self, LineRules, Policy, Reasons};
use crate::{Error, ErrorKind, log_record};

/// Maximum number of attempts while servers change the day.
const MAX_ATTEMPTS: usize = 32;

/// Number of footers that are fetched concurrently.
const CONCURRENT_FOOTERS: usize = 4;

/// An object of at most this size has no room for a line beside its footer.
const EMPTY_BLOCK_BYTES: u64 = 64;

/// The extent of the reads of an audit.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Depth {
    /// Blocks are opened only if the folder has some that the manifest does not know.
    Listing,
    /// The footer of each listed block is also compared with its entry.
    Footers,
    /// Listed blocks are also searched for deleted lines, which an older manifest brings back.
    Lines,
    /// The same, and a damaged manifest or partition is a finding instead of an error.
    Repair,
}

/// The parts of listed blocks that are read.
#[derive(Clone, Copy)]
struct Checks {
    footers: bool,
    lines: bool,
}

/// Audits and repairs the days of one store.
#[derive(Debug)]
pub struct Auditor<'a> {
    /// The catalog of the store.
    pub catalog: &'a Catalog,
    /// The settings of its servers.
    pub policy: &'a Policy,
    /// The checkpoints that the caller knows, beside the store's own records.
    pub flushed: Flushed,
    /// True to take a block for lost even if an earlier release may have left it out on purpose.
    pub includes_uncertain: bool,
    /// The present time.
    pub now: Timestamp,
}

impl Auditor<'_> {
    /// Returns the days of a tenant that have a folder or are listed.
    ///
    /// # Errors
    /// The store is unavailable.
    pub fn days<'a>(&'a self, tenant: &'a TenantId) -> BoxFuture<'a, Result<BTreeSet<Day>, Error>> {
        Box::pin(async move {
            let mut days = self.catalog.stored_days(tenant).await?;
            days.extend(self.listed_days(tenant).await?);
            Ok(days)
        })
    }

    /// A damaged list counts as empty, since a server makes it anew from the folders.
    async fn listed_days(&self, tenant: &TenantId) -> Result<BTreeSet<Day>, Error> {
        match self.catalog.days_now(tenant).await {
            Err(error) if error.kind() == ErrorKind::Corrupt => Ok(BTreeSet::new()),
            days => Ok(days?.0.clone()),
        }
    }

    /// Audits one day.
    ///
    /// # Errors
    /// The store fails, or an object that the audit needs is damaged or has a newer version.
    pub fn audit<'a>(&'a self, tenant: &'a TenantId, day: Day, depth: Depth) -> BoxFuture<'a, Result<Findings, Error>> {
        Box::pin(async move {
            for _ in 0..MAX_ATTEMPTS {
                let findings = self.audit_once(tenant, day, depth).await?;
                if findings.vanished.is_empty() {
                    return Ok(findings);
                }

                // A block is only lost if no compactor has replaced it during the audit.
                let current = self.catalog.salvage(tenant, day).await?.manifest;
                let listed: HashSet<_> = current.blocks.iter().map(|block| block.id).collect();
                if findings.vanished.is_subset(&listed) {
                    return Ok(findings);
                }
            }
            Err(Error::Conflict)
        })
    }

    async fn audit_once(&self, tenant: &TenantId, day: Day, depth: Depth) -> Result<Findings, Error> {
        let objects = self.catalog.objects();
        let mut folder = Folder::list(objects, tenant, day).await?;
        let mut stored = self.read_day(tenant, day, depth).await?;
        folder.omit_known(&stored);
        let is_trusted = stored.version.is_some() && stored.seal != Seal::Incomplete;
        if depth == Depth::Listing && is_trusted && folder.blocks.is_empty() {
            return Ok(Findings::new(tenant, day, &stored, &folder).with_leftover_partitions(folder));
        }

        folder.read_footers(objects).await?;
        let mut logs: BTreeSet<_> =
            folder.readable().flat_map(|block| &block.meta.logs).map(|range| range.log).collect();
        if stored.seal != Seal::Whole {
            logs.extend(stored.manifest.covered.keys());
        }
        let flushed = self.read_checkpoints(logs).await?;
        let held = self.read_held(tenant, day).await?;
        stored = self.read_day(tenant, day, depth).await?;
        folder.omit_known(&stored);
        let reasons = Reasons::read(objects, self.policy, tenant, day, self.now).await?;

        let mut findings = Findings::new(tenant, day, &stored, &folder);
        let has_expired = reasons.removable.match_all(*day.range().end(), Timestamp::MIN);
        if stored.version.is_none() && folder.blocks.is_empty() && held.is_empty() && !has_expired {
            findings.is_gone = self.is_gone(tenant, day).await?;
        }

        if stored.seal != Seal::Whole && stored.damage.is_none() && reasons.removable.is_empty() {
            findings.overcovered = find_overcovered(&stored.manifest, &flushed);
        }

        let mut comparison = Comparison::new(Arc::clone(&reasons.removable), flushed, stored.manifest.covered.clone());
        for block in held {
            comparison.add(block);
        }
        // An unlisted block is a sign of an older manifest, unless a log is just flushing it.
        let is_suspect = findings.is_marked() || folder.readable().any(|block| comparison.is_settled(&block.meta));
        let checks = Checks {
            footers: depth >= Depth::Footers || findings.is_marked(),
            lines: depth >= Depth::Lines || is_suspect,
        };
        findings.is_verified = checks.footers;
        self.judge_listed(&stored.manifest, &reasons, checks, &mut comparison, &mut findings).await?;
        self.judge_unlisted(&folder, &reasons, depth, &mut comparison, &mut findings).await?;

        let listed = stored.manifest.blocks.iter().map(|block| block.id);
        findings.vanished.extend(listed.filter(|id| comparison.vanished.contains(id)));
        findings.note_lost_blocks(&stored.manifest, &folder, &reasons.removable);
        Ok(findings.with_leftover_partitions(folder))
    }

    async fn read_day(&self, tenant: &TenantId, day: Day, depth: Depth) -> Result<Salvaged, Error> {
        let mut stored = self.catalog.salvage(tenant, day).await?;
        match stored.damage.take_if(|_| depth != Depth::Repair) {
            Some(damage) => Err(damage),
            None => Ok(stored),
        }
    }

    async fn read_checkpoints(&self, logs: BTreeSet<LogId>) -> Result<Flushed, Error> {
        let mut flushed = self.flushed.clone();
        if self.includes_uncertain {
            flushed = Flushed { logs: flushed.logs, ..Flushed::all() };
        }
        for log in logs {
            if let Some(LogRecord { flushed: checkpoint, .. }) = log_record::read(self.catalog.objects(), log).await? {
                flushed.advance(log, checkpoint);
            }
        }
        Ok(flushed)
    }

    async fn read_held(&self, tenant: &TenantId, day: Day) -> Result<Vec<StoredBlock>, Error> {
        let held = self.catalog.held_now().await?;
        let blocks = held.waiting_blocks(tenant, day);
        Ok(blocks.map(|block| self.stored(names::held_block_path(block.id), Arc::new(block.clone()))).collect())
    }

    fn stored(&self, path: String, meta: Arc<BlockMeta>) -> StoredBlock {
        StoredBlock { objects: self.catalog.objects().clone(), path, meta }
    }

    /// Returns true if a listed day has no objects. A day is listed after its first upload, and
    /// leaves the list before its manifest is deleted.
    async fn is_gone(&self, tenant: &TenantId, day: Day) -> Result<bool, Error> {
        Ok(self.listed_days(tenant).await?.contains(&day) && !self.catalog.has_objects(tenant, day).await?)
    }

    /// Adds the listed blocks to the comparison, and finds those that must not stay as they are.
    async fn judge_listed(
        &self,
        manifest: &Manifest,
        reasons: &Reasons,
        checks: Checks,
        comparison: &mut Comparison,
        findings: &mut Findings,
    ) -> Result<(), Error> {
        let tenant = &findings.tenant.clone();
        let blocks: Vec<_> =
            manifest.blocks.iter().map(|meta| self.stored(meta.path(tenant), Arc::clone(meta))).collect();
        let reads = iter(blocks).map(|block| async move {
            let correction = if checks.footers { correct_entry(&block, tenant).await } else { Ok(None) };
            (block, correction)
        });
        let checked: Vec<_> = reads.buffered(CONCURRENT_FOOTERS).collect().await;

        let mut revived = Vec::new();
        for (mut block, correction) in checked {
            if let Some(corrected) = findings.unless_damaged(&block, correction)? {
                block.meta = Arc::new(corrected);
                findings.corrected.insert(block.meta.id, Arc::clone(&block.meta));
            }
            let search = if checks.lines { has_matching_line(&block, &reasons.deleted).await } else { Ok(false) };
            if findings.unless_damaged(&block, search)? {
                revived.push(block);
            } else {
                comparison.add(block);
            }
        }

        for block in revived {
            let rest = match comparison.judge(&block).await? {
                Verdict::Needed(rest) => Some(rest),
                Verdict::Needless | Verdict::Pending | Verdict::Damaged => None,
            };
            findings.revived.insert(block.meta.id, rest);
            comparison.add(block);
        }
        Ok(())
    }

    async fn judge_unlisted(
        &self,
        folder: &Folder,
        reasons: &Reasons,
        depth: Depth,
        comparison: &mut Comparison,
        findings: &mut Findings,
    ) -> Result<(), Error> {
        if folder.blocks.is_empty() {
            return Ok(());
        }
        let unrecorded_until = removals::read_times(self.catalog.objects()).await?.unrecorded.until;
        let uncertain_until = Timestamp(unrecorded_until).max(reasons.forgotten_until);

        let is_rebuilt = depth == Depth::Repair && (findings.needs_repair() || !findings.has_manifest);
        let mut needless = Vec::new();
        for unlisted in &folder.blocks {
            if unlisted.object.size <= EMPTY_BLOCK_BYTES {
                needless.push(unlisted.object.clone());
                continue;
            }
            if reasons.removable.match_all(unlisted.name.max, unlisted.name.created()) {
                findings.leftovers.push(unlisted.object.clone());
                continue;
            }
            let Some(block) = &unlisted.block else {
                findings.unreadable.push(unlisted.name.clone());
                continue;
            };

            match comparison.judge(block).await {
                Ok(Verdict::Needless) => needless.push(unlisted.object.clone()),
                Ok(Verdict::Damaged) => findings.unreadable.push(unlisted.name.clone()),
                Ok(Verdict::Pending) if comparison.knows_logs_of(&block.meta) => {}
                Ok(Verdict::Pending) if is_rebuilt => findings.uncertain.push(block.clone()),
                Ok(Verdict::Pending) => findings.is_undecided = true,
                Ok(Verdict::Needed(_)) if unlisted.name.may_predate(uncertain_until) && !self.includes_uncertain => {
                    findings.uncertain.push(block.clone());
                }
                Ok(Verdict::Needed(missing)) => {
                    findings.missing.push(missing);
                    comparison.add(block.clone());
                }
                // Its writer has lost a race, and has deleted it.
                Err(error) if error.kind() == ErrorKind::NotFound => {}
                Err(error) => return Err(error),
            }
        }

        // Otherwise the blocks that make these needless may be unlisted themselves.
        if findings.is_sound() && findings.has_manifest {
            findings.leftovers.append(&mut needless);
        }
        Ok(())
    }
}

/// Returns the checkpoints that `covered` has passed without any block. A flush that is under way
/// passes one too, but lists a block with the later batches in the same change.
fn find_overcovered(manifest: &Manifest, flushed: &Flushed) -> BTreeMap<LogId, Seq> {
    let mut found = BTreeMap::new();
    for (log, covered) in &manifest.covered {
        let Some(checkpoint) = flushed.logs.get(log).filter(|checkpoint| *checkpoint < covered) else { continue };
        let ranges = manifest.blocks.iter().flat_map(|block| &block.logs).filter(|range| range.log == *log);
        if ranges.map(|range| range.last).max().is_some_and(|last| last <= *checkpoint) {
            found.insert(*log, *checkpoint);
        }
    }
    found
}

/// Returns the entry that a listed block should have, if its footer contradicts the manifest.
async fn correct_entry(block: &StoredBlock, tenant: &TenantId) -> Result<Option<BlockMeta>, Error> {
    let listed = &*block.meta;
    let found = StoredBlock::open(&block.objects, block.path.clone(), &listed.name(tenant)).await?.meta;
    let mut actual = BlockMeta { level: listed.level, created: listed.created, ..Arc::unwrap_or_clone(found) };

    // The order of the logs has no meaning, and an entry without any stands for all.
    if listed.logs.is_empty() || actual.logs.iter().all(|range| listed.logs.contains(range)) {
        actual.logs.clone_from(&listed.logs);
    }
    Ok((actual != *listed).then_some(actual))
}

async fn has_matching_line(block: &StoredBlock, rules: &Arc<LineRules>) -> Result<bool, Error> {
    if !rules.may_match(&block.meta) {
        return Ok(false);
    }

    let rules = Arc::clone(rules);
    read_units(&block.objects, &block.path, move |units| {
        let mut filter = rules.filter();
        let mut has_match = false;
        if units.has_run(|run| filter.may_delete(run))? {
            units.visit(OnDamage::Skip, |unit| has_match = has_match || filter.kept(&unit.entries).contains(&false))?;
        }
        Ok(has_match)
    })
    .await
}
