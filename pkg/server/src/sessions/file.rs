//! `sessions.jsonl`: the records of sessions and agents, for the next process
//! (docs/formats/agents.md).
//!
//! Invariants:
//! * Changed records are appended. Loading merges all lines, so a torn one only leaves a record
//!   older.
//! * A file of a newer version is neither read nor replaced.

use std::fs::{self, File};
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use tailwater_model::{LogLimiter, Timestamp};
use tailwater_private::files::{Durability, Replacement};
use tailwater_sessions::Table;

use super::Hub;

const NAME: &str = "sessions.jsonl";
const VERSION: u64 = 1;

/// The file is rewritten once it has grown by this much and by its own size.
const MIN_GROWTH_BYTES: usize = 1 << 20;

/// Bytes that are encoded while the table is locked.
const PAGE_BYTES: usize = 128 << 10;

/// Shortest time between two writes, and the same after a failure.
const PAUSE: Duration = Duration::from_millis(100);
const FAILURE_PAUSE: Duration = Duration::from_secs(10);

static FAILURES: LogLimiter = LogLimiter::new(Duration::from_secs(600));

pub(super) struct RecordFile {
    path: PathBuf,
    /// `None` until the first change, and after a failure.
    file: Option<File>,
    cursor: u64,
    rewritten_bytes: usize,
    appended_bytes: usize,
}

impl RecordFile {
    /// Merges the file into a table. `None` if it must not be written.
    pub(super) fn load(folder: &Path, table: &mut Table, now: Timestamp) -> Option<Self> {
        let path = folder.join(NAME);
        let text = match fs::read(&path) {
            Err(error) if ![io::ErrorKind::NotFound, io::ErrorKind::NotADirectory].contains(&error.kind()) => {
                tracing::error!(%error, "{NAME} in data_dir cannot be read; sessions and agents are not saved");
                return None;
            }
            read => read.unwrap_or_default(),
        };

        let header_end = text.iter().position(|byte| *byte == b'\n').unwrap_or(text.len());
        let (header, records) = text.split_at(header_end);
        let header: serde_json::Value = serde_json::from_slice(header).unwrap_or_default();
        if let Some(version) = header["tailwater_sessions"].as_u64().filter(|version| *version > VERSION) {
            tracing::warn!(version, "a newer version wrote {NAME} in data_dir; it stays, and sessions are not saved");
            return None;
        }

        let lines = table.merge(records, now);
        if lines > 0 {
            tracing::warn!(
                lines,
                "lines of {NAME} in data_dir are corrupt; their sessions and agents may be out of date"
            );
        }
        Some(Self { path, file: None, cursor: table.last_change(), rewritten_bytes: 0, appended_bytes: 0 })
    }

    /// Blocks.
    fn save(&mut self, hub: &Hub) -> io::Result<()> {
        if hub.read(Table::last_change) == self.cursor {
            return Ok(());
        }

        // After a failure the file stays closed, so that the next save rewrites it.
        let has_room = self.appended_bytes < self.rewritten_bytes.max(MIN_GROWTH_BYTES);
        match self.file.take() {
            Some(file) if has_room => self.append(hub, file),
            _ => self.rewrite(hub),
        }
    }

    fn append(&mut self, hub: &Hub, mut file: File) -> io::Result<()> {
        let written = write_changes(hub, &mut file, self.cursor)?;

        self.file = Some(file);
        self.cursor = written.cursor;
        self.appended_bytes += written.bytes;
        Ok(())
    }

