//! Rules that move to a new group, as those of a renamed file do. They keep their alerts.
//!
//! The two groups may run on different members, or before and after a restart. So they meet only in
//! the saved state of the old one.

use std::sync::Arc;
use std::time::Duration;

use super::context::Context;
use super::lease::{Lease, find_saved};
use super::state::GroupState;
use super::{output, release};

/// Time for which the state of a removed group waits for members that have yet to read the rules.
const HEIR_WAIT: Duration = Duration::from_mins(5);

/// Most states of removed groups in which a new group looks for its rules.
const MAX_READ_ORPHANS: usize = 64;

/// Ends a removed group. A rule that another group has too is not resolved, because its alerts go
/// on.
pub(super) async fn remove(context: &Context, mut lease: Lease, mut state: GroupState, has_run: bool) {
    let Context { ruler, id, .. } = context;
    let rules = ruler.definitions.borrow().of(&id.tenant);
    let mut heirs: Vec<_> = rules.groups().map(|(_, group)| group).collect();
    heirs.retain(|group| ruler.config.is_enabled(&id.tenant) && ruler.config.role_of(group) == state.role.as_deref());

    for rule in state.rules.extract_if(.., |rule| !heirs.iter().any(|group| rule.is_rule_of(group))) {
        output::retire(context, rule);
    }

    let last_turn = state.rules.iter().filter_map(|rule| rule.complete_through).max();
    let is_recent = has_run || last_turn.is_some_and(|turn| context.now().since(turn) < HEIR_WAIT);
    if is_recent && !state.rules.is_empty() {
        release(context, lease, state).await;
    } else {
        lease.delete().await;
    }
}

/// Returns what removed groups have saved of the rules of a group that has no state of its own.
pub(super) async fn inherit(context: &Context) -> GroupState {
    let Context { ruler, id, group, .. } = context;
    let orphans = Arc::clone(&ruler.orphans.lock());
    let orphans = orphans.get_or_init(|| {
        let known = ruler.definitions.borrow().groups().map(|(id, _)| id).collect();
        find_saved(Arc::clone(ruler), known)
    });
    let mut inherited = GroupState { role: context.role().map(str::to_owned), ..GroupState::default() };

    // A group of the same name usually has all rules, and spares reading the others.
    let mut orphans: Vec<_> = orphans.await.iter().filter(|orphan| orphan.tenant == id.tenant).collect();
    orphans.sort_by_key(|orphan| orphan.name != id.name);

    for orphan in orphans.into_iter().take(MAX_READ_ORPHANS) {
        let mut lease = Lease::new(Arc::clone(ruler), orphan.clone());
        let saved = lease.acquire_if(true, |state| {
            state.role == inherited.role && state.rules.iter().any(|rule| rule.is_rule_of(group))
        });
        let Some(mut saved) = saved.await else { continue };

        // A second state of one rule would be resolved as that of a removed rule.
        let mut taken: Vec<_> = saved.rules.extract_if(.., |rule| rule.is_rule_of(group)).collect();
        taken
            .retain(|rule| !inherited.rules.iter().any(|known| known.name == rule.name && known.labels == rule.labels));
        inherited.rules.append(&mut taken);
        inherited.receivers.extend(saved.receivers.clone());

        if saved.rules.is_empty() {
            lease.delete().await;
        } else {
            lease.release(&saved).await;
        }
        if inherited.rules.len() >= group.rules.len() {
            break;
        }
    }
    inherited
}
