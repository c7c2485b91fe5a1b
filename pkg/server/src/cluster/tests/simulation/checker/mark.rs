//! The lines after a mark. A warning excuses only its own page, because every later page must
//! repeat the warning of a loss.

use std::collections::BTreeSet;

use serde_json::Value;

use super::{Checker, TenantLines, is_partial, list};

#[derive(Default)]
pub(super) struct MarkLines {
    /// The mark of the last page.
    next: String,
    /// The lines that were acknowledged before the first mark was requested.
    earlier: BTreeSet<u64>,
    /// The first line that was pushed after the first mark had come.
    first: u64,
    received: BTreeSet<u64>,
    /// Those of the last page.
    warnings: Option<Value>,
}

/// The state of a client after a page.
#[derive(PartialEq, Eq)]
pub(in super::super) enum Paging {
    HasMore,
    AtEnd,
}

impl MarkLines {
    pub(super) fn complaint(&self, tenant: usize, lines: &TenantLines) -> Option<String> {
        let owed = if self.warnings.is_some() { &lines.stored } else { &lines.acknowledged };
        let missing = self.missing(owed, lines)?;
        let warnings = self.warnings.clone().unwrap_or_default();
        Some(format!("the reader after the mark of tenant {tenant} lacks {missing} for good; warnings: {warnings}"))
    }

    fn missing(&self, owed: &BTreeSet<u64>, lines: &TenantLines) -> Option<String> {
        let first = self.first.max(lines.unaudited_below);
        let mut missing = owed.range(first..).copied().filter(|number| !self.received.contains(number)).peekable();
        missing.peek()?;
        Some(list(missing))
    }
}

impl Checker {
    /// Returns the mark after which the next page begins.
    pub(in super::super) fn mark(&self, tenant: usize) -> Option<String> {
        Some(self.marks.get(&tenant)?.next.clone())
    }

    /// Returns all lines that precede a request which begins now, removed and old ones too.
    pub(in super::super) fn arrived(&self, tenant: usize) -> BTreeSet<u64> {
        self.tenants[tenant].acknowledged.clone()
    }

    /// Takes the first mark from a response, unless that is an error.
    pub(in super::super) fn on_mark(&mut self, tenant: usize, earlier: BTreeSet<u64>, body: &[u8]) {
        let answer: Value = serde_json::from_slice(body).unwrap_or_default();
        if let Some(mark) = answer["data"]["mark"].as_str() {
            let lines = MarkLines { next: mark.to_owned(), earlier, first: self.pushed(tenant), ..Default::default() };
            self.marks.insert(tenant, lines);
        }
    }

    /// Checks a page that was requested when the lines `arrived` had been acknowledged.
    pub(in super::super) fn on_page(&mut self, tenant: usize, arrived: &BTreeSet<u64>, body: &[u8]) -> Paging {
        let answer: Value = serde_json::from_slice(body).unwrap_or_default();
        let Some(next) = answer["data"]["mark"].as_str() else { return Paging::AtEnd };
        let paging = if answer["data"]["more"] == true { Paging::HasMore } else { Paging::AtEnd };

        let mut lines = self.marks.remove(&tenant).unwrap();
        next.clone_into(&mut lines.next);
        lines.warnings = is_partial(&answer).then(|| answer["warnings"].clone());
        self.add_lines("the reader after the mark", tenant, &answer["data"]["result"], &mut lines.received);
        if let Some(number) = lines.earlier.intersection(&lines.received).next() {
            self.violations.push(format!("the reader after the mark of tenant {tenant} has the earlier line {number}"));
        }

        if paging == Paging::AtEnd && lines.warnings.is_none() {
            self.counts.complete_pages += 1;
            if let Some(missing) = lines.missing(arrived, &self.tenants[tenant]) {
                self.violations.push(format!("a page of tenant {tenant} lacks {missing} without a warning"));
            }
        }
        self.marks.insert(tenant, lines);
        paging
    }

    /// Returns true if the last page after a tenant's mark had a warning.
    pub(in super::super) fn is_mark_warned(&self, tenant: usize) -> bool {
        self.marks.get(&tenant).is_some_and(|lines| lines.warnings.is_some())
    }
}
