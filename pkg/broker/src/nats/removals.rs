//! Notices messages that a stream removes between their delivery and their acknowledgement. The
//! counters of a consumer treat these as acknowledged, so only an advisory of the server tells.

use std::future::pending;
use std::time::Duration;

use async_nats::{Client, Message};
use futures_util::StreamExt as _;
use serde_json::Value;
use tailwater_model::format::format_count;
use tailwater_source::NoticeKind;
use tailwater_source::broker::Intake;
use tokio::time::{Instant, timeout_at};

use super::acks::Acks;

/// The removals of this time are reported together.
const REPORT_DELAY: Duration = Duration::from_secs(1);

/// Reports the removed messages of a consumer that this agent does not hold. It never returns.
pub(super) async fn watch(client: &Client, consumer: Option<&str>, acks: &Acks, intake: &Intake) {
    if let Some(consumer) = consumer
        && let Ok(mut advisories) =
            client.subscribe(format!("$JS.EVENT.ADVISORY.CONSUMER.MSG_TERMINATED.*.{consumer}")).await
    {
        while let Some(first) = advisories.next().await {
            let deadline = Instant::now() + REPORT_DELAY;
            let mut count = u64::from(is_of_another_agent(&first, acks));
            while let Ok(Some(next)) = timeout_at(deadline, advisories.next()).await {
                count += u64::from(is_of_another_agent(&next, acks));
            }
            report(intake, count, "another agent");
        }
    }
    pending().await
}

fn is_of_another_agent(advisory: &Message, acks: &Acks) -> bool {
    let body: Value = serde_json::from_slice(&advisory.payload).unwrap_or_default();
    let Some(sequence) = body["stream_seq"].as_u64() else { return false };
    body["stream"].as_str().is_some_and(|stream| acks.reads(stream)) && !acks.mark_removed(sequence)
}

pub(super) fn report(intake: &Intake, count: u64, holder: &str) {
    if count > 0 {
        let messages = format_count(count, "message");
        let text = format!("messages may be missing: the stream has removed {messages} that {holder} had not stored");
        intake.notify(NoticeKind::Gap, text);
    }
}
