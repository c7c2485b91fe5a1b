//! Reports of the paths that cannot be read.

use std::collections::HashMap;
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use tokio::time::Instant;

use crate::{NoticeKind, Sink};

/// A problem that has not occurred for this time is reported again.
const PROBLEM_LIFE: Duration = Duration::from_secs(30);

/// The paths whose problem has been reported, with the last time it occurred.
#[derive(Default)]
pub(super) struct Problems(HashMap<PathBuf, Instant>);

impl Problems {
    /// Reports a problem once, for as long as it lasts.
    pub(super) fn report(&mut self, sink: &Sink, path: PathBuf, error: &io::Error) {
        if error.kind() == io::ErrorKind::NotFound || self.0.insert(path.clone(), Instant::now()).is_some() {
            return;
        }

        let text = match error.kind() {
            io::ErrorKind::PermissionDenied => format!("cannot be read: no permission. {}", permission_advice(&path)),
            _ => format!("cannot be read: {error}"),
        };
        sink.notify(NoticeKind::Error, &path.into_os_string().to_string_lossy(), text);
    }

    pub(super) fn forget_ended(&mut self) {
        self.0.retain(|_, at| at.elapsed() < PROBLEM_LIFE);
    }
}

/// Names the group or user that may read a path, or the folder that hides it.
fn permission_advice(path: &Path) -> String {
    const GROUP_MAY_READ: u32 = 0o040;

    let name = |table: &str, id: u32| {
        let table = std::fs::read_to_string(table).unwrap_or_default();
        let id = id.to_string();
        let row = table.lines().find(|row| row.split(':').nth(2) == Some(&id));
        row.and_then(|row| row.split(':').next()).unwrap_or(&id).to_owned()
    };

    match path.ancestors().find_map(|path| Some((path, path.metadata().ok()?))) {
        Some((_, metadata)) if metadata.mode() & GROUP_MAY_READ != 0 && metadata.gid() != 0 => {
            format!("Join its group: sudo usermod -aG {} $USER, then log in again", name("/etc/group", metadata.gid()))
        }
        Some((path, metadata)) => {
            format!("Only the user {} may read {}", name("/etc/passwd", metadata.uid()), path.display())
        }
        None => String::new(),
    }
}
