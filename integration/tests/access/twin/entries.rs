//! Entries with planted secrets, and what each role may see of them.
//!
//! Invariants:
//! * Entries hold no other secrets than those of [`SECRETS`], so replacing texts redacts them.
//!   The fields of [`SECRET_FIELDS`] are secret by their names.
//! * Entries of one timestamp are in pushes of one [`LANES`] lane. Ingesters do not compare their
//!   entries with each other, and the order of their logs is not defined.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Value, json};
use tailwater_integration::lines::TestRng;
use tailwater_integration::push::label_text;
use tailwater_integration::{Batch, now_ns};

use crate::support::SECOND;

/// Two secrets, and the text that replaces both.
pub(super) const SECRETS: [[&str; 3]; 15] = [
    ["4539148803436467", "4111111111111111", "[REDACTED:cc]"],
    ["5555-5555-5555-4444", "3782 822463 10005", "[REDACTED:cc]"],
    ["ann@example.com", "zoe.z%40example.org", "[REDACTED:email]"],
    ["eyJhbGciOi.eyJzdWIi.c2ln", "eyJ0eXAiOiJK.eyJpc3MiOiJo.bWFj", "[REDACTED:jwt]"],
    ["Bearer tok_123.xyz", "Bearer abcdefghijklmnopqrstuvwx", "[REDACTED:bearer]"],
    ["203.0.113.9", "198.51.100.23", "[REDACTED:ip]"],
    ["078-05-1120", "219-09-9999", "[REDACTED:ssn]"],
    ["415-555-0132", "212.555.0199", "[REDACTED:phone]"],
    ["2001:db8::1", "2001:db8:0:7::2a", "[REDACTED:ip]"],
    ["Basic dXNlcjpwYXNz", "Basic YW5uOnNlc2FtZTEy", "[REDACTED:basic]"],
    // The second password is a level word, which must not become the detected level.
    ["password=hunter2", "password=FATAL", "password=[REDACTED:secret]"],
    ["pwd=>'open sesame'", "pwd=>':let, me in'", "pwd=>'[REDACTED:secret]'"],
    ["db://app:tiger@db", "db://app:l!on@db", "db://app:[REDACTED:secret]@db"],
    [
        "twt_4kQ9xT2bExampleExampleExampleExample00001Ns3no",
        "twt_Zz81kPq4AnotherAnotherAnotherAnother000048mNLf",
        "[REDACTED:token]",
    ],
    ["order-481516", "order-482342", "order-48-x"],
];

/// A label and a name of structured metadata, and their two values, which match no pattern.
const SECRET_FIELDS: [&str; 2] = ["api_key", "db_password"];
const FIELD_VALUES: [&str; 2] = ["swordfish", "marlin"];

/// Own pattern of the last row of [`SECRETS`].
pub(super) const OWN_PATTERN: &str =
    r"patterns: [{name: order, pattern: 'order-(\d{2})\d{4}', replacement: 'order-$1-x'}]";

/// Push number `n` is in lane `n % LANES`. A cluster has one member per lane.
pub(super) const LANES: usize = 2;
/// Seconds over which the timestamps are spread.
pub(super) const SPAN: u64 = 600;

const ENTRIES_PER_PUSH: usize = 12;

