//! Feeds the server from all inputs, always from the one that is furthest behind in time.
//!
//! Invariant: memory holds two batches of each of a bounded number of inputs, however large they
//! are.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::thread::JoinHandle;

use bytes::Bytes;
use parking_lot::Mutex;
use tailwater_capture::{Period, Time};
use tailwater_model::Timestamp;
use tailwater_server::Loader;
use tailwater_source::AssumptionLog;
use tailwater_terminal::progress::{self, Share};
use tailwater_terminal::{Screen, escape, print_status};
use tokio::runtime::Handle;
use tokio::sync::{mpsc, watch};
use tokio_util::sync::CancellationToken;

use super::Rules;
use super::names::Services;
use super::status::Status;
use super::survey::{Input, Kind, Survey};

const MAX_OPEN_INPUTS: usize = 24;
/// Loading ends before the disk is full, so that the server can still write what it holds.
const MAX_RESERVE_BYTES: u64 = 64 << 20;

/// Entries as the body of a push.
pub(super) struct Batch {
    pub(super) body: Bytes,
    pub(super) entries: u64,
    pub(super) period: Period,
}

pub(super) enum Message {
    Batch(Batch),
    Notice(String),
    /// Lines are missing.
    Problem(String),
}

/// The state that the readers of all inputs share.
pub(super) struct Shared {
    pub(super) rules: Rules,
    pub(super) services: Mutex<Services>,
    pub(super) assumptions: Mutex<AssumptionLog>,
    pub(super) read_bytes: AtomicU64,
    pub(super) files: AtomicU64,
    pub(super) stop: CancellationToken,
}

/// The reader of one input, on a thread of its own.
pub(super) struct Worker {
    pub(super) shared: Arc<Shared>,
    messages: mpsc::Sender<Message>,
}

impl Worker {
    /// Waits for the turn of this input. Fails once loading has ended.
    pub(super) fn send(&self, message: Message) -> io::Result<()> {
        self.messages.blocking_send(message).map_err(|_closed| io::Error::other("stopped"))
    }
}

struct OpenInput {
    name: String,
    /// The time up to which it is loaded.
    reached: Timestamp,
    has_entries: bool,
    messages: mpsc::Receiver<Message>,
    /// `None` for a pipe, whose reader may never return.
    thread: Option<JoinHandle<()>>,
}

pub(super) struct Load {
    loader: Loader,
    shared: Arc<Shared>,
    folder: PathBuf,
    stored_bytes: u64,
    status: Status,
    watchers: watch::Sender<Status>,
    open: Vec<OpenInput>,
}

impl Load {
    /// From here on, the server's answers are marked as incomplete. `folder` holds its data.
    pub(super) fn new(
        loader: Loader,
        rules: Rules,
        folder: PathBuf,
        watchers: watch::Sender<Status>,
        stop: &CancellationToken,
    ) -> Self {
        let shared = Shared {
            rules,
            services: Mutex::default(),
            assumptions: Mutex::default(),
            read_bytes: AtomicU64::new(0),
            files: AtomicU64::new(0),
            stop: stop.child_token(),
        };
        let mut load = Self {
            loader,
            shared: Arc::new(shared),
            folder,
            stored_bytes: 0,
            status: Status::default(),
            watchers,
            open: Vec::new(),
        };
        load.publish();
        load
    }

    /// Loads until all is read or the command ends. It blocks.
    pub(super) fn run(mut self, arguments: &[String], excludes: &[String]) {
        let Survey { inputs, problems, .. } = Survey::of(arguments, excludes, &self.shared.rules);
        for problem in problems {
            self.report(&problem);
        }

        self.status.total_bytes = inputs.iter().map(|input| (input.kind == Kind::File).then_some(input.size)).sum();
        for input in inputs.iter().filter(|input| input.size > 0) {
            self.shared.services.lock().add(&input.path);
            self.status.expected.add(Time::utc(input.first.nanos()));
            self.status.expected.add(Time::utc(input.last.nanos()));
        }

        if let Err(problem) = self.load_all(inputs) {
            self.report(&problem);
        }

        let shared = Arc::clone(&self.shared);
        if !shared.stop.is_cancelled() {
            for name in shared.rules.zones.unused() {
                self.report(&format!("--input-zone names {name}, which matches no file, directory or service"));
            }
        }
        self.status.is_done = true;
        self.publish();

        self.shared.stop.cancel();
        for OpenInput { messages, thread, .. } in std::mem::take(&mut self.open) {
            drop(messages);
            let _panic_is_printed = thread.map(JoinHandle::join);
        }
    }

