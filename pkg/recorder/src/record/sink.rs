//! Writes the lines of a recording, and what is missing of them.

use std::time::Duration;

use tailwater_capture::{Batch, Converter, Error, Event, Recorder, Stats};
use tailwater_client::response::LogEntry;
use tailwater_client::tail::event::TailEvent;
use tailwater_client::tail::feed::Item;
use tailwater_model::Timestamp;
use tokio::task::block_in_place;

use super::overlap::{Overlap, Source};
use super::{Elapsed, TailReporter};
use crate::Reporter;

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
    reporter: Reporter,
    tail_reporter: TailReporter,
}

impl Sink {
    pub(super) fn new(recorder: Recorder, reporter: Reporter, tail_reporter: TailReporter) -> Self {
        Self {
            recorder,
            converter: Converter::default(),
            overlap: Overlap::default(),
            batch: Batch::default(),
            tailed: None,
            has_gaps: false,
            reporter,
            tail_reporter,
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
                (self.tail_reporter.on_event)(&event);
                if event.is_loss() {
                    let lines = match &event {
                        TailEvent::Dropped(dropped) => dropped.iter().map(|part| part.count).sum(),
                        _ => 0,
                    };
                    self.add_gap(lines, &(self.tail_reporter.describe)(&event));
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

    /// The time from which a query finds the lines that the tail has not delivered. `None` if the
    /// tail had no line.
    pub(super) fn overlap_start(&self) -> Option<Timestamp> {
        let start = self.tailed?.saturating_sub(DISORDER);
        Some(start.max(self.overlap.remembered_from()))
    }

    pub(super) fn flush(&mut self) -> Result<(), Error> {
        let written = self.recorder.write(&std::mem::take(&mut self.batch));

        for event in self.recorder.take_events() {
            if let Event::RotationFailed(text) | Event::Notice(text) = event {
                self.reporter.warn(text);
            }
        }
        written
    }

    pub(super) fn report(&self, elapsed: Option<Elapsed>) {
        (self.tail_reporter.on_progress)(self.recorder.stats(), elapsed);
    }

    pub(super) fn sync(&mut self) {
        let Some(file) = self.recorder.tick() else { return };

        if let Err(error) = block_in_place(|| file.sync_data()) {
            self.add_gap(0, &format!("the disk did not confirm the last lines: {error}"));
        }
    }

    /// Finishes the capture, also after a failure.
    pub(super) fn finish(&mut self, error: Option<&crate::Error>) -> Result<Stats, Error> {
        let flush_error = self.flush().err().map(|error| error.to_string());
        if let Some(cause) = error.map(ToString::to_string).or(flush_error) {
            self.add_gap(0, &format!("the recording ended early: {}", cause.lines().next().unwrap_or_default()));
        }

        self.recorder.stop()?;
        Ok(self.recorder.stats())
    }
}
