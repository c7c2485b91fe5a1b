//! The start of a server: it continues its log only if no other copy can have used the next
//! positions. Otherwise it retires the log, and begins a new one.
//!
//! A copy of a closed log is like the original, so the first to replace the run in the store's
//! record continues. A copy of an open log looks like a log whose process was killed, and that
//! process may still run. Such a log must therefore also be in the place of its last run.

use std::collections::BTreeMap;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};

use serde::{Deserialize, Serialize};
use tailwater_model::{LogId, Seq};
use tailwater_os::file::Metadata;
use tokio::time::timeout;

use super::{FILE_NAME, Folder, Tie, Ties, Verdict};
use crate::deletes::Deletes;
use crate::identity::Identity;
use crate::log_record::{self, LogRecord, RunId};
use crate::objects::PutOutcome;
use crate::removals::RemovalMemory;
use crate::state_file::{self, StateFile};
use crate::wal::{self, FoundLog, LastUse};
use crate::{Error, record};

/// An empty file that is never replaced. A copy of it has another inode or time of creation.
const ANCHOR_NAME: &str = "anchor";

/// Longest delay of the start by a store that has just answered.
const CLAIM_TIMEOUT: Duration = Duration::from_secs(5);

/// Number of starts under new names, none of which has lasted a minute, that are remembered.
const MAX_FORMER_NAMES: usize = 16;

/// The machine, member and files of a run.
#[derive(Debug, PartialEq, Eq, Deserialize, Serialize)]
pub(super) struct Place {
    machine: String,
    name: String,
    anchor: String,
}

/// The way in which a server runs, which decides who else knows of its log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Deployment {
    /// Outside a cluster.
    Single,
    /// In a cluster, whose roster lists the log.
    Member,
    /// In a cluster in which other members have replicas of the log.
    Replicated,
}

impl Ties {
    /// Reads the ties in the folder of a log. Blocks.
    ///
    /// # Errors
    /// The disk fails, or a newer version wrote a file.
    pub fn load(
        found: &FoundLog,
        identity: Arc<Identity>,
        deletes: Arc<Deletes>,
        deployment: Deployment,
    ) -> Result<Self, Error> {
        let path = found.dir().join(FILE_NAME);
        let mut folder = state_file::load(&path)?.unwrap_or_else(|| Folder {
            first_log: found.log(),
            is_new: found.is_new(),
            place: None,
            former_names: Vec::new(),
            store: None,
            left_stores: Vec::new(),
            has_returned: false,
            shared_store: None,
            has_other_lines: false,
            logs: BTreeMap::new(),
            ended: Vec::new(),
        });

        let mut known = std::mem::take(&mut folder.logs);
        for log in wal::retired_logs(found.dir())?.into_iter().chain([found.log()]) {
            folder.logs.entry(log).or_insert_with(|| known.remove(&log).unwrap_or_default());
        }
        folder.has_other_lines |= !known.is_empty();

        let last_use = LastUse::load(found.dir()).ok().flatten();
        let follows_earlier_release = last_use.is_some_and(|last_use| !last_use.has_recorded_removals);
        if follows_earlier_release {
            // That release may have moved the lines to another store, without the records.
            folder.logs.values_mut().for_each(|tie| tie.store = None);
        }

        Ok(Self {
            folder: StateFile::new(path, folder),
            removals: Arc::new(RemovalMemory::load(found.dir(), Arc::clone(&identity), deletes)?),
            returned: parking_lot::Mutex::default(),
            identity,
            deployment,
            follows_earlier_release,
            entered: tokio::sync::Mutex::default(),
        })
    }

    /// Returns the log that takes the pushes of this run: `found`, or a new one. `machine` is the
    /// host name, and `name` that of the member.
    ///
    /// # Errors
    /// The disk fails.
    pub async fn begin_run(&self, mut found: FoundLog, machine: String, name: String) -> Result<FoundLog, Error> {
        let place = describe_anchor(found.dir()).map(|anchor| Place { machine, name, anchor });
        if !found.is_new()
            && let Err(reason) = self.claim(&found, place.as_ref()).await
        {
            found = self.retire(found, reason).await?;
        }

        if found.is_new() {
            self.folder.lock().logs.insert(found.log(), Tie { run: Some(RunId::generate()), ..Tie::default() });
        }
        self.edit(|folder| folder.move_to(place)).await;
        Ok(found)
    }

