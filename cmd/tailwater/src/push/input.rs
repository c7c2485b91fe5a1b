//! Reads the inputs of `push` on a thread, because reads of standard input cannot be cancelled.

use std::cmp::Reverse;
use std::fs::{File, Metadata};
use std::io::{self, Read, Seek as _};
use std::os::fd::AsFd as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use jiff::tz::TimeZone;
use tailwater_meaning::TimeReader;
use tailwater_model::Timestamp;
use tailwater_source::lines::EncodingChoice;
use tailwater_source::unpack::{Counted, examine, last_write, unpack};
use tokio::runtime::Handle;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};

const CHUNK_BYTES: usize = 64 << 10;
/// Bounds how far the reader may be ahead of the sender.
const MAX_QUEUED_BYTES: usize = 1 << 20;
/// A slow pipe has a chunk for each line, which keeps its time while the server is away.
const MAX_QUEUED_CHUNKS: usize = 1 << 14;

/// The result of one read.
pub(super) struct Chunk {
    bytes: Vec<u8>,
    pub(super) read_at: Timestamp,
    _room: Option<OwnedSemaphorePermit>,
}

impl Chunk {
    /// Frees its room in the queue.
    pub(super) fn into_bytes(self) -> Vec<u8> {
        self.bytes
    }
}

/// The result of the search for Windows-1252 in an input.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Conversion {
    FromWindows1252,
    /// The input has another encoding, or the user has named one.
    None,
    /// The input cannot be read twice, so it is judged while it is read.
    Undecided,
}

/// An opened file or pipe.
pub(super) struct Input {
    pub(super) name: String,
    pub(super) conversion: Conversion,
    /// The time of the last write. `None` for a pipe.
    pub(super) modified: Option<Timestamp>,
    /// Closed at the end of the input.
    pub(super) chunks: mpsc::Receiver<io::Result<Chunk>>,
}

/// The progress through all inputs, in bytes before unpacking.
#[derive(Clone)]
pub(super) struct InputProgress {
    read: Arc<AtomicU64>,
    total: Option<u64>,
}

impl InputProgress {
    /// The reader is about 1 MB ahead of the sender.
    pub(super) fn read_bytes(&self) -> u64 {
        self.read.load(Ordering::Relaxed).min(self.total.unwrap_or(u64::MAX))
    }

    /// `None` if an input is a pipe.
    pub(super) fn total_bytes(&self) -> Option<u64> {
        self.total
    }
}

struct Opened {
    file: File,
    conversion: Conversion,
    modified: Option<Timestamp>,
}

/// Starts to read the files in order; standard input if there are none.
pub(super) fn start(
    mut files: Vec<PathBuf>,
    encoding: EncodingChoice,
) -> io::Result<(mpsc::Receiver<Input>, InputProgress)> {
    if files.is_empty() {
        files.push("-".into());
    }

    let progress = InputProgress { read: Arc::default(), total: files.iter().map(|path| size(path)).sum() };
    let counter = Arc::clone(&progress.read);
    let (inputs, receiver) = mpsc::channel(1);
    let runtime = Handle::current();
    std::thread::Builder::new().name("input".to_owned()).spawn(move || {
        let _entered = runtime.enter();
        read_all(files, encoding, &counter, &inputs);
    })?;
    Ok((receiver, progress))
}

/// Sorts files by their first times. A stream takes old lines only before newer ones unless they
/// are backfill, and the numbers of equal times must not depend on the order of the arguments.
pub(super) fn sort_oldest_first(files: &mut [PathBuf], zone: &TimeZone) {
    files.sort_by_cached_key(|path| {
        let metadata = path.metadata().ok().filter(Metadata::is_file);
        let written = metadata.map(|metadata| last_write(&metadata));
        let first = written.map(|written| first_time(path, zone, written).unwrap_or(written));

        // Pipes come last. With equal times, `app.log.2` is older than `app.log.1`.
        (first.unwrap_or(Timestamp::MAX), written, Reverse(first.map(|_| path.clone())))
    });
}

/// Errors are left to the reader of the file.
fn first_time(path: &Path, zone: &TimeZone, written: Timestamp) -> Option<Timestamp> {
    let mut start = Vec::new();
    unpack(File::open(path).ok()?).ok()?.take(CHUNK_BYTES as u64).read_to_end(&mut start).ok()?;

    let mut reader = TimeReader::new(zone.clone());
    start.split(|byte| *byte == b'\n').find_map(|line| reader.read(line, written))
}

fn standard_input() -> io::Result<File> {
    Ok(io::stdin().as_fd().try_clone_to_owned()?.into())
}

fn size(path: &Path) -> Option<u64> {
    let metadata = if path.as_os_str() == "-" { standard_input().ok()?.metadata() } else { path.metadata() };
    metadata.ok().filter(|metadata| metadata.is_file()).map(|metadata| metadata.len())
}

/// Stops at the first error, which is the last chunk of its input.
fn read_all(files: Vec<PathBuf>, encoding: EncodingChoice, counter: &AtomicU64, inputs: &mpsc::Sender<Input>) {
    for path in files {
        let name = if path.as_os_str() == "-" { "standard input".to_owned() } else { path.display().to_string() };
        let opened = open(&path, encoding);
        let conversion = opened.as_ref().map_or(Conversion::Undecided, |opened| opened.conversion);
        let modified = opened.as_ref().ok().and_then(|opened| opened.modified);

        let (sender, chunks) = mpsc::channel(MAX_QUEUED_CHUNKS);
        if inputs.blocking_send(Input { name, conversion, modified, chunks }).is_err() {
            return;
        }

        if let Err(error) = opened.and_then(|opened| read(unpack(Counted::new(opened.file, counter))?, &sender)) {
            let _stopped = sender.blocking_send(Err(error));
            return;
        }
    }
}

fn open(path: &Path, encoding: EncodingChoice) -> io::Result<Opened> {
    let mut file = if path.as_os_str() == "-" { standard_input()? } else { File::open(path)? };
    let is_detected = encoding == EncodingChoice::Auto;

    // Files of the kernel have the length 0, and some cannot be read twice.
    let metadata = file.metadata()?;
    if !metadata.is_file() || metadata.len() == 0 || file.stream_position().is_err() {
        let conversion = if is_detected { Conversion::Undecided } else { Conversion::None };
        return Ok(Opened { file, conversion, modified: None });
    }

    let conversion = if examine(&file)? && is_detected { Conversion::FromWindows1252 } else { Conversion::None };
    Ok(Opened { file, conversion, modified: Some(last_write(&metadata)) })
}

fn read(mut file: impl Read, chunks: &mpsc::Sender<io::Result<Chunk>>) -> io::Result<()> {
    let room = Arc::new(Semaphore::new(MAX_QUEUED_BYTES));
    let mut buffer = vec![0; CHUNK_BYTES];
    loop {
        match file.read(&mut buffer) {
            Ok(0) => return Ok(()),
            Ok(length) => {
                let read_at = Timestamp::now();
                let permit = Handle::current().block_on(Arc::clone(&room).acquire_many_owned(length as u32));
                let chunk = Chunk { bytes: buffer[..length].to_vec(), read_at, _room: permit.ok() };
                if chunks.blocking_send(Ok(chunk)).is_err() {
                    return Ok(());
                }
            }
            Err(e) if e.kind() == io::ErrorKind::Interrupted => {}
            Err(e) => return Err(e),
        }
    }
}
