//! The zones of files whose times name none. Logs of several machines often differ in them.

use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};

use jiff::tz::TimeZone;
use tailwater_source::service_name;

use crate::collect::reading::parse_zone;

/// A value of `--input-zone`.
#[derive(Clone, Debug)]
pub(super) struct ZoneRule {
    /// A file, a folder, a service or the name of a log. `None` for all files.
    files: Option<String>,
    zone: TimeZone,
}

impl ZoneRule {
    pub(super) fn parse(text: &str) -> Result<Self, String> {
        match text.rsplit_once('=') {
            Some(("", _)) => Err("write a file, a directory or a service before the '='".to_owned()),
            Some((files, zone)) => Ok(Self { files: Some(files.to_owned()), zone: parse_zone(zone)? }),
            None => Ok(Self { files: None, zone: parse_zone(text)? }),
        }
    }

    fn names(&self, file: &Path, service: &str) -> bool {
        let Some(files) = &self.files else { return false };
        let absolute = |path: &Path| std::path::absolute(path).unwrap_or_else(|_| path.to_owned());
        files == service || *files == service_name(file) || absolute(file).starts_with(absolute(Path::new(files)))
    }
}

pub(super) struct Zones {
    /// Each rule, and whether it has named a file.
    rules: Vec<(ZoneRule, AtomicBool)>,
}

impl Zones {
    pub(super) fn new(rules: &[ZoneRule]) -> Self {
        Self { rules: rules.iter().map(|rule| (rule.clone(), AtomicBool::new(false))).collect() }
    }

    /// Returns the zone of the last rule that names the file, or else the common one.
    pub(super) fn of(&self, file: &str, service: &str) -> TimeZone {
        let mut zone = None;
        for (rule, is_used) in self.rules.iter().filter(|(rule, _)| rule.names(Path::new(file), service)) {
            is_used.store(true, Ordering::Relaxed);
            zone = Some(rule.zone.clone());
        }
        zone.unwrap_or_else(|| self.common())
    }

    pub(super) fn common(&self) -> TimeZone {
        let common = self.rules.iter().rfind(|(rule, _)| rule.files.is_none());
        common.map_or_else(TimeZone::system, |(rule, _)| rule.zone.clone())
    }

    /// Returns the names that no file has had.
    pub(super) fn unused(&self) -> impl Iterator<Item = &str> {
        let unused = self.rules.iter().filter(|(_, is_used)| !is_used.load(Ordering::Relaxed));
        unused.filter_map(|(rule, _)| rule.files.as_deref())
    }
}
