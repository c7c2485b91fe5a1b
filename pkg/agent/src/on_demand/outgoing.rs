//! A push of an on-demand agent, and its assembly from the blocks of the ring.

use std::collections::{BTreeMap, HashMap};

use tailwater_client::push::{Body, BodyBuilder};
use tailwater_model::{Labels, Timestamp};

use super::ring::{Block, Line};
use super::run::{Run, TimeRange};
use crate::Tally;

/// Approximate bytes of an entry in a push apart from its text.
const ENTRY_OVERHEAD: usize = size_of::<Timestamp>() * 4;

/// The place of a line in the ring.
pub(super) struct LinePlace {
    pub(super) block: u64,
    pub(super) index: usize,
}

/// The part of the judged lines that one session wants.
#[derive(Clone, Copy, Default)]
pub(super) struct Share {
    pub(super) lines: u64,
    pub(super) bytes: u64,
    /// The number of those lines that are in this push. The server has the others.
    pub(super) new_lines: u64,
}

/// A push with what follows from its success.
#[derive(Default)]
pub(super) struct Outgoing {
    pub(super) body: Body,
    /// True if it ends at a limit, not at the newest line.
    pub(super) has_more: bool,
    pub(super) lines: Vec<LinePlace>,
    /// The share of each session, by its ID.
    pub(super) shares: BTreeMap<String, Share>,
    /// The times of its first and its last line.
    pub(super) times: Option<TimeRange>,
}

/// The fate of an [`Outgoing`].
#[derive(Clone, Copy)]
pub(super) enum PushEnd {
    /// The server has stored all lines but this many.
    Answered { refused: u64 },
    /// Its sessions have ended first.
    GivenUp,
}

#[derive(Default)]
pub(super) struct OutgoingBuilder {
    outgoing: Outgoing,
    body: BodyBuilder,
    streams: HashMap<Labels, usize>,
    /// The stream of the last line, which spares the next one the map.
    last_stream: Option<(Labels, usize)>,
    pub(super) taken_bytes: usize,
    /// More than 0 once a block has been judged.
    pub(super) judged_bytes: usize,
}

impl OutgoingBuilder {
    /// Takes the unsent lines of a block that one of `readers` wants, and moves them past it.
    pub(super) fn judge(&mut self, number: u64, block: &Block, mut readers: Vec<(&String, &mut Run)>, tally: &Tally) {
        let mut shares = vec![Share::default(); readers.len()];
        let block_bytes = block.visit_lines(tally, |line| {
            let is_new = !block.is_sent(line.index);
            let mut is_wanted = false;
            for ((_, run), share) in readers.iter_mut().zip(&mut shares) {
                if run.wants(block, &line) {
                    share.lines += 1;
                    share.bytes += line.text.len() as u64;
                    share.new_lines += u64::from(is_new);
                    is_wanted = true;
                }
            }

            if is_wanted && is_new {
                self.add(number, &line);
            }
        });
        self.judged_bytes += 1 + block_bytes;

        for ((id, run), share) in readers.into_iter().zip(shares) {
            let total = self.outgoing.shares.entry(id.clone()).or_default();
            total.lines += share.lines;
            total.bytes += share.bytes;
            total.new_lines += share.new_lines;
            run.next = number + 1;
        }
    }

    fn add(&mut self, block: u64, line: &Line<'_>) {
        let stream = self.stream_number(line.labels);
        self.body.add_entry(stream, line.time, line.text, line.metadata);
        self.taken_bytes += line.text.len() + ENTRY_OVERHEAD;

        self.outgoing.lines.push(LinePlace { block, index: line.index });
        let first = self.outgoing.times.map_or(line.time, |times| times.first);
        self.outgoing.times = Some(TimeRange { first, last: line.time });
    }

    fn stream_number(&mut self, labels: &Labels) -> usize {
        if let Some((known, number)) = &self.last_stream
            && known.ptr_eq(labels)
        {
            return *number;
        }

        let number = *self.streams.entry(labels.clone()).or_insert_with(|| self.body.add_stream(labels));
        self.last_stream = Some((labels.clone(), number));
        number
    }

    pub(super) fn finish(mut self, has_more: bool) -> Outgoing {
        // A push is not much larger than a block, which has been one.
        let lines = self.body.lines();
        let body = self.body.finish().unwrap_or_else(|| Body { lines, ..Body::default() });
        Outgoing { body, has_more, ..self.outgoing }
    }
}
