//! The rules that say what follows from a failed push.
//!
//! All senders retry broken connections and 5xx. All drop invalid lines, because the server has
//! stored the others of that push, and a retry would repeat them. The rest differs:
//!
//! | failure | commands | agent | Promtail mode | import |
//! |---|---|---|---|---|
//! | TLS, before any success | stop | retry | retry | stop |
//! | denied (401, 404, …) | drop | retry | drop; retry with a `kafka` job | stop |
//! | 408, redirect | drop | retry | retry | retry |
//! | 413 | drop | split | split | split |
//! | 400, too large | drop | split | drop | split |
//! | 429 | retry | throttle | throttle or drop | throttle |
//! | 429, too many streams | retry | drop the surplus | drop the surplus | drop the surplus |

use std::time::Duration;

use tailwater_model::Backoff;

use super::{Body, Grouping, PushError, PushErrorKind};

/// The response of a sender to a failed push.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Action {
    /// Send it again after the backoff.
    Retry,
    /// Send it again when the server asks for it, or else soon. Split it if that goes on.
    Throttle,
    /// Send it, and later pushes of its size, in smaller parts.
    Split,
    /// Send its streams apart, to learn which of them the server refuses.
    Separate,
    /// Count its lines as refused.
    Drop,
    /// Give it up without an answer of the server about its lines.
    Stop,
}

/// The retry rules of one kind of sender.
#[derive(Clone, Copy, Debug)]
pub struct RetryPolicy {
    /// Delays between the attempts.
    pub(super) backoff: Backoff,
    /// Retries of one push before it is given up. A request to stop cuts them to one. Without a
    /// limit, that request only shortens the delays, and the caller decides when to give up.
    pub(super) max_retries: Option<u32>,
    /// Once this many parts in a row are given up, so is the rest of their body.
    pub(super) max_stopped_parts: Option<u32>,
    pub(super) on_first_tls_failure: Action,
    on_denied: Action,
    on_unexpected: Action,
    on_throttled: Action,
    on_stream_limit: Action,
    on_too_large: Action,
    on_too_large_line: Action,
    on_too_large_decompressed: Action,
}

impl RetryPolicy {
    /// The rules of `agent`, `stream` and the forwarder. A wrong address or password is repaired
    /// some day, and the lines must still be there.
    pub const AGENT: Self = Self {
        backoff: Backoff::new(Duration::from_millis(250), Duration::from_secs(10)),
        max_retries: None,
        max_stopped_parts: None,
        on_first_tls_failure: Action::Retry,
        on_denied: Action::Retry,
        on_unexpected: Action::Retry,
        on_throttled: Action::Throttle,
        // A place may take half an hour to become free, and all other streams would wait as long.
        on_stream_limit: Action::Drop,
        on_too_large: Action::Split,
        on_too_large_line: Action::Split,
        on_too_large_decompressed: Action::Split,
    };

    /// The rules of commands that a user waits for, which are those of Loki's clients.
    pub const fn command(backoff: Backoff, max_retries: u32) -> Self {
        Self {
            backoff,
            max_retries: Some(max_retries),
            max_stopped_parts: None,
            // At the start the arguments are wrong; later the server may be repaired.
            on_first_tls_failure: Action::Stop,
            on_denied: Action::Drop,
            on_unexpected: Action::Drop,
            on_throttled: Action::Retry,
            on_stream_limit: Action::Retry,
            on_too_large: Action::Drop,
            on_too_large_line: Action::Drop,
            on_too_large_decompressed: Action::Drop,
        }
    }

    /// The rules of `import`. Its source keeps the lines, so it may give up and be run again.
    pub const fn import(max_retries: u32) -> Self {
        Self {
            max_retries: Some(max_retries),
            max_stopped_parts: Some(3),
            on_first_tls_failure: Action::Stop,
            on_denied: Action::Stop,
            on_too_large_line: Action::Drop,
            ..Self::AGENT
        }
    }

    /// The rules for a client of a Promtail file. A line may name a tenant that the server denies,
    /// and must not hold up those of other tenants.
    pub const fn promtail(backoff: Backoff, on_throttled: Action) -> Self {
        Self {
            backoff,
            on_denied: Action::Drop,
            on_throttled,
            on_too_large_line: Action::Drop,
            on_too_large_decompressed: Action::Drop,
            ..Self::AGENT
        }
    }

    /// These rules for lines that a broker forgets once they are dropped, so that an expired token
    /// does not drain a topic.
    #[must_use]
    pub const fn retrying_denied(self) -> Self {
        Self { on_denied: Action::Retry, ..self }
    }

    /// Decides on a failed push.
    pub fn action(&self, error: &PushError, body: &Body) -> Action {
        let action = self.action_of_kind(error.kind, body.lines);
        let hides_surplus = error.kind == PushErrorKind::StreamLimit
            && error.refused_lines.is_none()
            && body.grouping == Grouping::Mixed;
        if action == Action::Drop && hides_surplus { Action::Separate } else { action }
    }

    fn action_of_kind(&self, kind: PushErrorKind, lines: u64) -> Action {
        match kind {
            PushErrorKind::Connection | PushErrorKind::Tls | PushErrorKind::Unavailable => Action::Retry,
            PushErrorKind::InvalidLines => Action::Drop,
            PushErrorKind::Denied => self.on_denied,
            PushErrorKind::Unexpected => self.on_unexpected,
            PushErrorKind::Throttled => self.on_throttled,
            PushErrorKind::StreamLimit => self.on_stream_limit,
            PushErrorKind::TooLarge if lines == 1 => self.on_too_large_line,
            PushErrorKind::TooLarge => self.on_too_large,
            PushErrorKind::TooLargeDecompressed => self.on_too_large_decompressed,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::Action::{Drop, Retry, Split, Throttle};
    use super::*;

    #[test]
    fn client_of_a_broker_retries_a_denial_but_no_invalid_lines() {
        let policy = RetryPolicy::promtail(RetryPolicy::AGENT.backoff, Throttle).retrying_denied();

        assert_eq!(policy.action_of_kind(PushErrorKind::Denied, 2), Retry);
        assert_eq!(policy.action_of_kind(PushErrorKind::InvalidLines, 2), Drop);
    }

    #[test]
    fn senders_keep_their_released_rules() {
        let backoff = RetryPolicy::AGENT.backoff;
        let policies = [RetryPolicy::command(backoff, 3), RetryPolicy::AGENT, RetryPolicy::promtail(backoff, Throttle)];

        for (kind, lines, expected) in [
            (PushErrorKind::Connection, 2, [Retry, Retry, Retry]),
            (PushErrorKind::Unavailable, 2, [Retry, Retry, Retry]),
            (PushErrorKind::InvalidLines, 2, [Drop, Drop, Drop]),
            (PushErrorKind::Denied, 2, [Drop, Retry, Drop]),
            (PushErrorKind::Unexpected, 2, [Drop, Retry, Retry]),
            (PushErrorKind::Throttled, 2, [Retry, Throttle, Throttle]),
            (PushErrorKind::StreamLimit, 2, [Retry, Drop, Drop]),
            (PushErrorKind::TooLarge, 2, [Drop, Split, Split]),
            (PushErrorKind::TooLarge, 1, [Drop, Split, Drop]),
            (PushErrorKind::TooLargeDecompressed, 2, [Drop, Split, Drop]),
        ] {
            assert_eq!(policies.map(|policy| policy.action_of_kind(kind, lines)), expected, "{kind:?}");
        }
    }
}
