//! The limits of tenants, their use, and the problems that follow.

use std::collections::{BTreeMap, HashSet};

use serde::{Deserialize, Serialize};
use tailwater_client::rejections::Rejections;
use tailwater_model::{Labels, TenantId, TenantIds};

use super::report::{Problem, Quota, Rate, Severity, Tenant};
use super::{Audience, RECENT};
use crate::app::App;
use crate::metering::mebibytes_to_bytes;
use crate::rejections::combine;

/// Most hashes of streams in the answer of a member. Beyond it, the count is a lower bound.
const MAX_STREAM_HASHES: usize = 100_000;

const NEAR_LIMIT_PERCENT: u64 = 90;

/// The use of a tenant's limits at one member.
#[derive(Default, Deserialize, Serialize)]
pub(super) struct Usage {
    rate: Rate,
    streams: u64,
    /// A stream that is active on several members counts once towards a limit of the cluster.
    stream_hashes: Vec<u64>,
    tails: u64,
    queries: u64,
    stored_bytes: Option<u64>,
}

pub(super) fn measure(app: &App, audience: &Audience) -> BTreeMap<String, Usage> {
    let mut tenants = BTreeMap::<String, Usage>::new();
    if !audience.sees_usage() {
        return tenants;
    }

    for (tenant, rate) in app.history.rates(app.metering.counters.received()) {
        tenants.entry(tenant.to_string()).or_default().rate = rate;
    }
    for (tenant, bytes) in app.metering.sizes() {
        tenants.entry(tenant.to_string()).or_default().stored_bytes = Some(bytes);
    }
    for tenant in app.querier.tails().iter().flat_map(|tail| tail.tenants.as_slice()) {
        tenants.entry(tenant.to_string()).or_default().tails += 1;
    }
    for tenant in app.queries.list_busy_tenants().iter().flat_map(TenantIds::as_slice) {
        tenants.entry(tenant.to_string()).or_default().queries += 1;
    }

    if let Some(ingester) = app.distributor.ingester() {
        ingester.sweep_if_due();
        let mut room = if app.metering.global_quotas().is_some() { MAX_STREAM_HASHES } else { 0 };
        for (tenant, streams) in ingester.count_active_streams() {
            if streams > 0 && audience.has_tenant(tenant.as_str()) {
                let usage = tenants.entry(tenant.to_string()).or_default();
                usage.streams = streams as u64;
                usage.stream_hashes =
                    ingester.list_active_streams(&tenant, room).iter().map(Labels::loki_hash).collect();
                room -= usage.stream_hashes.len();
            }
        }
    }

    tenants.retain(|tenant, _| audience.has_tenant(tenant));
    tenants
}

/// Adds up the parts of all members. `sizes_known` makes a missing size a size of 0.
pub(super) fn describe(app: &App, audience: &Audience, id: &TenantId, parts: &[Usage], sizes_known: bool) -> Tenant {
    let limits = app.limits.limits(id);
    let distinct: HashSet<_> = parts.iter().flat_map(|part| &part.stream_hashes).collect();
    let streams = parts.iter().map(|part| part.streams).fold(distinct.len() as u64, u64::max);
    let rate = count_use(parts.iter().map(|part| part.rate.bytes_per_second), app.metering.rate_quotas().is_some());
    let tails = count_use(parts.iter().map(|part| part.tails), app.metering.global_quotas().is_some());
    let queries = parts.iter().map(|part| part.queries).max().unwrap_or(0);

    let stored_bytes = parts.iter().filter_map(|part| part.stored_bytes).max().or(sizes_known.then_some(0));
    let expires = app.config.compactor.retention_enabled;
    Tenant {
        name: id.to_string(),
        ingest: audience.sees_usage().then(|| parts.iter().map(|part| part.rate).sum()),
        rate: show_quota(audience, rate, mebibytes_to_bytes(limits.ingestion_rate_mb)),
        streams: show_quota(audience, streams, limits.max_global_streams_per_user as u64),
        tails: show_quota(audience, tails, limits.max_concurrent_tail_requests.into()),
        queries: show_quota(audience, queries, limits.max_query_parallelism as u64),
        stored_bytes: stored_bytes.filter(|_| audience.sees_usage()),
        retention_seconds: Some(limits.retention_period.as_secs()).filter(|seconds| expires && *seconds > 0),
        retention_rules: if expires { limits.retention_stream.len() } else { 0 },
    }
}

