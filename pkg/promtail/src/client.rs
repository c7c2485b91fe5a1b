//! A client of a Promtail file as a server of the agent: its retry rules, timeout and counters.

use std::sync::Arc;
use std::time::{Duration, Instant};

use tailwater_agent::Server;
use tailwater_client::push::{Action, Body, Destination, PushError, RetryPolicy};
use tokio::time::timeout;

use crate::config::job::{JobConfig, Source};
use crate::status::{ClientKey, CountedPush, Counters};
use crate::{Client, Connection};

/// A connection whose pushes are timed and counted.
pub(crate) struct Metered {
    connection: Connection,
    host: String,
    /// The tenant of bodies that have none.
    tenant: Option<String>,
    timeout: Duration,
    policy: RetryPolicy,
    counters: Arc<Counters>,
}

/// The demands of `kafka` jobs on all clients of their file, because a dropped line is committed.
#[derive(Clone, Copy, Default)]
pub(crate) struct Needs {
    retries_denied: bool,
    backfills: bool,
}

impl Needs {
    pub(crate) fn of(jobs: &[JobConfig]) -> Self {
        let mut needs = Self::default();
        for job in jobs {
            if let Source::Kafka(kafka) = &job.source {
                needs.retries_denied = true;
                needs.backfills |= kafka.uses_incoming_time;
            }
        }
        needs
    }
}

pub(crate) fn server(
    client: &Client,
    mut connection: Connection,
    needs: Needs,
    counters: Arc<Counters>,
) -> Server<Metered> {
    let on_throttled = if client.drops_throttled { Action::Drop } else { Action::Throttle };
    let mut policy = RetryPolicy::promtail(client.backoff, on_throttled);
    if needs.retries_denied {
        policy = policy.retrying_denied();
    }
    if needs.backfills {
        connection.ask_for_backfill();
    }

    let destination = Metered {
        connection,
        host: client.host(),
        tenant: client.tenant.clone(),
        timeout: client.timeout,
        policy,
        counters,
    };
    Server { name: client.host(), destination, policy, describe }
}

/// Words a failure without advice, which would name the flags of other commands.
fn describe(error: &PushError) -> String {
    match error.status {
        Some(status) => format!("{}: {}", status.as_u16(), error.reason()),
        None => error.text.clone(),
    }
}

impl Destination for Metered {
    async fn push(&mut self, body: &Body) -> Result<(), PushError> {
        let tenant = body.tenant.as_deref().or(self.tenant.as_deref());
        let began = Instant::now();
        let result = match timeout(self.timeout, self.connection.post(body.bytes.clone(), tenant)).await {
            Ok(result) => result,
            Err(_) => Err(PushError::connection(format!("no response within {:?} (timeout)", self.timeout))),
        };

        let duration = began.elapsed();
        let push = match &result {
            Ok(status) => CountedPush { body, status: Some(*status), duration, refused_lines: Some(0) },
            Err(error) => {
                let is_dropped = self.policy.action(error, body) == Action::Drop;
                let refused_lines = is_dropped.then(|| error.refused_lines.unwrap_or(body.lines).min(body.lines));
                CountedPush { body, status: error.status, duration, refused_lines }
            }
        };
        let client = ClientKey { host: self.host.clone(), tenant: tenant.unwrap_or_default().to_owned() };
        self.counters.count_push(client, &push);

        result.map(drop)
    }
}
