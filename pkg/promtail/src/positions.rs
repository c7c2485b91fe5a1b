//! The file `positions.yaml`: read at the start, and kept up to date for the way back.
//!
//! Its first line has a checksum of its entries. A file without the right one is Promtail's.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, Write as _};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use parking_lot::Mutex;
use tailwater_source::scrape::ForeignPositions;
use tailwater_source::{Checkpoints, NoticeKind, Sink};
use tailwater_yaml::{Dialect, Yaml};

use crate::Error;
use crate::config::PositionsConfig;
use crate::config::yaml::yaml_text;

type Entries = BTreeMap<String, String>;

fn body(entries: &Entries) -> String {
    let lines =
        entries.iter().map(|(key, value)| format!("\n  {}: {}", yaml_text(key), serde_json::Value::from(&**value)));
    format!("positions:{}{}\n", if entries.is_empty() { " {}" } else { "" }, lines.collect::<String>())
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
    checkpoints: Arc<Checkpoints>,
    written: Mutex<Written>,
}

impl PositionsFile {
    /// Reads the file. If Promtail has written it, it overrules the positions that it has passed.
    pub(crate) fn open(config: &PositionsConfig, jobs: Vec<String>, sink: &Sink) -> Result<Self, Error> {
        let (path, checkpoints) = (config.file.clone(), Arc::clone(&sink.checkpoints));
        let text = if path.exists() { read(&path).map_err(Error::Positions)? } else { String::new() };
        let entries = parse(&text).or_else(|problem| {
            let text = format!("{} is damaged ({problem})", path.display());
            if !config.ignores_invalid && checkpoints.is_empty() {
                let advice = "remove it to read all files from their start, or set positions.ignore_invalid_yaml";
                return Err(Error::Positions(format!("{text}\n  {advice}")));
            }
            sink.notify(NoticeKind::Warning, "positions", format!("{text} and is written anew"));
            Ok(Entries::new())
        })?;
        let is_ours = text.starts_with(&header(&body(&entries)));
        let written =
            path.metadata().ok().filter(|_| is_ours).map(|file| file.mtime() * 1_000_000_000 + file.mtime_nsec());
        let at_start = ForeignPositions::new(entries.clone(), written);
        if !is_ours && !entries.is_empty() {
            at_start.overrule(&checkpoints, &Vec::from_iter(jobs.iter().map(String::as_str)))?;
            sink.notify(
                NoticeKind::Info,
                "positions",
                format!("continuing at Promtail's positions in {}", path.display()),
            );
        } else if !checkpoints.is_empty() {
            sink.notify(NoticeKind::Info, "positions", "continuing after the last run");
        }
        Ok(Self { path, at_start, jobs, checkpoints, written: Mutex::default() })
    }

    /// Marks the file as ours before a line is sent. With `is_frozen` its entries stay.
    pub(crate) fn begin(&self, is_frozen: bool) -> io::Result<()> {
        let written = &mut *self.written.lock();
        written.frozen = is_frozen.then(|| ForeignPositions::new(unmoved(&self.at_start), None));
        self.write(written)
    }

    /// Writes the present positions. With `freezes` they stay until a call without it.
    pub(crate) fn update(&self, freezes: bool) -> io::Result<()> {
        let written = &mut *self.written.lock();
        if freezes != written.frozen.is_some() {
            written.frozen = freezes.then(|| ForeignPositions::new(self.export(), None));
        }
        self.write(written)
    }

    fn export(&self) -> Entries {
        self.at_start.export(&self.checkpoints, &Vec::from_iter(self.jobs.iter().map(String::as_str)))
    }

    fn write(&self, written: &mut Written) -> io::Result<()> {
        let body = body(&written.frozen.as_ref().map_or_else(|| self.export(), unmoved));
        if body == written.body && self.path.exists() {
            return Ok(());
        }
        let (text, temporary) = (header(&body) + &body, self.path.with_added_extension("tmp"));
        let replace = || {
            let mut file = File::create(&temporary)?;
            file.write_all(text.as_bytes())?;
            // Promtail may run as another user.
            if let Ok(old) = self.path.metadata() {
                let _not_allowed = std::os::unix::fs::fchown(&file, Some(old.uid()), Some(old.gid()));
                file.set_permissions(old.permissions())?;
            }
            file.sync_data()?;
            fs::rename(&temporary, &self.path)
        };
        // A file that is mounted into a container cannot be replaced.
        replace().or_else(|error| match error.kind() {
            io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => Err(error),
            _ => fs::write(&self.path, &text),
        })?;
        written.body = body;
        Ok(())
    }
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
