//! The head of a day's derived data: the runs of its index, the zones of its blocks, and the
//! outline of its summary. It changes by compare-and-swap.
//!
//! Invariants:
//! * The zones of the runs ascend and do not overlap.
//! * A zone belongs to one block, and is *dead* for ever once that has left the head.

use std::collections::{BTreeMap, HashSet};
use std::ops::Range;

use tailwater_logql::Disguises;
use tailwater_model::{LogId, Seq, varint};
use ulid::Ulid;

use super::keys::{KeyRun, MAX_PAGES};
use super::summary::Outline;
use crate::Error;
use crate::block::StripeExtent;
use crate::block::codec::{DecodeError, Decoder, write_signed};
use crate::block::frame::{PartWriter, read_part};
use crate::catalog::BatchRange;
use crate::derived::TenantDay;
use crate::objects::{Objects, PutOutcome};

const MAGIC: &[u8] = b"TWDH";

/// Version of the head, and of all objects that it names.
const VERSION: u8 = 1;

const COMPRESSION_LEVEL: i32 = 3;

/// Maximum size of a head before compression, in bytes.
const MAX_BYTES: u32 = 256 << 20;

/// Number of zones from which no further block is indexed.
const MAX_ZONES: usize = 1 << 17;

/// Maximum number of attempts to change a head while others change it too.
const MAX_ATTEMPTS: usize = 16;

/// Flags of a zone. 0.4.0 knows the first two, and drops the others when it writes a head. The
/// three after [`COVERS_LABELS`] therefore count only with that.
const IS_SATURATED: u8 = 1;
const HAS_ESCAPES: u8 = 2;
const COVERS_LABELS: u8 = 4;
const HAS_NESTED_ESCAPES: u8 = 8;
const HAS_WIDE_ESCAPES: u8 = 16;
const HAS_COLOURS: u8 = 32;
const IS_STRIPE: u8 = 64;

const INVALID: DecodeError = DecodeError("its runs are impossible");

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Head {
    pub(crate) runs: Vec<KeyRun>,
    pub(crate) blocks: BTreeMap<Ulid, Vec<Zone>>,
    pub(crate) summary: Option<Outline>,
}

/// Entries that were indexed together. Their times and positions find them again after a merge.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Zone {
    pub(crate) number: u32,
    /// Earliest timestamp.
    pub(crate) min: i64,
    /// Latest timestamp.
    pub(crate) max: i64,
    pub(crate) lines: u64,
    pub(super) logs: Vec<BatchRange>,
    /// True if it has too many keys to store them, so that every search reads it.
    pub(crate) is_saturated: bool,
    /// The ways in which its text may spell a key that only a stage reveals. Letters that case
    /// folding turns into ASCII count as escapes.
    pub(super) disguises: Disguises,
    /// True if the names of its labels have keys, and `disguises` includes those of its streams.
    pub(super) covers_labels: bool,
    /// True if its entries are exactly those of a stripe of its block. The stripes of a flush share
    /// their times and batches, so only this tells them apart.
    pub(super) is_stripe: bool,
}

impl Zone {
    pub(crate) fn overlaps(&self, (first, last): (i64, i64)) -> bool {
        self.min <= last && self.max >= first
    }

    /// Returns false if it has none of the entries with these times and batches, which are in a
    /// stripe or else in a page.
    pub(crate) fn may_have(&self, times: (i64, i64), logs: &[BatchRange], stripe: Option<StripeExtent>) -> bool {
        let is_elsewhere = self.is_stripe && stripe.is_some_and(|stripe| stripe != self.extent());
        let shares_batch = self.logs.iter().any(|own| logs.iter().any(|other| own.overlaps(*other)));
        !is_elsewhere && self.overlaps(times) && shares_batch
    }

    fn extent(&self) -> StripeExtent {
        StripeExtent { times: (self.min, self.max), lines: self.lines }
    }
}

impl Head {
    pub(crate) fn path(day: &TenantDay) -> String {
        format!("{}/day.head", day.folder())
    }

    /// Reads the head of a day, which is empty if there is none.
    pub(crate) async fn read(objects: &Objects, day: &TenantDay) -> Result<Self, Error> {
        let path = Self::path(day);
        let stored = objects.get(&path).await?;
        stored.map_or_else(|| Ok(Self::default()), |(content, _)| Self::decode(&content, &path))
    }

