//! Helpers of the unit tests.

use std::sync::Arc;

use crate::context::Context;
use crate::{Checkpoints, Event, Options, Sink};

pub(crate) fn context(change: impl FnOnce(&mut Options)) -> Arc<Context> {
    let mut options = Options::default();
    change(&mut options);
    Context::new(Sink::new(Checkpoints::default(), 64 << 20, false), Arc::new(options), "test".into(), "test".into())
}

/// Takes the waiting entries as a server would. Without `acknowledge`, its response is lost.
pub(crate) fn deliver(sink: &Sink, acknowledge: bool) -> Vec<(i64, String)> {
    let mut entries = Vec::new();
    for event in sink.to_server.take(usize::MAX) {
        let Event::Lines(chunk) = event else { continue };
        sink.checkpoints.before_send(&chunk.progress);
        entries.extend(chunk.entries().map(|entry| (entry.time.0, String::from_utf8_lossy(entry.line).into_owned())));
        if acknowledge {
            sink.checkpoints.acknowledge(&chunk.progress);
        }
    }
    entries
}
