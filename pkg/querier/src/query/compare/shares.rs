//! The size of a difference between two shares, and the test against chance.

use super::count::Sides;

/// Least ratio of two shares that is a difference, unless they are [`MIN_POINTS`] apart.
const MIN_RATIO: f64 = 1.2;
const MIN_POINTS: f64 = 0.1;

/// Least value of the G-test for a single comparison. Chance reaches it once in 600 times.
const MIN_G: f64 = 10.0;

/// Weight of a share that fell. Mostly it fell because another one rose.
const FALL_WEIGHT: f64 = 0.5;

/// A share has jumped if its odds have changed by this factor.
const JUMP_ODDS_RATIO: f64 = 5.0;

/// Least values of the G-test for a marked jump, and for a marked smaller change. Chance seldom
/// reaches them even if each visitor writes several lines.
const MARKED_JUMP_G: f64 = 60.0;
const MARKED_G: f64 = 100.0;

/// Most lines that all services together write about one event.
pub(super) const MAX_LINES_PER_EVENT: f64 = 4.0;

/// Numbers of lines.
pub(super) type Counts = Sides<u64>;

impl Counts {
    pub(super) fn shares(self, totals: Self) -> Sides<f64> {
        let share = |lines: u64, total: u64| lines as f64 / total.max(1) as f64;
        Sides { range: share(self.range, totals.range), baseline: share(self.baseline, totals.baseline) }
    }

    /// Returns the share in the range minus that in the baseline.
    pub(super) fn excess(self, totals: Self) -> f64 {
        let shares = self.shares(totals);
        shares.range - shares.baseline
    }

    /// Returns the lines per second of the range, divided by those of the baseline.
    pub(super) fn rate_factor(self, seconds: Sides<f64>) -> f64 {
        (self.range as f64 / seconds.range) / (self.baseline as f64 / seconds.baseline)
    }

    /// Returns the lines that the range has beyond the rate of the baseline.
    pub(super) fn additional(self, seconds: Sides<f64>) -> f64 {
        self.range as f64 - self.baseline as f64 * seconds.range / seconds.baseline
    }

    /// Returns the difference of the shares, times the part of the larger one that it makes up. A
    /// share that rises from 0 to 9 % thus explains more than one that rises from 30 to 40 %.
    pub(super) fn score(self, totals: Self) -> f64 {
        let shares = self.shares(totals);
        let excess = shares.range - shares.baseline;
        let weight = if excess < 0.0 { FALL_WEIGHT } else { 1.0 };
        weight * excess * excess / shares.range.max(shares.baseline).max(f64::MIN_POSITIVE)
    }

    /// Returns true if the shares differ notably, and by more than the best of so many `tries`
    /// would by chance.
    pub(super) fn differs(self, totals: Self, tries: usize) -> bool {
        let shares = self.shares(totals);
        let low = shares.range.min(shares.baseline);
        let high = shares.range.max(shares.baseline);
        if high < MIN_RATIO * low && high - low < MIN_POINTS {
            return false;
        }

        is_beyond_chance(self.g_of_shares(totals), tries)
    }

    /// Returns true if the shares differ by more than other visitors would make them. The lines of
    /// one visitor have the same values, which [`Counts::differs`] takes for independent evidence.
    pub(super) fn is_marked(self, totals: Self, seconds: Sides<f64>) -> bool {
        let g = self.g_of_shares(totals);
        // A calm baseline has too few errors to know their shares, but it does know their rates.
        g >= MARKED_G || (self.has_jumped(totals) && g.max(self.g(seconds)) >= MARKED_JUMP_G)
    }

    pub(super) fn has_jumped(self, totals: Self) -> bool {
        let shares = self.shares(totals);
        let low = shares.range.min(shares.baseline);
        let high = shares.range.max(shares.baseline);
        high * (1.0 - low) > JUMP_ODDS_RATIO * low * (1.0 - high)
    }

    fn g_of_shares(self, totals: Self) -> f64 {
        let rest = Self {
            range: totals.range.saturating_sub(self.range),
            baseline: totals.baseline.saturating_sub(self.baseline),
        };
        let weights = Sides { range: totals.range as f64, baseline: totals.baseline as f64 };
        self.g(weights) + rest.g(weights)
    }

    /// Returns the G statistic against a division of the lines in the ratio of two weights.
    pub(super) fn g(self, weights: Sides<f64>) -> f64 {
        let per_weight = (self.range as f64 + self.baseline as f64) / (weights.range + weights.baseline);
        let term = |lines: u64, weight: f64| {
            if lines == 0 { 0.0 } else { lines as f64 * (lines as f64 / (per_weight * weight)).ln() }
        };
        2.0 * (term(self.range, weights.range) + term(self.baseline, weights.baseline))
    }
}

/// Applies Bonferroni's correction to a G statistic.
pub(super) fn is_beyond_chance(g: f64, tries: usize) -> bool {
    g >= MIN_G + 2.0 * (tries.max(1) as f64).ln()
}
