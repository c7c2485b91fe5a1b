//! The meters and accounts of one member, without I/O. Times are those since its start.
//!
//! Invariant: a push locks only the meter of its tenant, never the accounts.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use hashbrown::HashMap;
use parking_lot::{Mutex, RwLock};
use prost::Message as _;
use tailwater_model::TenantId;

use super::QuotaLimits;
use super::account::Account;
use super::meter::Meter;
use super::overlay::{Overlay, place_of};
use super::streams::{MAX_SHARED_STREAMS, StreamSet};
use crate::rpc::proto::{QuotaReport, QuotaReports, QuotaVerdicts};

/// Maximum number of tenants of other members. Further ones get no decision.
const MAX_ACCOUNTS: usize = 1 << 17;

/// Bytes of sets after which further ones wait for a later message.
const SET_BYTES: usize = 1 << 20;

/// Bytes of a message after which further tenants wait for a later one.
const MESSAGE_BYTES: usize = 3 << 20;

/// The result of one round.
#[derive(Debug, Default)]
pub(super) struct Round {
    /// The messages to send, by the place of their receiver.
    pub(super) messages: BTreeMap<u64, QuotaReports>,
    /// Tenants of which this member may keep only these streams.
    pub(super) surplus: Vec<(TenantId, StreamSet)>,
    /// Number of this member's tenants without a current decision.
    pub(super) undecided: usize,
    /// Number of reports that did not fit into their message.
    pub(super) postponed: u64,
}

#[derive(Debug)]
pub(super) struct QuotaState {
    meters: RwLock<HashMap<TenantId, Arc<Mutex<Meter>>>>,
    accounts: Mutex<BTreeMap<TenantId, Account>>,
    random: Mutex<fastrand::Rng>,
}

impl QuotaState {
    pub(super) fn new(seed: u64) -> Self {
        Self {
            meters: RwLock::default(),
            accounts: Mutex::default(),
            random: Mutex::new(fastrand::Rng::with_seed(seed)),
        }
    }

    /// Returns the meter of a tenant, created if necessary. The ingester and the open tails bound
    /// their number.
    pub(super) fn meter(&self, now: Duration, tenant: &TenantId) -> Arc<Mutex<Meter>> {
        if let Some(meter) = self.meters.read().get(tenant) {
            return Arc::clone(meter);
        }

        // Meters are removed and created again, so the seed cannot follow from the tenant.
        let seed = self.random.lock().u64(..);
        let create = || Arc::new(Mutex::new(Meter::new(now, seed)));
        Arc::clone(self.meters.write().entry(tenant.clone()).or_insert_with(create))
    }

    /// Reads the meters, decides for the tenants whose home this is, and reports the others.
    /// `limits` returns `None` if this member counts alone. It still serves the others then.
    pub(super) fn round(
        &self,
        now: Duration,
        overlay: &Overlay,
        limits: impl Fn(&TenantId) -> Option<QuotaLimits>,
    ) -> Round {
        let meters = self.active_meters(now);
        let mut accounts = self.accounts.lock();

        let mut shared = Vec::new();
        for (tenant, meter) in meters {
            let Some(limits) = limits(&tenant) else { continue };
            let account = accounts.entry(tenant.clone()).or_insert_with(|| Account::new(place_of(tenant.as_str())));
            read_meter(now, overlay.me, &meter, limits, account);
            shared.push((tenant, meter));
        }
        accounts.retain(|_, account| account.refresh(now));

        let mut round = self.route(now, overlay, &mut accounts);
        for (tenant, meter) in shared {
            let Some(account) = accounts.get(&tenant) else { continue };
            let Some(decision) = account.decision(now) else {
                round.undecided += 1;
                continue;
            };

            let limit = account.limits_of(overlay.me).unwrap_or_default().max_streams;
            if meter.lock().obey(now, decision, &account.admitted, limit) {
                round.surplus.push((tenant, account.admitted.clone()));
            }
        }
        round
    }

    fn active_meters(&self, now: Duration) -> Vec<(TenantId, Arc<Mutex<Meter>>)> {
        let mut meters = self.meters.write();
        meters.retain(|_, meter| Arc::strong_count(meter) > 1 || !meter.lock().is_idle(now));
        meters.iter().map(|(tenant, meter)| (tenant.clone(), Arc::clone(meter))).collect()
    }

