//! Logs that a feed currently cannot follow, and the notices about them.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use tailwater_model::LogId;
use tailwater_wire::frame::Notice;
use tailwater_wire::log::{LogError, OWNER_IS_LEAVING};

/// Most ended logs that are remembered.
const MAX_ENDED: usize = 64;

/// Unavailable logs at some time with the reasons, and the last that ended while they were
/// unavailable. Cheap to clone.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct UnavailableLogs(Arc<BTreeMap<LogId, Absence>>, Arc<VecDeque<LogId>>);

#[derive(Clone, Debug, PartialEq, Eq)]
struct Absence {
    reason: Arc<str>,
    /// Name of the log's owner.
    member: Option<Arc<str>>,
}

impl Absence {
    /// Returns false while the owner shuts down in good order. Clients are not told of that.
    fn is_outage(&self) -> bool {
        &*self.reason != OWNER_IS_LEAVING
    }

    fn away(&self, log: LogId, reason: &str) -> Notice {
        let member = self.member.as_deref().map(str::to_owned);
        Notice::Away { what: log.to_string(), reason: reason.to_owned(), member }
    }

    fn back(&self, log: LogId) -> Notice {
        Notice::Back { what: log.to_string(), member: self.member.as_deref().map(str::to_owned) }
    }
}

/// The text of an error in a notice. It omits the log's ID, because the notice names the member.
pub(crate) fn notice_reason(error: &LogError) -> String {
    match error {
        LogError::Unavailable { reason, .. } => reason.clone(),
        other => other.to_string(),
    }
}

impl UnavailableLogs {
    /// Adds a log. Logs that have an outage already keep their reason.
    pub(crate) fn mark_unavailable(&mut self, log: LogId, member: Option<Arc<str>>, reason: &Arc<str>) {
        if !self.has_outage(log) {
            Arc::make_mut(&mut self.0).insert(log, Absence { reason: Arc::clone(reason), member });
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
        self.0.get(&log).map(|absence| &absence.reason)
    }

    pub(crate) fn logs(&self) -> impl Iterator<Item = LogId> {
        self.0.keys().copied()
    }

    pub(crate) fn len(&self) -> usize {
        self.0.len()
    }

    fn has_outage(&self, log: LogId) -> bool {
        self.0.get(&log).is_some_and(Absence::is_outage)
    }

    /// Returns notices for the changes since `before`.
    pub(crate) fn changes_since(&self, before: &Self) -> Vec<Notice> {
        let mut notices = Vec::new();
        if Arc::ptr_eq(&self.0, &before.0) {
            return notices;
        }

        for (log, absence) in before.0.iter().filter(|(log, _)| !self.has_outage(**log)) {
            let has_ended = self.1.contains(log);
            if has_ended {
                notices.push(absence.away(*log, Notice::ENDED_LOG));
            }
            if has_ended || absence.is_outage() {
                notices.push(absence.back(*log));
            }
        }

        let new = self.0.iter().filter(|(log, absence)| absence.is_outage() && !before.has_outage(**log));
        notices.extend(new.map(|(log, absence)| absence.away(*log, &absence.reason)));
        notices
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const A: LogId = LogId::from_u128(1);
    const B: LogId = LogId::from_u128(2);

    fn away(log: LogId, member: &str, reason: &str) -> Notice {
        Notice::Away { what: log.to_string(), reason: reason.to_owned(), member: Some(member.to_owned()) }
    }

    fn back(log: LogId, member: &str) -> Notice {
        Notice::Back { what: log.to_string(), member: Some(member.to_owned()) }
    }

    #[test]
    fn notices_cover_only_changes() {
        let mut unavailable = UnavailableLogs::default();
        unavailable.mark_unavailable(A, Some("a".into()), &"one".into());
        let before = unavailable.clone();
        unavailable.mark_unavailable(A, Some("a".into()), &"two".into());
        assert_eq!(unavailable.changes_since(&before), []);

        unavailable.mark_unavailable(B, Some("b".into()), &"three".into());
        unavailable.mark_available(A);
        assert_eq!(unavailable.changes_since(&before), [back(A, "a"), away(B, "b", "three")]);
        assert_eq!(unavailable.changes_since(&UnavailableLogs::default()), [away(B, "b", "three")]);
        assert_eq!((unavailable.len(), unavailable.reason(A)), (1, None));

        let before = unavailable.clone();
        unavailable.mark_ended(B);
        assert_eq!(unavailable.changes_since(&before), [away(B, "b", Notice::ENDED_LOG), back(B, "b")]);
    }

    #[test]
    fn leaving_member_is_noticed_only_if_it_fails() {
        let mut leaving = UnavailableLogs::default();
        leaving.mark_unavailable(A, Some("a".into()), &OWNER_IS_LEAVING.into());
        assert_eq!(leaving.changes_since(&UnavailableLogs::default()), []);

        let mut flushed = leaving.clone();
        flushed.mark_available(A);
        assert_eq!(flushed.changes_since(&leaving), []);

        let mut failed = leaving.clone();
        failed.mark_unavailable(A, Some("a".into()), &"it has not flushed".into());
        assert_eq!(failed.changes_since(&leaving), [away(A, "a", "it has not flushed")]);
    }
}
