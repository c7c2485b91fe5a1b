//! The forwarder's watch over its own work. `tap` and `status` read the result in its log.
//!
//! Lines that pass prove the most. While none do, it asks the receiver and the API server itself.

use std::cell::{Cell, RefCell};
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use tailwater_agent::{Delivery, Fanout};
use tailwater_client::{Endpoint, HttpClient};
use tailwater_kube::Health;
use tailwater_source::kubernetes::Api;
use tailwater_source::{KubernetesOptions, Notice, NoticeKind, SourceError};
use tailwater_terminal::print_status;
use tokio::time::{Instant, sleep, timeout};

/// The name of the receiver in notices.
pub(super) const RECEIVER: &str = "receiver";
const TICK: Duration = Duration::from_millis(500);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
/// The time without a push after which the receiver is asked.
const IDLE_TIME: Duration = Duration::from_secs(10);
/// The time between two requests after a failure.
const RETRY_INTERVAL: Duration = Duration::from_secs(2);
/// The API server is asked less often, because all forwarders of a cluster share it.
const API_INTERVAL: Duration = Duration::from_secs(5);

/// The health, and the notices that bear on it.
pub(super) struct Monitor {
    health: RefCell<Health>,
    lines_since_health: Cell<u32>,
    /// True if a log could not be read since the last request to the API server.
    has_read_error: Cell<bool>,
    /// The text of the last warning about the receiver.
    push_warning: RefCell<Option<String>>,
}

/// The ability to send lines.
struct Sending {
    client: HttpClient,
    seen: Delivery,
    /// True from a failed push to the next line that is stored.
    has_failed_push: bool,
    problem: Option<String>,
    next_request: Instant,
}

impl Sending {
    async fn look(&mut self, delivery: Delivery, push_warning: Option<String>) {
        if delivery.sent > self.seen.sent {
            self.has_failed_push = false;
            self.problem = None;
            self.next_request = Instant::now() + IDLE_TIME;
        } else if self.has_failed_push || delivery.retries > self.seen.retries || delivery.refused > self.seen.refused {
            self.has_failed_push = true;
            self.problem = Some(push_warning.unwrap_or_else(|| "a push has failed".to_owned()));
        } else if Instant::now() >= self.next_request {
            // Any answer will do, since servers differ in their paths.
            self.problem = match timeout(REQUEST_TIMEOUT, self.client.get_response("/ready", &[])).await {
                Ok(response) => response.err().map(|error| first_line(&error.to_string())),
                Err(_) => Some("the receiver did not respond within 5 s".to_owned()),
            };
            self.next_request = Instant::now() + if self.problem.is_some() { RETRY_INTERVAL } else { IDLE_TIME };
        }
        self.seen = delivery;
    }
}

fn first_line(text: &str) -> String {
    text.lines().next().unwrap_or_default().to_owned()
}

/// Asks for the forwarder's own log, which takes the same token, right and route as any other.
async fn read_problem(options: &KubernetesOptions, pod: &str, container: &str) -> Option<String> {
    let request = async { Api::connect(options).await?.last_lines(pod, container, 0).await };
    match timeout(2 * REQUEST_TIMEOUT, Box::pin(request)).await {
        // The node may not have reported the start of this container yet.
        Ok(Ok(_) | Err(SourceError { status: Some(400 | 404 | 429), .. })) => None,
        Ok(Err(error)) => Some(first_line(&error.text)),
        Err(_) => Some("the API server did not respond within 10 s".to_owned()),
    }
}

impl Monitor {
    /// Prints the first health, which must precede all other output.
    pub(super) fn start() -> Self {
        print_status(&Health::Starting.line());
        Self {
            health: RefCell::new(Health::Starting),
            lines_since_health: Cell::new(0),
            has_read_error: Cell::new(true),
            push_warning: RefCell::new(None),
        }
    }

    /// Takes a notice that has been printed.
    pub(super) fn observe(&self, notice: &Notice) {
        match notice.kind {
            NoticeKind::Warning if notice.source == RECEIVER => {
                self.push_warning.replace(Some(first_line(&notice.text)));
            }
            NoticeKind::Error => self.has_read_error.set(true),
            _ => {}
        }

        self.lines_since_health.set(self.lines_since_health.get() + 1);
        if self.lines_since_health.get() >= Health::REPEAT_LINES {
            self.print();
        }
    }

    fn print(&self) {
        print_status(&self.health.borrow().line());
        self.lines_since_health.set(0);
    }

    /// Prints each change of the health. `container` is the forwarder's own, in `pod`.
    pub(super) async fn run(
        &self,
        fanout: &Fanout,
        receiver: Arc<Endpoint>,
        options: &KubernetesOptions,
        pod: &str,
        container: &str,
    ) -> Infallible {
        let mut sending = Sending {
            client: HttpClient::with_dedicated_connection(receiver),
            seen: Delivery::default(),
            has_failed_push: false,
            problem: None,
            next_request: Instant::now(),
        };
        let mut reading_problem = None;
        let mut next_api_request = Instant::now();

        loop {
            if Instant::now() >= next_api_request && (self.has_read_error.take() || reading_problem.is_some()) {
                reading_problem = read_problem(options, pod, container).await;
                next_api_request = Instant::now() + API_INTERVAL;
            }

            let push_warning = self.push_warning.borrow().clone();
            sending.look(fanout.delivery(), push_warning).await;

            let health = match (&reading_problem, &sending.problem) {
                (Some(reason), _) => Health::CannotRead(reason.clone()),
                (None, Some(reason)) => Health::CannotSend(reason.clone()),
                (None, None) => Health::Forwarding,
            };
            if self.health.replace(health) != *self.health.borrow() {
                self.print();
            }
            sleep(TICK).await;
        }
    }
}