    /// Edits the stored head, and returns the result.
    pub(crate) async fn update(
        objects: &Objects,
        day: &TenantDay,
        mut edit: impl FnMut(&mut Self),
    ) -> Result<Self, Error> {
        let path = Self::path(day);
        for _ in 0..MAX_ATTEMPTS {
            let (content, version) = objects.get(&path).await?.unzip();
            let before = content.map(|content| Self::decode(&content, &path)).transpose()?.unwrap_or_default();

            let mut head = before.clone();
            edit(&mut head);
            if head == before
                || objects.put_if(&path, head.encode()?.into(), version.as_ref()).await? != PutOutcome::Conflict
            {
                return Ok(head);
            }
        }
        Err(Error::Conflict)
    }

    pub(crate) fn is_full(&self) -> bool {
        self.blocks.values().map(Vec::len).sum::<usize>() >= MAX_ZONES
    }

    /// Returns the number after the zones of all runs.
    pub(super) fn next_zone(&self) -> u32 {
        self.runs.last().map_or(0, |run| run.zones.end)
    }

    /// Adds the index of further blocks, unless an attempt whose answer was lost has done so.
    pub(crate) fn append(&mut self, mut more: Self) {
        let shift = self.next_zone();
        if shift.checked_add(more.next_zone()).is_none() || more.runs.iter().any(|run| self.has_run(run)) {
            return;
        }

        for run in &mut more.runs {
            run.zones = run.zones.start + shift..run.zones.end + shift;
        }
        for zone in more.blocks.values_mut().flatten() {
            zone.number += shift;
        }

        self.runs.append(&mut more.runs);
        for (id, zones) in more.blocks {
            self.blocks.entry(id).or_insert(zones);
        }
    }

    pub(crate) fn run_ids(&self) -> Vec<Ulid> {
        self.runs.iter().map(|run| run.id).collect()
    }

    pub(crate) fn has_run(&self, run: &KeyRun) -> bool {
        self.runs.iter().any(|own| own.id == run.id)
    }

    /// Gives a block the zones of those whose entries it has, if they are all indexed. All their
    /// stripes with one of the `kept` extents are stripes of that block too.
    pub(crate) fn pass_zones(&mut self, inputs: &[Ulid], output: Ulid, kept: &HashSet<StripeExtent>) {
        if !inputs.iter().all(|id| self.blocks.contains_key(id)) {
            return;
        }

        let mut zones: Vec<Zone> = inputs.iter().filter_map(|id| self.blocks.remove(id)).flatten().collect();
        for zone in &mut zones {
            zone.is_stripe &= kept.contains(&zone.extent());
        }
        self.blocks.insert(output, zones);
    }

    /// Replaces adjacent runs by the result of their merge, if they are all still there.
    pub(crate) fn replace_runs(&mut self, inputs: &[KeyRun], output: Option<KeyRun>) {
        if let Some(start) = (0..self.runs.len()).find(|start| self.runs[*start..].starts_with(inputs)) {
            self.runs.splice(start..start + inputs.len(), output);
        }
    }

    /// Returns those numbers of a range whose zones are not dead, in no order.
    pub(super) fn live_zones(&self, numbers: &Range<u32>) -> impl Iterator<Item = u32> {
        self.blocks.values().flatten().map(|zone| zone.number).filter(|number| numbers.contains(number))
    }

    /// Returns the index of a run that still has keys of a dead zone.
    pub(crate) fn stale_run(&self) -> Option<usize> {
        self.runs.iter().position(|run| self.live_zones(&run.zones).count() < run.live_zones as usize)
    }

    /// Returns the size in memory in bytes.
    pub(crate) fn memory(&self) -> usize {
        let zones = self.blocks.values().flatten().map(|zone| size_of::<Zone>() + size_of_val(&zone.logs[..]));
        let runs = self.runs.iter().map(|run| size_of::<KeyRun>() + size_of_val(&run.page_sizes[..]));
        zones.chain(runs).chain(self.summary.iter().map(Outline::memory)).sum()
    }

    fn encode(&self) -> Result<Vec<u8>, Error> {
        // Compare-and-swap needs contents that never repeat.
        let mut body = Ulid::generate().to_bytes().to_vec();

        varint::write(&mut body, self.runs.len() as u64);
        for run in &self.runs {
            body.extend_from_slice(&run.id.to_bytes());
            let numbers = [run.zones.start, run.zones.end, run.live_zones, run.page_sizes.len() as u32];
            for number in numbers.iter().chain(&run.page_sizes) {
                varint::write(&mut body, (*number).into());
            }
        }

        varint::write(&mut body, self.blocks.len() as u64);
        for (id, zones) in &self.blocks {
            body.extend_from_slice(&id.to_bytes());
            varint::write(&mut body, zones.len() as u64);
            for zone in zones {
                write_zone(zone, &mut body);
            }
        }

        body.push(self.summary.is_some().into());
        if let Some(outline) = &self.summary {
            outline.write(&mut body);
        }

        let mut out = [MAGIC, &[VERSION], &(body.len() as u32).to_le_bytes()].concat();
        PartWriter::new(COMPRESSION_LEVEL)?.write(&body, &mut out)?;
        Ok(out)
    }