    /// Fails if the server cannot store lines.
    fn load_all(&mut self, inputs: Vec<Input>) -> Result<(), String> {
        let runtime = Handle::current();
        let stop = self.shared.stop.clone();
        let mut waiting = inputs.into_iter().peekable();

        loop {
            let reached = self.open.iter().map(|input| input.reached).min().unwrap_or(Timestamp::MAX);
            if self.open.len() < MAX_OPEN_INPUTS
                && let Some(input) = waiting.next_if(|input| input.first <= reached)
            {
                self.start(input);
                continue;
            }

            let Some(index) = self.open.iter().position(|input| input.reached == reached) else { return Ok(()) };
            self.status.has_beginning |= self.open[index].has_entries;
            match runtime.block_on(stop.run_until_cancelled(self.open[index].messages.recv())) {
                None => return Ok(()),
                Some(None) => self.close(index),
                // A reader that is stopped reports that as its failure.
                Some(Some(_)) if stop.is_cancelled() => return Ok(()),
                Some(Some(Message::Notice(text))) => {
                    print_status(&Screen::detect(false).err.warning(escape::message(&text)).to_string())
                }
                Some(Some(Message::Problem(text))) => self.report(&text),
                Some(Some(Message::Batch(batch))) => {
                    let stored = runtime.block_on(stop.run_until_cancelled(Box::pin(self.store(index, &batch))));
                    stored.transpose()?;
                }
            }
            self.publish();
        }
    }

    fn start(&mut self, input: Input) {
        let name = input.name.clone();
        let reached = input.first;
        let is_pipe = input.kind == Kind::Pipe;
        let (sender, messages) = mpsc::channel(1);
        let worker = Worker { shared: Arc::clone(&self.shared), messages: sender };

        match std::thread::Builder::new().name("open".to_owned()).spawn(move || worker.read(&input)) {
            Ok(thread) => self.open.push(OpenInput {
                name,
                reached,
                has_entries: false,
                messages,
                thread: (!is_pipe).then_some(thread),
            }),
            Err(error) => self.report(&format!("{name}: cannot start a thread: {error}")),
        }
    }

    fn close(&mut self, index: usize) {
        let input = self.open.remove(index);
        if input.thread.is_some_and(|thread| thread.join().is_err()) {
            self.report(&format!("{}: its reader has failed", input.name));
        }
    }

    async fn store(&mut self, index: usize, batch: &Batch) -> Result<(), String> {
        let name = self.open[index].name.clone();
        let failure = |reason: String| {
            let folder = self.folder.parent().unwrap_or(&self.folder).display();
            format!("loading has stopped in {name}, because {folder} {reason}; set TMPDIR to use another directory")
        };

        self.stored_bytes += batch.body.len() as u64;
        if let Ok(disk) = rustix::fs::statvfs(&self.folder)
            && disk.f_blocks > 0
            && disk.f_bavail.saturating_mul(disk.f_frsize) < (2 * self.stored_bytes).min(MAX_RESERVE_BYTES)
        {
            return Err(failure("is almost full".to_owned()));
        }

        let refusal =
            self.loader.push(&batch.body).await.map_err(|error| failure(format!("cannot be written: {error}")))?;
        if let Some(text) = refusal {
            self.report(&format!("{name}: the server rejected lines: {text}"));
        }

        self.status.entries += batch.entries;
        if let Some((first, last)) = batch.period.0 {
            self.status.loaded.add(first);
            self.status.loaded.add(last);
            let input = &mut self.open[index];
            input.has_entries = true;
            // A silent pipe must not hold up the files.
            if input.thread.is_some() {
                input.reached = last.timestamp();
            }
        }
        Ok(())
    }

    fn report(&mut self, problem: &str) {
        print_status(&Screen::detect(false).err.failure(escape::message(problem)).to_string());
        self.status.problems.add(escape::one_line(problem));
    }

    fn publish(&mut self) {
        let status = &mut self.status;
        status.read_bytes = self.shared.read_bytes.load(Ordering::Relaxed);
        status.files = self.shared.files.load(Ordering::Relaxed);

        progress::update(status.total_bytes.map(|total| Share { done: status.read_bytes, total }), &status.amounts());
        self.loader.set_state(status.load_state());
        self.watchers.send_replace(status.clone());
    }
}
