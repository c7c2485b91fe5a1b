//! The layouts of a cluster: numbered assignments of tenants to ingesters, as the store has them
//! (`docs/formats/subsets.md`). No I/O.
//!
//! Invariants:
//! * A layout never changes, but for its time. Subsets follow from it by a hash on which all
//!   releases must agree.
//! * A layout that is not remembered counts as one without subsets, which makes readers ask all
//!   logs.
//! * At most the newest layout is not active yet.

use std::cmp::Reverse;
use std::collections::{BTreeMap, HashSet};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use tailwater_model::{TenantId, Timestamp};
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use super::ACTIVATION_DELAY;

/// Number of layouts that are remembered for tails that resume.
const MAX_LAYOUTS: usize = 256;

/// Difference between the clocks of members that a resumed tail allows for.
const CLOCK_MARGIN: Duration = Duration::from_secs(120);

/// The recent layouts, and what the next one should take into account.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Layouts {
    /// Number of the layout before the first of `layouts`.
    pub(super) forgotten: u64,
    /// Number of the layout under which pushes are accepted.
    pub(super) active: u64,
    pub(super) layouts: Vec<Layout>,
    pub(super) ingesters: Vec<Stay>,
    /// The subsets that are larger than the usual one, by tenant.
    pub(super) sizes: BTreeMap<String, Vec<Size>>,
    /// The sizes that the rates of tenants call for.
    pub(super) wanted: BTreeMap<String, WantedSize>,
    /// The floor that each log has last announced, for the times when its owner is away.
    pub(super) floors: BTreeMap<String, u64>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Layout {
    /// In nanoseconds since 1970.
    created_at: i64,
    /// Number of ingesters of a small tenant. 0 means that every ingester takes every tenant.
    pub(super) subset_size: usize,
}

/// Consecutive layouts that have an ingester.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Stay {
    pub(super) name: String,
    zone: Option<String>,
    #[serde(flatten)]
    span: Span,
}

/// Consecutive layouts in which a tenant has a larger subset.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Size {
    size: usize,
    #[serde(flatten)]
    span: Span,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Span {
    from: u64,
    /// Exclusive.
    until: Option<u64>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct WantedSize {
    pub(super) size: usize,
    /// Time at which the rate last justified the size, in nanoseconds since 1970.
    pub(super) confirmed_at: i64,
}

/// The content of one layout.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Plan {
    pub(super) subset_size: usize,
    /// Zones by name.
    pub(super) ingesters: BTreeMap<String, Option<String>>,
    pub(super) sizes: BTreeMap<String, usize>,
}

impl Span {
    fn contains(self, number: u64) -> bool {
        self.from <= number && self.until.is_none_or(|until| number < until)
    }
}

