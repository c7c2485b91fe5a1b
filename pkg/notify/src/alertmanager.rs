//! The queue of one Alertmanager.
//!
//! Invariants:
//! * A sending replaces the waiting one of the same alert, start and state, and takes its place.
//! * A resolution replaces a waiting firing only if an earlier sending of that was delivered.
//! * No firing is posted after the end of its validity, because it would resolve its alert.
//! * A request has each set of labels once, so Alertmanager sees the states in their order.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use tailwater_model::{Backoff, TenantId};
use tailwater_private::Secret;
use tailwater_private::url::hide_secrets;
use tokio::time::Instant;
use xxhash_rust::xxh3::Xxh3;

use crate::Alert;
use crate::discovery::Discovery;
use crate::queue::{
    MAX_QUEUE_BYTES, Now, OVERHEAD_BYTES, Pairs, Queue, SAVE_DELAY, Settled, format_millis, pairs_bytes,
    with_external_labels,
};
use crate::request::{Failure, Request, Url};
use crate::settings::{Destinations, SecretSource};

const MAX_BATCH_ALERTS: usize = 256;
/// A request takes no further alert above this size.
const MAX_BATCH_BYTES: usize = 2 << 20;
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(100), Duration::from_secs(5));
/// The validity of a late firing. Without it, Alertmanager would take the firing for a resolution.
const LATE_VALIDITY: Duration = Duration::from_secs(60);

pub(crate) struct Route {
    tenant: TenantId,
    all: Arc<Destinations>,
    /// `None` for an SRV name whose targets are not known yet.
    url: Option<Secret>,
}

/// One sending, after relabelling. Times are Unix nanoseconds.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Sending {
    labels: Pairs,
    annotations: Pairs,
    starts_at: i64,
    ends_at: i64,
    generator_url: String,
    is_resolved: bool,
    /// True if no sending of this state has been delivered.
    is_first: bool,
    received: i64,
}

impl Sending {
    fn key(&self) -> Key {
        let mut hash = Xxh3::new();
        for text in self.labels.iter().flat_map(|(name, value)| [name, value]) {
            hash.update(text.as_bytes());
            hash.update(&[0xff]);
        }
        Key { labels: hash.digest128(), starts_at: self.starts_at, is_resolved: self.is_resolved }
    }

    fn bytes(&self) -> usize {
        pairs_bytes(&self.labels) + pairs_bytes(&self.annotations) + self.generator_url.len() + OVERHEAD_BYTES
    }

    fn to_json(&self, ends_at: i64) -> Value {
        let mut alert = json!({
            "labels": self.labels,
            "annotations": self.annotations,
            "startsAt": format_millis(self.starts_at),
            "endsAt": format_millis(ends_at),
        });

        // Alertmanager refuses a whole request for one link that has neither a scheme nor a root.
        let before_query = self.generator_url.split('?').next().unwrap_or_default();
        if before_query.starts_with('/') || before_query.contains("://") {
            alert["generatorURL"] = json!(self.generator_url);
        }
        alert
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Hash)]
struct Key {
    labels: u128,
    starts_at: i64,
    is_resolved: bool,
}

struct Item {
    sending: Sending,
    key: Key,
    save_time: Instant,
    /// True if the request that is under way lacks this sending.
    is_renewed: bool,
}

#[derive(Default)]
pub(crate) struct AlertQueue {
    /// The items by the number of their arrival.
    items: BTreeMap<u64, Item>,
    numbers: HashMap<Key, u64>,
    next_number: u64,
    bytes: usize,
    /// The numbers of the items in the current request.
    batch: Vec<u64>,
}

impl AlertQueue {
    fn insert(&mut self, mut sending: Sending, mut save_time: Instant) {
        let key = sending.key();
        if key.is_resolved
            && let Some(&firing) = self.numbers.get(&Key { is_resolved: false, ..key })
            && self.items.get(&firing).is_some_and(|item| !item.sending.is_first)
        {
            self.remove(firing);
        }

        self.next_number += 1;
        let number = self.numbers.get(&key).copied().unwrap_or(self.next_number);
        if let Some(older) = self.remove(number) {
            sending.is_first |= older.sending.is_first;
            save_time = older.save_time;
        }

        self.bytes += sending.bytes();
        self.numbers.insert(key, number);
        self.items.insert(number, Item { sending, key, save_time, is_renewed: true });
    }

    fn remove(&mut self, number: u64) -> Option<Item> {
        let item = self.items.remove(&number)?;
        self.numbers.remove(&item.key);
        self.bytes -= item.sending.bytes();
        Some(item)
    }
}

impl Queue for AlertQueue {
    const KIND: &'static str = "alertmanager";
    const TITLE: &'static str = "Alertmanager";
    const ITEM: &'static str = "alert";

    type Input = Alert;
    type Route = Route;
    type Saved = Sending;

    fn routes(tenant: &TenantId, all: &Arc<Destinations>, discovery: &Discovery) -> BTreeMap<String, Route> {
        let mut routes = BTreeMap::new();
        let mut add = |address: &str, is_resolved: bool| {
            // Addresses may differ only in their secrets.
            let mut name = name_of(address);
            while routes.contains_key(&name) {
                name.push('\'');
            }
            let url = is_resolved.then(|| Secret::new(address.to_owned()));
            routes.insert(name, Route { tenant: tenant.clone(), all: Arc::clone(all), url });
        };

        for address in all.alertmanagers.urls.iter().map(Secret::reveal) {
            let Some((interval, url)) = all.alertmanagers.discovery_interval.zip(Url::parse(address)) else {
                add(address, true);
                continue;
            };

            let targets = discovery.targets(&url.host, interval);
            if targets.is_empty() {
                add(address, false);
            }
            let user = url.user.map(|user| user + "@").unwrap_or_default();
            for target in targets {
                add(&format!("{}://{user}{target}{}{}", url.scheme, url.path, url.query), true);
            }
        }
        routes
    }

