//! Resume tokens that the server keeps for clients which reconnect without one. The bookmark of
//! Grafana Explore is one token. That of logcli is a list of stops: a token for each `start` with
//! which it may return. A broken connection can lose hundreds of frames, so the earlier values of
//! `start` share a few tokens, which repeat some lines.
//!
//! Invariants:
//! * After a crash, a bookmark may be [`SAVE_INTERVAL`] behind.
//! * A bookmark is found only after its tail has ended.
//! * The file is a cache: no stored line depends on it (`pkg/querier/src/resume/FORMAT.md`).

use std::collections::{BTreeMap, VecDeque};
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

/// Time after the end of a tail in which Explore continues it. Explore retries after 5 s.
const RESUME_WINDOW: Duration = Duration::from_secs(30);

/// Time for which an ended tail is remembered. A suspended browser or a paused logcli retries late.
pub(super) const RETENTION: Duration = Duration::from_secs(3600);

/// Time after a crash in which its bookmarks serve a `start` that they lack. logcli tries for 25 s.
const CRASH_WINDOW: Duration = Duration::from_secs(60);

/// Most stops of a bookmark. The oldest are removed first.
const MAX_STOPS: usize = 8;

/// Time after the end of a tail in which its groups count. logcli returns at once after a break.
/// The longer they count, the likelier they serve another logcli with the same query.
const GROUP_WINDOW: Duration = Duration::from_secs(60);

/// Most groups of a bookmark, and most values of `start` in each. The oldest group goes first.
const MAX_GROUPS: usize = 9;
const MAX_GROUP_STARTS: usize = 64;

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

#[derive(Clone, Default, Serialize, Deserialize)]
struct SavedBookmark {
    /// Hash of the request.
    viewer: String,
    /// `None` if it is unknown what the client has received, and for logcli.
    token: Option<String>,
    /// Last time at which the tail was known to be open, in nanoseconds.
    seen_at: i64,
    /// Oldest first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    stops: Vec<Stop>,
    /// Oldest first. Not saved, because the file is written several times per second.
    #[serde(skip)]
    groups: VecDeque<StartGroup>,
    /// The tail has not ended, or its process has crashed.
    #[serde(default, rename = "open", skip_serializing_if = "std::ops::Not::not")]
    is_open: bool,
}

/// The position of a client that returns with this `start`.
#[derive(Clone, Serialize, Deserialize)]
struct Stop {
    start: i64,
    /// `None` if it is unknown what the client has received.
    token: Option<String>,
}

/// The values of `start` after some frames in a row.
#[derive(Clone)]
struct StartGroup {
    starts: Vec<Timestamp>,
    /// The position at the first of these values.
    token: Arc<str>,
}

impl SavedBookmark {
    fn stop_at(&self, start: Timestamp) -> Option<&Stop> {
        self.stops.iter().find(|stop| stop.start == start.nanos())
    }

    fn group_of(&self, start: Timestamp) -> Option<&StartGroup> {
        self.groups.iter().find(|group| group.starts.contains(&start))
    }

