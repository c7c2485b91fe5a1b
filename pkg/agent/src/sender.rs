//! Pushes the bodies of one server, and turns the outcomes into counters and notices.

use std::time::Duration;

use parking_lot::Mutex;
use tailwater_client::push::{Action, Body, Destination, Outcome, PushError, PushErrorKind, Retrier, RetryPolicy};
use tailwater_model::LogLimiter;
use tailwater_model::format::format_count;
use tailwater_source::{NoticeKind, Sink};

use crate::Delivery;
use crate::late::{Parts, is_about_age, refused_of_stream};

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
            surplus: LogLimiter::new(NOTICE_INTERVAL),
            given_advice: Vec::new(),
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
        let mut refused = Vec::new();
        let report = |part: &Body, outcome| match outcome {
            Outcome::Drop(error) => refused.push((part.clone(), error)),
            outcome => reporter.report(part, outcome),
        };
        self.retrier.send(body, sink.stopped(), report).await;

        for (part, error) in refused {
            let outcome = Box::pin(self.resend_late(&part, error)).await;
            self.reporter.report(&part, outcome);
        }

        let reporter = &mut self.reporter;
        reporter.counters.lock().backfill += self.retrier.destination().take_backfill_lines();
        if reporter.has_reported_failure {
            sink.notify(NoticeKind::Info, &reporter.name, "accepts lines again");
            reporter.failures = LogLimiter::new(NOTICE_INTERVAL);
        }
    }

    /// Gives the present time to the old syslog messages that `error` has refused. Returns the
    /// outcome of `body` after that.
    async fn resend_late(&mut self, body: &Body, mut error: PushError) -> Outcome {
        let Some(Parts { late, rest }) = Parts::of(body) else { return Outcome::Drop(error) };
        let mut has_all_late = true;
        let mut refusals = Vec::new();
        for stream in &late {
            // A refusal names only some of its entries, so each stream is tried alone.
            let Some(probe) = stream.unchanged(body) else { return Outcome::Drop(error) };
            let lines = probe.lines;
            match self.refusal_of(probe).await {
                Some(refusal) if is_about_age(&refusal) => {
                    let refused = refused_of_stream(&refusal).unwrap_or(lines);
                    refusals.push((stream, refused, lines));
                }
                Some(_) => has_all_late = false,
                None => {}
            }
        }

        // The start of a long backlog is refused now although it is stored, because its end is.
        // Streams that are refused as a whole therefore come first.
        refusals.sort_by_key(|(_, refused, lines)| refused < lines);
        let mut resent = 0;
        for (stream, refused, _) in refusals {
            let left = error.refused_lines.unwrap_or(body.lines).saturating_sub(resent);
            let Some(renewed) = stream.renewed(body, refused.min(left)) else { return Outcome::Drop(error) };
            let lines = renewed.lines;
            match self.refusal_of(renewed).await {
                Some(_) => has_all_late = false,
                None => resent += lines,
            }
        }
        if resent == 0 {
            return Outcome::Drop(error);
        }

        let text = "rejects syslog messages as too old; they get the current time, and their original time is \
             kept in sender_time";
        self.reporter.sink.notify(NoticeKind::Warning, &self.reporter.name, text);
        let has_all = match &mut error.refused_lines {
            Some(lines) => {
                *lines = lines.saturating_sub(resent);
                *lines == 0
            }
            None => has_all_late && self.refusal_of(rest).await.is_none(),
        };
        if has_all { Outcome::Accepted } else { Outcome::Drop(error) }
    }

    /// Sends lines that have been counted before.
    async fn refusal_of(&mut self, body: Body) -> Option<PushError> {
        if body.lines == 0 {
            return None;
        }

        let reporter = &mut self.reporter;
        let sink = reporter.sink;
        let mut refusal = None;
        let report = |part: &Body, outcome| match outcome {
            Outcome::Accepted => {}
            Outcome::Retry(..) => reporter.report(part, outcome),
            Outcome::Drop(error) | Outcome::Stop(error) => refusal = Some(error),
        };
        self.retrier.send(body, sink.stopped(), report).await;
        refusal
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
    surplus: LogLimiter,
    given_advice: Vec<&'static str>,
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
            Action::Split | Action::Separate => {}
            Action::Throttle => {
                self.warn(&self.limits, format!("{text}; retrying"));
            }
            _ => self.has_reported_failure |= self.warn(&self.failures, format!("{text}; retrying, lines wait")),
        }
    }

    fn report_refusal(&mut self, body: &Body, error: &PushError) {
        let refused = error.refused_lines.unwrap_or(body.lines).min(body.lines);
        let bound = if error.refused_lines.is_some() { "" } else { "up to " };
        let text = (self.describe)(error);
        let lines = format_count(refused, "line");
        if error.kind == PushErrorKind::StreamLimit {
            self.warn(&self.surplus, format!("{bound}{lines} rejected and dropped, other streams continue: {text}"));
        } else {
            self.warn(&self.refusals, format!("{bound}{lines} rejected: {text}"));
        }

        if let Some(advice) = error.backfill_advice.filter(|advice| !self.given_advice.contains(advice)) {
            self.given_advice.push(advice);
            let text = format!("{advice}. To resend the rejected lines, run again with a new --state and --from-start");
            self.sink.notify(NoticeKind::Warning, &self.name, text);
        }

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
