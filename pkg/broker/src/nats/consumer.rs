//! Finds the stream of a subject, and finds or creates the consumer on it.
//!
//! Invariant: an existing consumer is never changed, and is refused if it could lose a message.

use std::time::Duration;

use async_nats::datetime::DateTime;
use async_nats::jetstream::Context;
use async_nats::jetstream::consumer::{self, AckPolicy, DeliverPolicy, PullConsumer, pull};
use async_nats::jetstream::context::{ConsumerInfoErrorKind, RequestErrorKind};
use async_nats::jetstream::stream::{self, RetentionPolicy, Stream};
use serde_json::{Value, json};
use tailwater_source::Start;

use super::gaps::Coverage;
use super::subject;
use crate::Group;

/// The messages of a killed agent wait this long.
const ACK_WAIT: Duration = Duration::from_secs(30);
/// The server removes a temporary consumer that has not been used for this long.
const TEMPORARY_LIFETIME: Duration = Duration::from_secs(300);
/// No limit, in the settings of a consumer.
const UNLIMITED: i64 = -1;

/// The messages that a source reads.
pub(super) struct Target {
    subject: String,
    stream: Option<String>,
    /// The name of the shared consumer. `None` for a temporary one.
    pub(super) durable: Option<String>,
}

/// A consumer with its stream, as they were at the moment of attaching.
pub(super) struct Attachment {
    pub(super) stream: Stream,
    pub(super) consumer: PullConsumer,
    pub(super) coverage: Coverage,
    /// True if the consumer was created for this attachment.
    pub(super) is_new: bool,
}

/// The first message of a new consumer.
#[derive(Clone, Copy)]
pub(super) enum Origin {
    /// As the flags say.
    Start(Start),
    /// This sequence number, at which a lost consumer stood.
    Sequence(u64),
}

impl Target {
    pub(super) fn new(subject: String, stream: Option<String>, group: Group) -> Result<Self, String> {
        if !subject::is_valid(&subject) {
            return Err(format!("{subject:?} is no subject; write for example logs.api or 'logs.>'"));
        }

        let durable = match group {
            Group::None => None,
            Group::Default => Some(subject::default_consumer(&subject)),
            Group::Named(name) => Some(name),
        };
        for (flag, name) in [("--consumer-group", &durable), ("--nats-stream", &stream)] {
            if name.as_ref().is_some_and(|name| !subject::is_name(name)) {
                return Err(format!("give {flag} a short name without spaces, dots, slashes or wildcards"));
            }
        }
        Ok(Self { subject, stream, durable })
    }

    /// `known` is the name of the consumer of an earlier attachment.
    pub(super) async fn attach(
        &self,
        context: &Context,
        known: Option<&str>,
        origin: Origin,
    ) -> Result<Attachment, String> {
        let name = self.stream_name(context).await?;
        let stream = context.get_stream(&name).await.map_err(|error| format!("the stream {name}: {error}"))?;
        let config = &stream.cached_info().config;
        if self.durable.is_none() && config.retention == RetentionPolicy::WorkQueue {
            return Err(format!(
                "the stream {name} is a work queue, so reading takes messages away from the agents. \
                 Tail their server instead, or join them with --consumer-group NAME"
            ));
        }

        let coverage = self.coverage(config);
        let existing = match self.durable.as_deref().or(known) {
            Some(consumer) => self.existing(context, &stream, consumer, coverage).await?,
            None => None,
        };

        let is_new = existing.is_none();
        let consumer = match existing {
            Some(consumer) => consumer,
            None => self.create(&stream, origin).await?,
        };
        Ok(Attachment { stream, consumer, coverage, is_new })
    }

    async fn stream_name(&self, context: &Context) -> Result<String, String> {
        if let Some(name) = &self.stream {
            return Ok(name.clone());
        }

        let subject = &self.subject;
        let no_jetstream = || "the server has no JetStream for this user, so it keeps no messages".to_owned();
        let answer: Value = match context.request("STREAM.NAMES", &json!({"subject": subject})).await {
            Ok(answer) => answer,
            Err(error) if error.kind() == RequestErrorKind::NoResponders => return Err(no_jetstream()),
            Err(error) => return Err(format!("cannot look for the stream of {subject}: {error}")),
        };
        if let Some(reason) = answer["error"]["description"].as_str() {
            return Err(format!("cannot look for the stream of {subject}: {reason}"));
        }

        let names: Vec<_> = answer["streams"].as_array().into_iter().flatten().filter_map(Value::as_str).collect();
        match names[..] {
            [name] => Ok(name.to_owned()),
            [] => Err(format!(
                "no JetStream stream stores {subject}, so the server keeps none of its messages and nothing is read. \
                 Create one with `nats stream add --subjects '{subject}'`, or name a mirror with --nats-stream"
            )),
            _ => Err(format!(
                "the streams {} all store parts of {subject}; write one source for each, with a narrower subject",
                names.join(", ")
            )),
        }
    }

