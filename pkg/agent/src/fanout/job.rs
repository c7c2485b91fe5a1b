//! Moves the chunks of one job through its pipeline into batches.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use tailwater_model::Labels;
use tailwater_source::scrape::DROPPED;
use tailwater_source::{Chunk, Event, NoticeKind, Progress, Sink};
use tokio::time::{Instant, sleep_until, timeout_at};

use super::Fanout;
use super::encoder::Encoder;
use crate::enrich::Metadata;
use crate::pipeline::{Pipeline, Record};

/// Most bytes of chunks in a batch. The last chunk may exceed it, and the body still stays below
/// the usual batch size.
const BATCH_BYTES: usize = 832 << 10;

pub(super) struct Job<'a> {
    fanout: &'a Fanout,
    name: &'a str,
    sink: &'a Arc<Sink>,
    pipeline: Pipeline,
    encoders: Vec<Encoder>,
    /// The number of the present chunk.
    chunk: u64,
    /// The positions after chunks, with their numbers, until none of their lines is held.
    progress: VecDeque<(u64, Progress)>,
    /// True once a chunk could not be read again.
    is_volatile: bool,
}

fn add(encoders: &mut [Encoder], record: &Record, labels: &Labels) {
    encoders.iter_mut().for_each(|encoder| encoder.add(record, labels));
}

impl<'a> Job<'a> {
    pub(super) fn new(fanout: &'a Fanout, name: &'a str, sink: &'a Arc<Sink>, pipeline: Pipeline) -> Self {
        let encoders = fanout.routes.iter().map(|route| Encoder::new(route.clone(), name)).collect();
        Self { fanout, name, sink, pipeline, encoders, chunk: 0, progress: VecDeque::new(), is_volatile: false }
    }

    /// Runs until the queue has ended.
    pub(super) async fn run(mut self, batch_wait: Duration) {
        let (queue, mut next_batch) = (&self.sink.to_server, Instant::now());
        loop {
            let _elapsed = timeout_at(next_batch, queue.ready(BATCH_BYTES)).await;
            let has_more = match self.pipeline.oldest_held() {
                Some((_, due)) => timeout_at(due, queue.ready(1)).await.unwrap_or(true),
                None => queue.ready(1).await,
            };
            self.fanout.room().await;
            for event in queue.take(BATCH_BYTES) {
                if let Event::Lines(chunk) = event {
                    self.process(&chunk).await;
                }
            }
            // While a backlog waits, it may have the rest of a held entry.
            let is_overdue = |(_, due): (u64, Instant)| due.elapsed() > super::STALL_TIME * 30;
            if !has_more || queue.bytes() == 0 || self.pipeline.oldest_held().is_some_and(is_overdue) {
                self.pipeline.release(!has_more, |record, labels| add(&mut self.encoders, record, &labels));
            }
            self.submit();
            if !has_more {
                return;
            }
            next_batch = Instant::now() + batch_wait;
            tokio::task::yield_now().await;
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
        self.progress.extend(chunk.progress.clone().map(|progress| (self.chunk, progress)));
    }

    /// Runs the entries after the first `done`. Returns early if a rate limit asks for a pause.
    fn run_entries(&mut self, chunk: &Chunk, done: &mut usize) -> Option<Instant> {
        self.pipeline.begin_chunk(self.chunk);
        let mut stream = (None, false);
        for entry in chunk.entries_from(*done) {
            *done += 1;
            if stream.0 != Some(Arc::as_ptr(entry.stream)) {
                stream = (Some(Arc::as_ptr(entry.stream)), entry.stream.labels.get(DROPPED).is_some());
            }
            if stream.1 {
                continue;
            }
            let metadata: Metadata<'_> =
                entry.stream.metadata.iter().map(|(name, value)| (&**name, &**value)).collect();
            if let Some((record, labels)) = self.pipeline.run(entry, &metadata) {
                add(&mut self.encoders, record, &labels);
            }
            if let Some(until) = self.pipeline.take_pause() {
                return Some(until);
            }
        }
        None
    }

    /// Hands the complete entries to the servers.
    fn submit(&mut self) {
        let held = self.pipeline.oldest_held().map_or(u64::MAX, |(chunk, _)| chunk);
        let progress = std::iter::from_fn(|| self.progress.pop_front_if(|(chunk, _)| *chunk < held));
        let progress = progress.map(|(_, progress)| progress).collect();
        let bodies = self.encoders.iter_mut().map(Encoder::finish).collect();
        if let lines @ 1.. = self.encoders.iter_mut().map(|encoder| std::mem::take(&mut encoder.oversized)).sum() {
            self.sink.report_dropped(self.name, lines, "the result of the stages is too large for a push");
        }
        self.pipeline
            .take_notices()
            .into_iter()
            .for_each(|text| self.sink.notify(NoticeKind::Warning, self.name, text));
        self.fanout.submit(bodies, progress, self.is_volatile, self.pipeline.take_dropped());
    }
}
