//! Decides on the next layout. No I/O.
//!
//! The first of the fittest ingesters by name coordinates. Two that believe so do no harm, because
//! the store takes one change at a time.
//!
//! Invariant: a layout becomes active only after every lease on the layouts before it has ended.

use std::collections::{BTreeMap, HashMap};
use std::time::Duration;

use tailwater_model::{TenantId, Timestamp};
use tokio::time::Instant;

use super::layouts::{Layouts, Plan, WantedSize};
use super::view::View;
use super::{ACTIVATION_DELAY, SubsetConfig};
use crate::health::{Work, fittest};
use crate::member::{Member, MemberState, Members};

/// Time for which a change must have been due, so that members which start together get one layout.
const SETTLE_TIME: Duration = Duration::from_secs(1);

/// Time for which an ingester that takes no pushes keeps its tenants. It covers a restart.
const RESTART_TIME: Duration = Duration::from_secs(60);

/// Minimum time between two changes that only record floors.
const FLOORS_INTERVAL: Duration = Duration::from_secs(5);

/// Time after which an ingester confirms a size that the rate still justifies.
const CONFIRM_INTERVAL: Duration = Duration::from_secs(120);

/// Time without a confirmation after which a size is halved.
const SHRINK_AFTER: Duration = Duration::from_secs(300);

/// Maximum number of tenants with larger subsets. Further ones keep the usual size.
const MAX_LARGE_TENANTS: usize = 4096;

/// All that a decision depends on.
pub(super) struct Situation<'a> {
    pub(super) me: &'a str,
    pub(super) config: SubsetConfig,
    pub(super) layouts: &'a Layouts,
    /// Time since which this member knows the newest layout.
    pub(super) known_since: Instant,
    /// The highest number that a layout is known to have had.
    pub(super) highest: u64,
    pub(super) members: &'a Members,
    pub(super) view: &'a View,
    /// The rates of this member's tenants in the whole cluster, in bytes per second.
    pub(super) rates: &'a [(TenantId, u64)],
    pub(super) now: Instant,
    pub(super) time: Timestamp,
}

#[derive(Default)]
pub(super) struct Coordinator {
    /// Ingesters of the newest layout that take no pushes.
    unavailable_since: HashMap<String, Instant>,
    change_due_since: Option<Instant>,
    floors_recorded_at: Option<Instant>,
}

impl Coordinator {
    /// Returns the layouts that should replace the stored ones, if they differ.
    pub(super) fn propose(&mut self, situation: &Situation<'_>) -> Option<Layouts> {
        let Situation { me, layouts, members, .. } = *situation;
        let able = fittest(Work::Maintenance, members.members.iter().filter(|member| can_coordinate(member)));
        let coordinates = able.first().is_some_and(|member| member.name == me);
        if !coordinates {
            *self = Self::default();
        }
        if !coordinates && situation.rates.is_empty() {
            return None;
        }

        let mut next = layouts.clone();
        want_sizes(&mut next, situation);
        if coordinates {
            self.coordinate(&mut next, situation);
        }
        (next != *layouts).then_some(next)
    }

    fn coordinate(&mut self, next: &mut Layouts, situation: &Situation<'_>) {
        let Situation { layouts, now, time, .. } = *situation;
        self.note_unavailable(situation);
        shrink_sizes(next, situation);

        if layouts.active < layouts.newest() {
            if now >= situation.known_since + ACTIVATION_DELAY {
                next.active = layouts.newest();
            }
            return;
        }

        let plan = self.plan(next, situation);
        if plan == layouts.plan() || is_outnumbered(situation) {
            self.change_due_since = None;
        } else if now >= *self.change_due_since.get_or_insert(now) + SETTLE_TIME {
            self.change_due_since = None;
            if next.layouts.is_empty() {
                // Floors of an object that was deleted must not be taken for those of new layouts.
                next.forgotten = situation.highest;
            }
            next.push(&plan, time);

            // Readers that do not know the layout yet ask all logs.
            if !layouts.has_subsets() {
                next.active = next.newest();
            }
        }

        let is_due = self.floors_recorded_at.is_none_or(|at| now >= at + FLOORS_INTERVAL);
        if is_due && layouts.has_subsets() && !is_outnumbered(situation) {
            self.floors_recorded_at = Some(now);
            next.floors = situation.view.known_floors().map(|(log, floor)| (log.to_string(), floor)).collect();
        }
    }

