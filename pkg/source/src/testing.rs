//! Helpers of the unit tests.

use std::sync::Arc;

use crate::context::Context;
use crate::{Checkpoints, Event, Options, Sink};

pub(crate) fn context(change: impl FnOnce(&mut Options)) -> Arc<Context> {
    let mut options = Options::default();
    change(&mut options);
    Context::new(Sink::new(Checkpoints::default(), 64 << 20, false), Arc::new(options), "test".into(), "test".into())
}

/// Takes the waiting entries as a server would. It acknowledges all of them.
pub(crate) fn deliver(sink: &Sink) -> Vec<(i64, String)> {
    let mut entries = Vec::new();
    for event in sink.to_server.take(usize::MAX) {
        let Event::Lines(chunk) = event else { continue };
        sink.checkpoints.before_send(&chunk.progress);
        entries.extend(chunk.entries().map(|entry| (entry.time.0, String::from_utf8_lossy(entry.line).into_owned())));
        sink.checkpoints.acknowledge(&chunk.progress);
    }
    entries
}

/// Takes the texts of the waiting notices.
#[cfg(feature = "kubernetes")]
pub(crate) fn notices(sink: &Sink) -> Vec<String> {
    let text = |event| match event {
        Event::Notice(_, notice) => Some(notice.text),
        _ => None,
    };
    sink.to_terminal.take(usize::MAX).into_iter().filter_map(text).collect()
}