    fn take_stop(&mut self, start: Timestamp) -> Option<Stop> {
        let index = self.stops.iter().position(|stop| stop.start == start.nanos())?;
        Some(self.stops.remove(index))
    }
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

/// The last stop that a crashed process has saved of a tail.
pub(super) struct CrashedTail {
    pub(super) token: String,
    /// The token has no line that was accepted after this time.
    pub(super) saved_at: Timestamp,
}

/// The bookmark of an open tail. Dropping it leaves the bookmark for the viewer's next tail.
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
                "a newer version wrote {FILE_NAME} in data_dir; it stays, and tails of Grafana and logcli start anew after a restart"
            );
        }

        let file = if is_newer { None } else { file };
        let saved = serde_json::from_slice::<BookmarkFile>(&bytes).ok();
        let ended = saved.filter(|saved| saved.version == VERSION).map(|saved| saved.bookmarks).unwrap_or_default();
        let table = Mutex::new(BookmarkTable { ended, ..BookmarkTable::default() });
        Arc::new(Self { file: file.map(Mutex::new), table, changed: Notify::new(), clock, count })
    }

    /// Removes and returns the bookmark of an ended tail of Explore.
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

    /// Returns the position of an ended tail for a client that returns with this `start`.
    pub(super) fn find_at(&self, viewer: &str, start: Timestamp) -> PreviousTail {
        self.change(|table| match self.find_ended(table, viewer, start) {
            Some((_, Some(token))) => PreviousTail::At(token.to_owned()),
            Some((_, None)) => PreviousTail::Interrupted,
            None => PreviousTail::Unknown,
        })
    }

    /// Removes the bookmark that [`Self::find_at`] finds.
    pub(super) fn remove_at(&self, viewer: &str, start: Timestamp) {
        self.change(|table| {
            if let Some((index, _)) = self.find_ended(table, viewer, start) {
                table.ended.remove(index);
            }
        });
    }

    /// Returns the index of the ended tail to which a client returns, and its position there.
    ///
    /// Of several with a stop, the first to end is behind. Only without any stop does a group
    /// count, and only if no other tail has one.
    fn find_ended<'a>(
        &self,
        table: &'a BookmarkTable,
        viewer: &str,
        start: Timestamp,
    ) -> Option<(usize, Option<&'a str>)> {
        let own = table.ended.iter().enumerate().filter(|(_, saved)| saved.viewer == viewer);
        if let Some((index, stop)) = own.clone().find_map(|(index, saved)| Some((index, saved.stop_at(start)?))) {
            return Some((index, stop.token.as_deref()));
        }

        let recent = own.filter(|(_, saved)| self.age(saved) <= GROUP_WINDOW);
        let mut groups = recent.filter_map(|(index, saved)| Some((index, saved.group_of(start)?)));
        let (index, group) = groups.next()?;
        groups.next().is_none().then_some((index, Some(&group.token)))
    }

    /// Returns the last stop of a tail that a recent crash has ended. Its bookmark stays, because
    /// it may belong to another client of the viewer.
    pub(super) fn find_crashed(&self, viewer: &str) -> Option<CrashedTail> {
        let table = self.table.lock();
        let saved = table.ended.iter().rfind(|saved| saved.is_open && saved.viewer == viewer)?;
        let token = saved.stops.last()?.token.clone()?;
        (self.age(saved) <= CRASH_WINDOW).then_some(CrashedTail { token, saved_at: Timestamp(saved.seen_at) })
    }

    pub(super) fn open(self: &Arc<Self>, viewer: String, token: Option<String>) -> Bookmark {
        self.change(|table| {
            table.next_id += 1;
            let saved = SavedBookmark { viewer, token, is_open: true, ..SavedBookmark::default() };
            table.open.insert(table.next_id, saved);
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
            tracing::warn!(%error, suppressed, "cannot write {FILE_NAME} in data_dir: tails of Grafana and logcli start anew after a restart");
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
        self.change(|saved| saved.token = token);
    }

    /// Adds or replaces a stop.
    pub(super) fn set_stop(&self, start: Timestamp, token: Option<&str>) {
        let stop = Stop { start: start.nanos(), token: token.map(str::to_owned) };
        self.change(|saved| {
            saved.take_stop(start);
            if saved.stops.len() >= MAX_STOPS {
                saved.stops.remove(0);
            }
            saved.stops.push(stop);
        });
    }

    /// Remembers a new `start` for longer than its stop. Calls must be in the order of the frames.
    pub(super) fn add_to_group(&self, start: Timestamp, token: &Arc<str>) {
        self.change(|saved| {
            if let Some(group) = saved.groups.back_mut().filter(|group| group.starts.len() < MAX_GROUP_STARTS) {
                group.starts.push(start);
                return;
            }
            if saved.groups.len() == MAX_GROUPS {
                saved.groups.pop_front();
            }
            saved.groups.push_back(StartGroup { starts: vec![start], token: Arc::clone(token) });
        });
    }

    /// Makes a stop the newest, if it still exists. It keeps its token.
    pub(super) fn revisit_stop(&self, start: Timestamp) {
        self.change(|saved| {
            if let Some(stop) = saved.take_stop(start) {
                saved.stops.push(stop);
            }
        });
    }

    pub(super) fn remove_stop(&self, start: Timestamp) {
        self.change(|saved| saved.stops.retain(|stop| stop.start != start.nanos()));
    }

    /// Removes the bookmark of a client that will not return.
    pub(super) fn discard(self) {
        self.bookmarks.change(|table| table.open.remove(&self.id));
    }

    fn change(&self, change: impl FnOnce(&mut SavedBookmark)) {
        self.bookmarks.change(|table| {
            if let Some(saved) = table.open.get_mut(&self.id) {
                change(saved);
            }
        });
    }
}

impl Drop for Bookmark {
    fn drop(&mut self) {
        let seen_at = self.bookmarks.clock.now().nanos();
        self.bookmarks.change(|table| {
            for saved in table.ended.iter_mut().take_while(|saved| self.bookmarks.age(saved) > GROUP_WINDOW) {
                saved.groups = VecDeque::new();
            }
            if let Some(saved) = table.open.remove(&self.id) {
                table.ended.push(SavedBookmark { seen_at, is_open: false, ..saved });
            }
        });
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
        first.open("closed".into(), Some("token".into())).discard();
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

    #[test]
    fn group_serves_only_the_one_tail_that_has_just_ended() {
        let folder = tempfile::tempdir().unwrap();
        let config = Config { data_dir: folder.path().into(), ..Config::default() };
        let clock = Arc::new(ManualClock::new(Timestamp(1)));
        let bookmarks = Bookmarks::load(&config, Arc::clone(&clock) as _, Gauge::default());
        for (token, starts) in [("first", [1, 2]), ("second", [2, 3])] {
            let bookmark = bookmarks.open("a".into(), None);
            for start in starts {
                bookmark.add_to_group(Timestamp(start), &token.into());
            }
        }

        assert_eq!(bookmarks.find_at("a", Timestamp(2)), PreviousTail::Unknown);
        assert_eq!(bookmarks.find_at("a", Timestamp(3)), PreviousTail::At("second".into()));
        clock.advance(2 * GROUP_WINDOW);
        assert_eq!(bookmarks.find_at("a", Timestamp(3)), PreviousTail::Unknown);
    }

    #[test]
    fn file_keeps_the_version_and_fields_of_earlier_releases() {
        let folder = tempfile::tempdir().unwrap();
        let config = Config { data_dir: folder.path().into(), ..Config::default() };
        let file = folder.path().join(FILE_NAME);
        std::fs::write(&file, r#"{"version":1,"bookmarks":[{"viewer":"a","token":"old","seen_at":1}]}"#).unwrap();

        let bookmarks = Bookmarks::load(&config, Arc::new(ManualClock::new(Timestamp(2))), Gauge::default());
        let logcli = bookmarks.open("b".into(), None);
        logcli.set_stop(Timestamp(7), Some("new"));
        bookmarks.write_file().unwrap();

        let expected = concat!(
            r#"{"version":1,"bookmarks":[{"viewer":"a","token":"old","seen_at":1},"#,
            r#"{"viewer":"b","token":null,"seen_at":2,"stops":[{"start":7,"token":"new"}],"open":true}]}"#,
        );
        assert_eq!(std::fs::read_to_string(&file).unwrap(), expected);
        assert_eq!(bookmarks.claim("a"), PreviousTail::At("old".into()));
    }
}
