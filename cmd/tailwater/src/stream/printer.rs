//! Prints lines and notices in the order of their arrival, on a thread of its own.

use std::collections::HashMap;
use std::fs::File;
use std::io::{self, BufWriter, Seek as _, Stdout, Write as _};
use std::sync::Arc;
use std::time::{Duration, Instant};

use tailwater_client::response::LogEntry;
use tailwater_meaning::id::CORRELATION_ID;
use tailwater_model::format::format_count;
use tailwater_model::{LabelSet, Timestamp};
use tailwater_source::{Entry, Event, Notice, NoticeKind, Sink};
use tailwater_terminal::render::{Annotations, EntryRenderer};
use tailwater_terminal::{Screen, escape, print_status};
use tokio::runtime::Handle;
use tokio::sync::mpsc;

use super::filter::Filter;
use super::merge::Merge;
use super::status::{REFRESH_INTERVAL, StatusLine, columns};
use crate::collect::report::notice_line;

/// Lines that are printed between two looks at the keys.
const STEP_BYTES: usize = 256 << 10;
/// The histories of all inputs are merged until none has arrived for this time, within the limits
/// below. It exceeds the wait of an entry for its next line.
const HISTORY_SILENCE: Duration = Duration::from_millis(240);
const MAX_HISTORY_TIME: Duration = Duration::from_secs(2);
const MAX_HISTORY_BYTES: usize = 32 << 20;
/// A pause ends by itself when its file has this size.
const MAX_PAUSED_BYTES: u64 = 1 << 30;
/// A line is late if one that is this much newer has been printed.
const LATE: Duration = Duration::from_secs(1);

#[derive(Clone, Copy, Default)]
pub(super) struct Printed {
    pub(super) lines: u64,
    pub(super) late: u64,
}

/// The output that waits during a pause.
struct Paused {
    file: BufWriter<File>,
    lines: u64,
}

pub(super) struct Printer {
    pub(super) sink: Arc<Sink>,
    pub(super) filter: Filter,
    pub(super) renderer: EntryRenderer,
    pub(super) status: StatusLine,
    pub(super) screen: Screen,
    pub(super) keys: Option<mpsc::Receiver<u8>>,
    pub(super) shows_ids: bool,
    /// A pipe continues without a gap, but a person wants the present lines, not the night's.
    pub(super) shows_backlog: bool,
    /// Print all entries at the end, in order of time.
    pub(super) merges: bool,
    pub(super) quiet: bool,
    /// Earlier lines are history.
    pub(super) started: Timestamp,
}

struct Output {
    out: BufWriter<Stdout>,
    paused: Option<Paused>,
    merge: Option<Merge>,
    entry: LogEntry,
    latest: Timestamp,
    printed: Printed,
}

/// The reason why the printer has woken up.
enum Wake {
    Key(u8),
    /// Events wait, or the status line is due.
    Refresh,
    /// The queue has ended.
    End,
}

/// A part of the merged history.
enum Item<'a> {
    Entry(Entry<'a>),
    Other(&'a Event),
}

fn entries(event: &Event) -> impl Iterator<Item = Entry<'_>> {
    let chunk = if let Event::Lines(chunk) = event { Some(chunk) } else { None };
    chunk.into_iter().flat_map(|chunk| chunk.entries())
}

/// Sorts by time. Each stream keeps its order, and a notice stays behind the lines of its input.
fn in_order_of_time(events: &[Event]) -> Vec<(Timestamp, Item<'_>)> {
    let mut latest_of_stream = HashMap::new();
    let mut latest_of_input = HashMap::new();
    let mut items = Vec::new();

    for event in events {
        match event {
            Event::Lines(chunk) => {
                for entry in chunk.entries() {
                    let time = latest_of_stream.entry(entry.stream.labels.address()).or_insert(entry.time);
                    *time = entry.time.max(*time);
                    let latest = latest_of_input.entry(&*entry.stream.name).or_insert(*time);
                    *latest = (*latest).max(*time);
                    items.push((*time, Item::Entry(entry)));
                }
            }
            Event::Notice(_, notice) => {
                let time = latest_of_input.get(&*notice.source).copied().unwrap_or(Timestamp::MIN);
                items.push((time, Item::Other(event)));
            }
            Event::Prompt(_) => items.push((Timestamp::MAX, Item::Other(event))),
        }
    }

    items.sort_by_key(|(time, _)| *time);
    items
}

