//! `sessions.jsonl`: the records of sessions and agents, for the next process
//! (docs/formats/agents.md).
//!
//! Invariants:
//! * Changed records are appended. Loading merges all lines, so a torn one only leaves a record
//!   older.
//! * A file of a newer version is neither read nor replaced.

use std::fs::{self, File, OpenOptions};
use std::io::{self, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use tailwater_model::{LogLimiter, Timestamp};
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
        let (header, records) = text.split_at(text.iter().position(|byte| *byte == b'\n').unwrap_or(text.len()));
        let header: serde_json::Value = serde_json::from_slice(header).unwrap_or_default();
        if let Some(version) = header["tailwater_sessions"].as_u64().filter(|version| *version > VERSION) {
            tracing::warn!(version, "a newer version wrote {NAME} in data_dir; it stays, and sessions are not saved");
            return None;
        }
        if let lines @ 1.. = table.merge(records, now) {
            tracing::warn!(lines, "lines of {NAME} in data_dir are damaged; their sessions and agents may be older");
        }
        Some(Self { path, file: None, cursor: table.last_change(), rewritten_bytes: 0, appended_bytes: 0 })
    }

    /// Blocks.
    fn save(&mut self, hub: &Hub) -> io::Result<()> {
        if hub.read(Table::last_change) == self.cursor {
            return Ok(());
        }
        let has_room = self.appended_bytes < self.rewritten_bytes.max(MIN_GROWTH_BYTES);
        if let Some(mut file) = self.file.take().filter(|_| has_room) {
            let (bytes, cursor) = write_changes(hub, &mut file, self.cursor)?;
            (self.file, self.cursor, self.appended_bytes) = (Some(file), cursor, self.appended_bytes + bytes);
            return Ok(());
        }
        let temporary = self.path.with_added_extension("tmp");
        self.path.parent().map_or(Ok(()), fs::create_dir_all)?;
        let mut file = OpenOptions::new().write(true).create(true).truncate(true).mode(0o600).open(&temporary)?;
        writeln!(file, r#"{{"tailwater_sessions":{VERSION}}}"#)?;
        let (bytes, cursor) = write_changes(hub, &mut file, 0)?;
        file.sync_data()?;
        fs::rename(&temporary, &self.path)?;
        (self.file, self.cursor, self.rewritten_bytes, self.appended_bytes) = (Some(file), cursor, bytes, 0);
        Ok(())
    }
}

/// Returns the number of bytes, and the next cursor.
fn write_changes(hub: &Hub, file: &mut File, mut cursor: u64) -> io::Result<(usize, u64)> {
    let (mut bytes, mut is_complete) = (0, false);
    // A record that changes meanwhile moves to the end, so the pages must reach the end.
    while !is_complete {
        let (page, next) = hub.read(|table| table.changes_after(cursor, u64::MAX, PAGE_BYTES));
        file.write_all(&page)?;
        (bytes, cursor, is_complete) = (bytes + page.len(), next, page.len() < PAGE_BYTES);
    }
    Ok((bytes, cursor))
}

/// Writes the changes. Returns the last one that the file has, or `None` after a failure.
pub(super) async fn save(hub: &Arc<Hub>) -> Option<u64> {
    let shared = Arc::clone(hub);
    let saving = tokio::task::spawn_blocking(move || {
        let mut file = shared.file.as_ref()?.lock();
        Some(file.save(&shared).map(|()| file.cursor))
    });
    let saved = saving.await.ok()??;
    saved.map_err(|error| report(hub, &error)).ok()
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