fn count_use(members: impl Iterator<Item = u64>, is_global: bool) -> u64 {
    members.fold(0, if is_global { u64::saturating_add } else { u64::max })
}

fn show_quota(audience: &Audience, used: u64, limit: u64) -> Quota {
    Quota { used: audience.sees_usage().then_some(used), limit: (limit > 0).then_some(limit) }
}

pub(super) fn find_near_limits(tenant: &Tenant) -> Vec<Problem> {
    let mut problems = Vec::new();
    for (quota, what, remedy) in [
        (tenant.rate, "ingest rate", find_remedy("rate_limited")),
        (tenant.streams, "stream", find_remedy("stream_limit")),
        (tenant.tails, "tail", "close tails, or raise max_concurrent_tail_requests"),
    ] {
        let percent = quota.used.zip(quota.limit).map_or(0, |(used, limit)| used.saturating_mul(100) / limit);
        if percent >= NEAR_LIMIT_PERCENT {
            let message = format!("{percent}% of the {what} limit is in use");
            problems.push(Problem::new(Severity::Warning, "near_limit", message, remedy).of_tenant(&tenant.name));
        }
    }
    problems
}

/// Returns a problem for each reason.
pub(super) fn describe_rejections(tenant: &str, all: Rejections) -> Vec<Problem> {
    let mut by_reason = BTreeMap::<_, Vec<_>>::new();
    for rejection in all.rejections {
        by_reason.entry(rejection.reason.clone()).or_default().push(rejection);
    }

    let mut problems = Vec::new();
    for (reason, rejections) in by_reason {
        let sum = combine([Rejections { rejections, top_label: all.top_label.clone(), ..Rejections::default() }]);
        let severity = if sum.has_losses() { Severity::Error } else { Severity::Warning };
        let message = format!("in the last {} minutes, {}", RECENT.as_secs() / 60, sum.summary.unwrap_or_default());
        problems.push(Problem::new(severity, "rejected_lines", message, find_remedy(&reason)).of_tenant(tenant));
    }
    problems
}

/// Takes the name of a reason, since a newer member may send one that this release lacks.
fn find_remedy(reason: &str) -> &'static str {
    match reason {
        "stream_limit" => "move labels with many values to structured metadata, or raise max_global_streams_per_user",
        "rate_limited" => "send less, or raise ingestion_rate_mb and ingestion_burst_size_mb",
        "per_stream_rate_limit" => "split the stream by a label, or raise per_stream_rate_limit and its burst",
        "line_too_long" => "raise max_line_size, or set max_line_size_truncate",
        "greater_than_max_sample_age" | "too_far_behind" => "check the sender's clock, or send old lines as backfill",
        "too_far_in_future" => "check the sender's clock and time zone, or raise creation_grace_period",
        "beyond_retention" => "leave out lines that old, or raise retention_period",
        "max_label_names_per_series" => "send fewer labels, or raise max_label_names_per_series",
        "label_name_too_long" => "shorten the name, or raise max_label_name_length",
        "label_value_too_long" => "shorten the value, or raise max_label_value_length",
        "disallowed_structured_metadata" => "set allow_structured_metadata",
        "structured_metadata_too_large" => "send less metadata, or raise max_structured_metadata_size",
        "structured_metadata_too_many" => "send less metadata, or raise max_structured_metadata_entries_count",
        "request_too_large" => "send smaller batches, or raise distributor.max_recv_msg_size",
        "forbidden" => "give the sender a token with the permission that its response names",
        "unavailable" => "check that the senders have caught up; the server log has the cause",
        _ => "correct the sender; its response says what is invalid, and the server logs one rejection per second",
    }
}
