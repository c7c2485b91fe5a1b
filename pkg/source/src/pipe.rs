//! Reads the outputs of a program, standard input and named pipes. Their lines cannot be read
//! again, and get the time of reading or their own.

use std::fs::File;
use std::io::{self, Read as _};
use std::os::fd::AsFd as _;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use tailwater_model::Timestamp;
use tokio::sync::mpsc;

use crate::assembler::{Assembler, wait_until};
use crate::context::Context;
use crate::lines::{EncodingChoice, LineReader};
use crate::unpack::unpack;
use crate::{Chunk, Lookahead, NoticeKind, OwnTimes, Stream};

pub(crate) const READ_BYTES: usize = 64 << 10;
const MAX_QUEUED_READS: usize = 4;

/// Reports what a reader has found out about the encoding.
pub(crate) fn report_encoding(context: &Context, name: &str, reader: &mut LineReader) {
    for notice in reader.take_notices() {
        if notice.is_warning() {
            context.sink.notify(NoticeKind::Warning, name, notice.text());
        } else if matches!(notice, crate::lines::Notice::Converted(_)) {
            context.sink.notify(NoticeKind::Info, name, notice.text());
        }
    }
}

/// Reports times that could not be kept.
pub(crate) fn report_times(context: &Context, name: &str, times: &mut OwnTimes) {
    if let Some(text) = times.take_notice() {
        context.sink.notify(NoticeKind::Warning, name, text);
    }
}

/// A reader that keeps enough of each line, also in UTF-16.
pub(crate) fn line_reader(context: &Context) -> LineReader {
    LineReader::new(context.options.encoding, 2 * context.options.max_line_bytes + 2)
}

/// The lines of the pipes of one input.
pub(crate) struct PipeLines {
    context: Arc<Context>,
    name: Arc<str>,
    pub(crate) readers: Vec<LineReader>,
    pub(crate) assembler: Assembler<()>,
    /// Drop the text that carriage returns overwrite.
    pub(crate) is_terminal: bool,
    last_time: Timestamp,
    own_times: Option<OwnTimes>,
}

impl PipeLines {
    pub(crate) fn new(context: &Arc<Context>, streams: &[Arc<Stream>]) -> Self {
        let mut assembler = Assembler::new(context);
        assembler.set_streams(streams);
        assembler.use_own_times();
        Self {
            context: Arc::clone(context),
            name: streams.first().map(|stream| Arc::clone(&stream.name)).unwrap_or_default(),
            readers: streams.iter().map(|_| line_reader(context)).collect(),
            assembler,
            is_terminal: false,
            last_time: Timestamp::MIN,
            own_times: context.options.own_times.clone().map(OwnTimes::for_several_inputs),
        }
    }

    /// Notes that the pipes have had nothing to read.
    pub(crate) fn add_idle(&mut self, idle: Duration) {
        if let Some(times) = &mut self.own_times {
            times.add_idle(idle);
        }
    }

    /// Takes the result of a read. No bytes mean the end of that pipe.
    pub(crate) fn push(&mut self, output: usize, bytes: &[u8]) {
        let reader = &mut self.readers[output];
        let now = Timestamp::now();
        if bytes.is_empty() {
            reader.end();
        } else {
            reader.push_bytes(bytes);
        }
        if let Some(times) = &mut self.own_times {
            if self.last_time == Timestamp::MIN {
                let lines = line_reader(&self.context);
                times.adopt(&Lookahead::resume(&times.reader, lines, now).read(bytes));
            }
            times.look_ahead(bytes, self.context.options.encoding, now);
        }

        loop {
            let line = match reader.next_line() {
                Ok(Some(line)) => line,
                Ok(None) => break,
                Err(error) => {
                    // The writer must not block, so its bytes are passed on.
                    self.context.sink.notify(NoticeKind::Error, &self.name, error.to_string());
                    let raw = LineReader::new(EncodingChoice::Raw, self.context.options.max_line_bytes);
                    let failed = std::mem::replace(reader, raw);
                    reader.push_bytes(failed.unfinished());
                    continue;
                }
            };

            let text = if self.is_terminal { last_overwrite(&line.text) } else { &line.text };
            self.last_time = now.max(Timestamp(self.last_time.0 + 1));
            let size = if line.is_partial { line.size() } else { 0 };
            let mut time = self.last_time;
            if let Some(times) = &mut self.own_times {
                time = times.next(text, now, time);
            }
            self.assembler.push(output, time, text, size, ());
        }

        report_encoding(&self.context, &self.name, reader);
        if let Some(times) = &mut self.own_times {
            times.check_lag_of_pipe();
            report_times(&self.context, &self.name, times);
        }
    }

    /// The complete entries.
    pub(crate) fn take(&mut self) -> Chunk {
        self.assembler.take().0
    }

    /// All remaining entries, including unfinished lines.
    pub(crate) fn finish(mut self) -> Chunk {
        for output in 0..self.readers.len() {
            self.push(output, &[]);
        }
        self.assembler.release_all();
        self.take()
    }
}

pub(crate) fn last_overwrite(text: &[u8]) -> &[u8] {
    text.rsplit(|byte| *byte == b'\r').find(|part| !part.is_empty()).unwrap_or_default()
}

/// Reads a named pipe or standard input to its end. The writer waits if the server is slow, as in
/// any pipeline.
pub(crate) async fn run(context: Arc<Context>, path: Option<PathBuf>) {
    let name = match path.as_ref().and_then(|path| path.file_name()) {
        Some(name) => name.to_string_lossy().into_owned(),
        None => "stdin".to_owned(),
    };
    let stream = context.stream(&name, &[("service_name", &name), ("job", "stdin")], &[]);
    let mut lines = PipeLines::new(&context, &[stream]);
    let sink = &context.sink;
    let (sender, mut reads) = mpsc::channel(MAX_QUEUED_READS);

    // With a writer of our own, a named pipe outlasts the others. That of `<(command)` must end.
    let stays_open =
        context.options.follow && path.as_ref().is_some_and(|path| !path.is_symlink() && !path.starts_with("/dev"));
    let open =
        move |path: PathBuf| File::options().read(true).write(stays_open).open(&path).or_else(|_| File::open(path));

    // Opening and reading block, and cannot be cancelled.
    let reading = tokio::task::spawn_blocking(move || -> io::Result<()> {
        let mut file = unpack(match path {
            Some(path) => open(path)?,
            None => File::from(io::stdin().as_fd().try_clone_to_owned()?),
        })?;

        let mut buffer = vec![0; READ_BYTES];
        loop {
            let began = Instant::now();
            let length = file.read(&mut buffer)?;
            if length == 0 || sender.blocking_send((began.elapsed(), buffer[..length].to_vec())).is_err() {
                break;
            }
        }
        Ok(())
    });

    loop {
        if sink.is_stopped() {
            reads.close();
        }

        tokio::select! {
            biased;
            bytes = reads.recv() => match bytes {
                Some((idle, bytes)) => {
                    lines.add_idle(idle);
                    lines.push(0, &bytes);
                }
                None => break,
            },
            () = wait_until(lines.assembler.deadline()) => lines.assembler.release_due(),
            () = sink.stopped() => {}
        }

        sink.send(lines.take());
        sink.room().await;
    }

    if let Some(Ok(Err(error))) = sink.until_stopped(reading).await {
        sink.notify(NoticeKind::Error, &lines.name, format!("cannot be read: {error}"));
    }
    sink.send(lines.finish());
    if !sink.is_stopped() {
        sink.notify(NoticeKind::Ended, &name, "end of input");
    }
}