    fn rewrite(&mut self, hub: &Hub) -> io::Result<()> {
        if let Some(folder) = self.path.parent() {
            tailwater_private::files::create_folder(folder)?;
        }

        let mut written = Written { cursor: 0, bytes: 0 };
        let file = Replacement::new(&self.path, Durability::Whole).with_mode(0o600).write_with(|file| {
            writeln!(file, r#"{{"tailwater_sessions":{VERSION}}}"#)?;
            written = write_changes(hub, file, 0)?;
            Ok(())
        })?;

        self.file = Some(file);
        self.cursor = written.cursor;
        self.rewritten_bytes = written.bytes;
        self.appended_bytes = 0;
        Ok(())
    }
}

struct Written {
    bytes: usize,
    /// The last change that the file has.
    cursor: u64,
}

fn write_changes(hub: &Hub, file: &mut File, mut cursor: u64) -> io::Result<Written> {
    let mut bytes = 0;
    // A record that changes meanwhile moves to the end, so the pages must reach the end.
    loop {
        let (page, next) = hub.read(|table| table.changes_after(cursor, u64::MAX, PAGE_BYTES));
        file.write_all(&page)?;
        bytes += page.len();
        cursor = next;

        if page.len() < PAGE_BYTES {
            return Ok(Written { bytes, cursor });
        }
    }
}

/// Writes the changes. Returns the last one that the file has, or `None` after a failure.
pub(super) async fn save(hub: &Arc<Hub>) -> Option<u64> {
    let shared = Arc::clone(hub);
    let saving = tokio::task::spawn_blocking(move || {
        let mut file = shared.file.as_ref()?.lock();
        Some(file.save(&shared).map(|()| file.cursor))
    });

    match saving.await.ok()?? {
        Ok(cursor) => Some(cursor),
        Err(error) => {
            report(hub, &error);
            None
        }
    }
}

fn report(hub: &Hub, error: &io::Error) {
    hub.metrics.save_failures.inc();
    if let Some(suppressed) = FAILURES.allow() {
        tracing::warn!(%error, suppressed, "{NAME} in data_dir cannot be written; a restart forgets sessions and agents");
    }
}

pub(super) async fn save_continuously(hub: &Arc<Hub>) {
    let Some(mut cursor) = hub.file.as_ref().map(|file| file.lock().cursor) else { return };
    loop {
        hub.next_outgoing(cursor).await;
        let saved = save(hub).await;
        cursor = saved.unwrap_or(cursor);
        tokio::time::sleep(if saved.is_some() { PAUSE } else { FAILURE_PAUSE }).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::sessions::Urgency;
    use crate::sessions::testing::{Setup, session};

    fn path(setup: &Setup) -> PathBuf {
        setup.config.data_dir.join(NAME)
    }

    async fn view_and_save(setup: &Setup, lines: u64) -> Option<u64> {
        setup.hub.update(Urgency::Soon, "s", |session, _| session.viewed.lines = lines);
        save(&setup.hub).await
    }

    #[tokio::test]
    async fn torn_line_leaves_its_record_older() {
        let mut setup = Setup::with_session();
        view_and_save(&setup, 1).await.unwrap();
        view_and_save(&setup, 2).await.unwrap();
        let text = fs::read_to_string(path(&setup)).unwrap();
        assert_eq!(text.lines().count(), 3, "a header, the record, and its change");

        setup.restart();
        assert_eq!(setup.session().viewed.lines, 2);

        fs::write(path(&setup), &text[..text.len() - 10]).unwrap();
        setup.restart();
        assert_eq!(setup.session().viewed.lines, 1);
    }

    #[tokio::test]
    async fn grown_file_is_rewritten() {
        let setup = Setup::with_session();
        setup.hub.update(Urgency::Now, "s", |session, _| session.secret = "x".repeat(MIN_GROWTH_BYTES / 2));

        for (viewed, file_lines) in [(1, 2), (2, 3), (3, 4), (4, 2)] {
            view_and_save(&setup, viewed).await.unwrap();
            assert_eq!(fs::read_to_string(path(&setup)).unwrap().lines().count(), file_lines);
        }
    }

    #[tokio::test]
    async fn file_of_a_newer_version_stays() {
        let mut setup = Setup::new();
        let newer = "{\"tailwater_sessions\":2}\n";
        fs::write(path(&setup), newer).unwrap();
        setup.restart();

        setup.insert(session("s"));
        assert_eq!(save(&setup.hub).await, None);
        assert_eq!(fs::read_to_string(path(&setup)).unwrap(), newer);
    }

    #[tokio::test]
    async fn failed_save_is_counted_and_repeated() {
        let mut setup = Setup::with_session();
        fs::create_dir(path(&setup)).unwrap();
        assert_eq!(view_and_save(&setup, 1).await, None);
        assert_eq!(setup.hub.metrics.save_failures.get(), 1);

        fs::remove_dir(path(&setup)).unwrap();
        save(&setup.hub).await.unwrap();
        setup.restart();
        assert_eq!(setup.session().viewed.lines, 1);
    }
}