impl Printer {
    /// Prints until the queue ends. If the output fails, it stops the sources. It blocks.
    pub(super) fn run(mut self) -> io::Result<Printed> {
        let mut output = Output {
            out: BufWriter::with_capacity(64 << 10, io::stdout()),
            paused: None,
            merge: self.merges.then(Merge::new),
            entry: LogEntry { timestamp: Timestamp::MIN, line: String::new(), labels: LabelSet::default() },
            latest: Timestamp::MIN,
            printed: Printed::default(),
        };
        let result = self.print_all(&mut output);

        self.sink.stop();
        self.sink.to_terminal.close();
        self.sink.to_terminal.take(usize::MAX);
        result.map(|()| output.printed)
    }

    fn print_all(&mut self, output: &mut Output) -> io::Result<()> {
        // The first entry may go into a merge, and come out after others.
        self.renderer.write_header(&mut output.out)?;

        let mut has_merged = false;
        loop {
            self.status.draw(&mut output.out, output.paused.as_ref().map(|paused| paused.lines))?;
            output.out.flush()?;

            match Handle::current().block_on(self.wait()) {
                Wake::Key(key) => self.press(output, key)?,
                Wake::Refresh => {}
                Wake::End => break,
            }

            let events = self.sink.to_terminal.take(STEP_BYTES);
            if !has_merged && self.has_history(&events) {
                has_merged = true;
                self.print_history(output, events)?;
            } else {
                self.widen_for(&events);
                for event in &events {
                    self.print_event(output, event)?;
                }
            }

            if let Some(paused) = &mut output.paused
                && paused.file.stream_position().is_ok_and(|at| at > MAX_PAUSED_BYTES)
            {
                self.resume(output)?;
            }
        }

        self.resume(output)?;
        self.status.erase(&mut output.out)?;
        if let Some(merge) = output.merge.take() {
            merge.write_to(&mut output.out)?;
        }
        output.out.flush()
    }

    async fn wait(&mut self) -> Wake {
        tokio::select! {
            biased;
            Some(key) = async { self.keys.as_mut()?.recv().await } => Wake::Key(key),
            is_open = self.sink.to_terminal.ready(1) => if is_open { Wake::Refresh } else { Wake::End },
            () = tokio::time::sleep(REFRESH_INTERVAL) => Wake::Refresh,
        }
    }

    fn has_history(&self, events: &[Event]) -> bool {
        events.iter().flat_map(entries).any(|entry| entry.time < self.started)
    }

    fn widen_for(&mut self, events: &[Event]) {
        for event in events {
            if let Some(first) = entries(event).next() {
                self.renderer.widen_to(&first.stream.name);
            }
        }
    }

    /// Waits for the histories of the other inputs, and prints all in order of time.
    fn print_history(&mut self, output: &mut Output, mut events: Vec<Event>) -> io::Result<()> {
        self.await_histories(&mut events);
        self.widen_for(&events);

        for (_, item) in in_order_of_time(&events) {
            match item {
                Item::Entry(entry) => self.print_entry(output, entry)?,
                Item::Other(event) => self.print_event(output, event)?,
            }
        }
        Ok(())
    }

    fn await_histories(&self, events: &mut Vec<Event>) {
        let queue = &self.sink.to_terminal;
        let began = Instant::now();
        let mut deadline = began + HISTORY_SILENCE;
        let mut bytes = 0;

        while bytes < MAX_HISTORY_BYTES && Instant::now() < deadline {
            let arrival = async { tokio::time::timeout_at(deadline.into(), queue.ready(1)).await };
            if Handle::current().block_on(arrival) != Ok(true) {
                return;
            }

            bytes += queue.bytes();
            let more = queue.take(usize::MAX);
            if self.has_history(&more) {
                deadline = (Instant::now() + HISTORY_SILENCE).min(began + MAX_HISTORY_TIME);
            }
            events.extend(more);
        }
    }

