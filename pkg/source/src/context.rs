//! The surroundings of one source: its options, the labels of its streams, its start and its
//! retries.

use std::collections::BTreeMap;
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use tailwater_model::{Backoff, Labels, Timestamp};
use tokio::sync::{Semaphore, SemaphorePermit};

use crate::checkpoint::Position;
use crate::{NoticeKind, Options, Sink, Start, Stream, scrape};

pub(crate) const BACKOFF: Backoff = Backoff::new(Duration::from_millis(250), Duration::from_secs(10));
/// Delay after a failure that does not end by itself.
const REFUSAL_DELAY: Duration = Duration::from_secs(30);
/// Servers refuse a stream with a longer value.
const MAX_LABEL_VALUE_BYTES: usize = 2048;

static HOST: LazyLock<String> = LazyLock::new(tailwater_os::host::name);

/// A failed request or attempt to read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SourceError {
    /// The cause, for people.
    pub text: String,
    /// The HTTP status of a refusal.
    pub status: Option<u16>,
    /// Time before the next attempt. `None` for the usual backoff.
    pub delay: Option<Duration>,
}

impl SourceError {
    pub(crate) fn temporary(text: impl Into<String>) -> Self {
        Self { text: text.into(), status: None, delay: None }
    }

    /// Adds the HTTP status of the response that has caused the error.
    pub(crate) fn with_status(self, status: u16) -> Self {
        Self { status: Some(status), ..self }
    }

    pub(crate) fn is_throttled(&self) -> bool {
        self.status == Some(429)
    }

    pub(crate) fn kind(&self) -> NoticeKind {
        if self.is_throttled() { NoticeKind::Warning } else { NoticeKind::Error }
    }

    /// An error that somebody must repair, so it is retried only rarely.
    pub(crate) fn permanent(text: impl Into<String>) -> Self {
        Self { delay: Some(REFUSAL_DELAY), ..Self::temporary(text) }
    }
}

pub(crate) struct Context {
    pub(crate) sink: Arc<Sink>,
    pub(crate) options: Arc<Options>,
    /// The source as the user wrote it.
    pub(crate) name: String,
    /// The key of the source in the state file, and the prefix of those of its inputs.
    pub(crate) key: String,
    /// The first line of inputs that exist now and have no position.
    pub(crate) start: Start,
    /// True if an earlier run has read this source.
    pub(crate) is_resumed: bool,
    pub(crate) started: Timestamp,
    /// The labels of a job's target, which replace those of the source.
    pub(crate) target: Option<Labels>,
    streams: Semaphore,
}

impl Context {
    pub(crate) fn new(sink: Arc<Sink>, options: Arc<Options>, name: String, key: String) -> Arc<Self> {
        let (start, is_resumed) = match sink.checkpoints.get(&key) {
            // Inputs without a position have appeared since, or had nothing to acknowledge.
            Some(Position::Source { since }) => (Start { tail: None, since: since.map(Timestamp) }, true),
            _ => (options.start, false),
        };

        let streams = Semaphore::new(options.max_streams.min(Semaphore::MAX_PERMITS));
        Arc::new(Self { sink, options, name, key, start, is_resumed, started: Timestamp::now(), target: None, streams })
    }

    /// The context of one target of a job.
    pub(crate) fn of_target(&self, name: String, labels: Labels) -> Arc<Self> {
        let sink = Arc::clone(&self.sink);
        let options = Arc::clone(&self.options);
        let key = self.key.clone();
        Arc::new(Self { sink, options, name, key, target: Some(labels), streams: Semaphore::new(0), ..*self })
    }

    /// Saves that the source has started, so that later runs read everything from here on.
    pub(crate) fn mark_started(&self) {
        if !self.is_resumed {
            let since = self.start.tail.map(|_| self.started).or(self.start.since);
            self.sink.checkpoints.insert(&self.key, Position::Source { since: since.map(Timestamp::nanos) });
        }
    }

