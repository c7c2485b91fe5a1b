//! Checks the store whenever the requests of this member leave a doubt.

use tailwater_store::objects::{Access, Objects};
use tokio::task::JoinSet;

use super::Streak;

/// Ticks without an answered read after which an idle member checks.
const IDLE_TICKS: u32 = 12;

#[derive(Default)]
pub(super) struct StoreWatch {
    /// The check that is under way.
    running: JoinSet<Result<(), FailedCheck>>,
    /// The kind of request that has failed in the last check.
    failing: Option<Access>,
    answered_reads: u64,
    without_answer: Streak,
    /// True if the store failed another member when the last check began.
    knows_of_others: bool,
}

struct FailedCheck {
    access: Access,
    reason: String,
}

impl StoreWatch {
    pub(super) fn fails_reads(&self) -> bool {
        self.failing == Some(Access::Read)
    }

    /// Starts a check if one is due. Returns true while the store fails this member.
    pub(super) fn update(&mut self, objects: &Objects, needed: Access, fails_others: bool) -> bool {
        if let Some(Ok(result)) = self.running.try_join_next() {
            if let (Err(failed), None) = (&result, self.failing) {
                tracing::warn!(store = objects.url(), reason = failed.reason, "this member cannot use the store");
            }
            self.failing = result.err().map(|failed| failed.access);
        }

        let before = std::mem::replace(&mut self.answered_reads, objects.answers(Access::Read));
        let is_idle = self.without_answer.count(before == self.answered_reads) >= IDLE_TICKS;
        if self.running.is_empty() {
            let is_news = !std::mem::replace(&mut self.knows_of_others, fails_others) && fails_others;
            let doubts_writes = is_news || self.failing == Some(Access::Write) || objects.is_in_doubt(Access::Write);

            if doubts_writes && needed == Access::Write {
                self.running.spawn(check(objects.clone(), &[Access::Read, Access::Write]));
            } else if is_news || is_idle || self.failing.is_some() || objects.is_in_doubt(Access::Read) {
                self.running.spawn(check(objects.clone(), &[Access::Read]));
            }
        }
        self.failing.is_some()
    }
}

async fn check(objects: Objects, kinds: &[Access]) -> Result<(), FailedCheck> {
    for &access in kinds {
        objects.check(access).await.map_err(|reason| FailedCheck { access, reason })?;
    }
    Ok(())
}
