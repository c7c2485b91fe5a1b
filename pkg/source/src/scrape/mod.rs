//! The sources as jobs of a Promtail file use them: with Promtail's labels for relabelling, and
//! with its positions.

mod positions;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, LazyLock, Weak};
use std::time::Duration;

use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use tailwater_model::Labels;
use tokio::sync::watch;

pub use self::positions::ForeignPositions;
pub(crate) use self::positions::cursor_time;
use crate::broker::{self, Consumer};
use crate::checkpoint::Inode;
use crate::context::Context;
use crate::{NoticeKind, Options, Sink, Stream, docker, file, journal, pipe, syslog};

/// The only label of a stream whose entries the rules have dropped.
pub const DROPPED: &str = "__dropped__";

/// The labels of a target or an entry before relabelling.
pub type Discovered = BTreeMap<String, String>;
/// The rules of a job. `None` drops a target or an entry.
pub type Relabel = Box<dyn Fn(Discovered) -> Option<Labels> + Send + Sync>;

/// Replaces the characters that the name of a label cannot have, after a prefix.
pub fn meta_label(prefix: &str, name: &str) -> String {
    prefix.chars().chain(name.chars().map(|c| if c.is_ascii_alphanumeric() { c } else { '_' })).collect()
}

/// A stream with exactly these labels. Without any, its entries are dropped.
pub fn stream(name: &str, labels: Option<Labels>) -> Arc<Stream> {
    static NONE: LazyLock<Labels> = LazyLock::new(|| Labels::from_pairs(vec![(DROPPED.into(), "true".into())]));
    let labels = labels.unwrap_or_else(|| NONE.clone());
    Arc::new(Stream { name: name.into(), labels, metadata: Vec::new(), group: 0 })
}

/// The files that a pattern selects now.
pub fn list_files(pattern: &str) -> Vec<PathBuf> {
    file::Pattern::exact(pattern, "").map(|pattern| pattern.paths()).unwrap_or_default()
}

/// Files with their labels.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FileTarget {
    /// A pattern.
    pub path: String,
    /// A pattern of files to leave out, or nothing.
    pub exclude: String,
    /// The labels, to which `filename` is added.
    pub labels: Labels,
}

/// A format of compressed files.
#[derive(Clone, Copy, Debug)]
pub enum Compression {
    /// `gz`
    Gzip,
    /// `z`
    Zlib,
    /// `bz2`
    Bzip2,
}

/// Settings for compressed files.
#[derive(Clone, Copy, Debug)]
pub struct Decompression {
    /// The format of all files of the job.
    pub format: Compression,
    /// The time for which a file must be unchanged before it is read.
    pub initial_delay: Duration,
}

/// Settings of the journal.
#[derive(Clone, Debug)]
pub struct Journal {
    /// Conditions of the form `FIELD=value`.
    pub matches: Vec<String>,
    /// Older entries are left out.
    pub max_age: Duration,
    /// Send all fields as JSON, instead of the message.
    pub is_json: bool,
}

/// Settings of a syslog listener.
#[derive(Clone, Debug, Default)]
pub struct Syslog {
    /// `host:port`
    pub address: String,
    /// Listen on UDP instead of TCP.
    pub is_udp: bool,
    /// Send the time of the message instead of that of its arrival.
    pub uses_incoming_time: bool,
    /// Send the whole message with its header.
    pub keeps_header: bool,
    /// Offer structured data to the rules.
    pub labels_structured_data: bool,
    /// Ask the resolver for the names of senders.
    pub resolves_senders: bool,
    /// The certificate of a TLS listener.
    pub tls: Option<Arc<rustls::ServerConfig>>,
}

pub use crate::syslog::tls_config as syslog_tls;

/// The origin of a job's lines.
pub enum Input {
    /// The files of targets that may change.
    Files(watch::Receiver<Vec<FileTarget>>, Option<Decompression>),
    /// The journal in [`Options::journal_directory`].
    Journal(Journal),
    /// Messages of syslog senders.
    Syslog(Syslog),
    /// The containers of [`DockerOptions::host`](crate::DockerOptions::host) that pass the engine's
    /// filters, which are JSON.
    Docker(String),
    /// The messages of a broker.
    Broker(Box<dyn Consumer>),
    /// Standard input, with these labels.
    Stdin(Labels),
}

/// The state of a file for metrics.
#[derive(Debug, Default)]
pub(crate) struct FileGauges {
    path: String,
    inode: Inode,
    offset: AtomicU64,
    size: AtomicU64,
    lines: AtomicU64,
}

impl FileGauges {
    pub(crate) fn count(&self, lines: usize, offset: u64) {
        self.lines.fetch_add(lines as u64, Ordering::Relaxed);
        self.offset.store(offset, Ordering::Relaxed);
    }

    pub(crate) fn set_size(&self, size: u64) {
        self.size.store(size, Ordering::Relaxed);
    }
}

/// A file that is being read.
#[derive(Clone, Copy, Debug, Default)]
pub struct FileStatus {
    /// Bytes read.
    pub offset: u64,
    /// Bytes in the file.
    pub size: u64,
    /// Lines read by this process.
    pub lines: u64,
}

