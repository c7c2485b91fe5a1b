//! Rules that move to another group, as those of a renamed file do. They keep their alerts.
//!
//! The two groups may run on different members, or before and after a restart. So they meet only in
//! the saved state of the old one.

use tailwater_rules::RuleGroup;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use super::context::Context;
use super::lease::{Lease, find_saved};
use super::state::{GroupState, RuleState};
use super::{output, release};
use crate::definitions::GroupId;

/// Time for which the state of a removed group waits for members that have yet to read the rules.
const HEIR_WAIT: Duration = Duration::from_mins(5);

/// Most states of removed groups in which a new group looks for its rules.
const MAX_READ_ORPHANS: usize = 64;

/// Ends a removed group. The alerts that go on in another group are not resolved.
pub(super) async fn remove(context: &Context, mut lease: Lease, mut state: GroupState, has_run: bool) {
    let Context { ruler, id, .. } = context;
    let rules = ruler.definitions.borrow().of(&id.tenant);
    let last_turn = state.rules.iter().filter_map(|rule| rule.complete_through).max();
    let is_recent = has_run || last_turn.is_some_and(|turn| context.now().since(turn) < HEIR_WAIT);

    let mut heirs = Vec::new();
    for (namespace, group) in rules.groups().filter(|_| ruler.config.is_enabled(&id.tenant)) {
        if ruler.config.role_of(group) == state.role.as_deref()
            && state.rules.iter().any(|rule| rule.is_rule_of(group, &id.name))
        {
            let heir = GroupId { tenant: id.tenant.clone(), namespace: namespace.to_owned(), name: group.name.clone() };
            heirs.push((group, Lease::new(Arc::clone(ruler), heir).peek().await.unwrap_or_default()));
        }
    }

    for mut rule in std::mem::take(&mut state.rules) {
        if is_recent && heirs.iter().any(|(group, saved)| rule.is_rule_of(group, &id.name) && !saved.has_like(&rule)) {
            state.rules.push(rule);
            continue;
        }

        for twin in heirs.iter().flat_map(|(_, saved)| &saved.rules) {
            leave_to(twin, &mut rule);
        }
        output::retire(context, rule);
    }

    if state.rules.is_empty() {
        lease.delete().await;
    } else {
        release(context, lease, state).await;
    }
}

/// Removes the alerts and series from `rule` that a running rule has too.
fn leave_to(running: &RuleState, rule: &mut RuleState) {
    if running.is_like(rule) {
        let active: BTreeSet<_> = running.alerts.active().map(|alert| &alert.instance.labels).collect();
        rule.alerts = rule.alerts.iter().filter(|alert| !active.contains(&alert.instance.labels)).cloned().collect();
        rule.written.retain(|series| !running.written.contains(series));
    }
}

fn has_all_rules(state: &GroupState, group: &RuleGroup) -> bool {
    group.rules.iter().all(|rule| state.has_like(&RuleState::new(group, rule)))
}

/// Adds what removed groups have saved of the rules that are new to a group.
pub(super) async fn inherit(context: &Context, own: &mut GroupState) {
    let Context { ruler, id, group, .. } = context;
    if has_all_rules(own, group) {
        return;
    }

    let orphans = Arc::clone(&ruler.orphans.lock());
    let orphans = orphans.get_or_init(|| {
        let known = ruler.definitions.borrow().groups().map(|(id, _)| id).collect();
        find_saved(Arc::clone(ruler), known)
    });

    // A group of the same name usually has all rules, and spares reading the others.
    let mut orphans: Vec<_> = orphans.await.iter().filter(|orphan| orphan.tenant == id.tenant).collect();
    orphans.sort_by_key(|orphan| orphan.name != id.name);

    for orphan in orphans.into_iter().take(MAX_READ_ORPHANS) {
        let mut lease = Lease::new(Arc::clone(ruler), orphan.clone());
        let saved = lease.acquire_if(true, |state| {
            state.role == own.role && state.rules.iter().any(|rule| rule.is_rule_of(group, &orphan.name))
        });
        let Some(mut saved) = saved.await else { continue };

        // A second state of one rule would be resolved as that of a removed rule.
        let mut taken: Vec<_> =
            saved.rules.extract_if(.., |rule| rule.is_rule_of(group, &orphan.name) && !own.has_like(rule)).collect();
        own.rules.append(&mut taken);
        own.receivers.extend(saved.receivers.clone());

        if saved.rules.is_empty() {
            lease.delete().await;
        } else {
            lease.release(&saved).await;
        }
        if has_all_rules(own, group) {
            break;
        }
    }
}
