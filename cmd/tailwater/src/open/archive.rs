//! Opens an input, and finds the texts in it: itself, or the members of an archive. Nothing is
//! extracted to disk.

use std::fs::File;
use std::io::{self, Cursor, Read};
use std::os::fd::AsFd as _;
use std::os::unix::fs::FileExt as _;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use flate2::read::DeflateDecoder;
use rawzip::time::ZipDateTimeKind;
use rawzip::{CompressionMethod, RECOMMENDED_BUFFER_SIZE, ZipArchive};
use tailwater_capture::{Capture, ErrorKind, Faults, Filter, Importer, Period};
use tailwater_model::Timestamp;
use tailwater_source::is_binary;
use tailwater_source::unpack::{Counted, examine, is_tar, plausible_last_write, unpack};
use tokio_util::sync::CancellationToken;

use super::load::{Batch, Message, Worker};
use super::names::{self, Members};
use super::pipe::{Pause, Pipe, WithoutPauses};
use super::survey::{Input, Kind};
use super::text::{self, Text};

/// The beginning of a content, which shows its kind and its first time.
const START_BYTES: u64 = 256 << 10;
/// Smaller files are checked whole before their lines are used.
const MAX_EXAMINED_BYTES: u64 = 1 << 20;
/// Archives within archives are read to this depth.
const MAX_DEPTH: usize = 3;
const TAR_HEADER_BYTES: usize = 512;
const ZIP_SIGNATURE: [u8; 4] = *b"PK\x03\x04";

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

/// Gives an error once, after the bytes that were read before it.
struct Deferred(Option<io::Error>);

impl Read for Deferred {
    fn read(&mut self, _buffer: &mut [u8]) -> io::Result<usize> {
        self.0.take().map_or(Ok(0), Err)
    }
}

