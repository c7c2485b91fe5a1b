//! Opens an input, and finds the texts in it: itself, or the members of an archive. Nothing is
//! extracted to disk.

use std::fs::File;
use std::io::{self, Read};
use std::ops::ControlFlow;
use std::os::fd::AsFd as _;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use tailwater_capture::{Capture, ErrorKind, Faults, Filter, Importer, Period};
use tailwater_model::Timestamp;
use tailwater_source::archive::{self, MAX_DEPTH, Member, TAR_HEADER_BYTES};
use tailwater_source::is_binary;
use tailwater_source::unpack::{Counted, examine, is_tar, unpack};
use tokio_util::sync::CancellationToken;

use super::load::{Batch, Message, Worker};
use super::names;
use super::pipe::{Pause, Pipe, WithoutPauses};
use super::survey::{Input, Kind};
use super::text::{self, Text};

/// The beginning of a content, which shows its kind and its first time.
const START_BYTES: u64 = 256 << 10;
/// Smaller files are checked whole before their lines are used.
const MAX_EXAMINED_BYTES: u64 = 1 << 20;

/// Fails once the command ends, so that skipping a large member does not delay that.
struct Stoppable<'a, R> {
    input: R,
    stop: &'a CancellationToken,
}

impl<R: Read> Read for Stoppable<'_, R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if self.stop.is_cancelled() { Err(io::Error::other("stopped")) } else { self.input.read(buffer) }
    }
}

/// A file, or a member of an archive.
struct Content<'a> {
    name: &'a str,
    /// The path from which its service is named.
    path: &'a Path,
    /// True if `path` is a file that can be read again.
    is_file: bool,
    last_write: Timestamp,
    /// `None` unless all of it has been examined.
    is_windows_1252: Option<bool>,
    depth: usize,
}

impl Worker {
    /// Sends the entries of an input, and reports its problems.
    pub(super) fn read(&self, input: &Input) {
        if let Err(error) = self.read_input(input) {
            self.report(&input.name, input.is_named, &error);
        }
    }

    fn report(&self, name: &str, is_named: bool, error: &io::Error) {
        let text = format!("{name}: {error}");
        // Folders and archives hold other files than logs.
        let is_harmless = !is_named && error.kind() == io::ErrorKind::InvalidInput;
        let _stopped = self.send(if is_harmless { Message::Notice(text) } else { Message::Problem(text) });
    }

    fn read_input(&self, input: &Input) -> io::Result<()> {
        let mut content = Content {
            name: &input.name,
            path: if input.kind == Kind::Pipe { Path::new(&input.name) } else { &input.path },
            last_write: input.last_write,
            is_windows_1252: None,
            is_file: input.kind == Kind::File && input.size > 0,
            depth: 0,
        };
        let file = match input.kind {
            Kind::Capture => return self.read_capture(&Capture::open(&input.path).map_err(io::Error::other)?, input),
            Kind::Pipe if input.path.as_os_str() == "-" => io::stdin().as_fd().try_clone_to_owned()?.into(),
            Kind::Pipe | Kind::File => File::open(&input.path)?,
        };

        if input.kind == Kind::Pipe {
            return self.read_unpacked(&mut Pipe::start(file, Arc::clone(&self.shared))?, &content);
        }

        if archive::is_zip(&file) {
            let zone = self.shared.rules.zones.common();
            return archive::read_zip(file, &zone, &self.shared.read_bytes, &mut |member| {
                self.read_member(&content, member)
            });
        }

        let start = archive::start_of(&File::open(&input.path)?);
        if is_snapshot(&start)
            && let Ok(capture) = Capture::open(&input.path)
        {
            return self.read_capture(&capture, input);
        }
        if input.size <= MAX_EXAMINED_BYTES && !is_tar(&start) {
            content.is_windows_1252 = Some(examine(&file)?);
        }

        // A file that is still written is read as far as it was when the command began.
        let limit = if input.size > 0 { input.size } else { u64::MAX };
        self.read_content(&mut Counted::new(file.take(limit), &self.shared.read_bytes), &content)
    }

