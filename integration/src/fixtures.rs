//! Data folders written by a release: their content, and their compressed form in the source tree.
//!
//! `make-fixtures` pushes these batches to a release and stores its folders in
//! `integration/fixtures/COMMIT`. The tests in `integration/tests/compat` expect the same batches
//! from the binary under test.
//!
//! Invariant: [`batch`] never changes its result, because stored folders contain it.

use std::fs::File;
use std::io::{Read, Write};
use std::path::{Path, PathBuf};

use flate2::Compression;
use flate2::read::GzDecoder;
use flate2::write::GzEncoder;
use serde_json::Value;

use crate::client::QueryLine;
use crate::cluster::Settings;
use crate::push::{Batch, label_text, plain_labels};
use crate::read::RangeQuery;
use crate::{Client, binary, client, s3};

/// Tenants with equal streams.
pub const TENANTS: [&str; 2] = ["blue", "green"];

/// Tenant with delete requests. It has the batches 0 and 2.
pub const DELETE_TENANT: &str = "red";

/// Query of the delete request that the release has executed.
pub const EXECUTED_DELETE: &str = r#"{app="shop"} |= "card=" |= "red-0-""#;

/// Query of the delete request that is pending when the release stops.
pub const PENDING_DELETE: &str = r#"{app="shop"} |= "phone=""#;

/// Selects all lines.
pub const ALL: &str = r#"{app=~".+"}"#;

/// First timestamp: 2026-01-05 20:00 UTC.
pub const START: i64 = 1_767_643_200_000_000_000;

/// End of the timestamps, exclusive.
pub const END: i64 = START + 3 * 24 * 60 * MINUTE;

const MINUTE: i64 = 60_000_000_000;

/// Lines of a batch, without the large one. A frame of a tail has fewer.
const BATCH_LINES: u32 = 150;

/// Texts that are often handled wrongly.
const TEXTS: [&str; 12] = [
    "paid card=4000-0017",
    "called phone=555-0100",
    "level=error msg=\"no \\\"stock\\\" left\"",
    "{\"status\":200,\"path\":\"/cart\"}",
    "tab\tand\u{1b}[31m red\u{1b}[0m",
    "línea ü 日本語 👩‍👩‍👧",
    "trailing blank ",
    "<b>&amp;</b> {{.x}} %s $1",
    "\u{0}\u{1}\u{7f}\u{feff}",
    "line\u{2028}separator\r",
    "10.0.0.7 - GET /items?id=7",
    "",
];

/// Configuration of every server that writes or reads the folders. Lines may have any age, nothing
/// is flushed by age, and labels stay as they were pushed. The key of resume tokens is in the
/// store.
#[must_use]
pub fn settings() -> Settings {
    Settings::default()
        .set("ingester", "max_block_age: 876000h")
        .set("ingester", "wal: {segment_mb: 1, keep_mb: 64}")
        .set("querier", "multi_tenant_queries_enabled: true")
        .set("compactor", "retention_enabled: true")
        .set("compactor", "delete_request_cancel_period: 876000h")
        .set("limits_config", "reject_old_samples: false")
        .set("limits_config", "discover_log_levels: false")
        .set("limits_config", "discover_service_name: []")
        .set("limits_config", "max_query_length: 0s")
        .set("limits_config", "ingestion_rate_mb: 4096")
        .set("limits_config", "ingestion_burst_size_mb: 4096")
        .set("limits_config", "per_stream_rate_limit: 4GB")
        .set("limits_config", "per_stream_rate_limit_burst: 4GB")
}

/// Does the same with a configured key of resume tokens.
#[must_use]
pub fn settings_with_resume_secret() -> Settings {
    settings().set("querier", "resume_secret: tailwater-fixtures-resume-secret")
}

/// Configuration of members that keep two replicas of every line. The key of resume tokens is
/// derived from the cluster's secret.
#[must_use]
pub fn cluster_settings() -> Settings {
    settings()
        .set("cluster", "secret: tailwater-fixtures")
        .set("common", "replication_factor: 2")
        .set("ingester", "orphan_after: 876000h")
}