    /// Makes this run the one that continues a log. The error is the reason why it must not.
    async fn claim(&self, found: &FoundLog, place: Option<&Place>) -> Result<(), &'static str> {
        // Readers would not ask the replicas for the missing records while the owner answers.
        if self.deployment == Deployment::Replicated && found.may_lack_end() {
            return Err("the WAL may lack its last records, since the machine lost power or its end cannot be read");
        }
        let has_moved = self.folder.lock().place.as_ref().is_some_and(|last| Some(last) != place);
        if has_moved && !found.was_closed() {
            return Err("the WAL was copied or moved without having been closed");
        }

        let no_answer = "the WAL's last position cannot be read from the store";
        if self.identity.known().is_none() {
            return Err(no_answer);
        }
        match timeout(CLAIM_TIMEOUT, Box::pin(self.replace_run(found.log(), found.last()))).await {
            Ok(Ok(true)) => Ok(()),
            Ok(Ok(false)) => Err("the store's record of the WAL does not match this directory"),
            Ok(Err(_)) | Err(_) => Err(no_answer),
        }
    }

    /// Returns false unless the record had the last run of this folder, and now has a new one.
    async fn replace_run(&self, log: LogId, head: Seq) -> Result<bool, Error> {
        let objects = self.identity.objects();
        let path = log_record::path(log);
        let (content, version) = objects.get(&path).await?.unzip();
        let stored: Option<LogRecord> = content.map(|content| record::parse(&path, &content)).transpose()?;

        let tie = self.tie(log);
        let before = stored.unwrap_or_default();
        let was_interrupted = before.run == tie.previous_run && before.revision == tie.revision;
        let is_last_run = before.run.is_none() || before.run == tie.run || was_interrupted;
        if !is_last_run || tie.judge(stored, head) != Verdict::Current {
            return Ok(false);
        }

        let run = Some(RunId::generate());
        let claiming = Tie { run, previous_run: before.run, revision: before.revision, ..tie };
        if !self.edit_tie(log, |tie| *tie = claiming).await {
            self.folder.lock().logs.insert(log, tie);
            return Ok(false);
        }
        let claimed = LogRecord { run, base: head, revision: before.revision.saturating_add(1), ..before };
        if objects.put_if(&path, record::print(claimed).into(), version.as_ref()).await? == PutOutcome::Conflict {
            return Ok(false);
        }
        self.note_recorded(log, claimed).await;
        Ok(true)
    }

    /// A server must start even if there is no room for a new log. It then continues the old one,
    /// and finds a fork when it compares that with the store.
    async fn retire(&self, found: FoundLog, reason: &str) -> Result<FoundLog, Error> {
        let log = found.log();
        if let Err(error) = found.check_room() {
            tracing::warn!(%log, reason, %error, "the write-ahead log goes on unconfirmed, because no new one can begin");
            return Ok(found);
        }

        let end = (found.last(), found.may_lack_end());
        self.edit_tie(log, |tie| (tie.acknowledged, tie.may_lack_end) = end).await;
        tracing::info!(%log, reason, "a new write-ahead log begins; the old one is retired, and its lines are flushed");
        let retired = tokio::task::spawn_blocking(move || found.retire()).await;
        retired.map_err(|error| Error::io("retire the write-ahead log", error.into()))?
    }
}

impl Folder {
    fn move_to(&mut self, place: Option<Place>) {
        match self.place.take().zip(place.as_ref()) {
            Some((last, next)) if last.anchor == next.anchor => {
                self.former_names.insert(0, last.name);
                self.former_names.retain(|name| *name != next.name);
                self.former_names.truncate(MAX_FORMER_NAMES);
            }
            // The original of a copy may still have those names, and later lines.
            _ => self.former_names.clear(),
        }
        self.place = place;
    }
}

/// Tells the files of a log from their copies; `None` if the disk has no room for the anchor.
fn describe_anchor(dir: &Path) -> Option<String> {
    let path = dir.join(ANCHOR_NAME);
    let anchor = tailwater_private::files::options(&path).append(true).create(true).open(&path);
    let metadata = Metadata::of(&anchor.ok()?).ok()?;
    let created = metadata.created().and_then(|time| time.duration_since(UNIX_EPOCH).ok());
    Some(format!("{} {}", metadata.ino(), created.unwrap_or_default().as_nanos()))
}