impl Layouts {
    /// Checks what the types cannot.
    ///
    /// # Errors
    /// The reason why no member can have written these layouts.
    pub fn check(&self) -> Result<(), &'static str> {
        if self.active > self.newest() {
            return Err("its active layout does not exist");
        }
        if self.has_subsets() && self.current_ingesters().next().is_none() {
            return Err("its newest layout has no ingester");
        }
        Ok(())
    }

    /// Returns the number of the newest layout.
    pub(super) fn newest(&self) -> u64 {
        self.forgotten.saturating_add(self.layouts.len() as u64)
    }

    /// Returns the size of a small tenant's subset in a layout, or `None` if it has no subsets.
    pub(super) fn subset_size(&self, number: u64) -> Option<usize> {
        let index = usize::try_from(number.checked_sub(self.forgotten)?.checked_sub(1)?).ok()?;
        Some(self.layouts.get(index)?.subset_size).filter(|size| *size > 0)
    }

    /// Returns true if the newest layout has subsets.
    pub(super) fn has_subsets(&self) -> bool {
        self.subset_size(self.newest()).is_some()
    }

    /// Returns the names of the ingesters of the newest layout.
    pub(super) fn current_ingesters(&self) -> impl Iterator<Item = &str> {
        self.ingesters.iter().filter(|stay| stay.span.until.is_none()).map(|stay| stay.name.as_str())
    }

    /// Returns the content of the newest layout.
    pub(super) fn plan(&self) -> Plan {
        let newest = self.newest();
        let stays = self.ingesters.iter().filter(|stay| stay.span.contains(newest));
        let size = |tenant: &String| Some((tenant.clone(), self.size_of(tenant, newest)?));
        Plan {
            subset_size: self.subset_size(newest).unwrap_or(0),
            ingesters: stays.map(|stay| (stay.name.clone(), stay.zone.clone())).collect(),
            sizes: self.sizes.keys().filter_map(size).collect(),
        }
    }

    /// Adds a layout, which is not active yet.
    pub(super) fn push(&mut self, plan: &Plan, now: Timestamp) {
        let previous = self.plan();
        self.layouts.push(Layout { created_at: now.nanos(), subset_size: plan.subset_size });
        let number = self.newest();
        let span = Span { from: number, until: None };

        for stay in &mut self.ingesters {
            if plan.ingesters.get(&stay.name) != Some(&stay.zone) {
                stay.span.until.get_or_insert(number);
            }
        }
        for (name, zone) in &plan.ingesters {
            if previous.ingesters.get(name) != Some(zone) {
                self.ingesters.push(Stay { name: name.clone(), zone: zone.clone(), span });
            }
        }

        for (tenant, sizes) in &mut self.sizes {
            if let Some(last) = sizes.last_mut()
                && plan.sizes.get(tenant) != Some(&last.size)
            {
                last.span.until.get_or_insert(number);
            }
        }
        for (tenant, size) in &plan.sizes {
            if previous.sizes.get(tenant) != Some(size) {
                self.sizes.entry(tenant.clone()).or_default().push(Size { size: *size, span });
            }
        }

        self.forget_oldest();
    }

    fn forget_oldest(&mut self) {
        let surplus = self.layouts.len().saturating_sub(MAX_LAYOUTS);
        self.layouts.drain(..surplus);
        self.forgotten = self.forgotten.saturating_add(surplus as u64);

        let first = self.forgotten.saturating_add(1);
        let is_needed = |span: Span| span.until.is_none_or(|until| until > first);
        self.ingesters.retain(|stay| is_needed(stay.span));
        self.sizes.retain(|_, sizes| {
            sizes.retain(|size| is_needed(size.span));
            !sizes.is_empty()
        });
    }

    /// Returns layouts that say nothing about the pushes before a time, unless these do so already.
    pub(super) fn redate(&self, time: Timestamp) -> Option<Self> {
        if self.layouts.iter().all(|layout| layout.created_at >= time.nanos()) {
            return None;
        }

        let mut redated = self.clone();
        for layout in &mut redated.layouts {
            layout.created_at = layout.created_at.max(time.nanos());
        }
        Some(redated)
    }

    /// Returns the oldest layout that a tail which began at `time` may have missed.
    pub(super) fn oldest_since(&self, time: Timestamp) -> u64 {
        let mut oldest = self.newest();
        for (index, layout) in self.layouts.iter().enumerate().rev() {
            let number = self.forgotten.saturating_add(index as u64);
            let previous = index.checked_sub(1).and_then(|index| self.layouts.get(index));

            // A layout that follows one without subsets is active at once.
            let overlap = if self.subset_size(number).is_some() { 2 * ACTIVATION_DELAY } else { Duration::ZERO };
            let was_active = Timestamp(layout.created_at).saturating_add(overlap) >= time;
            let may_be_later = previous.is_some_and(|it| Timestamp(it.created_at).saturating_add(CLOCK_MARGIN) >= time);
            if !was_active && !may_be_later {
                break;
            }
            oldest = number;
        }
        oldest
    }

    fn size_of(&self, tenant: &str, number: u64) -> Option<usize> {
        let sizes = self.sizes.get(tenant)?;
        sizes.iter().find(|size| size.span.contains(number)).map(|size| size.size)
    }

    /// Orders the ingesters for a tenant.
    pub(super) fn ranking<'a>(&'a self, tenant: &'a TenantId) -> Ranking<'a> {
        let seed = xxh3_64(tenant.as_str().as_bytes());
        let mut stays: Vec<_> = self.ingesters.iter().collect();
        stays.sort_by_cached_key(|stay| Reverse(xxh3_64_with_seed(stay.name.as_bytes(), seed)));
        Ranking { layouts: self, tenant, stays }
    }
}

/// The ingesters of all layouts, in a tenant's order of preference.
pub(super) struct Ranking<'a> {
    layouts: &'a Layouts,
    tenant: &'a TenantId,
    stays: Vec<&'a Stay>,
}

/// The newest layout in which each ingester has a tenant.
#[derive(Default)]
pub(super) struct Residence<'a> {
    /// The newest layout without subsets.
    everywhere: Option<u64>,
    named: BTreeMap<&'a str, u64>,
}

impl<'a> Ranking<'a> {
    /// Returns the tenant's ingesters in a layout, or `None` if it has no subsets. The first of
    /// them are in different zones if possible. A larger subset contains the smaller ones.
    pub(super) fn subset(&self, number: u64) -> Option<Vec<&'a str>> {
        let usual = self.layouts.subset_size(number)?;
        let size = self.layouts.size_of(self.tenant.as_str(), number).unwrap_or(usual).max(usual);
        let ranked = || self.stays.iter().filter(|stay| stay.span.contains(number));

        let mut zones = HashSet::new();
        let spread = ranked().filter(|stay| stay.zone.as_deref().is_none_or(|zone| zones.insert(zone)));
        let mut subset: Vec<&str> = spread.take(usual).map(|stay| stay.name.as_str()).collect();

        let first = subset.clone();
        let others = ranked().map(|stay| stay.name.as_str()).filter(|name| !first.contains(name));
        subset.extend(others.take(size - first.len()));
        Some(subset)
    }

    /// Returns where the tenant lives in the layouts from `oldest` to `newest`.
    pub(super) fn residence(&self, oldest: u64, newest: u64) -> Residence<'a> {
        let mut residence = Residence::default();
        for number in (oldest..=newest).rev() {
            let Some(subset) = self.subset(number) else {
                residence.everywhere = Some(number);
                break;
            };
            for name in subset {
                residence.named.entry(name).or_insert(number);
            }
        }
        residence
    }
}

impl Residence<'_> {
    /// Returns the newest of the layouts in which an ingester takes the tenant's pushes.
    pub(super) fn last_layout(&self, name: &str) -> Option<u64> {
        self.named.get(name).copied().or(self.everywhere)
    }
}
