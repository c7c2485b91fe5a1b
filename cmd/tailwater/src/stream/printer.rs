//! Prints lines and notices in the order of their arrival, on a thread of its own.

use std::collections::HashMap;
use std::fs::File;
use std::io::{self, BufWriter, Seek as _, Stdout, Write as _};
use std::sync::Arc;
use std::time::{Duration, Instant};

use tailwater_agent::CORRELATION_ID;
use tailwater_client::response::LogEntry;
use tailwater_model::format::format_count;
use tailwater_model::{LabelSet, Timestamp};
use tailwater_source::{Entry, Event, NoticeKind, Sink};
use tailwater_terminal::render::{Annotations, EntryRenderer};
use tailwater_terminal::{Screen, escape, print_status};
use tokio::runtime::Handle;
use tokio::sync::mpsc;

use super::filter::Filter;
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
    pub(super) quiet: bool,
    /// Earlier lines are history.
    pub(super) started: Timestamp,
}

struct Output {
    out: BufWriter<Stdout>,
    paused: Option<Paused>,
    entry: LogEntry,
    latest: Timestamp,
    printed: Printed,
}

fn entries(events: &[Event]) -> impl Iterator<Item = Entry<'_>> {
    events
        .iter()
        .filter_map(|event| if let Event::Lines(chunk) = event { Some(chunk.entries()) } else { None })
        .flatten()
}

impl Printer {
    /// Prints until the queue ends. If the output fails, it stops the sources. It blocks.
    pub(super) fn run(mut self) -> io::Result<Printed> {
        let mut output = Output {
            out: BufWriter::with_capacity(64 << 10, io::stdout()),
            paused: None,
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
        let mut has_merged = false;
        loop {
            self.status.draw(&mut output.out, &self.sink, output.paused.as_ref().map(|paused| paused.lines))?;
            output.out.flush()?;
            let (key, is_open) = Handle::current().block_on(async {
                tokio::select! {
                    biased;
                    Some(key) = async { self.keys.as_mut()?.recv().await } => (Some(key), true),
                    is_open = self.sink.to_terminal.ready(1) => (None, is_open),
                    () = tokio::time::sleep(REFRESH_INTERVAL) => (None, true),
                }
            });
            if !is_open {
                self.resume(output)?;
                self.status.erase(&mut output.out)?;
                return output.out.flush();
            }
            key.map_or(Ok(()), |key| self.press(output, key))?;
            let events = self.sink.to_terminal.take(STEP_BYTES);
            if !has_merged && entries(&events).any(|entry| entry.time < self.started) {
                has_merged = true;
                self.print_history(output, events)?;
            } else {
                self.widen_for(&events);
                events.iter().try_for_each(|event| self.print_event(output, event))?;
            }
            if output
                .paused
                .as_mut()
                .is_some_and(|paused| paused.file.stream_position().is_ok_and(|at| at > MAX_PAUSED_BYTES))
            {
                self.resume(output)?;
            }
        }
    }

    fn widen_for(&mut self, events: &[Event]) {
        events
            .chunks(1)
            .filter_map(|event| entries(event).next())
            .for_each(|first| self.renderer.widen_to(&first.stream.name));
    }

    /// Waits for the histories of the other inputs, and prints all in order of time.
    fn print_history(&mut self, output: &mut Output, mut events: Vec<Event>) -> io::Result<()> {
        let (queue, began, mut bytes) = (&self.sink.to_terminal, Instant::now(), 0);
        let mut deadline = began + HISTORY_SILENCE;
        while bytes < MAX_HISTORY_BYTES
            && Instant::now() < deadline
            && Handle::current().block_on(async { tokio::time::timeout_at(deadline.into(), queue.ready(1)).await })
                == Ok(true)
        {
            bytes += queue.bytes();
            let more = queue.take(usize::MAX);
            if entries(&more).any(|entry| entry.time < self.started) {
                deadline = (Instant::now() + HISTORY_SILENCE).min(began + MAX_HISTORY_TIME);
            }
            events.extend(more);
        }
        self.widen_for(&events);
        // Each stream keeps its order, and a notice stays behind the lines of its input.
        let (mut of_stream, mut of_input, mut items) = (HashMap::new(), HashMap::new(), Vec::new());
        for event in &events {
            match event {
                Event::Lines(chunk) => items.extend(chunk.entries().map(|entry| {
                    let time = of_stream.entry(entry.stream.labels.address()).or_insert(entry.time);
                    *time = entry.time.max(*time);
                    let latest = of_input.entry(&*entry.stream.name).or_insert(*time);
                    *latest = (*latest).max(*time);
                    (*time, event, Some(entry))
                })),
                Event::Notice(_, notice) => {
                    items.push((of_input.get(&*notice.source).copied().unwrap_or(Timestamp::MIN), event, None))
                }
                Event::Prompt(_) => items.push((Timestamp::MAX, event, None)),
            }
        }
        items.sort_by_key(|(time, ..)| *time);
        items.into_iter().try_for_each(|(_, event, entry)| match entry {
            Some(entry) => self.print_entry(output, entry),
            None => self.print_event(output, event),
        })
    }

    fn print_event(&mut self, output: &mut Output, event: &Event) -> io::Result<()> {
        match event {
            Event::Lines(chunk) => return chunk.entries().try_for_each(|entry| self.print_entry(output, entry)),
            Event::Notice(time, notice) => {
                let Some(line) = notice_line(&self.renderer.times.short(*time), notice, self.quiet, self.screen.err)
                else {
                    return Ok(());
                };
                if let Some(paused) = output.paused.as_mut().filter(|_| self.screen.err_is_terminal) {
                    return writeln!(paused.file, "{line}");
                }
                self.status.erase(&mut output.out)?;
                output.out.flush()?;
                print_status(&line);
            }
            Event::Prompt(text) if self.screen.out_is_terminal => {
                escape::display(text, 0, self.status.prompt.insert(String::new()))
            }
            Event::Prompt(_) => {}
        }
        Ok(())
    }

    fn print_entry(&mut self, output: &mut Output, entry: Entry<'_>) -> io::Result<()> {
        self.status.prompt.take_if(|_| entry.stream.metadata.iter().any(|(name, _)| name == "pid"));
        if (entry.is_backlog && !self.shows_backlog) || !self.filter.apply(entry, &mut output.entry) {
            return Ok(());
        }
        output.printed.lines += 1;
        output.printed.late += u64::from(entry.time >= self.started && output.latest.since(entry.time) > LATE);
        output.latest = output.latest.max(entry.time);
        let notes = Annotations {
            name: Some(&entry.stream.name),
            id: self.shows_ids.then(|| output.entry.labels.get(CORRELATION_ID)).flatten(),
            is_undated: entry.is_undated,
        };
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
            b't' => self.renderer.shows_time ^= true,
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