type Fields = Vec<(&'static str, String)>;

const STREAMS: [&[(&str, &str)]; 12] = [
    &[("app", "api"), ("team", "shop")],
    &[("app", "gate"), ("team", "shop"), ("api_key", FIELD_VALUES[0])],
    &[("app", "gate"), ("team", "shop"), ("api_key", FIELD_VALUES[1])],
    &[("app", "web"), ("team", "shop"), ("user", "ann@example.com")],
    &[("app", "web"), ("team", "shop"), ("user", "zoe.z%40example.org")],
    &[("app", "db"), ("team", "shop"), ("instance", "203.0.113.9")],
    &[("app", "db"), ("team", "shop"), ("instance", "198.51.100.23")],
    &[("app", "order-481516"), ("team", "payments"), ("env", "staging")],
    &[("app", "order-482342"), ("team", "payments"), ("env", "prod")],
    &[("app", "api"), ("team", "hr"), ("user", "ann@example.com")],
    &[("app", "payroll"), ("team", "hr"), ("grade", "senior")],
    // All lines of this stream are `audit` lines.
    &[("app", "books"), ("team", "shop"), ("shelf", "locked")],
];

pub(super) fn pick<T: Copy>(rng: &mut TestRng, choices: &[T]) -> T {
    choices[rng.below(choices.len() as u64) as usize]
}

pub(super) fn secret(rng: &mut TestRng) -> &'static str {
    pick(rng, &SECRETS)[rng.below(2) as usize]
}