    fn read_content(&self, input: &mut dyn Read, content: &Content<'_>) -> io::Result<()> {
        self.read_unpacked(&mut unpack(input)?, content)
    }

    fn read_unpacked(&self, input: &mut dyn Read, content: &Content<'_>) -> io::Result<()> {
        let mut unpacked = Stoppable { input, stop: &self.shared.stop };
        let mut start = Vec::new();
        let read = loop {
            let read = unpacked.by_ref().take(START_BYTES - start.len() as u64).read_to_end(&mut start);
            let shows_kind = start.len() >= TAR_HEADER_BYTES || (start.contains(&b'\n') && !start.contains(&0));
            if shows_kind || Pause::of(&read).is_none() {
                break read;
            }
        };

        let has_ended = (start.len() as u64) < START_BYTES && Pause::of(&read).is_none();
        let mut all = archive::replay(&start, read.err(), unpacked.take(if has_ended { 0 } else { u64::MAX }));

        if is_tar(&start) && content.depth < MAX_DEPTH {
            return archive::read_tar(&mut WithoutPauses(all), &mut |member| self.read_member(content, member));
        }
        if is_binary(&start, self.shared.rules.encoding) {
            return Err(io::Error::new(io::ErrorKind::InvalidInput, "is binary and is skipped"));
        }

        let service = match content.depth {
            0 => self.shared.services.lock().name_of(content.path),
            _ => names::of_member(content.path),
        };
        let Content { name, last_write, is_windows_1252, .. } = *content;
        text::read(
            self,
            &Text {
                name,
                service: &service,
                last_write,
                is_windows_1252,
                file: content.is_file.then_some(content.path),
                start: &start,
            },
            &mut all,
        )
    }

    fn read_member(
        &self,
        archive: &Content<'_>,
        Member { path, name, last_write, content }: Member<'_>,
    ) -> ControlFlow<()> {
        let name = format!("{}/{name}", archive.name);
        let folder = if archive.depth == 0 { None } else { archive.path.parent() };
        let member = Content {
            name: &name,
            path: &folder.unwrap_or(Path::new("")).join(path),
            is_file: false,
            last_write,
            is_windows_1252: None,
            depth: archive.depth + 1,
        };

        if let Err(error) = self.read_content(content, &member) {
            self.report(&name, false, &error);
        }
        if self.shared.stop.is_cancelled() { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
    }

    fn read_capture(&self, capture: &Capture, input: &Input) -> io::Result<()> {
        let mut importer = Importer::default();
        let send = |importer: &mut Importer| {
            let Some(body) = importer.take()? else { return Ok(()) };
            let period = std::mem::replace(&mut importer.period, Period(None));
            let batch = Batch { body: body.into(), entries: std::mem::take(&mut importer.lines), period };
            self.send(Message::Batch(batch))
                .map_err(|_stopped| tailwater_capture::Error::new(ErrorKind::ClosedOutput, "stopped"))
        };

        self.shared.files.fetch_add(1, Ordering::Relaxed);
        let faults = Faults::default();
        let read = capture.for_each(&Filter::default(), |entry| {
            importer.add(entry, &faults);
            if importer.is_full() { send(&mut importer) } else { Ok(()) }
        });
        read.and(send(&mut importer)).map_err(io::Error::other)?;

        self.shared.read_bytes.fetch_add(input.size, Ordering::Relaxed);
        if capture.losses().problems.is_empty() {
            return Ok(());
        }
        Err(io::Error::other("the capture is incomplete; tailwater capture inspect shows what is missing"))
    }
}

/// Returns true if the first member of an archive is named as a part of a capture.
fn is_snapshot(start: &[u8]) -> bool {
    let name = String::from_utf8_lossy(start.split(|byte| *byte == 0).next().unwrap_or_default());
    let is_data = name.starts_with(|first: char| first.is_ascii_digit()) && name.ends_with(".jsonl.zst");
    is_tar(start) && (is_data || name == "metadata.json" || name == "index.jsonl")
}
