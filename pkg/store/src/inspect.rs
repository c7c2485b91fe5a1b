//! Inspection of stored blocks: verification of every byte, and export of lines. Blocks are read in
//! pieces, without cache and without changes, so inspection is safe beside a running server.

use std::ops::ControlFlow;
use std::sync::Arc;

use bytes::Bytes;
use tailwater_logql::LogQuery;
use tailwater_model::{LabelSet, Timestamp};

use crate::block::{FOOTER_READ_BYTES, Footer, FooterLookup, Index, decode_grams, decode_page};
use crate::catalog::BlockMeta;
use crate::entries::Entries;
use crate::objects::Objects;
use crate::scan::Evaluator;
use crate::{Error, ErrorKind};

/// Approximate number of bytes per fetch.
const READ_BYTES: u64 = 4 << 20;

/// Result of [`check`].
#[derive(Debug, Default)]
pub struct BlockReport {
    /// Number of bytes that were verified.
    pub bytes: u64,
    /// Number of entries that were decoded.
    pub lines: u64,
    /// Damage, and differences from the manifest. Empty for an intact block.
    pub problems: Vec<Error>,
}

/// Line of a block that matches a query.
#[derive(Debug)]
pub struct BlockLine<'a> {
    /// Timestamp set by the sender.
    pub timestamp: Timestamp,
    /// Line after the pipeline of the query.
    pub text: &'a [u8],
    /// Labels of the stream and structured metadata.
    pub labels: LabelSet,
}

/// Parses a log query for [`lines`].
///
/// # Errors
/// The query is invalid.
pub fn parse(query: &str) -> Result<Arc<LogQuery>, tailwater_logql::Error> {
    LogQuery::parse(query).map(Arc::new)
}

/// Reads the footer of a block. Returns it with the size of the object in bytes.
///
/// # Errors
/// The object cannot be read, or it is corrupt ([`Error::Corrupt`]).
pub async fn footer(objects: &Objects, path: &str) -> Result<(Footer, u64), Error> {
    let (tail, len) = objects.tail(path, FOOTER_READ_BYTES).await?;
    let mut located = Footer::locate(&tail, len)?;
    // The first result may ask for the trailer, the second for the footer.
    for _ in 0..2 {
        match located {
            FooterLookup::Found(footer) => return Ok((*footer, len)),
            FooterLookup::NeedBytes(range) => located = Footer::locate(&read_range(objects, path, range).await?, len)?,
        }
    }
    match located {
        FooterLookup::Found(footer) => Ok((*footer, len)),
        FooterLookup::NeedBytes(_) => Err(Error::corrupt(path, "its end names no footer")),
    }
}

/// Verifies footer, grams, index and all pages of a block, and compares it with its manifest.
///
/// # Errors
/// The object store is unavailable. Damage is reported in [`BlockReport::problems`].
pub async fn check(objects: &Objects, path: String, meta: &BlockMeta) -> Result<BlockReport, Error> {
    let mut checked = BlockReport::default();
    let (footer, len) = match footer(objects, &path).await {
        Ok(found) => found,
        Err(error) => return checked.with_problem(error),
    };
    let same = [
        ("bytes", len, meta.bytes),
        ("lines", footer.lines, meta.lines),
        ("bytes of lines", footer.bytes, meta.raw_bytes),
        ("streams", footer.streams.len() as u64, meta.streams),
    ];
    for (what, found, expected) in same.into_iter().filter(|(_, found, expected)| found != expected) {
        let reason = format!("it has {found} {what}, and its manifest says {expected}");
        checked.problems.push(Error::corrupt(path.as_str(), reason));
    }
    if footer.pages.iter().any(|page| page.min < meta.min || page.max > meta.max) {
        checked.problems.push(Error::corrupt(path.as_str(), "it has pages outside the time that its manifest says"));
    }
    checked.bytes += len.saturating_sub(footer.index.range.end);
    check_grams(objects, &path, &footer, &mut checked).await?;
    let index = footer.index.range.clone();
    if !index.is_empty() {
        checked.bytes += index.end - index.start;
        let opened = read_range(objects, &path, index).await.and_then(|section| Index::open(&section, &footer));
        // An index of another version is intact, and queries do without it.
        if let Some(error) = opened.err().filter(|error| !error.is_unknown_format()) {
            checked = checked.with_problem(error)?;
        }
    }
    let mut at = 0;
    while at < footer.pages.len() {
        at = check_pages(objects, &path, &footer, at, &mut checked).await?;
    }
    Ok(checked)
}

