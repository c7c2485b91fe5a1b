//! The next request of a catch-up to one of its sources: to the log, or to blocks.

use std::time::Duration;

use tailwater_model::{SeqRange, Timestamp};
use tailwater_wire::log::StateRequest;

use super::{PendingOutcome, ReadOutcome, SourceProgress};
use crate::tail::log_access::LogAccess;
use crate::tail::unnamed_logs::position_of_source;

/// Timeout of a single request.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(15);

impl SourceProgress {
    pub(super) fn request(&self, logs: &LogAccess, origin: Timestamp, max_bytes: usize) -> PendingOutcome {
        if self.held.is_some() {
            return Box::pin(std::future::ready(Ok(ReadOutcome::Held)));
        }
        let no_reader = || -> PendingOutcome { Box::pin(std::future::ready(Err("nobody answers for it".to_owned()))) };
        let (Some(after), Some(through)) = (self.after, self.through) else {
            let Some(source) = logs.source(&self.source_key) else { return no_reader() };
            if self.after.is_some() {
                let state = source.reader.state(StateRequest::default());
                return Box::pin(async move { with_timeout(state).await.map(|state| ReadOutcome::Head(state.head)) });
            }
            let age = logs.clock.now().since(origin);
            let logs = logs.clone();
            let source_key = self.source_key.clone();
            return Box::pin(async move { position_of_source(&logs, &source_key, age).await.map(ReadOutcome::Start) });
        };
        // A range of which lines were sent keeps its end.
        let through =
            self.resume_after.map_or(through, |(end, _)| if end > after { through.min(end) } else { through });
        let (source, through) = if self.from_blocks {
            (logs.blocks(&self.source_key, through), through)
        } else if self.trimmed > after {
            let through = through.min(self.trimmed);
            (logs.blocks(&self.source_key, through), through)
        } else {
            (logs.source(&self.source_key), through)
        };
        let Some(source) = source else { return no_reader() };
        let chunk = source.read(&logs.feed.query, SeqRange::new(after, through), max_bytes);
        Box::pin(async move { with_timeout(chunk).await.map(ReadOutcome::Chunk) })
    }
}

async fn with_timeout<T>(response: tailwater_wire::log::LogFuture<T>) -> Result<T, String> {
    match tokio::time::timeout(REQUEST_TIMEOUT, response).await {
        Ok(answer) => answer.map_err(|error| error.to_string()),
        Err(_elapsed) => Err(format!("no answer within {} s", REQUEST_TIMEOUT.as_secs())),
    }
}