    fn decode(content: &[u8], path: &str) -> Result<Self, Error> {
        let Some(([version, len @ ..], part)) = content.strip_prefix(MAGIC).and_then(<[u8]>::split_first_chunk::<5>)
        else {
            return Err(Error::corrupt(path, "it is no head of derived data"));
        };
        if *version != VERSION {
            return Err(Error::newer(path, format!("version {version}")));
        }

        let body = read_part(part, u32::from_le_bytes(*len).min(MAX_BYTES).into(), 0, path)?;
        Self::decode_body(Decoder::new(&body)).map_err(|error| error.in_part(path))
    }

    fn decode_body(mut input: Decoder<'_>) -> Result<Self, DecodeError> {
        let mut head = Self::default();
        input.array::<16>()?;

        for _ in 0..input.count()? {
            let id = Ulid::from_bytes(input.array()?);
            let zones = input.varint_u32()?..input.varint_u32()?;
            let live_zones = input.varint_u32()?;
            let pages = input.count()?;
            if zones.is_empty() || zones.start < head.next_zone() || !pages.is_power_of_two() || pages > MAX_PAGES {
                return Err(INVALID);
            }
            let page_sizes = (0..pages).map(|_| input.varint_u32()).collect::<Result<_, _>>()?;
            head.runs.push(KeyRun { id, zones, live_zones, page_sizes });
        }

        for _ in 0..input.count()? {
            let id = Ulid::from_bytes(input.array()?);
            let zones = (0..input.count()?).map(|_| read_zone(&mut input)).collect::<Result<_, _>>()?;
            head.blocks.insert(id, zones);
        }

        if input.byte()? != 0 {
            head.summary = Some(Outline::read(&mut input)?);
        }
        input.finish()?;
        Ok(head)
    }
}

fn write_zone(zone: &Zone, out: &mut Vec<u8>) {
    let flags = [
        (zone.is_saturated, IS_SATURATED),
        (zone.disguises.escapes, HAS_ESCAPES),
        (zone.covers_labels, COVERS_LABELS),
        (zone.disguises.nested_escapes, HAS_NESTED_ESCAPES),
        (zone.disguises.wide_escapes, HAS_WIDE_ESCAPES),
        (zone.disguises.colours, HAS_COLOURS),
        (zone.is_stripe, IS_STRIPE),
    ];
    out.push(flags.into_iter().map(|(is_set, flag)| u8::from(is_set) * flag).sum());
    varint::write(out, zone.number.into());
    write_signed(out, zone.min);
    varint::write(out, zone.max.abs_diff(zone.min));
    varint::write(out, zone.lines);

    varint::write(out, zone.logs.len() as u64);
    for range in &zone.logs {
        out.extend_from_slice(&range.log.as_u128().to_le_bytes());
        varint::write(out, range.first.get());
        varint::write(out, range.last.get());
    }
}

fn read_zone(input: &mut Decoder<'_>) -> Result<Zone, DecodeError> {
    let flags = input.byte()?;
    let number = input.varint_u32()?;
    let min = input.signed_varint()?;
    let max = min.saturating_add_unsigned(input.varint()?);
    let lines = input.varint_u32()?.into();

    let mut logs = Vec::new();
    for _ in 0..input.count()? {
        let log = LogId::from_u128(u128::from_le_bytes(input.array()?));
        logs.push(BatchRange { log, first: Seq::new(input.varint()?), last: Seq::new(input.varint()?) });
    }

    let covers_labels = flags & COVERS_LABELS != 0;
    let disguises = Disguises {
        escapes: flags & HAS_ESCAPES != 0,
        nested_escapes: flags & HAS_NESTED_ESCAPES != 0 || !covers_labels,
        wide_escapes: flags & HAS_WIDE_ESCAPES != 0 || !covers_labels,
        colours: flags & HAS_COLOURS != 0 || !covers_labels,
    };
    let is_saturated = flags & IS_SATURATED != 0;
    let is_stripe = flags & IS_STRIPE != 0;
    Ok(Zone { number, min, max, lines, logs, is_saturated, disguises, covers_labels, is_stripe })
}

#[cfg(test)]
impl Head {
    /// Drops what 0.4.0 does not know of zones.
    pub(crate) fn forget_new_flags(&mut self) {
        for zone in self.blocks.values_mut().flatten() {
            zone.covers_labels = false;
            zone.is_stripe = false;
            zone.disguises = Disguises { escapes: zone.disguises.escapes, ..Disguises::default() };
        }
    }
}
