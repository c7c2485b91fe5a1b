//! Pushes the lines of the shop: its history at once, later lines when their time has come.

use std::collections::BTreeMap;
use std::iter::Peekable;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use tailwater_client::push::Body;
use tailwater_client::push::sender::{PushOutcome, PushSender, RetryNotice};
use tailwater_client::{Endpoint, HttpClient};
use tailwater_model::{Backoff, Timestamp};
use tailwater_terminal::{escape, print_status};
use tailwater_wire::push::{PushEntry, encode_request};
use tokio::time::{Instant, sleep_until};
use tokio_util::sync::CancellationToken;

use super::formats::with_time;
use super::shop::{DemoLine, DemoShop, HISTORY};

const MAX_PUSH_LINES: usize = 1000;
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(50), Duration::from_secs(1));
const MAX_RETRIES: u32 = 5;

/// Pushes the lines of a shop to a server.
pub struct DemoSource {
    lines: Peekable<DemoShop>,
    sender: PushSender,
}

impl DemoSource {
    /// Creates a source. Once `stop` is cancelled, a failing push is retried only once.
    pub fn new(endpoint: Arc<Endpoint>, shop: DemoShop, stop: CancellationToken) -> Self {
        Self { lines: shop.peekable(), sender: PushSender::new(HttpClient::new(endpoint), BACKOFF, MAX_RETRIES, stop) }
    }

    /// Pushes the shop's past at once.
    pub fn push_history(&mut self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            let now = Timestamp::now();
            while self.push_due(HISTORY, now).await {}
        })
    }

    /// Pushes each line at its time, until `stop` is cancelled.
    pub fn push_live(mut self, stop: CancellationToken) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            let start = Instant::now();
            while let Some(due) = self.lines.peek().map(|(at, _)| start + at.saturating_sub(HISTORY)) {
                tokio::select! {
                    () = stop.cancelled() => return,
                    () = sleep_until(due) => {}
                }
                // The wall clock is read each time, because it jumps when the machine was
                // suspended.
                self.push_due(HISTORY + start.elapsed(), Timestamp::now()).await;
            }
        })
    }

    /// Sends one push of lines up to `shop_time`, which is `now` on the wall clock. Returns true if
    /// lines were accepted.
    async fn push_due(&mut self, shop_time: Duration, now: Timestamp) -> bool {
        let due = std::iter::from_fn(|| self.lines.next_if(|(at, _)| *at <= shop_time)).take(MAX_PUSH_LINES);
        let lines: Vec<_> = due.map(|(at, line)| (now.saturating_sub(shop_time - at), line)).collect();
        if lines.is_empty() {
            return false;
        }

        let Ok(body) = encode_push(&lines) else { return false };
        let body = Body::protobuf(body, lines.len() as u64);

        let mut on_retry = |notice: RetryNotice<'_>| {
            if let RetryNotice::Failed(text) = notice {
                print_status(&escape::message(&text));
            }
        };
        match self.sender.send(body, &mut on_retry).await {
            PushOutcome::Accepted => true,
            PushOutcome::Refused(reason) | PushOutcome::GivenUp(reason) => {
                print_status(&escape::message(&reason.to_string()));
                false
            }
        }
    }
}

/// Encodes a push body with the lines grouped by stream.
fn encode_push(lines: &[(Timestamp, DemoLine)]) -> Result<Bytes, tailwater_wire::Error> {
    let texts: Vec<_> = lines.iter().map(|(timestamp, line)| with_time(&line.text, *timestamp)).collect();

    let mut streams: BTreeMap<String, Vec<PushEntry<'_>>> = BTreeMap::new();
    for ((timestamp, line), text) in lines.iter().zip(&texts) {
        let DemoLine { app, pod, .. } = line;
        let namespace = line.namespace();
        let labels = format!(r#"{{app="{app}", env="demo", namespace="{namespace}", pod="{pod}"}}"#);
        let entry = PushEntry { timestamp: *timestamp, line: text.as_bytes(), metadata: &[] };
        streams.entry(labels).or_default().push(entry);
    }

    encode_request(streams.iter().map(|(labels, entries)| (labels.as_str(), entries.iter().copied()))).map(Bytes::from)
}

#[cfg(test)]
mod tests {
    use tailwater_client::testing::lines_of_body;

    use super::*;

    #[test]
    fn demo_lines_keep_order_across_streams() {
        let line = |app, n: i64| (Timestamp(n), DemoLine { app, pod: format!("{app}-1"), text: n.to_string() });
        let got = lines_of_body(&encode_push(&[line("cache", 1), line("api", 2), line("cache", 3)]).unwrap());
        let text: Vec<_> = got.iter().map(|(l, _, t)| (l.as_str(), t.as_slice())).collect();
        let api = r#"{app="api", env="demo", namespace="shop", pod="api-1"}"#;
        let cache = r#"{app="cache", env="demo", namespace="platform", pod="cache-1"}"#;
        assert_eq!(text, [(api, &b"2"[..]), (cache, b"1"), (cache, b"3")]);
        assert!(got[1].1 < got[0].1 && got[0].1 < got[2].1);
    }
}