/// A job of a Promtail file.
pub struct Job {
    name: String,
    relabel: Relabel,
    /// Promtail's positions of the inputs that have none of ours. Each is used once.
    inherited: Mutex<positions::Inherited>,
    files: Mutex<Vec<Weak<FileGauges>>>,
    has_input: AtomicBool,
}

impl std::fmt::Debug for Job {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Job").field("name", &self.name).finish_non_exhaustive()
    }
}

impl Job {
    /// Creates a job that continues at `positions`, except where `sink` has positions of its own.
    pub fn new(name: &str, relabel: Relabel, positions: &ForeignPositions, sink: &Sink) -> Arc<Self> {
        let inherited = Mutex::new(positions.inherit(name, &sink.checkpoints));
        Arc::new(Self { name: name.to_owned(), relabel, inherited, files: Mutex::default(), has_input: false.into() })
    }

    /// The name in the file.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Applies the rules.
    pub fn relabel(&self, discovered: Discovered) -> Option<Labels> {
        (self.relabel)(discovered)
    }

    /// Notes that a file, a container, the journal or a socket is being read.
    pub fn set_ready(&self) {
        self.has_input.store(true, Ordering::Relaxed);
    }

    /// Returns true after [`Self::set_ready`].
    pub fn is_ready(&self) -> bool {
        self.has_input.load(Ordering::Relaxed)
    }

    /// The files by path. The lines of a path include those of its rotations.
    pub fn files(&self) -> BTreeMap<String, FileStatus> {
        let mut all = BTreeMap::<_, FileStatus>::new();
        for file in self.files.lock().iter().filter_map(Weak::upgrade) {
            let offset = file.offset.load(Ordering::Relaxed);
            let size = file.size.load(Ordering::Relaxed);
            let lines = file.lines.load(Ordering::Relaxed);
            let is_present = !all.contains_key(&file.path) || positions::inode_at(&file.path) == Some(file.inode);
            let status = all.entry(file.path.clone()).or_default();

            status.lines += lines;
            if is_present {
                status.offset = offset;
                status.size = size.max(offset);
            }
        }
        all
    }

    pub(crate) fn add_file(&self, path: &str, inode: Inode, offset: u64) -> Arc<FileGauges> {
        let gauges =
            Arc::new(FileGauges { path: path.to_owned(), inode, offset: offset.into(), ..FileGauges::default() });
        let mut files = self.files.lock();
        if files.len() == files.capacity() {
            files.retain(|file| file.strong_count() > 0);
        }

        files.push(Arc::downgrade(&gauges));
        self.set_ready();
        gauges
    }

    /// Promtail's position in a file, if that has not been replaced since the start.
    pub(crate) fn take_offset(&self, path: &Path, inode: Inode) -> Option<u64> {
        self.inherited.lock().files.remove(path).filter(|(known, _)| *known == inode).map(|(_, offset)| offset)
    }

    pub(crate) fn take_cursor(&self) -> Option<String> {
        self.inherited.lock().cursor.take()
    }

    /// The second of the last line that Promtail has read of a container.
    pub(crate) fn take_second(&self, container: &str) -> Option<i64> {
        self.inherited.lock().containers.remove(container)
    }
}

/// The key of a job in the state file. No name is the prefix of another one's keys.
fn job_key(name: &str) -> String {
    format!("job {name:?}")
}

/// Reads an input of the job in `options` until it ends or the sink is stopped. Files below
/// `own_paths` are never read. The job may open one of `shares` parts of the allowed files.
pub fn run(
    input: Input,
    options: Options,
    sink: Arc<Sink>,
    own_paths: Vec<PathBuf>,
    shares: usize,
) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        let name = options.job.as_ref().map(|job| job.name.clone()).unwrap_or_default();
        let host = options.docker.host.as_ref().map(|host| format!(" {host}")).unwrap_or_default();
        let key = format!("{}{host}", job_key(&name));
        let context = Context::new(Arc::clone(&sink), Arc::new(options), name.clone(), key);

        match input {
            Input::Files(updates, decompression) => {
                let targets = file::Targets::new(context, updates);
                let files_sink = Arc::clone(&sink);
                let max_open = (crate::sources::raise_file_limit() / 2 / shares.max(1)).max(1);
                let reading = tokio::task::spawn_blocking(move || match decompression {
                    Some(settings) => file::compressed::run(targets, settings),
                    None => file::Files::new(files_sink, Vec::new(), Some(targets), own_paths, max_open).run(),
                });

                if let Err(error) = reading.await {
                    sink.notify(NoticeKind::Error, &name, format!("reading has ended early: {error}"));
                }
            }
            Input::Journal(settings) => journal::run(context, journal::Filter::of_job(settings)).await,
            Input::Syslog(settings) => syslog::run_job(context, settings).await,
            Input::Docker(filters) => docker::run(context, docker::Selection::Job(filters)).await,
            Input::Broker(consumer) => broker::run(context, consumer).await,
            Input::Stdin(labels) => pipe::run(context.of_target(name, labels), None).await,
        }
    })
}
