//! The newest lines of all sources, compressed, in the order in which they were read.

use std::collections::VecDeque;
use std::time::Duration;

use tailwater_client::push::Body;
use tailwater_model::{Labels, Timestamp};
use tailwater_wire::compress::BodyLimits;
use tailwater_wire::labels;
use tailwater_wire::push::decode_snappy;
use tokio::time::Instant;

use crate::Tally;
use crate::enrich::Metadata;

/// A line of a [`Block`].
pub(super) struct Line<'a> {
    pub(super) index: usize,
    /// The labels as the server stores them.
    pub(super) labels: &'a Labels,
    pub(super) time: Timestamp,
    pub(super) text: &'a [u8],
    pub(super) metadata: &'a [(&'a str, &'a str)],
}

/// Lines that were read together.
pub(super) struct Block {
    body: Body,
    pub(super) added_at: Instant,
    /// The same by the wall clock, with which the times of its lines are compared.
    pub(super) time: Timestamp,
    /// A bit for each line that the server has.
    sent: Vec<u64>,
}

impl Block {
    fn bytes(&self) -> usize {
        size_of::<Self>() + self.body.bytes.len() + self.body.lines as usize / 8
    }

    pub(super) fn is_sent(&self, index: usize) -> bool {
        self.sent.get(index / 64).is_some_and(|word| word & (1 << (index % 64)) != 0)
    }

    pub(super) fn mark_sent(&mut self, index: usize) {
        self.sent.resize(self.sent.len().max(index / 64 + 1), 0);
        self.sent[index / 64] |= 1 << (index % 64);
    }

    /// Decodes the lines. Returns their size in bytes.
    pub(super) fn visit_lines(&self, tally: &Tally, mut visit: impl FnMut(Line<'_>)) -> usize {
        let text = |bytes| std::str::from_utf8(bytes).unwrap_or_default();
        // The agent has encoded the body itself.
        let Ok(push) = decode_snappy(&self.body.bytes, &BodyLimits::default()) else { return 0 };

        for stream in push.streams() {
            let sent_labels = Labels::from_pairs(labels::parse(push.labels(stream)).unwrap_or_default());
            let labels = &tally.stored_labels(&sent_labels);

            for (entry, index) in push.entries(stream).iter().zip(stream.entries_start as usize..) {
                let metadata: Metadata<'_> =
                    push.metadata(entry).map(|(name, value)| (text(name), text(value))).collect();
                let time = Timestamp(entry.timestamp);
                visit(Line { index, labels, time, text: push.line(entry), metadata: &metadata });
            }
        }
        push.body.len()
    }
}

/// Blocks with consecutive numbers.
#[derive(Default)]
pub(super) struct Ring {
    blocks: VecDeque<Block>,
    /// The number of the oldest block.
    first: u64,
    pub(super) bytes: usize,
    /// The time at which the newest evicted block was added.
    evicted_until: Option<Instant>,
}

impl Ring {
    /// The number of the next block.
    pub(super) fn end(&self) -> u64 {
        self.first + self.blocks.len() as u64
    }

    pub(super) fn oldest(&self) -> Option<(u64, &Block)> {
        Some((self.first, self.blocks.front()?))
    }

    pub(super) fn get(&self, number: u64) -> Option<&Block> {
        self.blocks.get(number.checked_sub(self.first)? as usize)
    }

    pub(super) fn get_mut(&mut self, number: u64) -> Option<&mut Block> {
        self.blocks.get_mut(number.checked_sub(self.first)? as usize)
    }

    /// The size of the blocks from this one on.
    pub(super) fn bytes_from(&self, number: u64) -> usize {
        self.blocks.iter().skip(number.saturating_sub(self.first) as usize).map(Block::bytes).sum()
    }

    pub(super) fn push(&mut self, body: Body) {
        let block = Block { body, added_at: Instant::now(), time: Timestamp::now(), sent: Vec::new() };
        self.bytes += block.bytes();
        self.blocks.push_back(block);
    }

    pub(super) fn evict_oldest(&mut self) {
        let Some(block) = self.blocks.pop_front() else { return };

        self.first += 1;
        self.bytes -= block.bytes();
        self.evicted_until = Some(block.added_at);
    }

    /// The number of the first block of at most this age.
    pub(super) fn first_since(&self, age: Duration) -> u64 {
        let older = self.blocks.partition_point(|block| block.added_at.elapsed() >= age);
        self.first + older as u64
    }

    /// The age from which all blocks are there. `None` if none has been evicted.
    pub(super) fn complete_age(&self) -> Option<Duration> {
        self.evicted_until.map(|at| at.elapsed())
    }
}
