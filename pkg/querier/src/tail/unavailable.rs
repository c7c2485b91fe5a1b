//! Logs that a feed currently cannot follow, and the notices about them.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use tailwater_model::LogId;
use tailwater_wire::frame::Notice;

/// Most ended logs that are remembered.
const MAX_ENDED: usize = 64;

/// Unavailable logs at some time with the reasons, and the last that ended while they were
/// unavailable. Cheap to clone.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct UnavailableLogs(Arc<BTreeMap<LogId, Arc<str>>>, Arc<VecDeque<LogId>>);

impl UnavailableLogs {
    /// Adds a log. Logs that are unavailable already keep their reason.
    pub(crate) fn mark_unavailable(&mut self, log: LogId, reason: &Arc<str>) {
        if !self.0.contains_key(&log) {
            Arc::make_mut(&mut self.0).insert(log, Arc::clone(reason));
            Arc::make_mut(&mut self.1).retain(|ended| *ended != log);
        }
    }

    pub(crate) fn mark_available(&mut self, log: LogId) {
        if self.0.contains_key(&log) {
            Arc::make_mut(&mut self.0).remove(&log);
        }
    }

    /// Removes a log that will not return.
    pub(crate) fn mark_ended(&mut self, log: LogId) {
        if self.0.contains_key(&log) {
            self.mark_available(log);
            let ended = Arc::make_mut(&mut self.1);
            ended.truncate(MAX_ENDED - 1);
            ended.push_front(log);
        }
    }

    pub(crate) fn reason(&self, log: LogId) -> Option<&Arc<str>> {
        self.0.get(&log)
    }

    pub(crate) fn logs(&self) -> impl Iterator<Item = LogId> {
        self.0.keys().copied()
    }

    pub(crate) fn len(&self) -> usize {
        self.0.len()
    }

    /// Returns notices for the changes since `before`.
    pub(crate) fn changes_since(&self, before: &Self) -> Vec<Notice> {
        if Arc::ptr_eq(&self.0, &before.0) {
            return Vec::new();
        }
        let available_notice = before.0.keys().filter(|log| !self.0.contains_key(log)).flat_map(|log| {
            let ended = self.1.contains(log).then(|| unavailable_notice(*log, Notice::ENDED_LOG));
            ended.into_iter().chain([available_notice(*log)])
        });
        let unavailable = self.0.iter().filter(|(log, _)| !before.0.contains_key(log));
        available_notice.chain(unavailable.map(|(log, reason)| unavailable_notice(*log, reason))).collect()
    }
}

fn unavailable_notice(log: LogId, reason: &str) -> Notice {
    Notice::Away { what: log.to_string(), reason: reason.to_owned() }
}

fn available_notice(log: LogId) -> Notice {
    Notice::Back { what: log.to_string() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn notices_cover_only_changes() {
        let [a, b] = [1, 2].map(LogId::from_u128);
        let mut unavailable = UnavailableLogs::default();
        unavailable.mark_unavailable(a, &"one".into());
        let before = unavailable.clone();
        unavailable.mark_unavailable(a, &"two".into());
        assert_eq!(unavailable.changes_since(&before), []);
        unavailable.mark_unavailable(b, &"three".into());
        unavailable.mark_available(a);
        assert_eq!(unavailable.changes_since(&before), [available_notice(a), unavailable_notice(b, "three")]);
        assert_eq!(unavailable.changes_since(&UnavailableLogs::default()), [unavailable_notice(b, "three")]);
        assert_eq!((unavailable.len(), unavailable.reason(a)), (1, None));
        let before = unavailable.clone();
        unavailable.mark_ended(b);
        assert_eq!(unavailable.changes_since(&before), [unavailable_notice(b, Notice::ENDED_LOG), available_notice(b)]);
    }
}
