//! The stage `metrics`: counters, gauges and histograms with the labels of entries.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::Duration;

use foldhash::fast::RandomState;
use parking_lot::Mutex;
use tailwater_agent::pipeline::{Record, Shared};
use tailwater_golang::{duration, number};
use tailwater_model::Labels;
use tailwater_net::prometheus::{BUCKETS, Histogram, Page};
use tokio::time::Instant;

use super::{BoxedStage, Scope, change};
use crate::config::item::{Item, is_label_name};

/// Further label sets of a metric are not counted, until some are idle.
const MAX_SERIES: usize = 100_000;
const KINDS: [&str; 3] = ["counter", "gauge", "histogram"];
const COUNTER_ACTIONS: [(&str, Action); 2] = [("inc", Action::Inc), ("add", Action::Add)];
const GAUGE_ACTIONS: [(&str, Action); 5] =
    [("inc", Action::Inc), ("add", Action::Add), ("dec", Action::Dec), ("sub", Action::Sub), ("set", Action::Set)];

#[derive(Clone, Copy, PartialEq, Eq)]
enum Action {
    Inc,
    Add,
    Dec,
    Sub,
    Set,
    Observe,
    AddBytes,
}

struct Series {
    value: f64,
    histogram: Histogram,
    used_at: Instant,
}

struct Family {
    kind: &'static str,
    help: String,
    buckets: Vec<f64>,
    max_idle: Duration,
    /// The lock is contended only by a scrape, or by another job with this metric.
    series: Mutex<(HashMap<Labels, Series, RandomState>, Instant)>,
}

/// The metrics of all jobs, by name.
#[derive(Default)]
pub(crate) struct Registry(Mutex<BTreeMap<String, Arc<Family>>>);

impl Registry {
    pub(crate) fn write(&self, page: &mut Page) {
        for (name, family) in self.0.lock().iter() {
            let (series, _) = &mut *family.series.lock();
            series.retain(|_, series| series.used_at.elapsed() <= family.max_idle);
            let mut rows: Vec<_> =
                series.iter().map(|(labels, series)| (Vec::from_iter(labels.iter()), series)).collect();
            for (labels, _) in &mut rows {
                labels.retain(|(name, _)| !name.starts_with("__"));
            }

            rows.sort_by(|a, b| a.0.cmp(&b.0));
            // Series that differ only in their tenant would be refused by Prometheus.
            for (index, equal) in rows.chunk_by(|a, b| a.0 == b.0).enumerate() {
                if index == 0 {
                    page.family(name, family.kind, &family.help);
                }
                match family.kind {
                    "histogram" => page.histogram(&equal[0].0, &family.buckets, &equal[0].1.histogram),
                    _ => page.sample(&equal[0].0, equal.iter().map(|(_, series)| series.value).sum()),
                }
            }
        }
    }
}

struct Metric {
    family: Arc<Family>,
    action: Action,
    /// `None` if every entry counts.
    source: Option<String>,
    only_value: Option<String>,
    /// The notice for the first series that has no room.
    overflow: Option<String>,
}

impl Metric {
    fn parse(key: &str, item: &Item<'_>, registry: &Registry) -> Option<Self> {
        let config = item.keys("type description source prefix max_idle_duration config").get("config");
        config.keys("action value match_all count_entry_bytes buckets");
        item.get("type").required()?;

        let kind = item.get("type").choice(&KINDS)?;
        let matches_all = kind == "counter" && config.get("match_all").is_true();
        let only_value = config.get("value").text().map(str::to_owned);

        let action = if kind == "histogram" {
            Action::Observe
        } else {
            config.get("action").required()?;
            config.get("action").choose(if kind == "counter" { &COUNTER_ACTIONS[..] } else { &GAUGE_ACTIONS[..] })?
        };

        let action = match (matches_all, config.get("count_entry_bytes").is_true()) {
            (true, _) if only_value.is_some() => return config.fail("takes match_all or value, not both"),
            (true, true) if action == Action::Add => Action::AddBytes,
            (_, true) => return config.fail("count_entry_bytes needs `match_all: true` and `action: add`"),
            (true, false) => Action::Inc,
            (false, false) => action,
        };

        let name = format!("{}{key}", item.get("prefix").string().unwrap_or("promtail_custom_".to_owned()));
        if !is_label_name(&name.replace(':', "_")) {
            return item.fail(format!("{name:?} is not a valid metric name"));
        }

        let mut buckets: Vec<f64> = config.get("buckets").list().iter().filter_map(Item::number).collect();
        buckets.retain(|bound| bound.is_finite());
        buckets.sort_by(f64::total_cmp);
        buckets.dedup();

        let family = Family {
            kind,
            help: item.get("description").string().unwrap_or_default(),
            buckets: if buckets.is_empty() { BUCKETS.to_vec() } else { buckets },
            max_idle: item.get("max_idle_duration").duration().unwrap_or(Duration::from_secs(300)),
            series: Mutex::new((HashMap::default(), Instant::now())),
        };

        let overflow = Some(format!("the metric {name} has {MAX_SERIES} series; further ones are not counted"));
        let family = Arc::clone(registry.0.lock().entry(name).or_insert_with(|| Arc::new(family)));
        if family.kind != kind {
            return item.fail(format!("another stage has this metric as a {}", family.kind));
        }

        let source = (!matches_all).then(|| item.get("source").string().unwrap_or(key.to_owned()));
        Some(Self { family, action, source, only_value, overflow })
    }

    fn observe(&mut self, record: &Record, labels: &Labels, shared: &mut Shared) -> Option<()> {
        let text = self.source.as_ref().and_then(|name| record.value(name));
        if self.source.as_ref().is_some_and(|name| !record.has_value(name)) {
            return None;
        }
        if self.only_value.as_ref().is_some_and(|wanted| text != Some(wanted.as_bytes())) {
            return None;
        }

        let amount = match self.action {
            Action::Inc | Action::Dec => 1.0,
            Action::AddBytes => record.line.len() as f64,
            _ => number::parse_float(text?).ok().or_else(|| Some(duration::parse_go(text?).ok()? as f64 / 1e9))?,
        };

        let family = &self.family;
        let now = shared.now;
        if family.kind == "counter" && (amount < 0.0 || amount.is_nan()) {
            return None;
        }

        let (all, pruned_at) = &mut *family.series.lock();
        if now.saturating_duration_since(*pruned_at) > family.max_idle {
            all.retain(|_, series| now.saturating_duration_since(series.used_at) <= family.max_idle);
            *pruned_at = now;
        }
        if all.len() >= MAX_SERIES && !all.contains_key(labels) {
            shared.notices.extend(self.overflow.take());
            return None;
        }

        let series = all.entry(labels.clone()).or_insert_with(|| Series {
            value: 0.0,
            histogram: Histogram::default(),
            used_at: now,
        });

        series.used_at = now;
        match self.action {
            Action::Inc | Action::Add | Action::AddBytes => series.value += amount,
            Action::Dec | Action::Sub => series.value -= amount,
            Action::Set => series.value = amount,
            Action::Observe => series.histogram.observe(&family.buckets, amount),
        }
        Some(())
    }
}

pub(super) fn parse(item: &Item<'_>, scope: &mut Scope<'_>) -> Option<BoxedStage> {
    let items = item.pairs();
    let mut metrics: Vec<_> =
        items.iter().filter_map(|(key, item)| Metric::parse(key, item, &scope.surroundings.metrics)).collect();
    change(move |record, shared| {
        let labels = shared.labels(record);
        for metric in &mut metrics {
            metric.observe(record, &labels, shared);
        }
        Some(())
    })
}