fn redact(text: &str) -> String {
    let replace = |text: String, [one, other, mask]: &[&str; 3]| text.replace(one, mask).replace(other, mask);
    // A number of JSON becomes a string.
    SECRETS.iter().fold(text.to_owned(), replace).replace(":[REDACTED:cc],", r#":"[REDACTED:cc]","#)
}

/// Replaces each secret by the other one of its row.
fn exchange(text: &str) -> String {
    let swap =
        |text: String, [one, other, _]: &[&str; 3]| text.replace(one, "\0").replace(other, one).replace('\0', other);
    SECRETS.iter().fold(text.to_owned(), swap)
}

fn redact_field(name: &str, value: &str) -> String {
    if SECRET_FIELDS.contains(&name) { "[REDACTED:secret]".to_owned() } else { redact(value) }
}

fn exchange_field(name: &str, value: &str) -> String {
    if SECRET_FIELDS.contains(&name) {
        FIELD_VALUES[usize::from(value == FIELD_VALUES[0])].to_owned()
    } else {
        exchange(value)
    }
}

fn change(fields: &Fields, kept: &[&str], how: fn(&str, &str) -> String) -> Fields {
    let changed = |name, value: &String| if kept.contains(&name) { value.clone() } else { how(name, value) };
    fields.iter().map(|(name, value)| (*name, changed(*name, value))).collect()
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Entry {
    labels: Fields,
    timestamp: i64,
    line: String,
    metadata: Fields,
}

impl Entry {
    fn has(&self, label: &str, value: &str) -> bool {
        self.labels.iter().any(|(name, there)| *name == label && there == value)
    }

    /// The entry with other secrets in its line, labels or metadata, except in the `kept` fields.
    /// `None` if the chosen part has no secret.
    pub(super) fn with_other_secrets(&self, rng: &mut TestRng, kept: &[&str]) -> Option<Self> {
        let mut other = self.clone();
        match rng.below(4) {
            0 => other.labels = change(&self.labels, kept, exchange_field),
            1 => other.metadata = change(&self.metadata, kept, exchange_field),
            _ => other.line = exchange(&self.line),
        }
        (other != *self).then_some(other)
    }
}

pub(super) fn batch(entries: &[Entry]) -> Batch {
    fn pairs(fields: &Fields) -> Vec<(&str, &str)> {
        fields.iter().map(|(name, value)| (*name, value.as_str())).collect()
    }
    entries.iter().fold(Batch::new(), |batch, Entry { labels, timestamp, line, metadata }| {
        batch.with_metadata(&label_text(&pairs(labels)), *timestamp, line, &pairs(metadata))
    })
}

/// A role, and a model of what it sees.
pub(super) struct Role {
    pub(super) name: &'static str,
    pub(super) config: Value,
    sees: fn(&Entry) -> bool,
    /// Entries that the twin has, each with its number among the equal entries of its push.
    given: BTreeSet<(Entry, usize)>,
}

/// Fields that the role `redact` keeps: a label and a name of structured metadata.
pub(super) const KEPT: [&str; 2] = ["instance", "node"];

impl Role {
    pub(super) fn all() -> [Self; 4] {
        let role = |name, mut config: Value, sees: fn(&Entry) -> bool| {
            config["rights"] = json!(["read", "rules"]);
            Self { name, config, sees, given: BTreeSet::new() }
        };
        [
            role("select", json!({"select": [r#"{team="shop"}"#, r#"{team="payments", env="staging"}"#]}), |entry| {
                entry.has("team", "shop") || entry.has("team", "payments") && entry.has("env", "staging")
            }),
            role("lines", json!({"lines": r#"!= "audit" | json | class != "private""#}), |Entry { line, .. }| {
                line.starts_with('{') && !line.contains("audit") && !line.contains("private")
            }),
            role("redact", json!({"redact": ["all", "order"], "keep_labels": KEPT}), |_| true),
            // `select` and `lines` of this role name secrets, because they see the stored text.
            role(
                "all",
                json!({
                    "select": [r#"{team="shop"}"#, r#"{user="ann@example.com"}"#, r#"{app="order-481516"}"#],
                    "lines": r#"!= "audit" != "4111111111111111" | logfmt | class != "private""#,
                    "redact": ["all", "order"],
                }),
                |entry| {
                    let streams = [("team", "shop"), ("user", "ann@example.com"), ("app", "order-481516")];
                    let hidden = ["audit", "4111111111111111", "class=private"];
                    streams.iter().any(|(label, value)| entry.has(label, value))
                        && !hidden.iter().any(|text| entry.line.contains(text))
                },
            ),
        ]
    }

    /// Returns what the twin gets of a push. Entries that only redaction makes equal come once.
    pub(super) fn view(&mut self, push: &[Entry]) -> Vec<Entry> {
        let kept: &[&str] = if self.config.get("keep_labels").is_some() { &KEPT } else { &[] };
        let (mut numbers, mut visible) = (BTreeMap::new(), Vec::new());
        for stored in push.iter().filter(|entry| (self.sees)(entry)) {
            let mut entry = stored.clone();
            if self.config.get("redact").is_some() {
                entry.labels = change(&stored.labels, kept, redact_field);
                entry.metadata = change(&stored.metadata, kept, redact_field);
                entry.line = redact(&stored.line);
            }
            let number = *numbers.entry(stored).and_modify(|number| *number += 1).or_insert(0);
            if self.given.insert((entry.clone(), number)) {
                visible.push(entry);
            }
        }
        visible
    }
}

pub(super) struct Generator {
    pub(super) rng: TestRng,
    /// A whole minute before all timestamps.
    pub(super) start: i64,
    timestamps: BTreeSet<i64>,
    /// Entries of earlier pushes that are alone at their timestamp, by lane.
    single: [Vec<Entry>; LANES],
}

impl Generator {
    pub(super) fn new(seed: u64) -> Self {
        let start = (now_ns() / (60 * SECOND) - 20) * 60 * SECOND;
        Self { rng: TestRng::new(seed), start, timestamps: BTreeSet::new(), single: Default::default() }
    }

    /// Pushes of entries that all differ, also after redaction.
    pub(super) fn distinct_pushes(&mut self) -> Vec<Vec<Entry>> {
        let pushes: Vec<Vec<_>> = (0..LANES).map(|_| (0..ENTRIES_PER_PUSH).map(|_| self.entry()).collect()).collect();
        self.single.iter_mut().zip(&pushes).for_each(|(single, push)| single.extend(push.iter().cloned()));
        pushes
    }

    /// Pushes with entries that are equal, that only redaction makes equal, or that share a
    /// timestamp; within a push and across pushes.
    pub(super) fn overlapping_pushes(&mut self) -> Vec<Vec<Entry>> {
        (0..2 * LANES).map(|number| self.overlapping_push(number % LANES)).collect()
    }

    fn overlapping_push(&mut self, lane: usize) -> Vec<Entry> {
        let (mut push, mut single) = (Vec::new(), Vec::new());
        for _ in 0..ENTRIES_PER_PUSH {
            let new = self.entry();
            match (self.rng.below(10), self.take_earlier(lane)) {
                (0, _) => push.extend([new.clone(), new]),
                (1 | 2, _) => push.extend(new.with_other_secrets(&mut self.rng, &[]).into_iter().chain([new])),
                (3..=5, Some(earlier)) => push.extend(earlier.with_other_secrets(&mut self.rng, &[])),
                (6, Some(earlier)) => push.push(Entry { timestamp: earlier.timestamp, ..new }),
                (7, Some(Entry { labels, timestamp, .. })) if labels[0].1 != "books" => {
                    push.push(Entry { labels: change(&labels, &[], exchange_field), timestamp, ..new });
                }
                _ => single.push(new),
            }
        }
        push.extend(single.iter().cloned());
        push.sort_by(|one, other| one.labels.cmp(&other.labels));
        self.single[lane].append(&mut single);
        push
    }

    /// Removes and returns an entry of an earlier push of a lane.
    pub(super) fn take_earlier(&mut self, lane: usize) -> Option<Entry> {
        let single = &mut self.single[lane];
        (!single.is_empty()).then(|| single.swap_remove(self.rng.below(single.len() as u64) as usize))
    }

    /// Keeps later entries from being equal to earlier ones, or from sharing their timestamps.
    pub(super) fn forget_earlier(&mut self) {
        self.single = Default::default();
    }

    /// An entry that every role sees and every query of a tail passes.
    pub(super) fn marker(&mut self, text: &str) -> Entry {
        let labels = STREAMS[0].iter().map(|(name, value)| (*name, (*value).to_owned())).collect();
        Entry { labels, timestamp: self.timestamp(), line: json!({"msg": text}).to_string(), metadata: Vec::new() }
    }

    /// A new timestamp. Every second one is a whole second, so some lie on the bounds of windows.
    fn timestamp(&mut self) -> i64 {
        loop {
            let fraction = self.rng.below(2) * self.rng.below(SECOND as u64);
            let timestamp = self.start + self.rng.below(SPAN) as i64 * SECOND + fraction as i64;
            if self.timestamps.insert(timestamp) {
                return timestamp;
            }
        }
    }

    fn entry(&mut self) -> Entry {
        let (timestamp, rng) = (self.timestamp(), &mut self.rng);
        let labels: Fields = pick(rng, &STREAMS).iter().map(|(name, value)| (*name, (*value).to_owned())).collect();
        let verb =
            if labels[0].1 == "books" { "audit" } else { pick(rng, &["paid", "paid", "failed", "left", "audit"]) };
        let (level, class) = (pick(rng, &["info", "warn", "error"]), pick(rng, &["open", "open", "open", "private"]));
        let (status, size) = (pick(rng, &[200, 404, 500]), rng.below(900));
        let (what, who, card) = (secret(rng), secret(rng), pick(rng, &SECRETS[0][..2]));
        let line = match rng.below(8) {
            0 => format!("{verb} without a secret in {size} ms"),
            1 | 2 => format!("{verb} with {what} for {who} in {size} ms"),
            3 | 4 => format!(
                r#"level={level} msg="{verb} {what}" who="{who}" card={card} status={status} size={size} class={class}"#
            ),
            _ => format!(
                r#"{{"level":"{level}","msg":"{verb} {what}","who":"{who}","card":{card},"status":{status},"size":{size},"class":"{class}"}}"#
            ),
        };
        let metadata = [
            ("client", secret(rng)),
            ("node", pick(rng, &SECRETS[5][..2])),
            ("trace", pick(rng, &["a", "b"])),
            ("db_password", pick(rng, &FIELD_VALUES)),
        ];
        let metadata = metadata.iter().filter(|_| rng.below(3) == 0).map(|(name, value)| (*name, (*value).to_owned()));
        Entry { labels, timestamp, line, metadata: metadata.collect() }
    }
}
