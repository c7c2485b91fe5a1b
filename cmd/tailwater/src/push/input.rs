//! Reads the inputs of `push` on a thread, because reads of standard input cannot be cancelled.

use std::cmp::Reverse;
use std::collections::HashSet;
use std::fs::{File, Metadata};
use std::io::{self, Read, Seek as _, SeekFrom};
use std::ops::ControlFlow;
use std::os::fd::AsFd as _;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use jiff::tz::TimeZone;
use tailwater_meaning::{Preview, TimeRules};
use tailwater_model::Timestamp;
use tailwater_source::archive::{self, Member, TAR_HEADER_BYTES};
use tailwater_source::lines::EncodingChoice;
use tailwater_source::unpack::{Counted, examine, is_tar, last_write, unpack};
use tailwater_source::{Lookahead, is_binary, list_files};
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

/// Closed at the end of its text. An error is the last item.
pub(super) type Chunks = mpsc::Receiver<io::Result<Chunk>>;

/// A file, a pipe, or a member of an archive.
pub(super) enum Input {
    Text(Text, Chunks),
    Binary { name: String },
    Unreadable { name: String, error: io::Error },
}

pub(super) struct Text {
    pub(super) name: String,
    pub(super) conversion: Conversion,
    /// The time of the last write. `None` for a pipe.
    pub(super) modified: Option<Timestamp>,
    /// `None` if it cannot be read twice.
    pub(super) preview: Option<Box<Preview>>,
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

/// A file to read, or the reason why an argument has none.
struct Listed {
    path: PathBuf,
    /// False for a file in a folder, which need not be a log.
    is_named: bool,
    error: Option<io::Error>,
}

/// Starts to read the arguments in order; standard input if there are none.
pub(super) fn start(
    arguments: &[PathBuf],
    encoding: EncodingChoice,
    own_times: Option<TimeRules>,
) -> io::Result<(mpsc::Receiver<Input>, InputProgress)> {
    let mut files: Vec<_> = if arguments.is_empty() {
        list(Path::new("-"))
    } else {
        arguments.iter().flat_map(|path| list(path)).collect()
    };
    if let Some(rules) = &own_times {
        sort_oldest_first(&mut files, rules);
    }

    let progress = InputProgress { read: Arc::default(), total: files.iter().map(|file| size(&file.path)).sum() };
    let (inputs, receiver) = mpsc::channel(1);
    let opener = Opener { encoding, own_times, read_bytes: Arc::clone(&progress.read), inputs };
    let runtime = Handle::current();
    std::thread::Builder::new().name("input".to_owned()).spawn(move || {
        let _entered = runtime.enter();
        opener.read_all(files);
    })?;
    Ok((receiver, progress))
}

/// Returns the files of a folder or a pattern, or else the argument itself.
fn list(argument: &Path) -> Vec<Listed> {
    let mut listed = Vec::new();
    let may_select = argument.is_dir() || (!argument.exists() && argument.as_os_str() != "-");
    if may_select && let Ok(listing) = list_files(&argument.to_string_lossy(), &[]) {
        let mut seen = HashSet::new();
        let files = listing.files.into_iter().filter(|(_, metadata)| seen.insert((metadata.dev(), metadata.ino())));
        listed.extend(files.map(|(path, _)| Listed { path, is_named: false, error: None }));
        listed.extend(listing.errors.into_iter().map(|(path, error)| Listed {
            path,
            is_named: false,
            error: Some(error),
        }));
    }

    if listed.is_empty() {
        let error = argument.is_dir().then(|| io::Error::other("has no files"));
        listed.push(Listed { path: argument.to_owned(), is_named: true, error });
    }
    listed
}

/// Sorts files by their first times. A stream takes old lines only before newer ones unless they
/// are backfill, and the numbers of equal times must not depend on the order of the arguments.
fn sort_oldest_first(files: &mut [Listed], rules: &TimeRules) {
    files.sort_by_cached_key(|Listed { path, .. }| {
        let metadata = path.metadata().ok().filter(Metadata::is_file);
        let written = metadata.map(|metadata| last_write(&metadata));
        let first = written.map(|written| first_time(path, rules, written).unwrap_or(written));

        // Pipes come last. With equal times, `app.log.2` is older than `app.log.1`.
        (first.unwrap_or(Timestamp::MAX), written, Reverse(first.map(|_| path.clone())))
    });
}

/// Errors are left to the reader of the file.
fn first_time(path: &Path, rules: &TimeRules, written: Timestamp) -> Option<Timestamp> {
    let mut start = Vec::new();
    unpack(File::open(path).ok()?).ok()?.take(CHUNK_BYTES as u64).read_to_end(&mut start).ok()?;

    Lookahead::first_time(rules, &start, written).map(|(time, _)| time)
}

fn standard_input() -> io::Result<File> {
    Ok(io::stdin().as_fd().try_clone_to_owned()?.into())
}

fn size(path: &Path) -> Option<u64> {
    let metadata = if path.as_os_str() == "-" { standard_input().ok()?.metadata() } else { path.metadata() };
    metadata.ok().filter(|metadata| metadata.is_file()).map(|metadata| metadata.len())
}

/// The state of the reading thread.
struct Opener {
    encoding: EncodingChoice,
    own_times: Option<TimeRules>,
    read_bytes: Arc<AtomicU64>,
    inputs: mpsc::Sender<Input>,
}

impl Opener {
    fn read_all(&self, files: Vec<Listed>) {
        for Listed { path, is_named, error } in files.into_iter().take_while(|_file| !self.inputs.is_closed()) {
            let name = if path.as_os_str() == "-" { "standard input".to_owned() } else { path.display().to_string() };
            if let Some(error) = error.or_else(|| self.read_file(&path, &name, is_named).err()) {
                self.report(Input::Unreadable { name, error });
            }
        }
    }

