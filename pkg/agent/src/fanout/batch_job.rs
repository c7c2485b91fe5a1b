//! The job of an agent with one server: it encodes the chunks of the fanout's own sink.

use std::sync::Arc;
use std::time::Duration;

use tokio::task::yield_now;
use tokio::time::{Instant, timeout, timeout_at};

use super::{Fanout, STALL_TIME};
use crate::batch::Batch;
use crate::{BatchEncoder, OnDemand};

const BATCH_BYTES: usize = 1 << 20;
/// The ring of an on-demand agent is read and overwritten in units of about this size.
const BLOCK_BYTES: usize = 64 << 10;

pub(crate) struct BatchJob {
    pub(crate) fanout: Arc<Fanout>,
    pub(crate) encoder: BatchEncoder,
    /// The shortest time between batches that are not full.
    pub(crate) batch_wait: Duration,
}

impl BatchJob {
    /// Hands batches to the fanout until the queue has ended.
    pub(crate) async fn run(mut self) {
        let sink = Arc::clone(&self.fanout.sink);
        let queue = &sink.to_server;
        let mut next_batch = Instant::now();

        loop {
            self.fanout.room().await;
            gather_behind_disk(&self.fanout).await;

            let _elapsed = timeout_at(next_batch, queue.ready(BATCH_BYTES)).await;
            if !queue.ready(1).await {
                return;
            }

            let batch = self.take_batch(BATCH_BYTES);
            next_batch = Instant::now() + self.batch_wait;
            self.fanout.submit(vec![Vec::from_iter(batch.encoded)], batch.progress);
            yield_now().await;
        }
    }

    /// Moves lines into the ring until the queue has ended. Their positions are acknowledged there.
    pub(crate) async fn fill_ring(mut self, on_demand: Arc<OnDemand>) {
        let sink = Arc::clone(&self.fanout.sink);
        let queue = &sink.to_server;

        while queue.ready(1).await {
            let batch = self.take_batch(BLOCK_BYTES);
            let next_batch = Instant::now() + self.batch_wait;
            if self.fanout.has_given_up() {
                // Nobody reads the ring any more, so the fanout counts the lines as unsent.
                self.fanout.submit(vec![Vec::from_iter(batch.encoded)], batch.progress);
            } else {
                sink.checkpoints.acknowledge(&batch.progress);
                if let Some(encoded) = batch.encoded {
                    on_demand.add(encoded.body);
                }
            }

            // A source that is never empty must not starve the pushes.
            yield_now().await;
            let _elapsed = timeout_at(next_batch, queue.ready(BLOCK_BYTES)).await;
        }
        on_demand.close();
    }

    fn take_batch(&mut self, bytes: usize) -> Batch {
        let sink = &self.fanout.sink;
        let batch = self.encoder.encode(&sink.to_server.take(bytes));
        sink.checkpoints.before_send(&batch.progress);

        self.fanout.count_filtered(batch.filtered);
        if batch.oversized > 0 {
            sink.report_dropped("stages", batch.oversized, "the result is too large for a push");
        }
        batch
    }
}

/// Lets lines gather while the disk buffer has batches, because each batch takes a file.
///
/// Each finished push restarts the wait. Otherwise a trickle of lines could add files faster
/// than a slow server takes them.
async fn gather_behind_disk(fanout: &Fanout) {
    let queue = &fanout.sink.to_server;
    loop {
        tokio::select! {
            biased;
            () = fanout.drained() => return,
            () = fanout.next_push_finished() => {}
            _ = timeout(STALL_TIME, queue.ready(BATCH_BYTES)) => return,
        }
    }
}
