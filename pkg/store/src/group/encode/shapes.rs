//! Choice of the shapes of a group, and assignment of their values to columns.
//!
//! A column is named after the last word before its values, so a field keeps its column in all
//! shapes, whatever the order of the keys. A line without a frequent shape is one value.

use std::hash::{BuildHasher as _, Hasher as _};

use hashbrown::{DefaultHashBuilder, HashMap, HashSet, HashTable};
use tailwater_logql::shape::{self, Role, Slot};
use tailwater_model::varint;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::Row;
use crate::block::codec::write_bytes;
use crate::group::RowNumber;
use crate::group::form::is_same;

/// Fewest rows of a shape of plain text. Rarer lines compress better as text.
const MIN_SHAPE_ROWS: usize = if cfg!(test) { 1 } else { 3 };

/// Fewest values in each column of a rarer shape of JSON. Optional keys make many such shapes.
const MIN_COLUMN_VALUES: usize = 8;

/// Number of values that few lines exceed.
const USUAL_SLOTS: usize = 16;

/// Bounds of what the shapes of lines may add to a header, which every query of the group reads.
const MAX_SHAPES: usize = 2048;
const MAX_COLUMNS: usize = 1024;
const MAX_LITERAL_BYTES: usize = 128 << 10;

/// Values of one field.
#[derive(Debug)]
pub(super) struct ColumnValues<'a> {
    /// Hash of the name.
    pub(super) key: u64,
    /// `None` for structured metadata.
    pub(super) role: Option<Role>,
    pub(super) values: Vec<&'a [u8]>,
    /// Row of each value.
    pub(super) rows: Vec<RowNumber>,
}

/// A literal and the column after it.
type Piece<'a> = (&'a [u8], u32);

/// Shape with the numbers of its pieces.
#[derive(Clone, PartialEq, Eq, Hash)]
struct Shape<'a> {
    line: Vec<u32>,
    tail: &'a [u8],
    metadata: Vec<u32>,
}

/// Shapes and columns of a group.
#[derive(Default)]
pub(super) struct Layout<'a> {
    pub(super) columns: Vec<ColumnValues<'a>>,
    pub(super) shape_of_row: Vec<u16>,
    pieces: Vec<Piece<'a>>,
    shapes: Vec<Shape<'a>>,
    column_numbers: HashMap<(u64, Option<Role>), u32>,
    piece_numbers: HashMap<Piece<'a>, u32>,
    shape_numbers: HashMap<Shape<'a>, u16>,
    literal_bytes: usize,
}

/// Shape that some rows have, before it is known whether it is stored.
struct Candidate {
    first_row: usize,
    rows: usize,
    /// Result of [`hash_shape`].
    hash: u64,
}

/// Slots and candidate of each row.
#[derive(Default)]
struct SplitRows {
    slots: Vec<Slot>,
    /// Index in `slots` after the last one of each row.
    slot_ends: Vec<usize>,
    candidate_of_row: Vec<u32>,
    candidates: Vec<Candidate>,
}

/// Shape and columns in which the rows of a candidate are stored.
#[derive(Clone, Default)]
struct Choice {
    shape: u16,
    /// False if the line is one value.
    is_split: bool,
    /// Column of each value of the line, and then of the metadata.
    columns: Vec<u32>,
}