    fn report(&self, input: Input) {
        let _stopped = self.inputs.blocking_send(input);
    }

    fn describe(&self, name: &str, modified: Option<Timestamp>) -> Text {
        let conversion = if self.encoding == EncodingChoice::Auto { Conversion::Undecided } else { Conversion::None };
        Text { name: name.to_owned(), conversion, modified, preview: None }
    }

    fn read_file(&self, path: &Path, name: &str, is_named: bool) -> io::Result<()> {
        let mut file = if path.as_os_str() == "-" { standard_input()? } else { File::open(path)? };
        let mut text = self.describe(name, None);

        // Files of the kernel have the length 0, and some cannot be read twice.
        let metadata = file.metadata()?;
        if metadata.is_file()
            && metadata.len() > 0
            && let Ok(position) = file.stream_position()
        {
            if archive::is_zip(&file) {
                let zone = self.own_times.as_ref().map_or_else(TimeZone::system, |rules| rules.zone.clone());
                return archive::read_zip(file, &zone, &self.read_bytes, &mut |member| {
                    self.read_member(name, member, 1)
                });
            }

            let written = *text.modified.insert(last_write(&metadata));
            let is_archive = is_tar(&archive::start_of(&file));
            file.seek(SeekFrom::Start(position))?;
            if !is_archive {
                let is_converted = examine(&file)? && self.encoding == EncodingChoice::Auto;
                text.conversion = if is_converted { Conversion::FromWindows1252 } else { Conversion::None };
                if let Some(rules) = &self.own_times {
                    text.preview = Some(Box::new(Lookahead::new(rules, self.encoding, written).read(unpack(&file)?)));
                    file.seek(SeekFrom::Start(position))?;
                }
            }
        }
        self.read_content(text, &mut Counted::new(file, &self.read_bytes), is_named, 0)
    }

    fn read_member(
        &self,
        archive: &str,
        Member { name, last_write, content, .. }: Member<'_>,
        depth: usize,
    ) -> ControlFlow<()> {
        let name = format!("{archive}/{name}");
        if let Err(error) = self.read_content(self.describe(&name, Some(last_write)), content, false, depth) {
            self.report(Input::Unreadable { name, error });
        }
        if self.inputs.is_closed() { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
    }

    /// `depth` is the number of archives around it.
    fn read_content(&self, text: Text, input: &mut dyn Read, is_named: bool, depth: usize) -> io::Result<()> {
        let mut content = unpack(input)?;
        // One read, because a pipe must not wait for more.
        let mut start = vec![0; CHUNK_BYTES];
        let length = content.read(&mut start)?;
        start.truncate(length);
        if start.is_empty() {
            return Ok(());
        }

        let missing = if text.modified.is_some() { TAR_HEADER_BYTES.saturating_sub(length) } else { 0 };
        let error = content.by_ref().take(missing as u64).read_to_end(&mut start).err();
        let mut all = archive::replay(&start, error, content);
        if is_tar(&start) && depth < archive::MAX_DEPTH {
            return archive::read_tar(&mut all, &mut |member| self.read_member(&text.name, member, depth + 1));
        }
        if !is_named && is_binary(&start, self.encoding) {
            self.report(Input::Binary { name: text.name });
            return Ok(());
        }

        let (sender, chunks) = mpsc::channel(MAX_QUEUED_CHUNKS);
        self.report(Input::Text(text, chunks));
        if let Err(error) = read(all, &sender) {
            let _stopped = sender.blocking_send(Err(error));
        }
        Ok(())
    }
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