    fn print_event(&mut self, output: &mut Output, event: &Event) -> io::Result<()> {
        match event {
            Event::Lines(chunk) => {
                for entry in chunk.entries() {
                    self.print_entry(output, entry)?;
                }
            }
            Event::Notice(time, notice) => self.print_notice(output, *time, notice)?,
            Event::Prompt(text) if self.screen.out_is_terminal => {
                escape::display(text, 0, self.status.prompt.insert(String::new()));
            }
            Event::Prompt(_) => {}
        }
        Ok(())
    }

    fn print_notice(&mut self, output: &mut Output, time: Timestamp, notice: &Notice) -> io::Result<()> {
        let clock = self.renderer.times.short(time);
        let Some(line) = notice_line(&clock, notice, self.quiet, self.screen.err) else { return Ok(()) };

        if self.screen.err_is_terminal
            && let Some(paused) = &mut output.paused
        {
            return writeln!(paused.file, "{line}");
        }

        self.status.erase(&mut output.out)?;
        output.out.flush()?;
        print_status(&line);
        Ok(())
    }

    fn print_entry(&mut self, output: &mut Output, entry: Entry<'_>) -> io::Result<()> {
        // A whole line of the program takes the place of its unfinished one.
        if self.status.prompt.is_some() && entry.stream.metadata.iter().any(|(name, _)| name == "pid") {
            self.status.prompt = None;
        }
        if (entry.is_backlog && !self.shows_backlog) || !self.filter.apply(entry, &mut output.entry) {
            return Ok(());
        }

        output.printed.lines += 1;
        output.printed.late += u64::from(entry.time >= self.started && output.latest.since(entry.time) > LATE);
        output.latest = output.latest.max(entry.time);

        let notes = Annotations {
            name: Some(&entry.stream.name),
            id: if self.shows_ids { output.entry.labels.get(CORRELATION_ID) } else { None },
            is_undated: entry.is_undated,
        };
        if let Some(merge) = &mut output.merge {
            let mut text = Vec::new();
            self.renderer.write_as(&mut text, &output.entry, notes)?;
            return merge.add(&entry.stream.name, entry.time, &text);
        }
        if let Some(paused) = &mut output.paused {
            paused.lines += 1;
            return self.renderer.write_as(&mut paused.file, &output.entry, notes);
        }

        self.status.erase(&mut output.out)?;
        self.renderer.write_as(&mut output.out, &output.entry, notes)
    }

    fn press(&mut self, output: &mut Output, key: u8) -> io::Result<()> {
        self.status.erase(&mut output.out)?;
        match key {
            b' ' if output.paused.is_some() => self.resume(output)?,
            b' ' => match tempfile::tempfile() {
                Ok(file) => {
                    output.paused = Some(Paused { file: BufWriter::new(file), lines: 0 });
                    self.rule(output, "paused; lines are still collected, Space resumes")?;
                }
                Err(error) => self.sink.notify(NoticeKind::Warning, "tailwater", format!("cannot pause: {error}")),
            },
            b'\n' | b'\r' => {
                let time = self.renderer.times.short(Timestamp::now());
                self.rule(output, &format!("mark {time}"))?;
            }
            b'c' => output.out.write_all(b"\x1b[H\x1b[2J")?,
            b't' => self.renderer.shows_time = !self.renderer.shows_time,
            b's' => self.renderer.toggle_sources(),
            b'q' => self.sink.stop(),
            b'?' | b'h' => self.rule(output, "Space pause · C clear · Enter mark · T times · S sources · Q quit")?,
            _ => {}
        }
        Ok(())
    }

    fn resume(&mut self, output: &mut Output) -> io::Result<()> {
        let Some(Paused { mut file, lines }) = output.paused.take() else { return Ok(()) };
        self.status.erase(&mut output.out)?;
        file.rewind()?;
        io::copy(file.get_mut(), &mut output.out)?;
        self.rule(output, &format!("resumed; {} arrived during the pause", format_count(lines, "line")))
    }

    fn rule(&self, output: &mut Output, text: &str) -> io::Result<()> {
        let width = columns() - 1;
        writeln!(output.out, "{}", self.screen.out.dim(format!("{:─<width$}", format!("── {text} "))))
    }
}
