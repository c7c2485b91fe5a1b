//! `audit.jsonl`: the senders of pushes, and the events of the files.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, Write as _};
use std::net::IpAddr;
use std::os::unix::fs::{FileExt as _, OpenOptionsExt as _};
use std::path::Path;
use std::time::{Duration, Instant};

use serde::Serialize;

use crate::format::names::AUDIT;
use crate::format::time::Time;

/// The time for which records are summed once the file is large.
const SUM_INTERVAL: Duration = Duration::from_secs(60);
const MAX_SUMS: usize = 10_000;

/// A line of the audit file.
#[derive(Clone, Debug, Default, Serialize)]
pub(crate) struct Record {
    pub(crate) timestamp: Time,
    pub(crate) event: &'static str,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) remote_ip: Option<IpAddr>,
    #[serde(skip_serializing_if = "is_zero")]
    pub(crate) lines: u64,
    #[serde(skip_serializing_if = "is_zero")]
    pub(crate) bytes: u64,
    /// Nanoseconds too, as readers of logtap's files expect.
    #[serde(skip_serializing_if = "is_zero")]
    pub(crate) duration_ms: u64,
    #[serde(skip_serializing_if = "is_zero")]
    pub(crate) duration_ns: u64,
    /// The number of events that a sum stands for.
    #[serde(skip_serializing_if = "is_zero")]
    pub(crate) count: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) detail: Option<String>,
    /// Not a string, so that logtap does not read the line as an entry.
    pub(crate) msg: u8,
}

fn is_zero(number: &u64) -> bool {
    *number == 0
}

impl Record {
    pub(crate) fn new(event: &'static str) -> Self {
        Self { timestamp: Time::now(), event, ..Self::default() }
    }
}

/// Opens a file of lines for appending. A torn last line is ended.
pub(super) fn open_for_lines(path: &Path, mode: u32) -> io::Result<(File, u64)> {
    let mut file = File::options().read(true).append(true).create(true).mode(mode).open(path)?;
    let size = file.metadata()?.len();

    let mut last = *b"\n";
    if size > 0 && file.read_exact_at(&mut last, size - 1).is_ok() && last != *b"\n" {
        file.write_all(b"\n")?;
    }
    Ok((file, size))
}

pub(super) struct Audit {
    file: File,
    pub(super) bytes: u64,
    /// The size from which records are summed, so that the file leaves room under the disk cap.
    detailed_bytes: u64,
    sums: BTreeMap<(&'static str, Option<IpAddr>), Record>,
    flushed_at: Instant,
}

impl Audit {
    pub(super) fn open(folder: &Path, detailed_bytes: u64) -> io::Result<Self> {
        let (file, bytes) = open_for_lines(&folder.join(AUDIT), 0o600)?;
        Ok(Self { file, bytes, detailed_bytes, sums: BTreeMap::new(), flushed_at: Instant::now() })
    }

    /// Writes a record. A full disk is reported by the data file.
    pub(super) fn write(&mut self, record: &Record) {
        let mut line = serde_json::to_vec(record).unwrap_or_default();
        line.push(b'\n');

        match self.file.write_all(&line) {
            Ok(()) => self.bytes += line.len() as u64,
            Err(_) => drop(self.file.set_len(self.bytes)),
        }
    }

    /// Writes or sums the record of a frequent event.
    pub(super) fn add(&mut self, record: &Record) {
        if self.bytes < self.detailed_bytes {
            return self.write(record);
        }

        let new = || Record { remote_ip: record.remote_ip, ..Record::new(record.event) };
        let sum = self.sums.entry((record.event, record.remote_ip)).or_insert_with(new);
        sum.count += 1;
        sum.lines += record.lines;
        sum.bytes += record.bytes;

        if self.sums.len() >= MAX_SUMS {
            self.flush();
        } else {
            self.flush_if_due();
        }
    }

    pub(super) fn flush_if_due(&mut self) {
        if self.flushed_at.elapsed() >= SUM_INTERVAL {
            self.flush();
        }
    }

    /// Writes the sums.
    pub(super) fn flush(&mut self) {
        self.flushed_at = Instant::now();
        for sum in std::mem::take(&mut self.sums).values() {
            self.write(sum);
        }
    }
}