    /// Creates a stream with `host` and the user's labels. Empty values are left out.
    pub(crate) fn stream(&self, name: &str, labels: &[(&str, &str)], metadata: &[(&str, &str)]) -> Arc<Stream> {
        self.stream_on(Some(&HOST), name, labels, metadata)
    }

    /// Like [`Self::stream`], with another `host` or none.
    pub(crate) fn stream_on(
        &self,
        host: Option<&str>,
        name: &str,
        labels: &[(&str, &str)],
        metadata: &[(&str, &str)],
    ) -> Arc<Stream> {
        if let Some(target) = &self.target {
            let filename = labels.iter().copied().find(|(name, _)| *name == "filename");
            let inherited = target.iter().filter(|(name, _)| *name != "filename" || filename.is_none());
            let pairs = inherited.chain(filename).map(|(name, value)| (name.into(), value.into()));
            return scrape::stream(name, Some(Labels::from_pairs(pairs.collect())));
        }

        let mut all = BTreeMap::from_iter(host.map(|host| ("host".to_owned(), host)));
        all.extend(
            labels.iter().filter(|(_, value)| !value.is_empty()).map(|(name, value)| (label_name(name), *value)),
        );
        all.extend(self.options.labels.iter().map(|(name, value)| (name.clone(), value.as_str())));

        let shorten = |value: &str| value[..value.floor_char_boundary(MAX_LABEL_VALUE_BYTES)].into();
        let metadata = metadata.iter().filter(|(_, value)| !value.is_empty());
        Arc::new(Stream {
            name: name.into(),
            labels: Labels::from_pairs(all.into_iter().map(|(name, value)| (name.into(), shorten(value))).collect()),
            metadata: metadata.map(|(name, value)| (label_name(name), (*value).to_owned())).collect(),
            group: self.options.group,
        })
    }

    /// The labels of a container or pod that the user wants to keep.
    pub(crate) fn kept_labels<'a>(&self, labels: &'a BTreeMap<String, String>) -> Vec<(&'a str, &'a str)> {
        let kept = self.options.keep_labels.iter().filter_map(|key| labels.get_key_value(key));
        kept.map(|(name, value)| (name.as_str(), value.as_str())).collect()
    }

    /// Reports a failure and waits for the next attempt. Returns false if there is to be none.
    pub(crate) async fn retry(&self, name: &str, failure: SourceError, backoff: &mut Backoff) -> bool {
        self.sink.notify(failure.kind(), name, &failure.text);
        if !self.options.follow && !failure.is_throttled() {
            return false;
        }

        let delay = failure.delay.unwrap_or_else(|| backoff.next_delay());
        self.pause(delay).await
    }

    /// Waits. Returns false if the source must stop.
    pub(crate) async fn pause(&self, delay: Duration) -> bool {
        self.sink.until_stopped(tokio::time::sleep(delay)).await.is_some()
    }

    /// Waits until another container may be read. Returns `None` if the source must stop.
    pub(crate) async fn stream_permit(&self, name: &str) -> Option<SemaphorePermit<'_>> {
        if let Ok(permit) = self.streams.try_acquire() {
            return Some(permit);
        }

        if self.options.follow {
            let text =
                format!("waits: the limit of containers is {}; --max-streams raises it", self.options.max_streams);
            self.sink.notify(NoticeKind::Warning, name, text);
        }
        self.sink.until_stopped(self.streams.acquire()).await?.ok()
    }
}

/// Replaces the characters that names of labels cannot have.
pub(crate) fn label_name(name: &str) -> String {
    let prefix = name.starts_with(|c: char| c.is_ascii_digit()).then_some('_');
    prefix.into_iter().chain(name.chars().map(|c| if c.is_ascii_alphanumeric() { c } else { '_' })).collect()
}

/// The first value that is not empty.
pub(crate) fn first_of<'a>(values: &[&'a str]) -> &'a str {
    values.iter().copied().find(|value| !value.is_empty()).unwrap_or_default()
}