    fn note_unavailable(&mut self, Situation { config, layouts, members, now, .. }: &Situation<'_>) {
        let available = available_ingesters(members, config.size);
        let is_unavailable = |name: &&str| available.binary_search_by(|member| member.name.as_str().cmp(name)).is_err();
        let since = |name: &str| (name.to_owned(), self.unavailable_since.get(name).copied().unwrap_or(*now));
        self.unavailable_since = layouts.current_ingesters().filter(is_unavailable).map(since).collect();
    }

    /// Returns the layout that the cluster should have.
    fn plan(&self, layouts: &Layouts, Situation { config, members, now, .. }: &Situation<'_>) -> Plan {
        if config.size == 0 || members.members.iter().any(ignores_layouts) {
            return Plan::default();
        }

        // With so many away, some tenant may have no ingester left.
        let is_urgent = self.unavailable_since.len() >= config.size;
        let may_return = |since: &Instant| !is_urgent && *now < *since + RESTART_TIME;
        let mut ingesters = layouts.plan().ingesters;
        ingesters.retain(|name, _| self.unavailable_since.get(name).is_none_or(may_return));
        for member in available_ingesters(members, config.size) {
            ingesters.insert(member.name.clone(), member.zone.clone());
        }
        if ingesters.len() <= config.size {
            return Plan::default();
        }

        let sizes: BTreeMap<_, _> = layouts.wanted.iter().map(|(tenant, it)| (tenant.clone(), it.size)).collect();
        Plan { subset_size: config.size, ingesters, sizes }
    }
}

/// Returns the ingesters that should have tenants, by name. Pushes go around sick ones within their
/// subset, so those lose their tenants only if they could fill one.
fn available_ingesters(members: &Members, subset_size: usize) -> Vec<&Member> {
    let active: Vec<_> = members.members.iter().filter(|member| member.accepts_pushes()).collect();
    let fit = fittest(Work::Pushes, active.iter().copied());
    if active.len() - fit.len() >= subset_size { fit } else { active }
}

fn can_coordinate(member: &Member) -> bool {
    member.accepts_pushes() && member.floor.is_some()
}

fn ignores_layouts(member: &Member) -> bool {
    let may_announce_floor = member.knows_version_2() && member.state == MemberState::Joining;
    member.alive && member.floor.is_none() && !may_announce_floor
}

/// Returns true if this member may be on the smaller side of a split network. Both sides would
/// otherwise take the tenants from each other in turn.
fn is_outnumbered(Situation { layouts, members, view, .. }: &Situation<'_>) -> bool {
    let is_missed = |name: &&str| {
        let is_accounted_for = members.get(name).is_some_and(|it| it.alive || it.state == MemberState::Leaving);
        !is_accounted_for && view.has_log_of(name)
    };
    let missed = layouts.current_ingesters().filter(is_missed).count();
    let running = || members.members.iter().filter(|member| member.alive && member.role.ingests());

    // Ingesters that all have new names replace those that have died together.
    let is_known = |member: &Member| layouts.ingesters.iter().any(|stay| stay.name == member.name);
    let count = running().count();
    count < missed || (count == missed && running().any(is_known))
}

/// Raises or confirms the sizes of this member's tenants.
fn want_sizes(next: &mut Layouts, Situation { config, rates, time, .. }: &Situation<'_>) {
    let Some(usual) = next.subset_size(next.newest()) else { return };
    let ingesters = next.current_ingesters().count();
    let size_for = |rate: u64| {
        let mut size = usual;
        while size < ingesters && (size as u64).saturating_mul(config.rate) < rate {
            size *= 2;
        }
        size
    };

    for (tenant, rate) in *rates {
        let wanted = next.wanted.get(tenant.as_str()).copied();
        let current = wanted.map_or(usual, |wanted| wanted.size);
        let is_unconfirmed = wanted.is_some_and(|it| time.since(Timestamp(it.confirmed_at)) >= CONFIRM_INTERVAL);

        // A size outlasts half its rate, so that a rate near a threshold does not move the tenant.
        let needed = size_for(*rate);
        let is_changed = needed > current || (is_unconfirmed && size_for(rate.saturating_mul(2)) >= current);
        if is_changed && (wanted.is_some() || next.wanted.len() < MAX_LARGE_TENANTS) {
            let size = needed.max(current);
            next.wanted.insert(tenant.to_string(), WantedSize { size, confirmed_at: time.nanos() });
        }
    }
}

fn shrink_sizes(next: &mut Layouts, Situation { config, time, .. }: &Situation<'_>) {
    next.wanted.retain(|_, wanted| {
        if time.since(Timestamp(wanted.confirmed_at)) >= SHRINK_AFTER {
            *wanted = WantedSize { size: wanted.size / 2, confirmed_at: time.nanos() };
        }
        wanted.size > config.size
    });
}
