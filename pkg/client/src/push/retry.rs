//! The retry loop of all pushes.
//!
//! Invariants:
//! * The parts of a body are sent in order, one at a time.
//! * Each line is in exactly one attempt that is accepted, dropped or stopped.

use std::pin::pin;
use std::time::Duration;

use futures_util::FutureExt as _;
use futures_util::future::maybe_done;
use hyper::HeaderMap;
use hyper::header::{CONTENT_TYPE, HeaderName, HeaderValue};
use tailwater_model::Backoff;
use tailwater_wire::push::{
    BACKFILL_HEADER, BACKFILL_LINES_HEADER, PushMode, WARNING_HEADER, deleted_lines_in, dropped_lines_in,
};
use tokio::time::{sleep, timeout};

use super::sender::PUSH_PATH;
use super::surplus::StreamFates;
use super::{Action, Body, Grouping, PushError, PushErrorKind, RetryPolicy};
use crate::HttpClient;

/// The longest backoff under a rate limit, whose allowance would go unused, and after a stop.
const SHORT_BACKOFF: Duration = Duration::from_millis(500);
/// A push that is throttled this often in a row may exceed the burst size, and is split.
const MAX_THROTTLED_TRIES: u32 = 6;

/// A server that takes pushes.
pub trait Destination: Send {
    /// Sends a body once.
    fn push(&mut self, body: &Body) -> impl Future<Output = Result<(), PushError>> + Send;

    /// Opens the connection for the next push, if it can.
    fn prepare(&mut self) -> impl Future<Output = ()> + Send {
        async {}
    }

    /// The number of lines that the server has stored as backfill since the last call.
    fn take_backfill_lines(&mut self) -> u64 {
        0
    }
}

impl HttpClient {
    /// The number of lines pushed since the last call that a waiting delete request deletes.
    pub fn take_deleted_lines(&mut self) -> u64 {
        std::mem::take(&mut self.deleted_lines)
    }

    /// The same for the lines that the server's rules have dropped.
    pub fn take_dropped_lines(&mut self) -> u64 {
        std::mem::take(&mut self.dropped_lines)
    }

    fn read_warning(&mut self, body: &Body, headers: &HeaderMap) {
        let warning = headers.get(WARNING_HEADER).and_then(|value| value.to_str().ok());
        self.deleted_lines += body.lines.min(warning.map_or(0, deleted_lines_in));
        self.dropped_lines += body.lines.min(warning.map_or(0, dropped_lines_in));
    }
}

impl Destination for HttpClient {
    async fn push(&mut self, body: &Body) -> Result<(), PushError> {
        let content_type = body.format.content_type();
        if self.push_mode == PushMode::Live {
            let response = self.post(PUSH_PATH, content_type, body.bytes.clone()).await?;
            self.read_warning(body, &response.headers);
            return PushError::check(&response);
        }

        let headers = HeaderMap::from_iter([
            (CONTENT_TYPE, HeaderValue::from_static(content_type)),
            (HeaderName::from_static(BACKFILL_HEADER), HeaderValue::from_static(self.push_mode.header_value())),
        ]);
        let target = self.endpoint().target(PUSH_PATH, &[]);
        let response = self.post_to(&target, headers, body.bytes.clone()).await?;

        let lines = response.headers.get(BACKFILL_LINES_HEADER).and_then(|value| value.to_str().ok()?.parse().ok());
        self.backfill_lines += body.lines.min(lines.unwrap_or(0));
        self.read_warning(body, &response.headers);
        PushError::check(&response).map_err(|error| error.with_backfill_advice(&response))
    }

    fn take_backfill_lines(&mut self) -> u64 {
        std::mem::take(&mut self.backfill_lines)
    }

    async fn prepare(&mut self) {
        self.connect_early().await;
    }
}

/// The result of one attempt.
#[derive(Debug, PartialEq, Eq)]
pub enum Outcome {
    /// All lines are stored.
    Accepted,
    /// The lines are sent again. The action is not `Drop` or `Stop`.
    Retry(PushError, Action),
    /// The server has refused some or all lines for good.
    Drop(PushError),
    /// The lines are given up. This is the last error.
    Stop(PushError),
}

/// The failed attempts to send one part of a body.
struct Attempts {
    backoff: Backoff,
    retries: u32,
    throttled: u32,
}

impl Attempts {
    fn new(policy: &RetryPolicy) -> Self {
        Self { backoff: policy.backoff, retries: 0, throttled: 0 }
    }

    /// Counts a failure, and returns the delay before the retry.
    fn next_delay(&mut self, error: &PushError, action: Action) -> Duration {
        match action {
            Action::Split => Duration::ZERO,
            Action::Throttle => {
                self.throttled = self.throttled.saturating_add(1);
                let short = self.backoff.next_delay().min(SHORT_BACKOFF);
                error.retry_after.unwrap_or(short)
            }
            _ => {
                self.retries = self.retries.saturating_add(1);
                self.backoff.next_delay()
            }
        }
    }

