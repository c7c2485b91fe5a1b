//! The texts about entries that their stream has refused.

use tailwater_model::format::format_time;
use tailwater_model::{Labels, TenantId, Timestamp};

use super::go_time;

/// `behind` has timestamps of refused entries, each with the oldest timestamp allowed.
pub(crate) fn too_far_behind_text(
    tenant: &TenantId,
    stream: &Labels,
    behind: &[(Timestamp, Timestamp)],
    ignored: u64,
    total: usize,
) -> String {
    let listed = behind.iter().map(|(at, cutoff)| {
        let reason = format!(
            "entry too far behind, entry timestamp is: {}, oldest acceptable timestamp is: {}",
            format_time(*at),
            format_time(*cutoff)
        );
        (*at, reason)
    });
    ignored_text(tenant, stream, listed, ignored, total)
}

/// Formats refused entries of a stream as Loki's ingesters do.
pub(crate) fn ignored_text(
    tenant: &TenantId,
    stream: &Labels,
    listed: impl Iterator<Item = (Timestamp, String)>,
    ignored: u64,
    total: usize,
) -> String {
    let mut text = String::new();
    for (at, reason) in listed {
        text.push_str(&format!("entry with timestamp {} ignored, reason: '{reason}',\n", go_time(at)));
    }
    text.push_str(&format!("user '{tenant}', total ignored: {ignored} out of {total} for stream: {stream}"));
    text
}
