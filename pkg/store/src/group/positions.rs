//! Positions of the rows in their arrival logs: a table of batches, and runs of consecutive entries
//! of one batch.

use hashbrown::HashMap;
use tailwater_model::{Seq, Timestamp, varint};

use super::planes::{PlaneWriter, read_indexes, read_integers};
use super::{GroupInfo, Row, RowNumber};
use crate::Error;
use crate::block::codec::{DecodeError, Decoder, write_signed};
use crate::entries::EntryPosition;

/// Batch that rows come from.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct Batch {
    /// Index into [`GroupInfo::logs`].
    pub(crate) log: u16,
    pub(crate) seq: Seq,
    accepted_at: Timestamp,
}

/// Decoded positions.
#[derive(Debug)]
pub(crate) struct Positions {
    batches: Vec<Batch>,
    batch_of_row: Vec<u16>,
    index_of_row: Vec<u32>,
}

/// Rows with consecutive indexes in one batch.
struct PositionRun {
    batch: Batch,
    first_index: u32,
    len: u32,
}

impl Positions {
    /// Returns the batch of a row of the group.
    #[inline]
    pub(crate) fn batch(&self, row: RowNumber) -> &Batch {
        &self.batches[usize::from(self.batch_of_row[row as usize])]
    }

    /// Returns the position of a row of the group.
    #[inline]
    pub(crate) fn of(&self, row: RowNumber) -> EntryPosition {
        let Batch { seq, accepted_at, .. } = *self.batch(row);
        EntryPosition { seq, accepted_at, index: self.index_of_row[row as usize] }
    }

    pub(super) fn encode(rows: &[Row<'_>], info: &GroupInfo, writer: &mut PlaneWriter) -> Result<Vec<u8>, Error> {
        let runs = position_runs(rows, info);
        let mut numbers: HashMap<Batch, i64> = runs.iter().map(|run| (run.batch, 0)).collect();
        let mut batches: Vec<Batch> = numbers.keys().copied().collect();
        batches.sort_unstable();
        numbers.extend(batches.iter().copied().zip(0..));

        let mut out = Vec::new();
        varint::write(&mut out, batches.len() as u64);
        writer.integers(&batches.iter().map(|batch| batch.log).collect::<Vec<_>>(), &mut out)?;
        write_steps(batches.iter().map(|batch| batch.seq.get().cast_signed()), writer, &mut out)?;
        write_steps(batches.iter().map(|batch| batch.accepted_at.nanos()), writer, &mut out)?;

        varint::write(&mut out, runs.len() as u64);
        writer.integers(&runs.iter().map(|run| run.len).collect::<Vec<_>>(), &mut out)?;
        writer.integers(&runs.iter().map(|run| run.first_index).collect::<Vec<_>>(), &mut out)?;
        // A stream moves forward through the batches, and the next stream starts anew.
        let mut previous = 0;
        let mut steps = Vec::with_capacity(runs.len());
        for number in runs.iter().filter_map(|run| numbers.get(&run.batch)) {
            steps.push(if *number >= previous { number - previous } else { number - previous + batches.len() as i64 });
            previous = *number;
        }
        writer.integers(&steps, &mut out)?;
        Ok(out)
    }

    pub(super) fn decode(mut input: Decoder<'_>, info: &GroupInfo) -> Result<Self, DecodeError> {
        let invalid = DecodeError("its positions are of another number of rows");
        let read_count = |input: &mut Decoder<'_>| {
            let count = input.varint_u32()?;
            if count <= info.rows { Ok(count as usize) } else { Err(invalid) }
        };

        let count = read_count(&mut input)?;
        let logs: Vec<u16> = read_indexes(&mut input, count, info.logs.len())?;
        let seqs = read_steps(&mut input, count)?;
        let accepted = read_steps(&mut input, count)?;
        let batch = |((log, seq), at): ((u16, i64), i64)| Batch {
            log,
            seq: Seq::new(seq.cast_unsigned()),
            accepted_at: Timestamp(at),
        };
        let batches: Vec<Batch> = logs.into_iter().zip(seqs).zip(accepted).map(batch).collect();

        let count = read_count(&mut input)?;
        let lengths: Vec<u16> = read_integers(&mut input, count)?;
        let first_indexes: Vec<u32> = read_integers(&mut input, count)?;
        let steps: Vec<u16> = read_indexes(&mut input, count, batches.len())?;
        input.finish()?;
        if lengths.iter().map(|len| u32::from(*len)).sum::<u32>() != info.rows {
            return Err(invalid);
        }

        let mut batch_of_row = Vec::with_capacity(info.rows as usize);
        let mut index_of_row = Vec::with_capacity(info.rows as usize);
        let mut number = 0;
        for ((len, first_index), step) in lengths.into_iter().zip(first_indexes).zip(steps) {
            number += usize::from(step);
            if number >= batches.len() {
                number -= batches.len();
            }
            for offset in 0..len {
                batch_of_row.push(number as u16);
                index_of_row.push(first_index.wrapping_add(offset.into()));
            }
        }
        Ok(Self { batches, batch_of_row, index_of_row })
    }
}

fn position_runs(rows: &[Row<'_>], info: &GroupInfo) -> Vec<PositionRun> {
    let mut runs: Vec<PositionRun> = Vec::new();
    for row in rows {
        let EntryPosition { seq, accepted_at, index } = row.position;
        let log = info.logs.iter().position(|range| range.log == row.log).unwrap_or_default() as u16;
        let batch = Batch { log, seq, accepted_at };
        match runs.last_mut() {
            Some(run) if run.batch == batch && run.first_index.checked_add(run.len) == Some(index) => run.len += 1,
            _ => runs.push(PositionRun { batch, first_index: index, len: 1 }),
        }
    }
    runs
}

/// Appends the first value, and the difference of each value to the previous one.
fn write_steps(values: impl Iterator<Item = i64>, writer: &mut PlaneWriter, out: &mut Vec<u8>) -> Result<(), Error> {
    let mut values = values.peekable();
    let mut previous = values.peek().copied().unwrap_or_default();
    write_signed(out, previous);

    let steps: Vec<i64> = values.map(|value| value.wrapping_sub(std::mem::replace(&mut previous, value))).collect();
    writer.integers(&steps, out)
}

fn read_steps(input: &mut Decoder<'_>, count: usize) -> Result<Vec<i64>, DecodeError> {
    let mut sum = input.signed_varint()?;
    let mut values: Vec<i64> = read_integers(input, count)?;
    for value in &mut values {
        sum = sum.wrapping_add(*value);
        *value = sum;
    }
    Ok(values)
}
