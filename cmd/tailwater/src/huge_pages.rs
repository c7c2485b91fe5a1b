//! Use of transparent huge pages, which the allocator asks Linux for.
//!
//! They save about a sixth of the processor time of heavy ingest. In all other work they cost time
//! and memory, because each new thread and buffer clears 2 MB at once.

use std::time::Duration;

use tailwater_os::process::{allow_huge_pages, are_huge_pages_allowed};
use tokio::sync::watch;
use tokio::time::timeout;

/// Ingest is heavy if two steps of its volume follow each other within this time, which is from
/// 128 MiB per second. Below that, page faults take less than a twentieth of a core, which is not
/// worth the memory of huge pages.
const HEAVY_STEP_TIME: Duration = Duration::from_millis(500);

/// Time for which huge pages stay allowed after heavy ingest.
const KEPT_TIME: Duration = Duration::from_secs(5);

/// Forbids huge pages. Returns true if they were allowed.
pub(crate) fn suspend() -> bool {
    let was_allowed = are_huge_pages_allowed();
    allow_huge_pages(false);
    was_allowed
}

/// Calls `set_heavy` when ingest becomes heavy, and when it no longer is. `steps` changes with the
/// volume of pushes.
pub(crate) async fn follow_ingest(mut steps: watch::Receiver<()>, set_heavy: impl Fn(bool)) {
    while wait_until_heavy(&mut steps).await.is_ok() {
        set_heavy(true);
        while let Ok(Ok(())) = timeout(KEPT_TIME, wait_until_heavy(&mut steps)).await {}
        set_heavy(false);
    }
}

async fn wait_until_heavy(steps: &mut watch::Receiver<()>) -> Result<(), watch::error::RecvError> {
    loop {
        steps.changed().await?;
        if let Ok(changed) = timeout(HEAVY_STEP_TIME, steps.changed()).await {
            return changed;
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::sleep;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn ingest_is_heavy_for_a_while_after_a_burst() {
        let (steps, step_receiver) = watch::channel(());
        let (heavy_sender, is_heavy) = watch::channel(false);
        tokio::spawn(follow_ingest(step_receiver, move |heavy| {
            heavy_sender.send_replace(heavy);
        }));
        let push = async |count: u32, pause: Duration| {
            for _ in 0..count {
                steps.send_replace(());
                sleep(pause).await;
            }
        };

        push(10, 2 * HEAVY_STEP_TIME).await;
        assert!(!*is_heavy.borrow());

        push(100, HEAVY_STEP_TIME / 2).await;
        sleep(KEPT_TIME / 2).await;
        assert!(*is_heavy.borrow());

        push(10, 2 * HEAVY_STEP_TIME).await;
        assert!(!*is_heavy.borrow());
    }
}