    fn route(&self, now: Duration, overlay: &Overlay, accounts: &mut BTreeMap<TenantId, Account>) -> Round {
        let mut by_hop = BTreeMap::<u64, Vec<_>>::new();
        for (tenant, account) in accounts {
            match overlay.next_hop(account.place) {
                Some(hop) => by_hop.entry(hop).or_default().push((tenant, account)),
                None => account.decide(now),
            }
        }

        let mut round = Round::default();
        for (hop, mut accounts) in by_hop {
            // No tenant is always the one for which a message has no room.
            let first = self.random.lock().usize(..accounts.len());
            accounts.rotate_left(first);

            let mut reports = Vec::new();
            let mut room = SET_BYTES;
            let mut bytes = 0;
            for (tenant, account) in accounts {
                if bytes > MESSAGE_BYTES {
                    round.postponed += 1;
                } else if let Some(report) = account.report(now, tenant.as_str(), &mut room) {
                    bytes += report.encoded_len();
                    reports.push(report);
                }
            }
            if !reports.is_empty() {
                round.messages.insert(hop, QuotaReports { sender: overlay.me, reports });
            }
        }
        round
    }

    /// Takes the reports of another member.
    pub(super) fn answer(&self, now: Duration, message: QuotaReports) -> QuotaVerdicts {
        let mut accounts = self.accounts.lock();
        let mut room = SET_BYTES;

        let mut verdicts = Vec::new();
        for report in message.reports {
            let Ok(tenant) = TenantId::parse(&report.tenant) else { continue };
            if accounts.len() >= MAX_ACCOUNTS && !accounts.contains_key(&tenant) {
                continue;
            }

            let account = accounts.entry(tenant).or_insert_with(|| Account::new(place_of(&report.tenant)));
            verdicts.push(account.answer(now, message.sender, report, &mut room));
        }
        QuotaVerdicts { verdicts }
    }

    /// Takes the answer to this member's reports.
    pub(super) fn apply(&self, now: Duration, answer: QuotaVerdicts) {
        let mut accounts = self.accounts.lock();
        for verdict in answer.verdicts {
            let Ok(tenant) = TenantId::parse(&verdict.tenant) else { continue };
            if let Some(account) = accounts.get_mut(&tenant) {
                account.apply(now, verdict);
            }
        }
    }

    /// Returns the tenants that push to this member, if their rate in the cluster exceeds `least`.
    pub(super) fn rates_above(&self, now: Duration, me: u64, least: u64) -> Vec<(TenantId, u64)> {
        let rate = |(tenant, account): (&TenantId, &Account)| {
            let rate = account.decision(now)?.accepted_rate;
            (rate > least && account.limits_of(me).is_some()).then(|| (tenant.clone(), rate))
        };
        self.accounts.lock().iter().filter_map(rate).collect()
    }

    /// Returns the message that asks the home about the tail that was last added to the meter.
    pub(super) fn tail_claim(&self, now: Duration, me: u64, tenant: &TenantId, limit: u32) -> QuotaReports {
        let readings = vec![self.meter(now, tenant).lock().reading(now)];
        let report = QuotaReport { tenant: tenant.to_string(), readings, tail_limit: limit, ..QuotaReport::default() };
        QuotaReports { sender: me, reports: vec![report] }
    }
}

fn read_meter(now: Duration, me: u64, meter: &Mutex<Meter>, mut limits: QuotaLimits, account: &mut Account) {
    let mut meter = meter.lock();
    if !meter.ingests() {
        limits = QuotaLimits::default();
    }
    if limits.max_streams > MAX_SHARED_STREAMS {
        limits.max_streams = 0;
    }

    let has_new_limits = account.limits_of(me) != Some(limits);
    let streams = if limits.max_streams == 0 {
        has_new_limits.then(Vec::new)
    } else if has_new_limits || account.takes_streams(now) {
        meter.take_streams(has_new_limits)
    } else {
        None
    };
    let reading = meter.reading(now);
    drop(meter);

    account.record_reading(now, reading);
    account.record_own(now, me, limits, streams.map(StreamSet::new));
}
