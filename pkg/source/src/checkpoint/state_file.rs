//! The state file: a snapshot that is replaced by a rename, followed by appended changes. So the
//! cost of saving depends on the inputs that changed, not on all.

use std::fs::{self, File, TryLockError};
use std::io::{self, BufRead as _, BufReader, Read as _, Write as _};
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};
use tailwater_model::Timestamp;
use tailwater_private::files::{self, Durability, Replacement};

use super::{Position, Positions};
use crate::Error;

const VERSION: u32 = 1;
/// Changes beyond this size and that of the snapshot are merged into it.
const MAX_APPENDED_BYTES: usize = 4 << 20;
const MAX_HEADER_BYTES: u64 = 1024;

#[derive(Serialize, Deserialize)]
struct Header {
    tailwater_state: u32,
    /// Number of records in the snapshot.
    records: usize,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    agent_id: Option<String>,
}

pub(super) struct StateFile {
    pub(super) path: PathBuf,
    pub(super) agent_id: Option<String>,
    /// `None` after a failed write, until a rewrite succeeds.
    file: Option<File>,
    snapshot_bytes: usize,
    appended_bytes: usize,
    _lock: File,
}

impl StateFile {
    pub(super) fn open(path: &Path) -> Result<(Self, Positions, Option<String>), Error> {
        let failed = |source| Error::State { path: path.to_owned(), source };
        // A device such as /dev/null must not be replaced.
        if fs::metadata(path).is_ok_and(|metadata| !metadata.is_file()) {
            return Err(failed(io::Error::other("it is not a regular file")));
        }
        if let Some(folder) = path.parent() {
            files::create_folder(folder).map_err(failed)?;
        }

        let lock = files::create(&path.with_added_extension("lock")).map_err(failed)?;
        lock.try_lock().map_err(|error| match error {
            TryLockError::WouldBlock => Error::StateInUse(path.to_owned()),
            TryLockError::Error(error) => failed(error),
        })?;

        let Content { positions, agent_id, damage } = match File::open(path).and_then(read) {
            Ok(content) => content,
            Err(error) if error.kind() == io::ErrorKind::NotFound => Content::default(),
            Err(error) => return Err(failed(error)),
        };

        let mut warning = None;
        if let Some(damage) = damage {
            let aside = path.with_added_extension(format!("damaged-{}", Timestamp::now().0 / 1_000_000));
            fs::rename(path, &aside).map_err(failed)?;
            let inputs = if positions.is_empty() { "all sources" } else { "inputs whose positions are lost" };
            warning = Some(format!(
                "{} {damage}; it is kept as {}, and {inputs} begin as new",
                path.display(),
                aside.display()
            ));
        }

        let mut file =
            Self { path: path.to_owned(), agent_id, file: None, snapshot_bytes: 0, appended_bytes: 0, _lock: lock };
        file.rewrite(&positions)?;
        Ok((file, positions, warning))
    }

    /// Appends changes. After a failure, [`Self::rewrite`] is due and reports the error.
    pub(super) fn append<'a>(&mut self, records: impl Iterator<Item = (&'a str, Option<&'a Position>)>) {
        let mut text = Vec::new();
        for record in records {
            write_line(&mut text, &record);
        }
        self.appended_bytes += text.len();
        if let Some(file) = &mut self.file
            && file.write_all(&text).is_err()
        {
            self.file = None;
        }
    }

    pub(super) fn needs_rewrite(&self) -> bool {
        self.file.is_none() || self.appended_bytes > MAX_APPENDED_BYTES.max(self.snapshot_bytes)
    }

    pub(super) fn rewrite(&mut self, positions: &Positions) -> Result<(), Error> {
        let mut text = Vec::new();
        write_line(
            &mut text,
            &Header { tailwater_state: VERSION, records: positions.len(), agent_id: self.agent_id.clone() },
        );
        for (key, position) in positions {
            write_line(&mut text, &(&**key, position));
        }

        let replaced = Replacement::new(&self.path, Durability::Whole).write_with(|file| file.write_all(&text));
        self.file = Some(replaced.map_err(|source| Error::State { path: self.path.clone(), source })?);
        self.snapshot_bytes = text.len();
        self.appended_bytes = 0;
        Ok(())
    }
}

fn write_line(text: &mut Vec<u8>, value: &impl Serialize) {
    let _infallible = serde_json::to_writer(&mut *text, value);
    text.push(b'\n');
}

/// The positions in the other state files of a folder that are newer and not in use, oldest first.
pub(super) fn newer_siblings(path: &Path) -> impl Iterator<Item = Positions> {
    let modified = |path: &Path| fs::metadata(path).and_then(|metadata| metadata.modified()).ok();
    let own = modified(path);
    let entries = path.parent().into_iter().flat_map(fs::read_dir).flatten().flatten();
    let mut siblings: Vec<_> = entries.map(|entry| (modified(&entry.path()), entry.path())).collect();
    siblings.retain(|(time, sibling)| *time > own && sibling.extension() == path.extension());
    siblings.sort();

    let is_free =
        |path: &Path| File::open(path.with_added_extension("lock")).is_ok_and(|lock| lock.try_lock_shared().is_ok());
    siblings
        .into_iter()
        .filter(move |(_, path)| is_free(path))
        .flat_map(|(_, path)| File::open(path).and_then(read))
        .map(|content| content.positions)
}

/// The usable parts of a state file.
#[derive(Default)]
struct Content {
    positions: Positions,
    agent_id: Option<String>,
    /// The reason why there may have been more.
    damage: Option<String>,
}

fn read(file: File) -> io::Result<Content> {
    let mut file = BufReader::new(file);
    let mut header = Vec::new();
    let mut content = Content::default();
    if file.by_ref().take(MAX_HEADER_BYTES).read_until(b'\n', &mut header)? == 0 {
        return Ok(content);
    }

    let Ok(header) = serde_json::from_slice::<Header>(&header) else {
        return Ok(Content { damage: Some("is corrupt or not a state file".to_owned()), ..content });
    };
    if header.tailwater_state != VERSION {
        return Ok(Content { damage: Some(format!("has the unknown version {}", header.tailwater_state)), ..content });
    }

    content.agent_id = header.agent_id;
    let mut records = 0;
    for line in file.split(b'\n') {
        match serde_json::from_slice::<(String, Option<Position>)>(&line?) {
            Ok((key, Some(position))) => content.positions.insert(key.into(), position),
            Ok((key, None)) => content.positions.remove(key.as_str()),
            // The other records of a snapshot do not depend on this one.
            Err(_) if records < header.records => {
                content.damage = Some("is corrupt".to_owned());
                continue;
            }
            // A crash may tear appended records. The positions before them are older, and so safe.
            Err(_) => break,
        };
        records += 1;
    }

    if records < header.records {
        content.damage = Some("is corrupt".to_owned());
    }
    Ok(content)
}
