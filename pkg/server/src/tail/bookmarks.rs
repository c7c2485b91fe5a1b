//! Resume tokens that the server keeps for Grafana Explore, which reconnects with an unchanged URL.
//!
//! Invariants:
//! * A bookmark is never ahead of what was sent. After a crash it may be [`SAVE_INTERVAL`] behind.
//! * A bookmark is claimed once, and only after its tail has ended.
//! * The file is a cache: no stored line depends on it (`pkg/querier/src/resume/FORMAT.md`).

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use prometheus_client::metrics::gauge::Gauge;
use serde::{Deserialize, Serialize};
use tailwater_config::Config;
use tailwater_model::{Clock, LogLimiter, Timestamp};
use tailwater_private::files::{Durability, Replacement};
use tokio::sync::Notify;

const FILE_NAME: &str = "tail-bookmarks.json";
const VERSION: u32 = 1;

/// Time after the end of a tail in which an equal request continues it. Explore retries after 5 s.
const RESUME_WINDOW: Duration = Duration::from_secs(30);

/// Time for which the interruption itself is remembered. A suspended browser retries that late.
const RETENTION: Duration = Duration::from_secs(3600);

/// Shortest and longest time between two saves while tails are open.
const SAVE_INTERVAL: Duration = Duration::from_millis(200);
const REFRESH_INTERVAL: Duration = Duration::from_secs(5);

/// Most bookmarks of ended tails. The oldest are removed first.
const MAX_ENDED: usize = 1024;

static FAILED_SAVES: LogLimiter = LogLimiter::new(Duration::from_secs(60));

pub(crate) struct Bookmarks {
    /// `None` if nothing survives a restart.
    file: Option<Mutex<PathBuf>>,
    table: Mutex<BookmarkTable>,
    changed: Notify,
    clock: Arc<dyn Clock>,
    count: Gauge,
}

#[derive(Default)]
struct BookmarkTable {
    next_id: u64,
    open: BTreeMap<u64, SavedBookmark>,
    /// Oldest first.
    ended: Vec<SavedBookmark>,
}

#[derive(Clone, Serialize, Deserialize)]
struct SavedBookmark {
    /// Hash of the request.
    viewer: String,
    /// `None` if it is unknown what the client has received.
    token: Option<String>,
    /// Last time at which the tail was known to be open, in nanoseconds.
    seen_at: i64,
}

#[derive(Serialize, Deserialize)]
struct BookmarkFile {
    version: u32,
    bookmarks: Vec<SavedBookmark>,
}

/// The previous tail of a viewer.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum PreviousTail {
    Unknown,
    /// It broke at an unknown position, or too long ago.
    Interrupted,
    /// It can be continued with this token.
    At(String),
}

/// The bookmark of an open tail. Dropping it removes the bookmark.
pub(super) struct Bookmark {
    bookmarks: Arc<Bookmarks>,
    id: u64,
}

impl Bookmarks {
    /// Reads the bookmarks of the previous process.
    pub(crate) fn load(config: &Config, clock: Arc<dyn Clock>, count: Gauge) -> Arc<Self> {
        let file = config.ingester.wal.enabled.then(|| config.data_dir.join(FILE_NAME));
        let bytes = file.as_ref().and_then(|file| std::fs::read(file).ok()).unwrap_or_default();

        let version =
            serde_json::from_slice::<serde_json::Value>(&bytes).ok().and_then(|json| json["version"].as_u64());
        let is_newer = version > Some(VERSION.into());
        if is_newer {
            tracing::warn!(
                version,
                "a newer version wrote {FILE_NAME} in data_dir; it stays, and Grafana's tails start anew after a restart"
            );
        }

        let file = if is_newer { None } else { file };
        let saved = serde_json::from_slice::<BookmarkFile>(&bytes).ok();
        let ended = saved.filter(|saved| saved.version == VERSION).map(|saved| saved.bookmarks).unwrap_or_default();
        let table = Mutex::new(BookmarkTable { ended, ..BookmarkTable::default() });
        Arc::new(Self { file: file.map(Mutex::new), table, changed: Notify::new(), clock, count })
    }

    /// Removes and returns the bookmark of an ended tail.
    pub(super) fn claim(&self, viewer: &str) -> PreviousTail {
        self.change(|table| {
            let can_resume = |saved: &SavedBookmark| saved.token.is_some() && self.age(saved) <= RESUME_WINDOW;
            let own = table.ended.iter().enumerate().filter(|(_, saved)| saved.viewer == viewer);
            let Some((index, _)) = own.min_by_key(|(_, saved)| !can_resume(saved)) else {
                return PreviousTail::Unknown;
            };

            let saved = table.ended.remove(index);
            let token = if can_resume(&saved) { saved.token } else { None };
            token.map_or(PreviousTail::Interrupted, PreviousTail::At)
        })
    }

