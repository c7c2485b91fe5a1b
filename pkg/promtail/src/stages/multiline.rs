//! The stage `multiline`: joins the lines of each stream up to the next first line.

use std::collections::HashMap;
use std::time::Duration;

use foldhash::fast::RandomState;
use tailwater_agent::pipeline::{Record, Shared, Stage, Verdict};
use tailwater_golang::regex::{Matcher, compile_unanchored};
use tailwater_model::{Labels, Timestamp};
use tokio::time::Instant;

use super::{BoxedStage, MAX_STREAMS, Scope};
use crate::config::item::Item;

/// An entry of this size takes no further line.
const MAX_ENTRY_BYTES: usize = 16 << 20;

/// A stream that has had a first line.
struct Block {
    /// The entry that is held, or the start of the next part of the last one.
    record: Record,
    lines: usize,
    due: Instant,
}

impl Block {
    /// Moves the held entry into `out`. Further lines get its labels and values.
    fn take(&mut self, out: &mut Record) {
        // A stream that rests must not keep the buffer of a long line.
        *out = std::mem::take(&mut self.record);
        self.record.copy_without_line(out);
        // Equal parts with equal times would count as one.
        self.record.time = Timestamp(out.time.0.saturating_add(1));
        self.lines = 0;
    }
}

struct Multiline {
    first_line: Matcher,
    max_lines: usize,
    wait: Duration,
    blocks: HashMap<Labels, Block, RandomState>,
}

impl Stage for Multiline {
    fn run(&mut self, record: &mut Record, shared: &mut Shared) -> Verdict {
        if self.max_lines <= 1 {
            return Verdict::Next;
        }

        let labels = shared.labels(record);
        let is_first = self.first_line.is_match(record.line());
        let due = shared.now + self.wait;
        let Some(block) = self.blocks.get_mut(&labels) else {
            if is_first && self.blocks.len() >= MAX_STREAMS {
                self.blocks.retain(|_, block| block.lines > 0);
            }
            if !is_first || self.blocks.len() >= MAX_STREAMS {
                return Verdict::Next;
            }

            self.blocks.insert(labels, Block { record: std::mem::take(record), lines: 1, due });
            return Verdict::Hold;
        };

        block.due = due;
        if is_first {
            std::mem::swap(&mut block.record, record);
            let has_held_entry = block.lines > 0;
            block.lines = 1;
            return if has_held_entry { Verdict::Next } else { Verdict::Hold };
        }

        if block.lines == 0 {
            block.record.set_chunk_of(record);
        } else {
            block.record.extend_line(b"\n");
        }
        block.record.extend_line(record.line());
        block.lines += 1;
        if block.lines < self.max_lines && block.record.line.len() < MAX_ENTRY_BYTES {
            return Verdict::Hold;
        }

        block.take(record);
        Verdict::Next
    }

    fn held(&self) -> Option<(u64, Instant)> {
        let held = self.blocks.values().filter(|block| block.lines > 0);
        held.map(|block| (block.record.chunk(), block.due)).reduce(|a, b| (a.0.min(b.0), a.1.min(b.1)))
    }

    fn held_bytes(&self) -> usize {
        self.blocks.values().map(|block| block.record.buffer_bytes()).sum()
    }

    fn release(&mut self, now: Option<Instant>, released: &mut Vec<Record>) {
        for block in self.blocks.values_mut().filter(|block| block.lines > 0 && now.is_none_or(|now| block.due <= now))
        {
            block.take(released.push_mut(Record::default()));
        }

        if now.is_none() {
            self.blocks.clear();
        }
    }
}

pub(super) fn parse(item: &Item<'_>, _: &mut Scope<'_>) -> Option<BoxedStage> {
    let pattern = item.keys("firstline max_lines max_wait_time").get("firstline");
    let max_lines = item.get("max_lines").number().filter(|lines| *lines > 0).unwrap_or(128);
    let wait = item.get("max_wait_time").duration().unwrap_or(Duration::from_secs(3));
    let first_line = pattern.check(compile_unanchored(pattern.required()?))?;
    Some(Box::new(Multiline { first_line, max_lines, wait, blocks: HashMap::default() }))
}
