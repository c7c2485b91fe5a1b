//! Holds printed entries until all inputs have ended, and writes them merged by time.
//!
//! Invariants:
//! * The entries of one input keep their order.
//! * Memory holds one block per input. The others are in a temporary file without a name.

use std::cmp::Reverse;
use std::collections::{BinaryHeap, HashMap, VecDeque};
use std::io::{self, Read as _, Seek as _, SeekFrom, Write};
use std::ops::Range;
use std::sync::Arc;

use bytes::{Buf as _, BufMut as _, Bytes};
use tailwater_model::Timestamp;
use tempfile::SpooledTempFile;

const BLOCK_BYTES: usize = 32 << 10;
/// Smaller outputs need no file.
const MEMORY_BYTES: usize = 16 << 20;

/// The entries of one input, each as its time, its length and its text.
#[derive(Default)]
struct Run {
    stored: VecDeque<Range<u64>>,
    last: Vec<u8>,
    /// The rest of the block that is being written out.
    current: Bytes,
}

pub(super) struct Merge {
    file: SpooledTempFile,
    length: u64,
    indexes: HashMap<Arc<str>, usize>,
    runs: Vec<Run>,
}

impl Merge {
    pub(super) fn new() -> Self {
        Self { file: SpooledTempFile::new(MEMORY_BYTES), length: 0, indexes: HashMap::new(), runs: Vec::new() }
    }

    pub(super) fn add(&mut self, input: &Arc<str>, time: Timestamp, text: &[u8]) -> io::Result<()> {
        let index = *self.indexes.entry(Arc::clone(input)).or_insert_with(|| {
            self.runs.push(Run::default());
            self.runs.len() - 1
        });

        let run = &mut self.runs[index];
        run.last.put_i64(time.0);
        run.last.put_u64(text.len() as u64);
        run.last.put_slice(text);
        if run.last.len() < BLOCK_BYTES {
            return Ok(());
        }

        self.file.write_all(&run.last).map_err(|error| {
            let folder = std::env::temp_dir();
            io::Error::other(format!(
                "cannot merge the lines in {}: {error}; set TMPDIR to use another directory",
                folder.display()
            ))
        })?;
        let start = self.length;
        self.length += std::mem::take(&mut run.last).len() as u64;
        run.stored.push_back(start..self.length);
        Ok(())
    }

    pub(super) fn write_to(mut self, out: &mut impl Write) -> io::Result<()> {
        let mut next = BinaryHeap::new();
        for index in 0..self.runs.len() {
            next.extend(self.next_time(index)?.map(|time| Reverse((time, index))));
        }

        while let Some(Reverse((_, index))) = next.pop() {
            let block = &mut self.runs[index].current;
            let length = block.get_u64() as usize;
            out.write_all(&block.split_to(length))?;
            next.extend(self.next_time(index)?.map(|time| Reverse((time, index))));
        }
        Ok(())
    }

    /// Reads the time of the next entry of a run.
    fn next_time(&mut self, index: usize) -> io::Result<Option<i64>> {
        let run = &mut self.runs[index];
        if run.current.is_empty() {
            run.current = match run.stored.pop_front() {
                Some(range) => {
                    let mut block = vec![0; (range.end - range.start) as usize];
                    self.file.seek(SeekFrom::Start(range.start))?;
                    self.file.read_exact(&mut block)?;
                    block.into()
                }
                None => std::mem::take(&mut run.last).into(),
            };
        }
        Ok(run.current.try_get_i64().ok())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn inputs_of_many_blocks_are_merged() {
        let mut merge = Merge::new();
        for input in 0..3 {
            for time in (input..30_000).step_by(3) {
                merge.add(&input.to_string().into(), Timestamp(time), format!("{time}\n").as_bytes()).unwrap();
            }
        }

        let mut out = Vec::new();
        merge.write_to(&mut out).unwrap();
        assert_eq!(String::from_utf8(out).unwrap(), (0..30_000).map(|time| format!("{time}\n")).collect::<String>());
    }
}