impl SplitRows {
    fn new(rows: &[Row<'_>]) -> Self {
        let mut split = Self { slots: Vec::with_capacity(rows.len() * USUAL_SLOTS), ..Self::default() };
        let hasher = DefaultHashBuilder::default();
        let mut numbers: HashTable<u32> = HashTable::new();
        let mut slots = Vec::new();
        for (row_number, row) in rows.iter().enumerate() {
            shape::split(row.line, &mut slots);
            split.slots.extend_from_slice(&slots);
            split.slot_ends.push(split.slots.len());

            // A stream often repeats the shape of its previous line, which then needs no hash.
            let previous = split.candidate_of_row.last().copied();
            let number = previous.filter(|number| split.has_shape(*number, rows, row, &slots)).unwrap_or_else(|| {
                let hash = hash_shape(&hasher, row, &slots);
                if let Some(number) = numbers.find(hash, |number| split.has_shape(*number, rows, row, &slots)) {
                    return *number;
                }

                let number = split.candidates.len() as u32;
                split.candidates.push(Candidate { first_row: row_number, rows: 0, hash });
                numbers.insert_unique(hash, number, |number| split.candidates[*number as usize].hash);
                number
            });
            split.candidates[number as usize].rows += 1;
            split.candidate_of_row.push(number);
        }
        split
    }

    fn has_shape(&self, candidate: u32, rows: &[Row<'_>], row: &Row<'_>, slots: &[Slot]) -> bool {
        let first_row = self.candidates[candidate as usize].first_row;
        have_same_shape((row, slots), (&rows[first_row], self.slots(first_row)))
    }

    fn slots(&self, row: usize) -> &[Slot] {
        let start = row.checked_sub(1).map_or(0, |previous| self.slot_ends[previous]);
        &self.slots[start..self.slot_ends[row]]
    }
}

/// Returns a hash that is equal for rows of one shape.
#[inline]
fn hash_shape(hasher: &DefaultHashBuilder, row: &Row<'_>, slots: &[Slot]) -> u64 {
    let mut state = hasher.build_hasher();
    let mut at = 0;
    let mut roles = 0_u64;
    for slot in slots {
        state.write(&row.line[at..slot.start]);
        roles = roles.wrapping_mul(31).wrapping_add(slot.role as u64);
        at = slot.end;
    }
    state.write(&row.line[at..]);
    state.write_u64(roles);

    for (name, _) in row.metadata {
        state.write(name);
    }
    state.finish()
}

/// Returns true if two rows have the same literals, roles and names of metadata.
#[inline]
fn have_same_shape((a, a_slots): (&Row<'_>, &[Slot]), (b, b_slots): (&Row<'_>, &[Slot])) -> bool {
    if a_slots.len() != b_slots.len() || a.metadata.len() != b.metadata.len() {
        return false;
    }

    let mut a_at = 0;
    let mut b_at = 0;
    for (a_slot, b_slot) in a_slots.iter().zip(b_slots) {
        if a_slot.role != b_slot.role || !is_same(&a.line[a_at..a_slot.start], &b.line[b_at..b_slot.start]) {
            return false;
        }
        a_at = a_slot.end;
        b_at = b_slot.end;
    }
    is_same(&a.line[a_at..], &b.line[b_at..]) && a.metadata.iter().zip(b.metadata).all(|(a, b)| is_same(a.0, b.0))
}

/// Returns the size of the text of a row's shape in bytes.
fn literal_bytes(row: &Row<'_>, slots: &[Slot]) -> usize {
    let values: usize = slots.iter().map(|slot| slot.end - slot.start).sum();
    let names: usize = row.metadata.iter().map(|(name, _)| name.len()).sum();
    row.line.len() - values + names
}

/// Returns the literal before each slot.
fn literals<'a>(line: &'a [u8], slots: &[Slot]) -> impl Iterator<Item = &'a [u8]> {
    let starts = std::iter::once(0).chain(slots.iter().map(|slot| slot.end));
    starts.zip(slots).map(|(start, slot)| &line[start..slot.start])
}

/// Returns the keys of the columns after these literals. They differ from each other.
fn column_keys<'a>(literals: impl Iterator<Item = &'a [u8]>) -> Vec<u64> {
    let is_word = |byte: &u8| byte.is_ascii_alphanumeric() || *byte == b'_';
    let mut keys: Vec<u64> = Vec::new();
    let mut taken = HashSet::new();
    for literal in literals {
        let previous = keys.last().copied().unwrap_or_default();
        let mut key = match literal.rsplit(|byte| !is_word(byte)).find(|word| !word.is_empty()) {
            Some(word) => xxh3_64_with_seed(word, 0),
            None => xxh3_64_with_seed(literal, previous),
        };
        while !taken.insert(key) {
            key = xxh3_64_with_seed(&key.to_le_bytes(), previous);
        }
        keys.push(key);
    }
    keys
}