async fn check_grams(objects: &Objects, path: &str, footer: &Footer, checked: &mut BlockReport) -> Result<(), Error> {
    let range = footer.grams();
    if range.is_empty() {
        return Ok(());
    }
    checked.bytes += range.end - range.start;
    let decoded = read_range(objects, path, range).await.and_then(|bytes| decode_grams(&bytes, &footer.pages));
    if let Err(error) = decoded {
        checked.add_problem(error)?;
    }
    Ok(())
}

/// Verifies pages from number `at`. Returns the number of the next page.
async fn check_pages(
    objects: &Objects,
    path: &str,
    footer: &Footer,
    at: usize,
    checked: &mut BlockReport,
) -> Result<usize, Error> {
    let (end, pages) = match fetch_pages(objects, path, footer, at).await {
        Ok(fetched) => fetched,
        Err(error) => {
            checked.add_problem(error)?;
            return Ok(footer.pages.len());
        }
    };
    for (page, bytes) in footer.pages.iter().skip(at).zip(&pages) {
        checked.bytes += bytes.len() as u64;
        let Some(entry) = footer.streams.get(page.stream as usize) else { continue };
        match decode_page(bytes, page, Arc::clone(&entry.stream)) {
            Ok(entries) => checked.lines += entries.lines(),
            Err(error) => checked.add_problem(error)?,
        }
    }
    Ok(end)
}

/// Fetches about [`READ_BYTES`] of pages from number `at`. Returns the number of the next page and
/// the bytes of each page.
async fn fetch_pages(objects: &Objects, path: &str, footer: &Footer, at: usize) -> Result<(usize, Vec<Bytes>), Error> {
    let mut ranges = Vec::new();
    let mut total = 0;
    for page in footer.pages.iter().skip(at) {
        if total > 0 && total + page.len > READ_BYTES {
            break;
        }
        total += page.len;
        ranges.push(page.range());
    }
    let pages = objects.ranges(path, &ranges).await?;
    Ok((at + ranges.len(), pages))
}

/// Calls `f` for each line of a block that matches the query, until `f` breaks. Lines are ordered
/// by stream, log and time.
///
/// # Errors
/// The block cannot be read, or it is corrupt ([`Error::Corrupt`]).
pub async fn lines(
    objects: &Objects,
    path: &str,
    query: &Arc<LogQuery>,
    mut f: impl FnMut(BlockLine<'_>) -> ControlFlow<()>,
) -> Result<(), Error> {
    let (footer, _) = footer(objects, path).await?;
    let mut evaluator = Evaluator::without_view(Arc::clone(query), false);
    let mut at = 0;
    while at < footer.pages.len() {
        let (end, pages) = fetch_pages(objects, path, &footer, at).await?;
        for (page, bytes) in footer.pages.iter().skip(at).zip(&pages) {
            let Some(entry) = footer.streams.get(page.stream as usize) else { continue };
            if !query.matchers().matches(&entry.stream.labels) {
                continue;
            }
            let entries = decode_page(bytes, page, Arc::clone(&entry.stream))?;
            if visit_lines(&entries, &mut evaluator, &mut f).is_break() {
                return Ok(());
            }
        }
        at = end;
    }
    Ok(())
}

fn visit_lines(
    entries: &Entries,
    evaluator: &mut Evaluator,
    f: &mut impl FnMut(BlockLine<'_>) -> ControlFlow<()>,
) -> ControlFlow<()> {
    for run in &entries.runs {
        for entry in entries.entries(run) {
            let Some(hit) = evaluator.run(run, entries, entry) else { continue };
            f(BlockLine { timestamp: Timestamp(entry.timestamp), text: hit.line, labels: hit.labels })?;
        }
    }
    ControlFlow::Continue(())
}

async fn read_range(objects: &Objects, path: &str, range: std::ops::Range<u64>) -> Result<Bytes, Error> {
    let pages = objects.ranges(path, &[range]).await?;
    pages.into_iter().next().ok_or_else(|| Error::NotFound { path: path.to_owned() })
}

impl BlockReport {
    /// Records damage of the block. Returns other errors, such as an unavailable object store.
    fn add_problem(&mut self, error: Error) -> Result<(), Error> {
        match error.kind() {
            ErrorKind::Corrupt | ErrorKind::NotFound => {
                self.problems.push(error);
                Ok(())
            }
            _ => Err(error),
        }
    }

    fn with_problem(mut self, error: Error) -> Result<Self, Error> {
        self.add_problem(error)?;
        Ok(self)
    }
}
