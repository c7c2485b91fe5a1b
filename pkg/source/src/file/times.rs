//! The own times of the lines of a file that is read from any offset.
//!
//! A reader first goes through the lines before its offset, so it numbers equal times as a reader
//! from the beginning does. Positions therefore hold only the format, and the times that follow
//! from a pause.

use std::collections::HashMap;
use std::fs::File;
use std::io::{self, Read as _, Seek as _, SeekFrom};
use std::time::Duration;

use tailwater_meaning::{TimeReader, TimeRules};
use tailwater_model::Timestamp;

use super::identity;
use crate::Lookahead;
use crate::checkpoint::{FilePosition, KnownTimes};
use crate::context::Context;
use crate::lines::LineReader;
use crate::own_times::{AFTER_PAUSE_BYTES, OwnTimes, PAUSE, Run};
use crate::pipe::line_reader;
use crate::unpack::last_write;

/// The sizes of the part before the offset that are tried.
const RECALLED_BYTES: [u64; 4] = [16 << 10, 256 << 10, 2 << 20, 16 << 20];
/// Lines are out of order by less than this.
const MAX_DISORDER: Duration = Duration::from_secs(120);
/// The first time of a file is searched for this far.
const LOOKAHEAD_BYTES: usize = 1 << 20;
const MAX_HANDOVERS: usize = 10_000;

/// The last time of each path, with the moment at which its file was found. The file that follows
/// a rotation belongs to the same stream, and often begins in the same second.
#[derive(Default)]
pub(super) struct Handovers(HashMap<String, (i64, Run)>);

impl Handovers {
    /// The last time of the stream of a log.
    pub(super) fn last_of(&self, log: &FilePosition) -> Option<Run> {
        self.0.get(&log.path).map(|(_, run)| *run)
    }

    pub(super) fn save(&mut self, position: &FilePosition, times: &OwnTimes) {
        if self.0.len() >= MAX_HANDOVERS {
            self.0.clear();
        }
        if let Some(run) = times.run() {
            self.0.insert(position.path.clone(), (position.found, run));
        }
    }
}

pub(super) struct FileTimes {
    pub(super) own: OwnTimes,
    last_write: Timestamp,
    /// The facts of an earlier reader, until this one has passed its lines.
    known: Option<KnownTimes>,
    /// The time of the next line if the file has no times.
    pub(super) next_fallback: i64,
    is_at_start: bool,
    /// True if the present lines were written while the reader waited at the end.
    is_followed: bool,
}

/// The complete lines within `length` bytes from `start`. The first may lack its beginning.
fn lines_at(context: &Context, file: &File, start: u64, length: usize) -> io::Result<LineReader> {
    let mut lines = line_reader(context).skipping_holes();
    lines.seek(&identity::head(file)?, start);
    lines.push_bytes(&identity::read_at(file, start, length)?);
    Ok(lines)
}

impl FileTimes {
    pub(super) fn new(context: &Context, rules: &TimeRules, file: &File, position: &FilePosition) -> io::Result<Self> {
        let offset = position.offset;
        let last_write = last_write(&file.metadata()?);
        let mut times = Self {
            own: OwnTimes::new(rules.clone()),
            last_write,
            known: position.times.filter(|known| known.until >= offset),
            next_fallback: 0,
            is_at_start: offset == 0,
            is_followed: false,
        };

        for length in RECALLED_BYTES {
            // An even offset keeps the units of UTF-16 aligned.
            let start = offset.saturating_sub(length) & !1;
            times.own = OwnTimes::new(rules.clone());
            times.own.reader =
                TimeReader::resume(rules.clone(), position.times.map(|known| known.format).unwrap_or_default());
            let span = times.recall(context, file, start, offset)?;
            if start == 0 || span > MAX_DISORDER {
                break;
            }

            // Earlier lines may have the same time, but they are fewer than their bytes.
            if span.is_zero()
                && let Some(run) = times.own.run()
            {
                times.own.continue_after(Run { lines: start as i64, ..run });
            }
        }

        let _of_earlier_lines = times.own.take_notice();
        times.own.check_lag(None);
        if offset > 0 {
            // Nothing tells when the next line was written.
            times.own.add_idle(PAUSE);
        }
        Ok(times)
    }

