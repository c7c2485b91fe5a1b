//! The bodies that wait for one server.
//!
//! Invariant: the disk buffer holds the oldest bodies, then follow those in memory.

use std::collections::VecDeque;
use std::io;

use tailwater_client::push::Body;
use tailwater_source::Sink;

use crate::DiskBuffer;
use crate::blocking::blocking;

/// Memory of a waiting body apart from its bytes.
const BODY_OVERHEAD: usize = 1024;

/// A body that a job has built.
pub(crate) struct Encoded {
    pub(crate) body: Body,
    /// The number of its lines that their source cannot read again.
    pub(crate) volatile_lines: u64,
}

struct Waiting {
    batch: u64,
    encoded: Encoded,
}

/// Lines that have been given up.
#[derive(Default)]
pub(super) struct Unsent {
    pub(super) postponed: u64,
    pub(super) lost: u64,
}

pub(super) struct Outbox {
    pub(super) disk: Option<DiskBuffer>,
    /// The batches of the bodies that this run has moved to disk. Those that are still there are
    /// the last ones.
    spilled: VecDeque<u64>,
    memory: VecDeque<Waiting>,
    memory_bytes: usize,
}

impl Outbox {
    pub(super) fn new(disk: Option<DiskBuffer>) -> Self {
        Self { disk, spilled: VecDeque::new(), memory: VecDeque::new(), memory_bytes: 0 }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.memory.is_empty() && self.disk_bytes() == 0
    }

    pub(super) fn bodies_in_memory(&self) -> usize {
        self.memory.len()
    }

    pub(super) fn memory_bytes(&self) -> usize {
        self.memory_bytes
    }

    pub(super) fn disk_bytes(&self) -> u64 {
        self.disk.as_ref().map_or(0, DiskBuffer::bytes)
    }

    /// The number of the oldest batch in memory. Positions must stay before it.
    pub(super) fn oldest_batch(&self) -> Option<u64> {
        self.memory.front().map(|first| first.batch)
    }

    /// The number of the oldest batch of this run that the server lacks. Receipts must stay before
    /// it.
    pub(super) fn oldest_unsent_batch(&mut self) -> Option<u64> {
        if let Some(disk) = &self.disk {
            self.spilled.drain(..self.spilled.len().saturating_sub(disk.batches()));
        }
        self.spilled.front().copied().or(self.oldest_batch())
    }

    pub(super) fn push(&mut self, batch: u64, encoded: Encoded) {
        self.memory_bytes += encoded.body.bytes.len() + BODY_OVERHEAD;
        self.memory.push_back(Waiting { batch, encoded });
    }

    /// The body to send next. Unreadable ones before it are reported and set aside.
    pub(super) fn oldest(&mut self, sink: &Sink) -> Option<Body> {
        while let Some(disk) = &mut self.disk
            && let Some((lines, body)) = disk.oldest()
        {
            match body {
                Ok(body) => return Some(body),
                Err(error) => {
                    sink.report_dropped("disk buffer", lines, &format!("a batch cannot be read: {error}"));
                    disk.set_oldest_aside();
                }
            }
        }

        self.memory.front().map(|first| first.encoded.body.clone())
    }

    /// Removes the body of [`Self::oldest`], which may have moved to disk since.
    pub(super) fn remove_oldest(&mut self) {
        match &mut self.disk {
            Some(disk) if disk.bytes() > 0 => disk.remove_oldest(),
            _ => {
                self.pop_memory();
            }
        }
    }

    fn pop_memory(&mut self) -> Option<Encoded> {
        let first = self.memory.pop_front()?.encoded;
        self.memory_bytes -= first.body.bytes.len() + BODY_OVERHEAD;
        Some(first)
    }

    /// The number of bodies in memory up to the last one that has volatile lines, or is from a
    /// batch before `before_batch`.
    pub(super) fn bodies_at_risk(&self, before_batch: u64) -> usize {
        let is_at_risk = |waiting: &Waiting| waiting.encoded.volatile_lines > 0 || waiting.batch < before_batch;
        self.memory.iter().rposition(is_at_risk).map_or(0, |last| last + 1)
    }

    /// Moves the oldest `count` bodies from memory to the disk buffer, if there is one.
    pub(super) fn spill(&mut self, count: usize, before_spill: &dyn Fn()) -> io::Result<()> {
        for _ in 0..count {
            let Some(disk) = &mut self.disk else { break };
            let Some(first) = self.memory.front() else { break };

            before_spill();
            blocking(|| disk.push(&first.encoded.body))?;
            self.spilled.push_back(first.batch);
            self.pop_memory();
        }
        Ok(())
    }

    /// Removes the bodies in memory, and counts their lines.
    pub(super) fn abandon(&mut self) -> Unsent {
        let mut unsent = Unsent::default();
        while let Some(Encoded { body, volatile_lines }) = self.pop_memory() {
            unsent.lost += volatile_lines;
            unsent.postponed += body.lines - volatile_lines;
        }
        unsent
    }
}