    /// Returns true if `max` retries are used up. Throttling is no failure, and has a wider bound.
    fn exceed(&self, max: u32, action: Action) -> bool {
        match action {
            Action::Split => false,
            Action::Throttle => self.throttled / MAX_THROTTLED_TRIES > max,
            _ => self.retries >= max,
        }
    }
}

/// Sends bodies to one destination, and repeats them as a policy says.
pub struct Retrier<D> {
    destination: D,
    policy: RetryPolicy,
    /// Larger bodies have been refused for their size.
    max_bytes: usize,
    has_succeeded: bool,
    /// The parts that were given up in a row, also in earlier bodies.
    stopped_parts: u32,
    streams: StreamFates,
}

impl<D: Destination> Retrier<D> {
    /// Creates a retrier. It sends nothing yet.
    pub fn new(destination: D, policy: RetryPolicy) -> Self {
        Self {
            destination,
            policy,
            max_bytes: usize::MAX,
            has_succeeded: false,
            stopped_parts: 0,
            streams: StreamFates::default(),
        }
    }

    /// The server that gets the pushes.
    pub fn destination(&mut self) -> &mut D {
        &mut self.destination
    }

    /// Returns true if so many parts in a row were given up that the caller should end.
    pub fn has_given_up(&self) -> bool {
        self.policy.max_stopped_parts.is_some_and(|max| self.stopped_parts >= max)
    }

    /// Returns once each line has a final outcome. `report` gets each attempt, with the part of the
    /// body that it has sent. `stop` completes when the user wants to end.
    pub async fn send(&mut self, body: Body, stop: impl Future<Output = ()>, mut report: impl FnMut(&Body, Outcome)) {
        let mut stop = pin!(maybe_done(stop));
        let mut attempts = Attempts::new(&self.policy);
        let mut parts = self.streams.parts(body);
        parts.reverse();

        while let Some(part) = parts.pop() {
            if self.is_oversized(&part, &attempts)
                && let Some([first, second]) = part.split()
            {
                parts.extend([second, first]);
                attempts.throttled = 0;
                continue;
            }

            let response = self.destination.push(&part).await;
            self.has_succeeded |= response.is_ok();
            let is_stopping = stop.as_mut().now_or_never().is_some();
            let outcome = self.outcome(response, &part, &attempts, is_stopping);

            self.stopped_parts = match &outcome {
                Outcome::Accepted | Outcome::Drop(_) => 0,
                Outcome::Retry(..) => self.stopped_parts,
                Outcome::Stop(_) => self.stopped_parts.saturating_add(1),
            };

            match &outcome {
                Outcome::Accepted => self.streams.on_accepted(&part),
                Outcome::Stop(error) if self.has_given_up() => {
                    parts.push(part);
                    for rest in parts.iter().rev() {
                        report(rest, Outcome::Stop(error.clone()));
                    }
                    return;
                }
                Outcome::Drop(error)
                    if error.kind == PushErrorKind::StreamLimit && part.grouping != Grouping::Mixed =>
                {
                    self.streams.on_refused(&part);
                }
                Outcome::Retry(_, Action::Separate) => {
                    report(&part, outcome);
                    parts.extend(self.streams.parts_after_refusal(part).into_iter().rev());
                    continue;
                }
                _ => {}
            }

            let Outcome::Retry(error, action) = &outcome else {
                report(&part, outcome);
                attempts = Attempts::new(&self.policy);
                continue;
            };
            if *action == Action::Split {
                self.max_bytes = part.bytes.len() / 4 * 3;
            }
            let delay = attempts.next_delay(error, *action);
            report(&part, outcome);
            parts.push(part);

            // Without a limit on retries, a stop must not turn them into a busy loop.
            if timeout(delay, stop.as_mut()).await.is_ok() && self.policy.max_retries.is_none() {
                sleep(delay.min(SHORT_BACKOFF)).await;
            }
        }
    }

    fn is_oversized(&self, part: &Body, attempts: &Attempts) -> bool {
        part.bytes.len() > self.max_bytes || attempts.throttled >= MAX_THROTTLED_TRIES
    }