    /// Reads the lines from `start` to `end`. Returns the time between the first and the last.
    fn recall(&mut self, context: &Context, file: &File, start: u64, end: u64) -> io::Result<Duration> {
        let mut lines = lines_at(context, file, start, (end - start) as usize)?;
        if start > 0 {
            let _incomplete = lines.next_line();
            self.preview(context, file, lines.offset())?;
        } else {
            self.look_ahead(context, file, 0)?;
        }

        let mut first = None;
        while let Ok(Some(line)) = lines.next_line() {
            self.next(&line.text, self.last_write);
            first = first.or(self.own.run());
        }
        Ok(first.zip(self.own.run()).map_or(Duration::ZERO, |(first, last)| last.time.since(first.time)))
    }

    fn look_ahead(&mut self, context: &Context, file: &File, start: u64) -> io::Result<()> {
        self.preview(context, file, start)?;
        self.own.look_through(&mut lines_at(context, file, start, LOOKAHEAD_BYTES)?, self.written());
        Ok(())
    }

    /// Reads ahead to the end of the lines that an earlier reader has had, or else of the file.
    fn preview(&mut self, context: &Context, mut file: &File, start: u64) -> io::Result<()> {
        let (end, last_write) = match self.known {
            Some(known) => (known.until, Timestamp(known.latest)),
            None => (file.metadata()?.len(), self.last_write),
        };

        let lookahead = Lookahead::resume(&self.own.reader, lines_at(context, file, start, 0)?, last_write);
        file.seek(SeekFrom::Start(start))?;
        self.own.adopt(&lookahead.read(file.take(end.saturating_sub(start))));
        Ok(())
    }

    /// The last write of the file when its next line was first read.
    fn written(&self) -> Timestamp {
        self.known.map_or(self.last_write, |known| Timestamp(known.last_write))
    }

    /// Prepares for the line at `offset`.
    pub(super) fn reach(&mut self, context: &Context, file: &File, offset: u64) {
        if self.known.take_if(|known| offset >= known.until).is_some() {
            let _met_by_the_next_read = self.preview(context, file, offset);
        }
    }

    pub(super) fn next(&mut self, line: &[u8], fallback: Timestamp) -> Timestamp {
        self.own.next(line, self.written(), fallback)
    }

    /// Returns the facts to save when the lines before `until` have their times.
    pub(super) fn known(&self, until: u64) -> Option<KnownTimes> {
        let latest = self.own.run()?.time.0;
        Some(self.known.unwrap_or(KnownTimes {
            format: self.own.reader.format(),
            until,
            latest,
            last_write: self.last_write.0,
        }))
    }

    /// Prepares for the lines from `offset` on, which have just been read. `was_at_end` tells if
    /// the read before has reached the end of the file.
    pub(super) fn prepare(&mut self, context: &Context, file: &File, offset: u64, was_at_end: bool) -> io::Result<()> {
        let write_before = std::mem::replace(&mut self.last_write, last_write(&file.metadata()?));
        self.is_followed = context.options.follow && was_at_end && self.last_write > write_before;
        if self.is_followed {
            self.own.add_idle(self.last_write.since(write_before));
        }
        self.next_fallback = self.next_fallback.max(self.last_write.0.saturating_add_unsigned(offset));

        self.reach(context, file, offset);

        // Later lines of a file without times must not be searched again and again.
        if !self.own.has_time() && offset < LOOKAHEAD_BYTES as u64 {
            self.look_ahead(context, file, offset)?;
        } else if self.own.has_paused() {
            self.own.look_through(&mut lines_at(context, file, offset, AFTER_PAUSE_BYTES)?, self.last_write);
        }
        Ok(())
    }

    /// Ends a read. Only the last line of a file is known to be as recent as its last write.
    pub(super) fn check_lag(&mut self, is_at_end: bool) {
        self.own.check_lag((self.is_followed && is_at_end).then_some(self.last_write));
    }

    /// Continues the numbers of the file that had this path before.
    pub(super) fn take_over(&mut self, handovers: &Handovers, position: &FilePosition) {
        if std::mem::take(&mut self.is_at_start)
            && let Some((found, run)) = handovers.0.get(&position.path)
            && *found != position.found
        {
            self.own.continue_after(*run);
        }
    }
}