/// Returns the `number`th batch of a tenant: three streams, with and without structured metadata,
/// over more than seven hours. Batch 1 also has a line that is larger than a frame of a tail.
#[must_use]
pub fn batch(tenant: &str, number: u32) -> Batch {
    let mut batch = Batch::new();
    for line in 0..BATCH_LINES {
        let timestamp = START + i64::from(number) * 600 * MINUTE + i64::from(line) * 3 * MINUTE + i64::from(line);
        let text = format!("{tenant}-{number}-{line} {}", TEXTS[line as usize % TEXTS.len()]);
        let trace = format!("{:016x}", u64::from(number) << 32 | u64::from(line));
        batch = match line % 3 {
            0 => batch.line(&label_text(&[("app", "shop"), ("env", "prod")]), timestamp, &text),
            1 => {
                let labels = label_text(&[("app", "shop"), ("env", "test")]);
                batch.with_metadata(&labels, timestamp, &text, &[("trace_id", &trace), ("zone", "z\"1\"")])
            }
            _ => batch.with_metadata(&label_text(&[("app", "mail")]), timestamp, &text, &[("trace_id", &trace)]),
        };
    }
    if number == 1 {
        let text = format!("{tenant}-{number}-large {}", "0123456789abcdef".repeat(12_000));
        batch = batch.line(&label_text(&[("app", "stock")]), START + 2_000 * MINUTE, &text);
    }
    batch
}

/// Returns the lines of some batches as a query returns them, with structured metadata among the
/// labels.
#[must_use]
pub fn batch_lines(tenant: &str, numbers: impl IntoIterator<Item = u32>) -> Vec<QueryLine> {
    let mut lines = Vec::new();
    for (stream, entries) in numbers.into_iter().flat_map(|number| batch(tenant, number).streams) {
        for entry in entries {
            let mut labels = plain_labels(&stream);
            labels.extend(entry.metadata);
            labels.sort();
            let labels: Vec<_> = labels.iter().map(|(name, value)| (name.as_str(), value.as_str())).collect();
            let line = String::from_utf8(entry.line).expect("a batch holds text");
            lines.push(QueryLine { labels: label_text(&labels), timestamp: entry.timestamp, line });
        }
    }
    lines
}

/// Returns all lines that a query selects, and the warnings of the response.
///
/// # Panics
/// If the query fails.
pub async fn query(client: &Client, query: &str) -> (Vec<QueryLine>, Vec<String>) {
    let query = RangeQuery { query, start: START, end: END, limit: 1_000, forward: true };
    match query.read(client).await {
        Ok(result) => (result.lines, result.warnings),
        Err(reply) => panic!("{} {}", reply.status, reply.text()),
    }
}

/// Checks that two lists have the same lines equally often, in any order. `when` is part of the
/// message.
///
/// # Panics
/// Otherwise, with some of the lines that differ.
pub fn assert_same_lines(when: &str, mut found: Vec<QueryLine>, mut expected: Vec<QueryLine>) {
    let key = |line: &QueryLine| (line.timestamp, line.labels.clone(), line.line.clone());
    found.sort_by_key(key);
    expected.sort_by_key(key);
    let difference = |lines: &[QueryLine], others: &[QueryLine]| -> Vec<String> {
        let missing = lines.iter().filter(|line| !others.contains(line)).take(5);
        missing.map(|line| format!("{} {} {:.80?}", line.timestamp, line.labels, line.line)).collect()
    };
    assert!(
        found == expected,
        "{when}: {} lines instead of {}; missing: {:#?}; unexpected: {:#?}",
        found.len(),
        expected.len(),
        difference(&expected, &found),
        difference(&found, &expected)
    );
}

/// Folder with the fixtures of a release.
#[must_use]
pub fn folder(commit: &str) -> PathBuf {
    binary::workspace().join("integration/fixtures").join(commit)
}

/// Stores each file of a folder compressed.
///
/// # Panics
/// If a file cannot be read or written.
pub fn pack(from: &Path, to: &Path) {
    for path in s3::files(from, "") {
        let packed = to.join(path.strip_prefix(from).expect("the file is in the folder"));
        write_gzip(&packed, &std::fs::read(&path).expect("the file can be read"));
    }
}