    /// Applies the policy and its limits to a response.
    fn outcome(&self, response: Result<(), PushError>, part: &Body, attempts: &Attempts, is_stopping: bool) -> Outcome {
        let Err(error) = response else { return Outcome::Accepted };

        let action = match error.kind {
            PushErrorKind::Tls if !self.has_succeeded => self.policy.on_first_tls_failure,
            _ => self.policy.action(&error, part),
        };
        let is_exhausted = self
            .policy
            .max_retries
            .is_some_and(|max| attempts.exceed(max, action) || (is_stopping && attempts.retries > 0));

        match action {
            Action::Drop if error.kind == PushErrorKind::StreamLimit && part.grouping == Grouping::OneStream => {
                Outcome::Drop(PushError { refused_lines: Some(part.lines), ..error })
            }
            Action::Drop => Outcome::Drop(error),
            Action::Stop => Outcome::Stop(error),
            // It was sent whole because it cannot be split.
            Action::Split if self.is_oversized(part, attempts) => {
                Outcome::Drop(PushError { refused_lines: Some(part.lines), ..error })
            }
            _ if is_exhausted => Outcome::Stop(error),
            _ => Outcome::Retry(error, action),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::VecDeque;
    use std::future::{pending, ready};

    use tailwater_model::{Labels, Timestamp};
    use tokio::time::Instant;

    use super::*;
    use crate::push::BodyBuilder;

    const COMMAND: RetryPolicy = RetryPolicy::command(Backoff::new(Duration::from_secs(1), Duration::from_secs(1)), 20);

    /// The responses of a server. It stores all later pushes.
    struct Script(VecDeque<Result<(), PushError>>);

    impl Destination for Script {
        async fn push(&mut self, _: &Body) -> Result<(), PushError> {
            self.0.pop_front().unwrap_or(Ok(()))
        }
    }

    fn failure(kind: PushErrorKind) -> PushError {
        PushError { kind, ..PushError::connection(String::new()) }
    }

    async fn outcomes(retrier: &mut Retrier<Script>, stop: impl Future<Output = ()>) -> Vec<Outcome> {
        let mut outcomes = Vec::new();
        retrier.send(Body::protobuf("body".into(), 1), stop, |_, outcome| outcomes.push(outcome)).await;
        outcomes
    }

    #[tokio::test(start_paused = true)]
    async fn tls_failure_stops_a_command_only_before_a_success() {
        let tls = failure(PushErrorKind::Tls);
        let mut retrier = Retrier::new(Script([Err(tls.clone()), Ok(()), Err(tls.clone())].into()), COMMAND);

        assert_eq!(outcomes(&mut retrier, pending()).await, [Outcome::Stop(tls.clone())]);
        assert_eq!(outcomes(&mut retrier, pending()).await, [Outcome::Accepted]);
        assert_eq!(outcomes(&mut retrier, pending()).await, [Outcome::Retry(tls, Action::Retry), Outcome::Accepted]);
    }

    #[tokio::test(start_paused = true)]
    async fn stop_leaves_a_command_one_retry_and_an_agent_all() {
        let script = || Script(vec![Err(failure(PushErrorKind::Unavailable)); 5].into());

        let of_command = outcomes(&mut Retrier::new(script(), COMMAND), ready(())).await;
        assert!(matches!(of_command[..], [Outcome::Retry(..), Outcome::Stop(_)]));

        let of_agent = outcomes(&mut Retrier::new(script(), RetryPolicy::AGENT), ready(())).await;
        assert_eq!(of_agent[5..], [Outcome::Accepted]);
    }

    #[tokio::test(start_paused = true)]
    async fn agent_waits_as_long_as_the_server_asks() {
        let asked = Duration::from_secs(60);
        let throttled = PushError { retry_after: Some(asked), ..failure(PushErrorKind::Throttled) };
        let began = Instant::now();

        outcomes(&mut Retrier::new(Script([Err(throttled)].into()), RetryPolicy::AGENT), pending()).await;

        assert!(began.elapsed() >= asked);
    }

    #[tokio::test(start_paused = true)]
    async fn import_gives_up_a_body_whose_parts_are_all_throttled() {
        let mut builder = BodyBuilder::default();
        let stream = builder.add_stream(&Labels::from_pairs(vec![("job".into(), "a".into())]));
        for time in 1..=1000 {
            builder.add_entry(stream, Timestamp(time), b"line", &[]);
        }
        let script = Script(vec![Err(failure(PushErrorKind::Throttled)); 500].into());
        let mut retrier = Retrier::new(script, RetryPolicy::import(2));

        let mut stopped_lines = 0;
        let report = |part: &Body, outcome: Outcome| {
            if matches!(outcome, Outcome::Stop(_)) {
                stopped_lines += part.lines;
            }
        };
        retrier.send(builder.finish().unwrap(), pending(), report).await;

        assert_eq!(stopped_lines, 1000);
        assert!(retrier.has_given_up());
    }

    #[tokio::test(start_paused = true)]
    async fn import_waits_for_a_rate_limit_longer_than_for_a_failure_but_not_for_ever() {
        let mut last_outcomes = Vec::new();
        for (kind, times) in
            [(PushErrorKind::Throttled, 10), (PushErrorKind::Unavailable, 10), (PushErrorKind::Throttled, 100)]
        {
            let mut retrier = Retrier::new(Script(vec![Err(failure(kind)); times].into()), RetryPolicy::import(2));
            last_outcomes.extend(outcomes(&mut retrier, pending()).await.pop());
        }

        assert!(matches!(last_outcomes[..], [Outcome::Accepted, Outcome::Stop(_), Outcome::Stop(_)]));
    }
}
