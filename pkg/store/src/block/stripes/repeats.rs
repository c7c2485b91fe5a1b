//! Search for the row groups of a block that share an entry with another one.
//!
//! Queries compare the entries of such groups, which is slow. Merged blocks have many groups whose
//! streams interleave in time, and almost none with equal entries. The suspects are therefore
//! narrowed in three steps: by the time ranges of their streams, by their timestamps, and by their
//! lines.

use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::footer::StripedFooter;
use super::stripe::Stripe;
use crate::Error;
use crate::group::{GroupInfo, LogEntries, RowNumber};

/// Maximum number of rows that are compared, at 16 bytes each. With more, time ranges alone decide.
const MAX_COMPARED_ROWS: u64 = 8 << 20;

/// Time range of a stream in one stripe.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct StreamExtent {
    hash: u64,
    min: i64,
    max: i64,
    stripe: u32,
    /// Number in the table of the stripe.
    stream: u32,
}

/// Row that may have an equal one in another group.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Suspect {
    /// Hash of the fields compared so far.
    key: u64,
    group: u32,
    row: RowNumber,
}

/// Time ranges of the streams in the stripes written so far.
#[derive(Default)]
pub(super) struct RepeatFinder {
    extents: Vec<StreamExtent>,
}

impl RepeatFinder {
    /// Adds the streams of a stripe, each as its hash with its earliest and latest timestamp.
    pub(super) fn add_stripe(&mut self, stripe: u32, streams: impl Iterator<Item = (u64, i64, i64)>) {
        for ((hash, min, max), stream) in streams.zip(0..) {
            self.extents.push(StreamExtent { hash, min, max, stripe, stream });
        }
    }

    /// Sets the number of streams in a footer, and `overlaps_others` of its groups. Groups that may
    /// share a time of one stream within their stripe have that set already. `open` returns a
    /// stripe by its number.
    pub(super) fn finish(
        mut self,
        footer: &mut StripedFooter,
        open: impl Fn(&StripedFooter, usize) -> Result<Stripe, Error>,
    ) -> Result<(), Error> {
        self.extents.sort_unstable();
        for extents in self.extents.chunk_by(|a, b| a.hash == b.hash) {
            footer.streams += 1;
            for (index, earlier) in extents.iter().enumerate() {
                for later in extents[index + 1..].iter().take_while(|later| later.min <= earlier.max) {
                    mark_groups(footer, earlier, later.min, earlier.max.min(later.max));
                    mark_groups(footer, later, later.min, earlier.max.min(later.max));
                }
            }
        }
        drop(self);

        let marked = footer.groups.iter().filter(|group| group.overlaps_others);
        if marked.map(|group| u64::from(group.rows)).sum::<u64>() > MAX_COMPARED_ROWS {
            return Ok(());
        }

        let mut by_time = compare(footer, &open, add_times)?;
        by_time.sort_unstable_by_key(|suspect| (suspect.group, suspect.row));
        compare(footer, &open, |stripe, group, number, out| {
            let start = by_time.partition_point(|suspect| suspect.group < number);
            let of_group = by_time[start..].iter().take_while(|suspect| suspect.group == number);
            let rows: Vec<RowNumber> = of_group.map(|suspect| suspect.row).collect();
            add_lines(stripe, group, number, &rows, out)
        })?;
        Ok(())
    }
}

/// Marks the groups that may have entries of a stream in `[first, last]`.
fn mark_groups(footer: &mut StripedFooter, extent: &StreamExtent, first: i64, last: i64) {
    let groups = footer.stripes[extent.stripe as usize].groups.clone();
    for group in &mut footer.groups[groups.start as usize..groups.end as usize] {
        group.overlaps_others |= group.streams.contains(&extent.stream) && group.overlaps(first, last);
    }
}

/// Collects suspects of the marked groups with `add`, and returns those whose key another group has
/// too. Only their groups stay marked.
fn compare(
    footer: &mut StripedFooter,
    open: impl Fn(&StripedFooter, usize) -> Result<Stripe, Error>,
    add: impl Fn(&Stripe, &GroupInfo, u32, &mut Vec<Suspect>) -> Result<(), Error>,
) -> Result<Vec<Suspect>, Error> {
    let mut suspects = Vec::new();
    for (stripe_number, info) in footer.stripes.iter().enumerate() {
        let mut marked = footer.groups_of(info).filter(|(_, group)| group.overlaps_others).peekable();
        if marked.peek().is_none() {
            continue;
        }
        let stripe = open(footer, stripe_number)?;
        for (number, group) in marked {
            add(&stripe, group, number, &mut suspects)?;
        }
    }

    suspects.sort_unstable();
    let is_shared = |equal: &&[Suspect]| equal.iter().any(|suspect| suspect.group != equal[0].group);
    let shared: Vec<Suspect> = suspects.chunk_by(|a, b| a.key == b.key).filter(is_shared).flatten().copied().collect();

    for group in &mut footer.groups {
        group.overlaps_others = false;
    }
    for suspect in &shared {
        footer.groups[suspect.group as usize].overlaps_others = true;
    }
    Ok(shared)
}

fn time_key(stream_hash: u64, timestamp: i64) -> u64 {
    stream_hash.wrapping_add(timestamp.cast_unsigned())
}

/// Adds all rows of a group, by stream and timestamp.
fn add_times(stripe: &Stripe, info: &GroupInfo, group: u32, out: &mut Vec<Suspect>) -> Result<(), Error> {
    stripe.read(info, |reader| {
        let times = reader.times()?;
        for run in reader.runs()? {
            let hash = stripe.streams.hashes()[run.stream as usize];
            out.extend(run.rows.clone().map(|row| Suspect { key: time_key(hash, times[row as usize]), group, row }));
        }
        Ok(())
    })
}

/// Adds some rows of a group, by stream, timestamp and line.
fn add_lines(
    stripe: &Stripe,
    info: &GroupInfo,
    group: u32,
    rows: &[RowNumber],
    out: &mut Vec<Suspect>,
) -> Result<(), Error> {
    for LogEntries { entries, .. } in stripe.entries_of_rows(info, rows)? {
        for run in &entries.runs {
            for span in entries.entries(run) {
                let key = xxh3_64_with_seed(entries.line(span), time_key(run.stream.hash, span.timestamp));
                out.push(Suspect { key, group, row: 0 });
            }
        }
    }
    Ok(())
}
