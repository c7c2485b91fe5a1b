//! A tenant's token bucket for the whole cluster, kept by its home.
//!
//! The bucket is charged after the members have accepted the bytes, so it can get into debt.
//!
//! Invariants:
//! * Nothing is refused until the debt exceeds what late reports can explain. Pushes that one
//!   server would take are therefore taken, however they are spread.
//! * From then on, all members refuse the same share of what they are offered, which also repays
//!   the debt. No member has a part of the limit that could be lost with it.

use std::time::Duration;

/// Time by which reports may arrive in a heap.
pub(super) const REPORT_JITTER: Duration = Duration::from_secs(2);

/// Time over which a debt is repaid. It must exceed the way to the home and back.
const REPAYMENT_SECONDS: f64 = 4.0;

/// Debt beyond a burst that is remembered, in seconds of the rate.
const MAX_DEBT_SECONDS: f64 = 8.0;

/// Time constant of the average of offered bytes.
const DEMAND_SECONDS: f64 = 1.0;

/// Bytes that members have reported since the last decision.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Traffic {
    pub(super) offered: f64,
    pub(super) accepted: f64,
}

#[derive(Debug)]
pub(super) struct SharedBucket {
    tokens: f64,
    /// Offered bytes per second.
    demand: f64,
    is_throttling: bool,
    decided_at: Option<Duration>,
}

impl Default for SharedBucket {
    fn default() -> Self {
        Self { tokens: f64::INFINITY, demand: 0.0, is_throttling: false, decided_at: None }
    }
}

impl SharedBucket {
    /// Charges the traffic, and returns the share of offered bytes that members should refuse.
    pub(super) fn decide(&mut self, now: Duration, traffic: Traffic, rate: f64, burst: f64) -> f64 {
        if rate <= 0.0 {
            *self = Self::default();
            return 0.0;
        }

        let seconds = self.decided_at.map_or(0.0, |at| now.saturating_sub(at).as_secs_f64()).max(1e-6);
        self.decided_at = Some(now);
        let weight = 1.0 - (-seconds / DEMAND_SECONDS).exp();
        self.demand += (traffic.offered / seconds - self.demand) * weight;

        // Chance may refuse too much for a while, which is made up for like a debt.
        let max_debt = burst + rate * MAX_DEBT_SECONDS;
        let capacity = if self.is_throttling { max_debt } else { burst };
        let tokens = self.tokens.min(capacity) + rate * seconds - traffic.accepted;
        self.tokens = tokens.clamp(-max_debt, capacity);

        let allowed = rate + self.tokens / REPAYMENT_SECONDS;
        if self.tokens < -rate * REPORT_JITTER.as_secs_f64() {
            self.is_throttling = true;
        } else if self.tokens >= 0.0 && allowed >= self.demand {
            self.is_throttling = false;
        }

        if !self.is_throttling || allowed > self.demand {
            return 0.0;
        }
        if allowed <= 0.0 { 1.0 } else { 1.0 - allowed / self.demand }
    }
}
