//! Compares the lines that were acknowledged with those of tails and queries. It sees only what
//! clients see, and uses no code of the server.
//!
//! A line is its tenant's name and a number. One whose push has failed may appear, but only once.

use std::collections::BTreeSet;
use std::ops::Range;

use serde_json::Value;

pub(super) fn tenant_name(tenant: usize) -> String {
    format!("t{tenant:05}")
}

#[derive(Default)]
pub(super) struct Checker {
    tenants: Vec<TenantLines>,
    /// The tail with a number follows the tenant with that number.
    tails: Vec<TailLines>,
    /// The broken promises.
    pub(super) violations: Vec<String>,
    pub(super) counts: Counts,
}

#[derive(Clone, Debug, Default)]
pub(super) struct Counts {
    pub(super) pushed_lines: u64,
    pub(super) acknowledged_lines: u64,
    pub(super) tailed_lines: u64,
    pub(super) resumed_tails: u64,
    /// Tails that lack lines, and were told so.
    pub(super) incomplete_tails: u64,
    pub(super) complete_queries: u64,
    /// Queries with a warning or an error.
    pub(super) warned_queries: u64,
}

#[derive(Clone, Default)]
struct TenantLines {
    pushed: u64,
    acknowledged: BTreeSet<u64>,
}

#[derive(Clone, Default)]
struct TailLines {
    received: BTreeSet<u64>,
    token: Option<String>,
    /// True if the server has said that lines will not come.
    is_warned: bool,
}

/// The state of the cluster in which a query runs.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Health {
    /// Nothing justifies a warning.
    Good,
    Faulty,
}

impl Checker {
    pub(super) fn new(tenants: usize, tails: usize) -> Self {
        Self {
            tenants: vec![TenantLines::default(); tenants],
            tails: vec![TailLines::default(); tails],
            ..Self::default()
        }
    }

    /// Returns the number of a tenant's lines so far.
    pub(super) fn pushed(&self, tenant: usize) -> u64 {
        self.tenants[tenant].pushed
    }

    /// Returns the numbers of new lines.
    pub(super) fn on_push(&mut self, tenant: usize, lines: u64) -> Range<u64> {
        let pushed = &mut self.tenants[tenant].pushed;
        *pushed += lines;
        self.counts.pushed_lines += lines;
        *pushed - lines..*pushed
    }

    pub(super) fn on_acknowledgement(&mut self, tenant: usize, numbers: Range<u64>) {
        self.counts.acknowledged_lines += numbers.end - numbers.start;
        self.tenants[tenant].acknowledged.extend(numbers);
    }

    /// Returns the lines that a query which begins now must find.
    pub(super) fn acknowledged(&self, tenant: usize) -> BTreeSet<u64> {
        self.tenants[tenant].acknowledged.clone()
    }

    /// Checks the body of a query's response, which may be the text of an error.
    pub(super) fn on_answer(&mut self, tenant: usize, expected: &BTreeSet<u64>, body: &[u8], health: Health) {
        let answer: Value = serde_json::from_slice(body).unwrap_or_default();
        let mut found = BTreeSet::new();
        self.add_lines("a query", tenant, &answer["data"]["result"], &mut found);

        if answer["status"] != "success" || !items(&answer["warnings"]).is_empty() {
            self.counts.warned_queries += 1;
            if health == Health::Good {
                let text =
                    answer.get("warnings").map_or_else(|| String::from_utf8_lossy(body).into(), Value::to_string);
                self.violations.push(format!("a query of tenant {tenant} in a healthy cluster has got {text}"));
            }
        } else if expected.is_subset(&found) {
            self.counts.complete_queries += 1;
        } else {
            let missing: Vec<_> = expected.difference(&found).collect();
            self.violations.push(format!("a query of tenant {tenant} lacks {missing:?} without a warning"));
        }
    }

    /// Returns the token with which a tail continues.
    pub(super) fn token(&self, tail: usize) -> Option<String> {
        self.tails[tail].token.clone()
    }