/// Restores a folder from its compressed files, as if its process had run since the last start of
/// this machine. Otherwise a log that was not closed is treated as one that lost power.
///
/// # Panics
/// If a file cannot be read or written, or if there are none.
pub fn unpack(from: &Path, to: &Path) {
    let files = s3::files(from, ".gz");
    assert!(!files.is_empty(), "no files in {}", from.display());
    for path in files {
        let unpacked = to.join(path.strip_prefix(from).expect("the file is in the folder")).with_extension("");
        std::fs::create_dir_all(unpacked.parent().expect("a file has a folder")).expect("the folder is writable");
        let mut bytes = read_gzip(&path);
        if unpacked.ends_with("meta") {
            bytes = with_current_boot(&String::from_utf8(bytes).expect("meta is text")).into_bytes();
        }
        std::fs::write(unpacked, bytes).expect("the folder is writable");
    }
}

/// Replaces the boot ID in the file `meta` of a write-ahead log.
fn with_current_boot(meta: &str) -> String {
    let boot = std::fs::read_to_string("/proc/sys/kernel/random/boot_id").unwrap_or_default();
    let (fields, _) = meta.split_once("crc ").expect("meta has a checksum");
    let replace = |line: &str| match line.starts_with("boot ") {
        true => format!("boot {}\n", boot.trim()),
        false => format!("{line}\n"),
    };
    let fields: String = fields.lines().map(replace).collect();
    format!("{fields}crc {:08x}\n", crc32c(fields.as_bytes()))
}

/// CRC-32C (Castagnoli).
#[must_use]
pub fn crc32c(bytes: &[u8]) -> u32 {
    let shift = |crc: u32, _| crc >> 1 ^ if crc & 1 == 1 { 0x82f6_3b78 } else { 0 };
    !bytes.iter().fold(!0, |crc, byte| (0..8).fold(crc ^ u32::from(*byte), shift))
}

/// Writes `path` with the suffix `.gz`, and its folder.
fn write_gzip(path: &Path, bytes: &[u8]) {
    std::fs::create_dir_all(path.parent().expect("a file has a folder")).expect("the folder is writable");
    let mut name = path.as_os_str().to_owned();
    name.push(".gz");
    let mut writer = GzEncoder::new(File::create(name).expect("the folder is writable"), Compression::best());
    writer.write_all(bytes).expect("the file is writable");
    writer.finish().expect("the file is writable");
}

fn read_gzip(path: &Path) -> Vec<u8> {
    let mut bytes = Vec::new();
    let mut reader = GzDecoder::new(File::open(path).unwrap_or_else(|e| panic!("{}: {e}", path.display())));
    reader.read_to_end(&mut bytes).unwrap_or_else(|e| panic!("{}: {e}", path.display()));
    bytes
}

/// Resume token of a tail of [`ALL`], and the lines that its client had received.
#[derive(Clone, Debug)]
pub struct StoredToken {
    /// State of the tail: `history`, `live` or `catch-up`.
    pub state: String,
    /// Tenants of the tail, separated by `|`.
    pub tenants: String,
    /// Value of the parameter `resume`.
    pub token: String,
    /// Received lines by their [`line_id`].
    pub received: Vec<String>,
}

impl StoredToken {
    /// Writes the tokens of a fixture.
    ///
    /// # Panics
    /// If the file cannot be written.
    pub fn write_all(tokens: &[Self], fixture: &Path) {
        let json = |Self { state, tenants, token, received }: &Self| serde_json::json!({"state": state, "tenants": tenants, "token": token, "received": received});
        let tokens: Value = tokens.iter().map(json).collect();
        write_gzip(&fixture.join("tokens.json"), tokens.to_string().as_bytes());
    }

    /// Reads the tokens of a fixture.
    ///
    /// # Panics
    /// If the file is missing or malformed.
    #[must_use]
    pub fn read_all(fixture: &Path) -> Vec<Self> {
        let tokens: Value = serde_json::from_slice(&read_gzip(&fixture.join("tokens.json.gz"))).expect("valid JSON");
        let parse = |value: &Value| {
            let text = |name: &str| client::text(&value[name]);
            let received = value["received"].as_array().expect("received is a list").iter().map(client::text).collect();
            Self { state: text("state"), tenants: text("tenants"), token: text("token"), received }
        };
        tokens.as_array().expect("tokens are a list").iter().map(parse).collect()
    }
}

/// First word of a line, which is unique.
#[must_use]
pub fn line_id(line: &str) -> String {
    line.split(' ').next().unwrap_or_default().to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn crc32c_matches_the_standard_check_value() {
        assert_eq!(crc32c(b"123456789"), 0xe306_9283);
    }
}
