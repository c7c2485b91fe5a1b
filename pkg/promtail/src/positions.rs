//! The file `positions.yaml`: read at the start, and kept up to date for the way back.
//!
//! Its first line has a checksum of its entries. A file without the right one is Promtail's.

use std::collections::BTreeMap;
use std::fs;
use std::io::{self, Write as _};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use parking_lot::Mutex;
use tailwater_private::files::{Durability, Replacement};
use tailwater_source::scrape::ForeignPositions;
use tailwater_source::{Checkpoints, NoticeKind, Sink};
use tailwater_yaml::{Dialect, Yaml};

use crate::Error;
use crate::config::PositionsConfig;
use crate::config::yaml::yaml_text;

type Entries = BTreeMap<String, String>;

fn body(entries: &Entries) -> String {
    if entries.is_empty() {
        return "positions: {}\n".to_owned();
    }

    let mut text = "positions:\n".to_owned();
    for (key, value) in entries {
        text.push_str(&format!("  {}: {}\n", yaml_text(key), serde_json::Value::from(&**value)));
    }
    text
}

fn header(body: &str) -> String {
    format!("# Written by tailwater agent, checksum {:016x}\n", xxhash_rust::xxh3::xxh3_64(body.as_bytes()))
}

fn parse(text: &str) -> Result<Entries, String> {
    let root = tailwater_yaml::parse(text, Dialect::Verbatim)
        .map_err(|error| format!("line {}: {error}", error.position.line))?;
    if root.value == Yaml::Null {
        return Ok(Entries::new());
    }
    let Some(positions @ (Yaml::Map(_) | Yaml::Null)) = root.value.get("positions") else {
        return Err("it has no map `positions`".to_owned());
    };

    let mut entries = Entries::new();
    for (key, node) in positions.pairs() {
        if let Some(key) = key.value.text() {
            entries.insert(key.to_owned(), node.value.text().unwrap_or_default().to_owned());
        }
    }
    Ok(entries)
}

#[derive(Default)]
struct Written {
    body: String,
    /// The positions from before lines went into a disk buffer, which Promtail would not send.
    frozen: Option<ForeignPositions>,
}

pub(crate) struct PositionsFile {
    path: PathBuf,
    pub(crate) at_start: ForeignPositions,
    jobs: Vec<String>,
    /// Has the positions, and gets the notices.
    sink: Arc<Sink>,
    written: Mutex<Written>,
}

impl PositionsFile {
    /// Reads the file. If Promtail has written it, it overrules the positions that it has passed.
    /// `state` is the file with our own positions.
    pub(crate) fn open(
        config: &PositionsConfig,
        state: &Path,
        jobs: Vec<String>,
        sink: Arc<Sink>,
    ) -> Result<Self, Error> {
        let path = config.file.clone();
        let text = if path.exists() { read(&path).map_err(Error::Positions)? } else { String::new() };
        let entries = match parse(&text) {
            Ok(entries) => entries,
            Err(problem) => {
                tolerate_damage(config, &problem, &sink)?;
                Entries::new()
            }
        };

        let is_ours = text.starts_with(&header(&body(&entries)));
        let is_promtails = !is_ours && !entries.is_empty();
        let entries_are_gone = !is_ours && entries.is_empty();
        let written_at = if is_ours { modified_nanos(&path) } else { None };
        let at_start = ForeignPositions::new(entries, written_at);

        if is_promtails {
            at_start.overrule(&sink.checkpoints, &as_strs(&jobs))?;
            let text = format!("continuing at Promtail's positions in {}", path.display());
            sink.notify(NoticeKind::Info, "positions", text);
        } else if entries_are_gone && !sink.checkpoints.is_empty() {
            let text = format!(
                "{} is missing or empty, but reading continues after the last run; to read all files again, \
                 stop the agent and remove {} as well",
                path.display(),
                state.display()
            );
            sink.notify(NoticeKind::Warning, "positions", text);
        } else if !sink.checkpoints.is_empty() {
            sink.notify(NoticeKind::Info, "positions", "continuing after the last run");
        }
        Ok(Self { path, at_start, jobs, sink, written: Mutex::default() })
    }

