//! The counters of the clients, under Promtail's names. They last through a reload.

use std::collections::BTreeMap;
use std::time::Duration;

use hyper::StatusCode;
use parking_lot::Mutex;
use tailwater_agent::pipeline::Amount;
use tailwater_client::push::Body;
use tailwater_net::prometheus::{BUCKETS, Histogram, Page};

use crate::stages::{LINE_TOO_LONG, STREAM_LIMITED};

/// Further tenants are counted together, without a name.
const MAX_TENANTS: usize = 10_000;
/// The label `status_code` of a push without a response.
const NO_STATUS: i32 = -1;

/// The labels of a client's series.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct ClientKey {
    pub(crate) host: String,
    /// Empty if the push names none.
    pub(crate) tenant: String,
}

/// One attempt to send a body.
pub(crate) struct CountedPush<'a> {
    pub(crate) body: &'a Body,
    pub(crate) status: Option<StatusCode>,
    pub(crate) duration: Duration,
    /// `None` if the body is sent again.
    pub(crate) refused_lines: Option<u64>,
}

/// The lines that the limits of the file have dropped. They count for each client.
pub(super) struct LimitDrops {
    pub(super) too_long: Amount,
    pub(super) stream_limited: Amount,
}

#[derive(Default)]
struct HostCounts {
    sent: Amount,
    encoded_bytes: u64,
    durations: BTreeMap<i32, Histogram>,
}

#[derive(Default)]
struct TenantCounts {
    retries: u64,
    refused: Amount,
    rate_limited: Amount,
}

#[derive(Default)]
struct State {
    hosts: BTreeMap<String, HostCounts>,
    tenants: BTreeMap<ClientKey, TenantCounts>,
}

#[derive(Default)]
pub(crate) struct Counters(Mutex<State>);

impl Counters {
    /// Creates the series of a client at 0.
    pub(crate) fn add_client(&self, client: ClientKey) {
        let mut state = self.0.lock();
        state.hosts.entry(client.host.clone()).or_default();
        state.tenants.entry(client).or_default();
    }

    pub(crate) fn count_push(&self, mut client: ClientKey, push: &CountedPush<'_>) {
        let State { hosts, tenants } = &mut *self.0.lock();
        if tenants.len() >= MAX_TENANTS && !tenants.contains_key(&client) {
            client.tenant.clear();
        }
        let host = hosts.entry(client.host.clone()).or_default();
        let tenant = tenants.entry(client).or_default();

        let status = push.status.map_or(NO_STATUS, |status| status.as_u16().into());
        host.durations.entry(status).or_default().observe(&BUCKETS, push.duration.as_secs_f64());

        let Some(refused_lines) = push.refused_lines else {
            tenant.retries += 1;
            return;
        };
        let bytes = push.body.bytes.len() as u64;
        let refused = Amount { lines: refused_lines, bytes: bytes * refused_lines / push.body.lines.max(1) };
        if push.status == Some(StatusCode::TOO_MANY_REQUESTS) {
            tenant.rate_limited += refused;
        } else {
            tenant.refused += refused;
        }

        host.sent += Amount { lines: push.body.lines - refused.lines, bytes: bytes - refused.bytes };
        host.encoded_bytes += bytes;
    }

    /// Adds all series to a page. `clients` are those of the present file.
    pub(super) fn write(&self, page: &mut Page, clients: &[ClientKey], limits: &LimitDrops) {
        let state = self.0.lock();
        state.write_amounts(page, clients, limits, "entries", |amount| amount.lines);
        state.write_amounts(page, clients, limits, "bytes", |amount| amount.bytes);

        page.family("promtail_batch_retries_total", "counter", "Pushes that were repeated.");
        for (ClientKey { host, tenant }, counts) in &state.tenants {
            page.sample(&[("host", host), ("tenant", tenant)], counts.retries as f64);
        }

        page.family("promtail_encoded_bytes_total", "counter", "Bytes of pushes.");
        for (host, counts) in &state.hosts {
            page.sample(&[("host", host)], counts.encoded_bytes as f64);
        }

        page.family("promtail_request_duration_seconds", "histogram", "Durations of pushes.");
        for (host, counts) in &state.hosts {
            for (status, durations) in &counts.durations {
                page.histogram(&[("host", host), ("status_code", &status.to_string())], &BUCKETS, durations);
            }
        }
    }
}

impl State {
    /// Adds the sent and the dropped amounts in one unit.
    fn write_amounts(
        &self,
        page: &mut Page,
        clients: &[ClientKey],
        limits: &LimitDrops,
        unit: &str,
        value: fn(Amount) -> u64,
    ) {
        page.family(&format!("promtail_sent_{unit}_total"), "counter", &format!("The {unit} that servers stored."));
        for (host, counts) in &self.hosts {
            page.sample(&[("host", host)], value(counts.sent) as f64);
        }

        page.family(&format!("promtail_dropped_{unit}_total"), "counter", &format!("The {unit} that were dropped."));
        for (client, counts) in &self.tenants {
            let of_limit = |amount| if clients.contains(client) { amount } else { Amount::default() };
            for (reason, amount) in [
                ("ingester_error", counts.refused),
                (LINE_TOO_LONG, of_limit(limits.too_long)),
                ("rate_limited", counts.rate_limited),
                (STREAM_LIMITED, of_limit(limits.stream_limited)),
            ] {
                let labels = [("host", &*client.host), ("reason", reason), ("tenant", &*client.tenant)];
                page.sample(&labels, value(amount) as f64);
            }
        }
    }
}
