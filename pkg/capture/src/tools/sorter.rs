//! A stable sort of records by time, in bounded memory. Sorted runs go to one temporary file.

use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::fs::File;
use std::io::{self, BufReader, BufWriter, Read, Seek as _, Write as _};
use std::ops::Range;
use std::os::unix::fs::FileExt as _;

pub(super) struct Sorter {
    max_bytes: usize,
    data: Vec<u8>,
    records: Vec<(i64, Range<usize>)>,
    /// The file, and its runs.
    spilled: Option<(File, Vec<Range<u64>>)>,
}

impl Sorter {
    pub(super) fn new(max_bytes: usize) -> Self {
        Self { max_bytes, data: Vec::new(), records: Vec::new(), spilled: None }
    }

    pub(super) fn add(&mut self, time: i64, write: impl FnOnce(&mut Vec<u8>)) -> io::Result<()> {
        let start = self.data.len();
        write(&mut self.data);
        self.records.push((time, start..self.data.len()));
        if self.data.len() + size_of_val(self.records.as_slice()) > self.max_bytes { self.spill() } else { Ok(()) }
    }

    fn spill(&mut self) -> io::Result<()> {
        let (file, runs) = match &mut self.spilled {
            Some(spilled) => spilled,
            None => self.spilled.insert((tempfile::tempfile()?, Vec::new())),
        };

        self.records.sort_by_key(|(time, _)| *time);
        let mut out = BufWriter::with_capacity(256 << 10, file);
        for (time, range) in self.records.drain(..) {
            out.write_all([time.to_le_bytes(), (range.len() as u64).to_le_bytes()].as_flattened())?;
            out.write_all(&self.data[range])?;
        }

        let start = runs.last().map_or(0, |run| run.end);
        runs.push(start..out.stream_position()?);
        self.data.clear();
        Ok(())
    }

    pub(super) fn finish(mut self, mut each: impl FnMut(&[u8]) -> io::Result<()>) -> io::Result<()> {
        if self.spilled.is_some() {
            self.spill()?;
        }

        self.records.sort_by_key(|(time, _)| *time);
        let Some((file, runs)) = self.spilled else {
            for (_, range) in self.records {
                each(&self.data[range])?;
            }
            return Ok(());
        };

        let mut runs: Vec<_> =
            runs.into_iter().map(|unread| BufReader::with_capacity(16 << 10, Run { file: &file, unread })).collect();
        let mut heads = BinaryHeap::new();
        for (number, run) in runs.iter_mut().enumerate() {
            heads.extend(read_head(run, number)?);
        }

        let mut record = Vec::new();
        while let Some(Reverse(Head { run, len, .. })) = heads.pop() {
            record.resize(len, 0);
            runs[run].read_exact(&mut record)?;
            each(&record)?;
            heads.extend(read_head(&mut runs[run], run)?);
        }
        Ok(())
    }
}

/// The next record of a run. Of equal times, that of the earlier run comes first.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Head {
    time: i64,
    run: usize,
    len: usize,
}

fn read_head(input: &mut impl Read, run: usize) -> io::Result<Option<Reverse<Head>>> {
    let mut head = [[0; 8]; 2];
    match input.read_exact(head.as_flattened_mut()) {
        Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => return Ok(None),
        result => result?,
    }

    let time = i64::from_le_bytes(head[0]);
    let len = u64::from_le_bytes(head[1]) as usize;
    Ok(Some(Reverse(Head { time, run, len })))
}

/// A sorted part of the temporary file.
struct Run<'a> {
    file: &'a File,
    unread: Range<u64>,
}

impl Read for Run<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let len = (self.unread.end - self.unread.start).min(buffer.len() as u64) as usize;
        let read = self.file.read_at(&mut buffer[..len], self.unread.start)?;
        self.unread.start += read as u64;
        Ok(read)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn order_is_stable_in_memory_and_on_disk() {
        let records: Vec<_> = (0..500).map(|number| (number * 37 % 11, number.to_string().into_bytes())).collect();
        let mut expected = records.clone();
        expected.sort_by_key(|(time, _)| *time);

        for max_bytes in [0, 700, usize::MAX] {
            let mut sorter = Sorter::new(max_bytes);
            for (time, text) in &records {
                sorter.add(*time, |out| out.extend(text)).unwrap();
            }

            let mut sorted = Vec::new();
            let finished = sorter.finish(|record| {
                sorted.push(record.to_vec());
                Ok(())
            });
            finished.unwrap();

            assert!(sorted.iter().eq(expected.iter().map(|(_, text)| text)));
        }
    }
}
