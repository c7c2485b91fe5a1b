//! Pushes the bodies of one server, and turns the outcomes into counters and notices.

use std::time::Duration;

use parking_lot::Mutex;
use tailwater_client::push::{Action, Body, Destination, Outcome, PushError, Retrier, RetryPolicy};
use tailwater_model::LogLimiter;
use tailwater_model::format::format_count;
use tailwater_source::{NoticeKind, Sink};

use crate::Delivery;

const NOTICE_INTERVAL: Duration = Duration::from_secs(30);

/// A destination with the rules for its pushes.
pub struct Server<D> {
    /// The source of its notices.
    pub name: String,
    /// The connection.
    pub destination: D,
    /// The treatment of failed pushes.
    pub policy: RetryPolicy,
    /// Words a failure for a notice.
    pub describe: fn(&PushError) -> String,
}

impl<D> Server<D> {
    /// A server with [`RetryPolicy::AGENT`].
    pub fn new(name: &str, destination: D) -> Self {
        Self { name: name.to_owned(), destination, policy: RetryPolicy::AGENT, describe: PushError::one_line }
    }
}

pub(crate) struct Sender<'a, D> {
    retrier: Retrier<D>,
    reporter: Reporter<'a>,
}

impl<'a, D: Destination> Sender<'a, D> {
    pub(crate) fn new(server: Server<D>, sink: &'a Sink, counters: &'a Mutex<Delivery>) -> Self {
        let reporter = Reporter {
            name: server.name,
            describe: server.describe,
            sink,
            counters,
            failures: LogLimiter::new(NOTICE_INTERVAL),
            limits: LogLimiter::new(NOTICE_INTERVAL),
            refusals: LogLimiter::new(NOTICE_INTERVAL),
            has_reported_failure: false,
        };
        Self { retrier: Retrier::new(server.destination, server.policy), reporter }
    }

    /// Opens the connection for the next push.
    pub(crate) async fn prepare(&mut self) {
        self.retrier.destination().prepare().await;
    }

    /// The number of lines that the server has refused so far.
    pub(crate) fn refused(&self) -> u64 {
        self.reporter.counters.lock().refused
    }

    /// Returns once the server has stored or refused each line.
    pub(crate) async fn send(&mut self, body: Body) {
        if body.lines == 0 {
            return;
        }

        let reporter = &mut self.reporter;
        let sink = reporter.sink;
        reporter.has_reported_failure = false;
        self.retrier.send(body, sink.stopped(), |part, outcome| reporter.report(part, outcome)).await;

        if reporter.has_reported_failure {
            sink.notify(NoticeKind::Info, &reporter.name, "accepts lines again");
            reporter.failures = LogLimiter::new(NOTICE_INTERVAL);
        }
    }
}

struct Reporter<'a> {
    name: String,
    describe: fn(&PushError) -> String,
    sink: &'a Sink,
    counters: &'a Mutex<Delivery>,
    /// The texts of servers differ each time, so the sink cannot merge these notices.
    failures: LogLimiter,
    limits: LogLimiter,
    refusals: LogLimiter,
    /// True if the user was told that the present body waits.
    has_reported_failure: bool,
}

impl Reporter<'_> {
    fn report(&mut self, body: &Body, outcome: Outcome) {
        self.counters.lock().pushes += 1;
        match outcome {
            Outcome::Accepted => self.counters.lock().sent += body.lines,
            Outcome::Retry(error, action) => self.report_retry(&error, action),
            Outcome::Drop(error) | Outcome::Stop(error) => self.report_refusal(body, &error),
        }
    }

    fn report_retry(&mut self, error: &PushError, action: Action) {
        self.counters.lock().retries += 1;

        let text = (self.describe)(error);
        match action {
            Action::Split => {}
            Action::Throttle => {
                self.warn(&self.limits, format!("{text}; retrying"));
            }
            _ => self.has_reported_failure |= self.warn(&self.failures, format!("{text}; retrying, lines wait")),
        }
    }

    fn report_refusal(&self, body: &Body, error: &PushError) {
        let refused = error.refused_lines.unwrap_or(body.lines).min(body.lines);
        let bound = if error.refused_lines.is_some() { "" } else { "up to " };
        let text = (self.describe)(error);
        self.warn(&self.refusals, format!("{bound}{} refused: {text}", format_count(refused, "line")));

        let mut counters = self.counters.lock();
        counters.sent += body.lines - refused;
        counters.refused += refused;
    }

    /// Returns false if a similar notice was printed recently.
    fn warn(&self, limiter: &LogLimiter, text: String) -> bool {
        let Some(repeats) = limiter.allow() else { return false };

        let text = if repeats > 0 { format!("{text} ({})", format_count(repeats, "more time")) } else { text };
        self.sink.notify(NoticeKind::Warning, &self.name, text);
        true
    }
}