    pub(super) fn open(self: &Arc<Self>, viewer: String, token: Option<String>) -> Bookmark {
        self.change(|table| {
            table.next_id += 1;
            table.open.insert(table.next_id, SavedBookmark { viewer, token, seen_at: 0 });
            Bookmark { bookmarks: Arc::clone(self), id: table.next_id }
        })
    }

    fn age(&self, saved: &SavedBookmark) -> Duration {
        self.clock.now().since(Timestamp(saved.seen_at))
    }

    fn change<T>(&self, change: impl FnOnce(&mut BookmarkTable) -> T) -> T {
        let mut table = self.table.lock();
        let expired = table.ended.iter().take_while(|saved| self.age(saved) > RETENTION).count();
        let excess = table.ended.len().saturating_sub(MAX_ENDED);
        table.ended.drain(..expired.max(excess));

        let result = change(&mut table);
        self.count.set((table.open.len() + table.ended.len()) as i64);
        self.changed.notify_one();
        result
    }

    /// Keeps the file up to date. Never returns.
    pub(crate) async fn save_continuously(self: Arc<Self>) {
        loop {
            let has_open = !self.table.lock().open.is_empty();
            tokio::select! {
                () = self.changed.notified() => {}
                () = tokio::time::sleep(REFRESH_INTERVAL), if has_open => {}
            }
            self.save().await;
            tokio::time::sleep(SAVE_INTERVAL).await;
        }
    }

    pub(crate) async fn save(self: &Arc<Self>) {
        let bookmarks = Arc::clone(self);
        if let Ok(Err(error)) = tokio::task::spawn_blocking(move || bookmarks.write_file()).await
            && let Some(suppressed) = FAILED_SAVES.allow()
        {
            tracing::warn!(%error, suppressed, "cannot write {FILE_NAME} in data_dir: Grafana's tails start anew after a restart");
        }
    }

    fn write_file(&self) -> std::io::Result<()> {
        // The lock keeps an older state from replacing a newer one.
        let Some(file) = self.file.as_ref().map(Mutex::lock) else { return Ok(()) };
        let bookmarks: Vec<_> = {
            let table = self.table.lock();
            let seen_at = self.clock.now().nanos();
            let open = table.open.values().map(|saved| SavedBookmark { seen_at, ..saved.clone() });
            table.ended.iter().cloned().chain(open).collect()
        };

        if bookmarks.is_empty() {
            return if file.exists() { std::fs::remove_file(&*file) } else { Ok(()) };
        }

        if let Some(folder) = file.parent() {
            tailwater_private::files::create_folder(folder)?;
        }
        let json = serde_json::to_vec(&BookmarkFile { version: VERSION, bookmarks })?;
        Replacement::new(&file, Durability::Unsynced).write(json)
    }
}

impl Bookmark {
    pub(super) fn set(&self, token: Option<String>) {
        self.bookmarks.change(|table| {
            if let Some(saved) = table.open.get_mut(&self.id) {
                saved.token = token;
            }
        });
    }

    /// Leaves the bookmark for the next tail of the viewer.
    pub(super) fn keep(self) {
        let seen_at = self.bookmarks.clock.now().nanos();
        self.bookmarks.change(|table| {
            if let Some(saved) = table.open.remove(&self.id) {
                table.ended.push(SavedBookmark { seen_at, ..saved });
            }
        });
    }
}

impl Drop for Bookmark {
    fn drop(&mut self) {
        self.bookmarks.change(|table| table.open.remove(&self.id));
    }
}

#[cfg(test)]
mod tests {
    use tailwater_model::ManualClock;

    use super::*;

    #[test]
    fn bookmarks_survive_a_crash_and_expire() {
        let folder = tempfile::tempdir().unwrap();
        let config = Config { data_dir: folder.path().into(), ..Config::default() };
        let clock = Arc::new(ManualClock::new(Timestamp(1)));
        let start = || Bookmarks::load(&config, Arc::clone(&clock) as _, Gauge::default());
        let first = start();
        let _open = ["a", "b", "c"].map(|viewer| first.open(viewer.into(), Some("token".into())));
        drop(first.open("closed".into(), Some("token".into())));
        assert_eq!(first.claim("a"), PreviousTail::Unknown, "its tail is open");
        first.write_file().unwrap();

        let second = start();
        assert_eq!(second.claim("closed"), PreviousTail::Unknown);
        assert_eq!(second.claim("a"), PreviousTail::At("token".into()));
        assert_eq!(second.claim("a"), PreviousTail::Unknown);
        clock.advance(2 * RESUME_WINDOW);
        assert_eq!(second.claim("b"), PreviousTail::Interrupted);
        clock.advance(RETENTION);
        assert_eq!(second.claim("c"), PreviousTail::Unknown);
    }
}
