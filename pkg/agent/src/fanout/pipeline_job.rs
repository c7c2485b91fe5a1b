//! A job whose stages may hold lines back, slow them down, and choose their tenant.
//!
//! Invariant: the position after a chunk is submitted only once no stage holds a line of it.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use tailwater_model::Labels;
use tailwater_source::scrape::DROPPED;
use tailwater_source::{Chunk, Event, NoticeKind, Progress, Sink};
use tokio::task::yield_now;
use tokio::time::{Instant, sleep_until, timeout_at};

use super::encoder::Encoder;
use super::{Encoded, Fanout, Route};
use crate::enrich::Metadata;
use crate::pipeline::{Pipeline, Record};

/// Most bytes of chunks in a batch. The last chunk may exceed it, and the body still stays below
/// the usual batch size.
const BATCH_BYTES: usize = 832 << 10;
/// A held entry is released this long after it is due, even if a backlog may have its rest.
const MAX_OVERDUE: Duration = Duration::from_secs(30);

/// The settings of a job.
pub struct JobOptions {
    /// The source of its notices, and the label `job` of entries without any label.
    pub name: String,
    /// The origin of its lines.
    pub sink: Arc<Sink>,
    /// Its stages.
    pub pipeline: Pipeline,
    /// An item for each server of the fanout.
    pub routes: Vec<Route>,
    /// The shortest time between batches that are not full.
    pub batch_wait: Duration,
}

pub(crate) struct PipelineJob {
    fanout: Arc<Fanout>,
    name: String,
    sink: Arc<Sink>,
    pipeline: Pipeline,
    encoders: Vec<Encoder>,
    batch_wait: Duration,
    /// The number of the present chunk.
    chunk: u64,
    /// The positions after chunks, with their numbers, until none of their lines is held.
    progress: VecDeque<(u64, Progress)>,
    /// True once a chunk could not be read again.
    is_volatile: bool,
}

fn add_to_all(encoders: &mut [Encoder], record: &Record, labels: &Labels) {
    for encoder in encoders {
        encoder.add(record, labels);
    }
}

impl PipelineJob {
    pub(crate) fn new(fanout: Arc<Fanout>, options: JobOptions) -> Self {
        let JobOptions { name, sink, pipeline, routes, batch_wait } = options;
        let encoders = routes.into_iter().map(|route| Encoder::new(route, &name)).collect();
        Self {
            fanout,
            name,
            sink,
            pipeline,
            encoders,
            batch_wait,
            chunk: 0,
            progress: VecDeque::new(),
            is_volatile: false,
        }
    }

    /// Runs until the queue has ended.
    pub(crate) async fn run(mut self) {
        let sink = Arc::clone(&self.sink);
        let queue = &sink.to_server;
        let mut next_batch = Instant::now();

        loop {
            let _elapsed = timeout_at(next_batch, queue.ready(BATCH_BYTES)).await;
            let has_more = match self.pipeline.oldest_held() {
                Some(held) => timeout_at(held.due, queue.ready(1)).await.unwrap_or(true),
                None => queue.ready(1).await,
            };
            self.fanout.room().await;

            for event in queue.take(BATCH_BYTES) {
                if let Event::Lines(chunk) = event {
                    self.process(&chunk).await;
                }
            }

            // While a backlog waits, it may have the rest of a held entry.
            let is_overdue = self.pipeline.oldest_held().is_some_and(|held| held.due.elapsed() > MAX_OVERDUE);
            if !has_more || queue.bytes() == 0 || is_overdue || self.pipeline.is_full() {
                self.pipeline.release(!has_more, |record, labels| add_to_all(&mut self.encoders, record, &labels));
            }

            self.submit();
            if !has_more {
                return;
            }
            next_batch = Instant::now() + self.batch_wait;
            yield_now().await;
        }
    }

    async fn process(&mut self, chunk: &Chunk) {
        self.sink.checkpoints.before_send(&chunk.progress);
        self.is_volatile |= chunk.progress.is_none();
        self.chunk += 1;

        let mut done = 0;
        while let Some(until) = self.run_entries(chunk, &mut done) {
            if !self.sink.is_stopped() {
                self.submit();
                self.sink.until_stopped(sleep_until(until)).await;
                self.fanout.room().await;
            }
        }

        if let Some(progress) = &chunk.progress {
            self.progress.push_back((self.chunk, progress.clone()));
        }
    }

    /// Runs the entries after the first `done`. Returns early if a rate limit asks for a pause.
    fn run_entries(&mut self, chunk: &Chunk, done: &mut usize) -> Option<Instant> {
        self.pipeline.begin_chunk(self.chunk);
        let mut last_stream = std::ptr::null();
        let mut is_dropped = false;
        let mut value = String::new();

        for entry in chunk.entries_from(*done) {
            *done += 1;
            if last_stream != Arc::as_ptr(entry.stream) {
                last_stream = Arc::as_ptr(entry.stream);
                is_dropped = entry.stream.labels.get(DROPPED).is_some();
            }
            if is_dropped {
                continue;
            }

            let metadata: Metadata<'_> = entry.metadata(&mut value).collect();
            if let Some((record, labels)) = self.pipeline.run(entry, &metadata) {
                add_to_all(&mut self.encoders, record, &labels);
            }

            if let Some(until) = self.pipeline.take_pause() {
                return Some(until);
            }
        }
        None
    }

    /// Hands the complete entries to the servers.
    fn submit(&mut self) {
        let first_held = self.pipeline.oldest_held().map_or(u64::MAX, |held| held.chunk);
        let mut progress = Vec::new();
        while let Some((_, after_chunk)) = self.progress.pop_front_if(|(chunk, _)| *chunk < first_held) {
            progress.push(after_chunk);
        }

        let mut bodies = Vec::new();
        let mut oversized = 0;
        for encoder in &mut self.encoders {
            let of_server = encoder.finish().into_iter().map(|body| {
                let volatile_lines = if self.is_volatile { body.lines } else { 0 };
                Encoded { body, volatile_lines }
            });
            bodies.push(of_server.collect());
            oversized += encoder.take_oversized();
        }

        if oversized > 0 {
            self.sink.report_dropped(&self.name, oversized, "the result of the stages is too large for a push");
        }
        for text in self.pipeline.take_notices() {
            self.sink.notify(NoticeKind::Warning, &self.name, text);
        }

        self.fanout.count_dropped(self.pipeline.take_dropped());
        self.fanout.submit(bodies, progress);
    }
}
