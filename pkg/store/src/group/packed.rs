//! Structured metadata with rare names, packed into one value.
//!
//! Each name of metadata takes a column, and every query of a group reads the descriptions of all
//! its columns. If a group has very many names, the entries with rare ones therefore share a
//! column.

use std::cmp::Reverse;

use hashbrown::{HashMap, HashSet};
use tailwater_wire::push::PairSpan;

use super::Row;

/// Precedes each name and each value. No text has this byte.
const SEPARATOR: u8 = 0xff;

/// Name of the piece whose value is the packed metadata without its first separator.
pub(super) const NAME: &[u8] = &[SEPARATOR];

/// Maximum number of names with columns of their own.
const MAX_NAMES: usize = 256;

/// Returns the packed metadata of the rows that need it, with their numbers.
pub(super) fn pack_rare(rows: &[Row<'_>]) -> Vec<(usize, Vec<u8>)> {
    let mut counts: HashMap<&[u8], u32> = HashMap::new();
    for (name, _) in rows.iter().flat_map(|row| row.metadata) {
        *counts.entry(name).or_default() += 1;
    }
    if counts.len() <= MAX_NAMES {
        return Vec::new();
    }

    let mut names: Vec<_> = counts.into_iter().collect();
    names.select_nth_unstable_by_key(MAX_NAMES, |(name, count)| (Reverse(*count), *name));
    let frequent: HashSet<&[u8]> = names[..MAX_NAMES].iter().map(|(name, _)| *name).collect();

    let mut packed = Vec::new();
    for (number, row) in rows.iter().enumerate() {
        if !row.metadata.iter().all(|(name, _)| frequent.contains(name)) {
            let texts: Vec<&[u8]> = row.metadata.iter().flat_map(|(name, value)| [*name, *value]).collect();
            packed.push((number, texts.join(&SEPARATOR)));
        }
    }
    packed
}

/// Removes the separators from the packed metadata at `start` of a body, and appends its pairs.
pub(super) fn unpack(body: &mut Vec<u8>, start: usize, pairs: &mut Vec<PairSpan>) {
    let packed = body.split_off(start);
    let mut texts = packed.split(|byte| *byte == SEPARATOR).skip(1);
    while let (Some(name), Some(value)) = (texts.next(), texts.next()) {
        let name_offset = body.len() as u32;
        body.extend_from_slice(name);
        let value_offset = body.len() as u32;
        body.extend_from_slice(value);
        pairs.push(PairSpan { name_offset, name_len: name.len() as u32, value_offset, value_len: value.len() as u32 });
    }
}
