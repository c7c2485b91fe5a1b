//! The own times of the lines of a file that is read from any offset.
//!
//! A reader first goes through the lines before its offset, so it numbers equal times as a reader
//! from the beginning does. Positions therefore hold only the times that follow from a pause.

use std::collections::HashMap;
use std::fs::File;
use std::io;
use std::time::Duration;

use jiff::tz::TimeZone;
use tailwater_model::Timestamp;

use super::identity;
use crate::checkpoint::FilePosition;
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

pub(super) struct FileTimes {
    pub(super) own: OwnTimes,
    pub(super) last_write: Timestamp,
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
    pub(super) fn new(context: &Context, zone: &TimeZone, file: &File, offset: u64) -> io::Result<Self> {
        let last_write = last_write(&file.metadata()?);
        let mut times = Self {
            own: OwnTimes::new(zone.clone()),
            last_write,
            next_fallback: 0,
            is_at_start: offset == 0,
            is_followed: false,
        };

        for length in RECALLED_BYTES {
            // An even offset keeps the units of UTF-16 aligned.
            let start = offset.saturating_sub(length) & !1;
            times.own = OwnTimes::new(zone.clone());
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
        } else {
            self.look_ahead(context, file, 0)?;
        }

        let mut first = None;
        while let Ok(Some(line)) = lines.next_line() {
            self.own.next(&line.text, self.last_write, self.last_write);
            first = first.or(self.own.run());
        }
        Ok(first.zip(self.own.run()).map_or(Duration::ZERO, |(first, last)| last.time.since(first.time)))
    }

    fn look_ahead(&mut self, context: &Context, file: &File, start: u64) -> io::Result<()> {
        self.own.look_through(&mut lines_at(context, file, start, LOOKAHEAD_BYTES)?, self.last_write);
        Ok(())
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

    pub(super) fn hand_over(&self, handovers: &mut Handovers, position: &FilePosition) {
        if handovers.0.len() >= MAX_HANDOVERS {
            handovers.0.clear();
        }
        if let Some(run) = self.own.run() {
            handovers.0.insert(position.path.clone(), (position.found, run));
        }
    }
}