    pub(super) fn on_frame(&mut self, tail: usize, frame: &[u8]) {
        let frame: Value = serde_json::from_slice(frame).unwrap();
        let mut lines = std::mem::take(&mut self.tails[tail]);
        self.counts.tailed_lines += self.add_lines("the tail", tail, &frame["streams"], &mut lines.received);
        self.counts.resumed_tails += u64::from(frame["resumed"].is_boolean());

        let is_final = |notice: &Value| {
            let reason = notice["reason"].as_str().unwrap_or_default();
            reason.starts_with("it has ended") || reason.starts_with("the history is incomplete")
        };
        lines.is_warned |= frame["resumed"] == false
            || !items(&frame["dropped_entries"]).is_empty()
            || items(&frame["notices"]).iter().any(is_final);
        if let Some(token) = frame["resume"].as_str() {
            lines.token = Some(token.to_owned());
        }
        self.tails[tail] = lines;
    }

    /// Returns true if a tail lacks lines, and has not been told so.
    pub(super) fn awaits_lines(&self) -> bool {
        let mut tails = self.tails.iter().zip(&self.tenants);
        tails.any(|(tail, tenant)| !tail.is_warned && !tenant.acknowledged.is_subset(&tail.received))
    }

    /// Checks the tails, once no more lines can come.
    pub(super) fn finish(&mut self) {
        for (number, (tail, tenant)) in self.tails.iter().zip(&self.tenants).enumerate() {
            let missing: Vec<_> = tenant.acknowledged.difference(&tail.received).collect();
            if missing.is_empty() {
                continue;
            }

            if tail.is_warned {
                self.counts.incomplete_tails += 1;
            } else {
                self.violations.push(format!("the tail of tenant {number} lacks {missing:?} without a warning"));
            }
        }
    }

    /// Adds the lines of some streams to those that a reader has seen. Returns their number.
    fn add_lines(&mut self, reader: &str, tenant: usize, streams: &Value, seen: &mut BTreeSet<u64>) -> u64 {
        let own_name = tenant_name(tenant);
        let mut count = 0;
        for entry in items(streams).iter().flat_map(|stream| items(&stream["values"])) {
            let mut words = entry[1].as_str().unwrap().split(' ');
            let name = words.next().unwrap();
            let number: u64 = words.next().unwrap().parse().unwrap();
            count += 1;

            if name != own_name || number >= self.tenants[tenant].pushed {
                self.violations.push(format!("{reader} of tenant {tenant} has the foreign line {name} {number}"));
            } else if !seen.insert(number) {
                self.violations.push(format!("{reader} of tenant {tenant} has {number} twice"));
            }
        }
        count
    }
}

fn items(value: &Value) -> &[Value] {
    value.as_array().map_or(&[], Vec::as_slice)
}

#[test]
fn checker_finds_lost_repeated_and_foreign_lines() {
    let streams = |lines: &[&str]| {
        let values: Vec<_> = lines.iter().map(|line| ["1", *line]).collect();
        serde_json::json!([{"values": values}])
    };
    let mut checker = Checker::new(1, 1);
    let numbers = checker.on_push(0, 2);
    checker.on_acknowledgement(0, numbers);
    let expected = checker.acknowledged(0);

    for warnings in [vec![], vec!["partial"]] {
        let answer =
            serde_json::json!({"status": "success", "warnings": warnings, "data": {"result": streams(&["t00000 1"])}});
        checker.on_answer(0, &expected, answer.to_string().as_bytes(), Health::Faulty);
    }
    let frame = serde_json::json!({"streams": streams(&["t00000 0", "t00000 0", "t00001 1"])});
    checker.on_frame(0, frame.to_string().as_bytes());
    checker.finish();

    let violations = [
        "a query of tenant 0 lacks [0] without a warning",
        "the tail of tenant 0 has 0 twice",
        "the tail of tenant 0 has the foreign line t00001 1",
        "the tail of tenant 0 lacks [1] without a warning",
    ];
    assert_eq!(checker.violations, violations);
}