    fn backoff(_: &Route) -> Backoff {
        BACKOFF
    }

    fn push(&mut self, route: &Route, alerts: &[Alert], now: Now) {
        for alert in alerts {
            let mut labels = with_external_labels(&alert.labels, &route.all);
            if !route.all.alertmanagers.relabel.apply(&mut labels) || labels.is_empty() {
                continue;
            }

            let sending = Sending {
                labels,
                annotations: alert.annotations.clone(),
                starts_at: alert.starts_at.nanos(),
                ends_at: alert.ends_at.nanos(),
                generator_url: alert.generator_url.clone(),
                is_resolved: alert.is_resolved,
                is_first: alert.is_new,
                received: now.time.nanos(),
            };
            self.insert(sending, now.after(SAVE_DELAY));
        }
    }

    fn evict(&mut self, route: &Route) -> usize {
        let before = self.items.len();
        let capacity = route.all.alertmanagers.queue_capacity.max(1);
        while (self.items.len() > capacity || self.bytes > MAX_QUEUE_BYTES)
            && let Some(&oldest) = self.items.keys().next()
        {
            self.remove(oldest);
        }
        before - self.items.len()
    }

    fn expire(&mut self, now: Now) -> usize {
        // A repetition tells nothing, and another member may have resolved its alert meanwhile.
        let is_outdated = |Item { sending, .. }: &Item| {
            !sending.is_first && !sending.is_resolved && sending.ends_at <= now.time.nanos()
        };
        let outdated = self.items.iter().filter(|(_, item)| is_outdated(item));
        for number in Vec::from_iter(outdated.map(|(number, _)| *number)) {
            self.remove(number);
        }

        let old = self.items.iter().filter(|(_, item)| now.has_expired(item.sending.received));
        let numbers: Vec<u64> = old.map(|(number, _)| *number).collect();
        for number in &numbers {
            self.remove(*number);
        }
        numbers.len()
    }

    fn due(&self, route: &Route, _: bool, now: Now) -> Option<Instant> {
        (route.url.is_some() && !self.items.is_empty()).then_some(now.instant)
    }

    fn begin(&mut self, route: &Route, _: bool, now: Now) -> Option<Request> {
        let url = route.url.clone()?;
        let mut seen = HashSet::new();
        let mut alerts = Vec::new();
        let mut bytes = 0;

        self.batch.clear();
        for (number, item) in &mut self.items {
            if alerts.len() == MAX_BATCH_ALERTS || bytes > MAX_BATCH_BYTES {
                break;
            }
            if !seen.insert(item.key.labels) {
                continue;
            }

            let mut ends_at = item.sending.ends_at;
            let is_late =
                ends_at <= now.time.nanos() || self.numbers.contains_key(&Key { is_resolved: true, ..item.key });
            if !item.key.is_resolved && is_late {
                ends_at = ends_at.max(now.time.saturating_add(LATE_VALIDITY).nanos());
            }
            alerts.push(item.sending.to_json(ends_at));
            bytes += item.sending.bytes();
            item.is_renewed = false;
            self.batch.push(*number);
        }

        let settings = &route.all.alertmanagers;
        let body = Value::Array(alerts).to_string().into_bytes();
        Some(Request {
            path: "/api/v2/alerts",
            credentials: settings.credentials.clone(),
            tls: settings.tls.clone(),
            ..Request::new(SecretSource::Text(url), "application/json", body, settings.timeout)
                .with_tenant(&route.tenant)
        })
    }

    fn finish(&mut self, failure: Option<&Failure>, _: Now) -> Settled {
        let batch = std::mem::take(&mut self.batch);
        if failure.is_some_and(|failure| !failure.is_about_content()) {
            return Settled::default();
        }

        for number in &batch {
            match self.items.get_mut(number) {
                Some(item) if item.is_renewed => item.sending.is_first &= failure.is_some(),
                _ => drop(self.remove(*number)),
            }
        }

        match failure {
            Some(_) => Settled { sent: 0, refused: batch.len() },
            None => Settled { sent: batch.len(), refused: 0 },
        }
    }

    fn waiting(&self) -> usize {
        self.items.len()
    }

    fn save_time(&self) -> Option<Instant> {
        self.items.values().next().map(|item| item.save_time)
    }

    fn save(&self) -> Vec<Sending> {
        self.items.values().map(|item| item.sending.clone()).collect()
    }

    fn restore(&mut self, saved: Vec<Sending>, now: Now) {
        for sending in saved {
            self.insert(sending, now.instant);
        }
    }

    fn inherit(&mut self, _: &Route, saved: Vec<Sending>, now: Now) -> usize {
        // All Alertmanagers get the same alerts, so the first and longest queue covers the others.
        let count = saved.len();
        if self.items.is_empty() {
            self.restore(saved, now);
        }
        count
    }
}

/// The address without its secrets, so that a new password makes no new destination.
fn name_of(address: &str) -> String {
    match Url::parse(address) {
        Some(url) => url.origin() + url.path.trim_end_matches('/'),
        None => hide_secrets(address),
    }
}
