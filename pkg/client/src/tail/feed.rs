//! A tail on a thread of its own, so that it answers its server while its reader is busy.

use std::io::{self, Write};
use std::sync::Arc;

use futures_util::future::BoxFuture;
use tailwater_model::Timestamp;
use tokio::runtime::Handle;
use tokio::sync::mpsc;
use tokio::task::{JoinHandle, block_in_place, spawn_blocking};
use tokio_util::sync::CancellationToken;

use crate::response::LogEntry;
use crate::tail::event::TailEvent;
use crate::tail::reconnect::{ReconnectingTail, TailOptions};
use crate::tail::writer::EntryWriter;
use crate::{Endpoint, Error};

/// When it is full, the tail stops reading, and the server keeps the lines.
const QUEUE_ITEMS: usize = 4096;
/// For the lines that arrive while the tail connects.
const HISTORY_LINES: u32 = 1000;

/// One delivery of a feed, in the order of the tail.
pub enum Item {
    /// A matching line.
    Line(LogEntry),
    /// Anything else that the reader should know.
    Event(TailEvent),
}

/// The reading side of a tail. Dropping it ends the tail.
pub struct Feed {
    items: mpsc::Receiver<Item>,
    stop: CancellationToken,
    tail: JoinHandle<Result<(), Error>>,
}

#[derive(Clone)]
struct Sender(mpsc::Sender<Item>);

impl Sender {
    fn send(&self, item: Item) -> io::Result<()> {
        let sent = match self.0.try_send(item) {
            Err(mpsc::error::TrySendError::Full(item)) => block_in_place(|| self.0.blocking_send(item).is_ok()),
            sent => sent.is_ok(),
        };
        if sent { Ok(()) } else { Err(io::ErrorKind::BrokenPipe.into()) }
    }
}

impl EntryWriter for Sender {
    fn widen_source_column(&mut self, _entries: &[LogEntry]) {}

    fn write(&mut self, _out: &mut impl Write, entry: &LogEntry) -> io::Result<()> {
        self.send(Item::Line(entry.clone()))
    }
}

impl Feed {
    /// Returns once the tail is connected.
    pub fn open<'a>(
        endpoint: &'a Arc<Endpoint>,
        query: &'a str,
        start: Timestamp,
    ) -> BoxFuture<'a, Result<Self, Error>> {
        Box::pin(async move {
            let options = TailOptions {
                query: query.to_owned(),
                start,
                limit: HISTORY_LINES,
                delay_for: 0,
                reconnect: true,
                resume_file: None,
            };

            let (sender, items) = mpsc::channel(QUEUE_ITEMS);
            let sender = Sender(sender);
            let stop = CancellationToken::new();
            let mut tail =
                ReconnectingTail::new(Arc::clone(endpoint), options, stop.clone(), sender.clone()).with_lag();

            let runtime = Handle::current();
            let tail = spawn_blocking(move || {
                let mut on_event = |event| {
                    let _reader_is_gone = sender.send(Item::Event(event));
                };
                runtime.block_on(tail.run(&mut io::sink(), &mut on_event))
            });

            let mut feed = Self { items, stop, tail };
            // The first item reports the connection.
            feed.next().await?;
            Ok(feed)
        })
    }

    /// Cancel-safe. Must not be called after an error.
    pub async fn next(&mut self) -> Result<Item, Error> {
        if let Some(item) = self.items.recv().await {
            return Ok(item);
        }

        match (&mut self.tail).await {
            Ok(Err(error)) => Err(error),
            _ => Err(Error::Failed("the tail has ended".to_owned())),
        }
    }

    /// Like [`Self::next`], for all items that are there.
    pub async fn next_many(&mut self, items: &mut Vec<Item>) -> Result<(), Error> {
        let received = self.items.recv_many(items, QUEUE_ITEMS).await;
        if received == 0 {
            // The queue is closed, so this returns the error of the tail.
            self.next().await?;
        }
        Ok(())
    }

    /// Returns true if no item waits.
    pub fn is_empty(&self) -> bool {
        self.items.is_empty()
    }

    /// Ends the tail, and returns what it has delivered.
    pub fn close(mut self) -> Vec<Item> {
        self.items.close();
        std::iter::from_fn(|| self.items.try_recv().ok()).collect()
    }
}

impl Drop for Feed {
    fn drop(&mut self) {
        self.stop.cancel();
    }
}
