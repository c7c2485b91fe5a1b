//! Writes the lines of a recording, and what is missing of them.

use std::time::Duration;

use tailwater_capture::{Batch, Converter, Error, Event, Recorder, Stats};
use tailwater_client::response::LogEntry;
use tailwater_client::tail::event::TailEvent;
use tailwater_client::tail::feed::Item;
use tailwater_model::Timestamp;
use tailwater_terminal::report::{event_text, print_event};
use tailwater_terminal::style::Palette;
use tokio::task::block_in_place;

use super::overlap::{Overlap, Source};
use crate::capture::commands::warn;
use crate::capture::failure::Failure;

const BATCH_BYTES: usize = 1 << 20;
/// Lines of several senders reach a tail this much out of order.
const DISORDER: Duration = Duration::from_secs(2);

pub(super) struct Sink {
    recorder: Recorder,
    converter: Converter,
    overlap: Overlap,
    batch: Batch,
    /// The time of the last line of the tail.
    tailed: Option<Timestamp>,
    has_gaps: bool,
}

impl Sink {
    pub(super) fn new(recorder: Recorder) -> Self {
        Self {
            recorder,
            converter: Converter::default(),
            overlap: Overlap::default(),
            batch: Batch::default(),
            tailed: None,
            has_gaps: false,
        }
    }

    pub(super) fn add(&mut self, entry: &LogEntry, source: Source) {
        if self.overlap.admit(entry, source) {
            self.converter.add(&mut self.batch, entry.timestamp, &entry.labels, entry.line.as_bytes());
        }
    }

    pub(super) fn add_item(&mut self, item: Item) {
        match item {
            Item::Line(entry) => {
                self.tailed = Some(entry.timestamp);
                self.add(&entry, Source::Tail);
            }
            Item::Event(event) => {
                print_event(&event);
                if event.is_loss() {
                    let lines = if let TailEvent::Dropped(dropped) = &event {
                        dropped.iter().map(|part| part.count).sum()
                    } else {
                        0
                    };
                    self.add_gap(lines, &event_text(&event, Palette::new(false)));
                }
            }
        }
    }

    pub(super) fn add_gap(&mut self, lines: u64, reason: &str) {
        self.has_gaps = true;
        self.recorder.add_gap(lines, reason);
    }

    pub(super) fn is_complete(&self) -> bool {
        !self.has_gaps
    }

    pub(super) fn is_full(&self) -> bool {
        self.batch.bytes() >= BATCH_BYTES
    }

    /// From when a query finds the lines that the tail has not delivered. `None` if it had none.
    pub(super) fn overlap_start(&self) -> Option<Timestamp> {
        let remembered = self.overlap.forgotten.map(|time| time.saturating_add(Duration::from_nanos(1)));
        self.tailed.map(|time| time.saturating_sub(DISORDER)).max(remembered.filter(|_| self.tailed.is_some()))
    }

    pub(super) fn flush(&mut self) -> Result<(), Error> {
        let written = self.recorder.write(&std::mem::take(&mut self.batch));
        for event in self.recorder.take_events() {
            if let Event::RotationFailed(text) | Event::Notice(text) = event {
                warn(text);
            }
        }
        written
    }

    pub(super) fn sync(&mut self) {
        if let Some(Err(error)) = self.recorder.tick().map(|file| block_in_place(|| file.sync_data())) {
            self.add_gap(0, &format!("the disk did not confirm the last lines: {error}"));
        }
    }

    /// Finishes the capture, also after a failure.
    pub(super) fn finish(&mut self, failure: Option<&Failure>) -> Result<Stats, Error> {
        let flushed = self.flush();
        if let Some(cause) =
            failure.map(|failure| failure.message.clone()).or(flushed.err().map(|error| error.to_string()))
        {
            self.add_gap(0, &format!("the recording ended early: {}", cause.lines().next().unwrap_or_default()));
        }
        self.recorder.stop()?;
        Ok(self.recorder.stats())
    }
}
