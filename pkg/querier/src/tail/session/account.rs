//! Counts of the lines of a tail.
//!
//! Invariant: `matched = delivered + dropped` after every event of the session.

use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;
use tailwater_model::{TenantIds, Timestamp};

/// Counts of lines of a tail, or of steps for metric queries. `matched = delivered + dropped` after
/// every event.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Ledger {
    /// Lines that matched since the tail began, including history.
    pub matched: u64,
    /// Lines passed to the socket.
    pub delivered: u64,
    /// Matching lines that were not delivered.
    pub dropped: u64,
    /// Lines, matching or not, that were trimmed from a log before they were read.
    pub trimmed: u64,
}

/// An open tail, for operators.
#[derive(Clone, Debug)]
pub struct TailInfo {
    /// Number of the tail in this process.
    pub id: u64,
    /// Tenants named in the request.
    pub tenants: TenantIds,
    /// The credential that opened it; `None` without access control.
    pub owner: Option<String>,
    /// Canonical query.
    pub query: String,
    /// Time at which the tail was opened.
    pub opened_at: Timestamp,
    /// Counts of lines so far.
    pub ledger: Ledger,
}

/// Shared state of a session.
#[derive(Debug)]
pub(crate) struct TailAccount {
    pub(crate) id: u64,
    pub(crate) tenants: TenantIds,
    pub(crate) owner: Option<String>,
    query: Mutex<String>,
    pub(crate) opened_at: Timestamp,
    matched: AtomicU64,
    delivered: AtomicU64,
    dropped: AtomicU64,
    trimmed: AtomicU64,
}

impl TailAccount {
    pub(crate) fn new(id: u64, tenants: TenantIds, owner: Option<String>, query: String, opened_at: Timestamp) -> Self {
        let zero = || AtomicU64::new(0);
        Self {
            id,
            tenants,
            owner,
            query: Mutex::new(query),
            opened_at,
            matched: zero(),
            delivered: zero(),
            dropped: zero(),
            trimmed: zero(),
        }
    }

    pub(crate) fn query(&self) -> String {
        self.query.lock().clone()
    }

    pub(super) fn set_query(&self, query: &str) {
        query.clone_into(&mut self.query.lock());
    }

    /// Counts a step as matched and delivered.
    pub(crate) fn step_delivered(&self) {
        self.matched.fetch_add(1, Ordering::Relaxed);
        self.delivered.fetch_add(1, Ordering::Relaxed);
    }

    pub(crate) fn lines_matched(&self, lines: u64) {
        self.matched.fetch_add(lines, Ordering::Relaxed);
    }

    pub(crate) fn lines_delivered(&self, lines: u64) {
        self.delivered.fetch_add(lines, Ordering::Relaxed);
    }

    pub(crate) fn lines_dropped(&self, lines: u64) {
        self.dropped.fetch_add(lines, Ordering::Relaxed);
    }

    pub(crate) fn lines_trimmed(&self, lines: u64) {
        self.trimmed.fetch_add(lines, Ordering::Relaxed);
    }

    pub(crate) fn ledger(&self) -> Ledger {
        let get = |n: &AtomicU64| n.load(Ordering::Relaxed);
        Ledger {
            matched: get(&self.matched),
            delivered: get(&self.delivered),
            dropped: get(&self.dropped),
            trimmed: get(&self.trimmed),
        }
    }
}
