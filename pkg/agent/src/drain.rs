//! The moment at which an ending agent stops waiting for its servers.

use std::time::Duration;

use tokio::time::{sleep, timeout};

use crate::Fanout;

/// Time between two looks at a fanout that has no lines.
const IDLE_INTERVAL: Duration = Duration::from_millis(250);

/// The rule by which servers are given up. Their lines then go to disk, or are counted as postponed
/// or lost.
#[derive(Clone, Copy, Debug)]
pub enum DrainPolicy {
    /// This long after the stop. It suits a disk buffer, which may be too large to wait for.
    Deadline(Duration),
    /// After the stop, once no line has been stored, refused or filtered for this long.
    WhileProgressing(Duration),
    /// Like [`Self::WhileProgressing`], but also before the stop if pushes fail during that time.
    /// It suits sources that end by themselves.
    UntilFailing(Duration),
    /// Once lines wait, and no server has stored or refused any for some time. Stages may hold
    /// lines back, so time without waiting lines does not count.
    UntilStalled {
        /// The time after which the sources are stopped. `None` if only the user stops them.
        before_stop: Option<Duration>,
        /// The time after the stop.
        after_stop: Duration,
    },
}

impl DrainPolicy {
    /// Returns when the servers are to be given up.
    pub(crate) async fn expired(self, fanout: &Fanout, stop_sources: impl Fn()) {
        let sink = fanout.sink();
        match self {
            Self::Deadline(period) => {
                sink.stopped().await;
                sleep(period).await;
            }
            Self::WhileProgressing(period) => {
                sink.stopped().await;
                without_progress(fanout, period).await;
            }
            Self::UntilFailing(period) => without_progress(fanout, period).await,
            Self::UntilStalled { before_stop, after_stop } => {
                match before_stop {
                    Some(period) => sink.until_stopped(stalled(fanout, period)).await.unwrap_or_default(),
                    None => sink.stopped().await,
                }
                stop_sources();
                stalled(fanout, after_stop).await;
            }
        }
    }
}

/// Returns after a period without progress. Before the stop, a push must have failed in it.
async fn without_progress(fanout: &Fanout, period: Duration) {
    loop {
        let before = fanout.delivery();
        let was_stopped = fanout.sink().is_stopped();
        sleep(period).await;

        let after = fanout.delivery();
        let has_progress = after.answered() > before.answered() || after.filtered > before.filtered;
        if !has_progress && (was_stopped || after.retries > before.retries) {
            return;
        }
    }
}

/// Returns after a period throughout which lines have waited, and none was answered.
async fn stalled(fanout: &Fanout, period: Duration) {
    loop {
        let before = fanout.delivery().answered();
        if timeout(period, fanout.drained()).await.is_ok() {
            sleep(IDLE_INTERVAL).await;
        } else if fanout.delivery().answered() == before {
            return;
        }
    }
}