/// A file, or a member of an archive.
struct Content<'a> {
    name: &'a str,
    /// The path from which its service is named.
    path: &'a Path,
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

        let mut signature = [0; 4];
        if file.read_exact_at(&mut signature, 0).is_ok() && signature == ZIP_SIGNATURE {
            return self.read_zip(file, &content);
        }

        let start = start_of(&input.path);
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
        let mut all =
            Cursor::new(&start).chain(Deferred(read.err())).chain(unpacked.take(if has_ended { 0 } else { u64::MAX }));

        if is_tar(&start) && content.depth < MAX_DEPTH {
            return self.read_tar(&mut WithoutPauses(all), content);
        }
        if is_binary(&start, self.shared.rules.encoding) {
            return Err(io::Error::new(io::ErrorKind::InvalidInput, "is binary and is skipped"));
        }

        let service = match content.depth {
            0 => self.shared.services.lock().name_of(content.path),
            _ => names::of_member(content.path),
        };
        let Content { name, last_write, is_windows_1252, .. } = *content;
        text::read(self, &Text { name, service: &service, last_write, is_windows_1252, start: &start }, &mut all)
    }

    fn read_member(
        &self,
        archive: &Content<'_>,
        members: &mut Members,
        path: &str,
        last_write: Timestamp,
        input: &mut dyn Read,
    ) {
        // Such files hold the attributes of others, as macOS packs them.
        if path.rsplit('/').next().is_some_and(|name| name.starts_with("._") || name == ".DS_Store") {
            return;
        }

        let path = path.trim_start_matches("./").trim_start_matches('/');
        let name = format!("{}/{}", archive.name, members.name_of(path));
        let folder = if archive.depth == 0 { None } else { archive.path.parent() };
        let member = Content {
            name: &name,
            path: &folder.unwrap_or(Path::new("")).join(path),
            last_write: plausible_last_write(last_write),
            is_windows_1252: None,
            depth: archive.depth + 1,
        };
        if let Err(error) = self.read_content(input, &member) {
            self.report(&name, false, &error);
        }
    }

    fn read_tar(&self, input: &mut dyn Read, content: &Content<'_>) -> io::Result<()> {
        let damaged = |error: io::Error| io::Error::other(format!("the archive is truncated or damaged ({error})"));
        let mut archive = tar::Archive::new(input);
        let mut members = Members::default();
        for entry in archive.entries().map_err(damaged)? {
            let mut entry = entry.map_err(damaged)?;
            let kind = entry.header().entry_type();
            if kind.is_file() || kind.is_gnu_sparse() {
                let path = String::from_utf8_lossy(&entry.path_bytes()).into_owned();
                let seconds = entry.header().mtime().unwrap_or(0);
                let last_write = Timestamp(0).saturating_add(std::time::Duration::from_secs(seconds));
                self.read_member(content, &mut members, &path, last_write, &mut entry);
            }
        }

        // A whole archive ends with two blocks of zeros, of which one is read. The checksum of the
        // compression follows them.
        match io::copy(archive.into_inner(), &mut io::sink())? {
            0 => Err(io::Error::other("the archive lacks its end, so it may be truncated")),
            _ => Ok(()),
        }
    }

    fn read_zip(&self, file: File, content: &Content<'_>) -> io::Result<()> {
        let damaged = |error: rawzip::Error| io::Error::other(format!("the archive is truncated or damaged ({error})"));
        let mut buffer = vec![0; RECOMMENDED_BUFFER_SIZE];
        let archive = ZipArchive::from_file(file, &mut buffer).map_err(damaged)?;

        let mut members = Members::default();
        let mut entries = archive.entries(&mut buffer);
        while let Some(header) = entries.next_entry().map_err(damaged)?
            && !self.shared.stop.is_cancelled()
        {
            if header.is_dir() || header.mode().is_symlink() {
                continue;
            }

            let path = String::from_utf8_lossy(header.file_path().as_bytes()).replace('\\', "/");
            let entry = archive.get_entry(header.wayfinder()).map_err(damaged)?;
            let stored = Counted::new(entry.reader(), &self.shared.read_bytes);
            let unpacked: Option<Box<dyn Read>> = match header.compression_method() {
                _ if header.flags().is_encrypted() => None,
                CompressionMethod::DEFLATE => Some(Box::new(DeflateDecoder::new(stored))),
                CompressionMethod::STORE => Some(Box::new(stored)),
                _ => None,
            };
            let Some(unpacked) = unpacked else {
                let error = io::Error::other("is encrypted, or compressed in a rare way; extract it with unzip");
                self.report(&format!("{}/{path}", content.name), false, &error);
                continue;
            };

            let last_write = self.zip_time(&header.last_modified()).unwrap_or(content.last_write);
            self.read_member(content, &mut members, &path, last_write, &mut entry.verifying_reader(unpacked));
        }
        Ok(())
    }

    fn zip_time(&self, time: &ZipDateTimeKind) -> Option<Timestamp> {
        let zone = match time {
            ZipDateTimeKind::Utc(_) => jiff::tz::TimeZone::UTC,
            ZipDateTimeKind::Local(_) => self.shared.rules.zones.common(),
        };
        let date = jiff::civil::Date::new(time.year() as i16, time.month() as i8, time.day() as i8).ok()?;
        let clock = jiff::civil::Time::new(time.hour() as i8, time.minute() as i8, time.second() as i8, 0).ok()?;
        let nanos = zone.to_timestamp(date.to_datetime(clock)).ok()?.as_nanosecond();
        nanos.try_into().ok().map(Timestamp)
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
        Err(io::Error::other("the capture is incomplete; tailwater capture inspect says what it lacks"))
    }
}

/// The first block of a file's content. It is shorter if the file cannot be read.
fn start_of(path: &Path) -> Vec<u8> {
    let mut start = Vec::new();
    let _reported_later = File::open(path)
        .and_then(unpack)
        .and_then(|content| content.take(TAR_HEADER_BYTES as u64).read_to_end(&mut start));
    start
}

/// Returns true if the first member of an archive is named as a part of a capture.
fn is_snapshot(start: &[u8]) -> bool {
    let name = String::from_utf8_lossy(start.split(|byte| *byte == 0).next().unwrap_or_default());
    let is_data = name.starts_with(|first: char| first.is_ascii_digit()) && name.ends_with(".jsonl.zst");
    is_tar(start) && (is_data || name == "metadata.json" || name == "index.jsonl")
}