impl<'a> Layout<'a> {
    pub(super) fn new(rows: &[Row<'a>]) -> Self {
        let split = SplitRows::new(rows);
        let mut layout = Self::default();
        let choices = layout.choose(rows, &split);

        for (number, row) in rows.iter().enumerate() {
            let choice = &choices[split.candidate_of_row[number] as usize];
            layout.shape_of_row.push(choice.shape);

            let whole = [Slot { start: 0, end: row.line.len(), role: Role::Text }];
            let slots = if choice.is_split { split.slots(number) } else { &whole };
            let of_line = slots.iter().map(|slot| &row.line[slot.start..slot.end]);
            let values = of_line.chain(row.metadata.iter().map(|(_, value)| *value));
            for (value, column) in values.zip(&choice.columns) {
                let column = &mut layout.columns[*column as usize];
                column.values.push(value);
                column.rows.push(number as RowNumber);
            }
        }
        layout
    }

    /// Adds the shapes of the candidates, the most frequent first.
    fn choose(&mut self, rows: &[Row<'a>], split: &SplitRows) -> Vec<Choice> {
        let candidates = &split.candidates;
        let is_json = |slots: &[Slot]| slots.first().is_some_and(|slot| slot.role.is_json());
        let mut keys = vec![None; candidates.len()];
        let mut values_per_key: HashMap<u64, usize> = HashMap::new();
        for (candidate, keys) in candidates.iter().zip(&mut keys) {
            let slots = split.slots(candidate.first_row);
            if candidate.rows >= MIN_SHAPE_ROWS || is_json(slots) {
                for key in keys.insert(column_keys(literals(rows[candidate.first_row].line, slots))) {
                    *values_per_key.entry(*key).or_default() += candidate.rows;
                }
            }
        }

        let mut order: Vec<usize> = (0..candidates.len()).collect();
        order.sort_by_key(|number| std::cmp::Reverse(candidates[*number].rows));
        let mut choices = vec![Choice::default(); candidates.len()];
        for number in order {
            let candidate = &candidates[number];
            let row = &rows[candidate.first_row];
            let slots = split.slots(candidate.first_row);
            let has_room = self.shapes.len() < MAX_SHAPES
                && self.columns.len() < MAX_COLUMNS
                && self.literal_bytes + literal_bytes(row, slots) <= MAX_LITERAL_BYTES;
            let is_frequent = |keys: &&Vec<u64>| {
                candidate.rows >= MIN_SHAPE_ROWS || keys.iter().all(|key| values_per_key[key] >= MIN_COLUMN_VALUES)
            };

            let choice = match keys[number].as_ref().filter(is_frequent) {
                Some(keys) if has_room => self.add_shape(row, slots, keys, true),
                _ => self.add_shape(row, &[Slot { start: 0, end: row.line.len(), role: Role::Text }], &[0], false),
            };
            for column in &choice.columns {
                let column = &mut self.columns[*column as usize];
                if column.values.capacity() == 0 {
                    let expected = values_per_key.get(&column.key).copied().unwrap_or(candidate.rows);
                    column.values.reserve(expected);
                    column.rows.reserve(expected);
                }
            }
            choices[number] = choice;
        }
        choices
    }

    fn add_shape(&mut self, row: &Row<'a>, slots: &[Slot], keys: &[u64], is_split: bool) -> Choice {
        let tail = &row.line[slots.last().map_or(0, |slot| slot.end)..];
        let mut shape = Shape { line: Vec::new(), tail, metadata: Vec::new() };
        for ((literal, slot), key) in literals(row.line, slots).zip(slots).zip(keys) {
            shape.line.push(self.add_piece(literal, *key, Some(slot.role)));
        }

        let mut taken = HashSet::new();
        for (name, _) in row.metadata {
            let mut key = xxh3_64_with_seed(name, 1);
            while !taken.insert(key) {
                key = xxh3_64_with_seed(name, key ^ taken.len() as u64);
            }
            shape.metadata.push(self.add_piece(name, key, None));
        }

        let pieces = shape.line.iter().chain(&shape.metadata);
        let columns = pieces.map(|piece| self.pieces[*piece as usize].1).collect();
        let number = *self.shape_numbers.entry(shape).or_insert_with_key(|shape| {
            self.literal_bytes += shape.tail.len();
            self.shapes.push(shape.clone());
            self.shapes.len() as u16 - 1
        });
        Choice { shape: number, is_split, columns }
    }

    fn add_piece(&mut self, literal: &'a [u8], key: u64, role: Option<Role>) -> u32 {
        let column = *self.column_numbers.entry((key, role)).or_insert_with(|| {
            self.columns.push(ColumnValues { key, role, values: Vec::new(), rows: Vec::new() });
            self.columns.len() as u32 - 1
        });
        *self.piece_numbers.entry((literal, column)).or_insert_with(|| {
            self.literal_bytes += literal.len();
            self.pieces.push((literal, column));
            self.pieces.len() as u32 - 1
        })
    }

    /// Appends pieces and shapes to a header.
    pub(super) fn write_shapes(&self, out: &mut Vec<u8>) {
        varint::write(out, self.pieces.len() as u64);
        for (literal, column) in &self.pieces {
            write_bytes(out, literal);
            varint::write(out, (*column).into());
        }

        let write_list = |pieces: &[u32], out: &mut Vec<u8>| {
            varint::write(out, pieces.len() as u64);
            for piece in pieces {
                varint::write(out, (*piece).into());
            }
        };
        varint::write(out, self.shapes.len() as u64);
        for shape in &self.shapes {
            write_list(&shape.line, out);
            write_bytes(out, shape.tail);
            write_list(&shape.metadata, out);
        }
    }
}