    pub(super) fn coverage(&self, stream: &stream::Config) -> Coverage {
        // A stream that copies others has subjects that its settings do not list.
        let copies = stream.mirror.is_some() || stream.sources.as_ref().is_some_and(|sources| !sources.is_empty());
        let covers_listed = stream.subjects.iter().all(|listed| subject::covers(&self.subject, listed));

        if self.subject == ">" || (covers_listed && !copies) {
            Coverage::All
        } else if stream.retention == RetentionPolicy::Limits {
            Coverage::PartOfLog
        } else {
            Coverage::PartOfQueue
        }
    }

    async fn existing(
        &self,
        context: &Context,
        stream: &Stream,
        name: &str,
        coverage: Coverage,
    ) -> Result<Option<PullConsumer>, String> {
        let info = match stream.consumer_info(name).await {
            Ok(info) => info,
            Err(error) if error.kind() == ConsumerInfoErrorKind::NotFound => return Ok(None),
            Err(error) => return Err(format!("the consumer {name}: {error}")),
        };

        // The client library does not read the list of filters that NATS has since 2.10.
        let request = format!("CONSUMER.INFO.{}.{name}", info.stream_name);
        let raw: Value =
            context.request(request, &json!({})).await.map_err(|error| format!("the consumer {name}: {error}"))?;
        let filters = match raw["config"]["filter_subjects"].as_array() {
            Some(filters) if !filters.is_empty() => filters.iter().filter_map(Value::as_str).collect(),
            _ => vec![info.config.filter_subject.as_str()],
        };

        if let Some(flaw) = self.flaw(&info.config, &filters, coverage) {
            return Err(format!("the consumer {name} {flaw}; change it, or name another with --consumer-group"));
        }
        stream.get_consumer(name).await.map(Some).map_err(|error| format!("the consumer {name}: {error}"))
    }

    /// The reason why a consumer cannot serve this source.
    fn flaw(&self, config: &consumer::Config, filters: &[&str], coverage: Coverage) -> Option<&'static str> {
        if filters != [self.subject.as_str()] && (filters != [""] || coverage != Coverage::All) {
            Some("reads other subjects")
        } else if config.deliver_subject.is_some() {
            Some("is a push consumer")
        } else if config.ack_policy != AckPolicy::Explicit {
            Some("does not wait for the acknowledgement of each message")
        } else if config.max_deliver > 0 {
            Some("drops a message after a limited number of deliveries")
        } else if config.headers_only {
            Some("delivers only headers")
        } else {
            None
        }
    }

    async fn create(&self, stream: &Stream, origin: Origin) -> Result<PullConsumer, String> {
        // Even if the subject covers the whole stream, others may be added to that.
        let filter = if self.subject == ">" { "" } else { &self.subject };
        let config = pull::Config {
            durable_name: self.durable.clone(),
            filter_subject: filter.to_owned(),
            deliver_policy: deliver_policy(origin, stream.cached_info().state.last_sequence),
            ack_policy: AckPolicy::Explicit,
            ack_wait: ACK_WAIT,
            max_deliver: UNLIMITED,
            // Each agent has a bound of its own.
            max_ack_pending: UNLIMITED,
            inactive_threshold: if self.durable.is_some() { Duration::ZERO } else { TEMPORARY_LIFETIME },
            ..pull::Config::default()
        };

        let name = &stream.cached_info().config.name;
        stream.create_consumer(config).await.map_err(|error| format!("cannot create a consumer of {name}: {error}"))
    }
}

/// `last` is the sequence number of the newest message of the stream.
fn deliver_policy(origin: Origin, last: u64) -> DeliverPolicy {
    let end = last.saturating_add(1);
    let start_sequence = match origin {
        Origin::Sequence(next) if next <= end => next,
        Origin::Start(Start { tail: Some(tail), .. }) => end.saturating_sub(tail),
        Origin::Start(Start { since: Some(since), .. }) => {
            let time = DateTime::from_unix_timestamp_nanos(since.nanos().max(0).into());
            return time.map_or(DeliverPolicy::All, |start_time| DeliverPolicy::ByStartTime { start_time });
        }
        // A stream that ends before a known message has been created anew.
        Origin::Sequence(_) | Origin::Start(_) => 0,
    };

    if start_sequence > 1 { DeliverPolicy::ByStartSequence { start_sequence } } else { DeliverPolicy::All }
}