    /// Writes the present positions. The first write marks the file as ours.
    pub(crate) fn update(&self) {
        let mut written = self.written.lock();
        written.frozen = None;
        self.write(&mut written);
    }

    /// Keeps the present positions in the file until [`Self::update`]. Earlier kept ones stay.
    pub(crate) fn freeze(&self) {
        let mut written = self.written.lock();
        if written.frozen.is_none() {
            written.frozen = Some(ForeignPositions::new(self.export(), None));
        }
        self.write(&mut written);
    }

    /// Keeps the positions that the file had at the start, until [`Self::update`].
    pub(crate) fn freeze_at_start(&self) {
        let mut written = self.written.lock();
        written.frozen = Some(ForeignPositions::new(unmoved(&self.at_start), None));
        self.write(&mut written);
    }

    fn export(&self) -> Entries {
        self.at_start.export(&self.sink.checkpoints, &as_strs(&self.jobs))
    }

    fn write(&self, written: &mut Written) {
        let entries = match &written.frozen {
            Some(frozen) => unmoved(frozen),
            None => self.export(),
        };
        let body = body(&entries);
        if body == written.body && self.path.exists() {
            return;
        }

        match write_file(&self.path, &(header(&body) + &body)) {
            Ok(()) => written.body = body,
            Err(error) => {
                let text = format!("cannot write {}: {error}; Promtail would repeat lines", self.path.display());
                self.sink.notify(NoticeKind::Warning, "positions", text);
            }
        }
    }
}

/// Warns of a damaged file, or fails if all files would be read from their start unasked.
fn tolerate_damage(config: &PositionsConfig, problem: &str, sink: &Sink) -> Result<(), Error> {
    let text = format!("{} is corrupt ({problem})", config.file.display());
    if !config.ignores_invalid && sink.checkpoints.is_empty() {
        let advice = "remove it to read all files from their start, or set positions.ignore_invalid_yaml";
        return Err(Error::Positions(format!("{text}\n  {advice}")));
    }

    sink.notify(NoticeKind::Warning, "positions", format!("{text} and is written anew"));
    Ok(())
}

fn as_strs(names: &[String]) -> Vec<&str> {
    names.iter().map(String::as_str).collect()
}

fn modified_nanos(path: &Path) -> Option<i64> {
    let file = path.metadata().ok()?;
    Some(file.mtime() * 1_000_000_000 + file.mtime_nsec())
}

fn write_file(path: &Path, text: &str) -> io::Result<()> {
    let Err(error) = replace_file(path, text) else { return Ok(()) };

    match error.kind() {
        io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => Err(error),
        // A file that is mounted into a container cannot be replaced.
        _ => tailwater_private::files::write(path, text),
    }
}

fn replace_file(path: &Path, text: &str) -> io::Result<()> {
    Replacement::new(path, Durability::Whole).write_with(|file| {
        // Promtail may run as another user.
        if let Ok(old) = path.metadata() {
            let _not_allowed = std::os::unix::fs::fchown(&*file, Some(old.uid()), Some(old.gid()));
            file.set_permissions(old.permissions())?;
        }
        file.write_all(text.as_bytes())
    })?;
    Ok(())
}

/// The entries without those of files that have been rotated since.
fn unmoved(positions: &ForeignPositions) -> Entries {
    positions.export(&Arc::<Checkpoints>::default(), &[])
}

/// Unlike a configuration file, this one may be large.
fn read(path: &Path) -> Result<String, String> {
    tailwater_source::read_text(path).or_else(|error| fs::read_to_string(path).map_err(|_| error.to_string()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn any_path_is_written_and_read_again() {
        let keys = ["/a/b.log", "/a: b #\"c\"\n.log", "cursor-journal", "/ü"];
        let entries: Entries = keys.map(|key| (key.to_owned(), "s=1;i=2".to_owned())).into();

        assert_eq!(parse(&body(&entries)).unwrap(), entries);
        assert_eq!(parse(&body(&Entries::new())).unwrap(), Entries::new());
        assert!(parse("positions: [").is_err() && parse("other").is_err());
    }
}
