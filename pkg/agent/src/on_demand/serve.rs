//! Pushes the lines that sessions want, at a pace that suits a paid link.

use std::time::Duration;

use tailwater_client::push::Destination;
use tokio::task::yield_now;
use tokio::time::{Instant, sleep, timeout};

use super::{OnDemand, Outgoing, PushEnd};
use crate::sender::Sender;

/// The headers of a push take about 600 bytes. After a burst of small pushes, they are therefore
/// this many times `batch_wait` apart, up to [`MAX_PACE`].
const PACE_FACTOR: u32 = 5;
const MAX_PACE: Duration = Duration::from_millis(500);
const SMALL_PUSH_BURST: u32 = 4;
const SMALL_PUSH_BYTES: usize = 8 << 10;
/// Time between two looks whether a push is still wanted.
const DEMAND_INTERVAL: Duration = Duration::from_millis(250);

/// Runs until the sources have ended and no active session has lines.
pub(crate) async fn serve(mut sender: Sender<'_, impl Destination>, on_demand: &OnDemand, batch_wait: Duration) {
    let pace = batch_wait.saturating_mul(PACE_FACTOR).min(MAX_PACE.max(batch_wait));
    let mut paced_until = Instant::now();
    let mut was_active = false;
    let mut ordered = on_demand.ordered.subscribe();

    loop {
        let is_closed = on_demand.is_closed();
        ordered.mark_unchanged();
        let Some(outgoing) = on_demand.take() else {
            if is_closed {
                return;
            }

            let is_active = on_demand.is_active();
            if is_active && !was_active {
                sender.prepare().await;
            }
            was_active = is_active;
            on_demand.changed().await;
            continue;
        };

        let began = Instant::now();
        let end = send_while_wanted(&mut sender, on_demand, &outgoing).await;
        on_demand.finish(&outgoing, end);

        let body = &outgoing.body;
        let max_rate = on_demand.options.max_rate;
        if body.lines > 0 && max_rate > 0 {
            let share = Duration::from_secs_f64(body.bytes.len() as f64 / max_rate as f64);
            sleep(share.saturating_sub(began.elapsed())).await;
        }

        if body.lines > 0 && body.bytes.len() < SMALL_PUSH_BYTES && !outgoing.has_more {
            paced_until = paced_until.max(began) + pace;
            let ahead = paced_until.saturating_duration_since(Instant::now());
            // The first lines of a session do not wait.
            let _ordered_or_due = timeout(ahead.saturating_sub(pace * SMALL_PUSH_BURST), ordered.changed()).await;
        }
        yield_now().await;
    }
}

/// Sends a push until the server has answered it, or its sessions have ended.
async fn send_while_wanted(
    sender: &mut Sender<'_, impl Destination>,
    on_demand: &OnDemand,
    outgoing: &Outgoing,
) -> PushEnd {
    let refused_before = sender.refused();
    let mut connected = on_demand.connected.subscribe();

    while on_demand.is_wanted(outgoing) {
        let unwanted = async {
            while on_demand.is_active() && on_demand.is_wanted(outgoing) {
                sleep(DEMAND_INTERVAL).await;
            }
        };
        tokio::select! {
            biased;
            () = unwanted => {}
            // The link has broken, so the connection of this push may be dead without knowing.
            _ = connected.changed() => {}
            () = sender.send(outgoing.body.clone()) => {
                return PushEnd::Answered { refused: sender.refused() - refused_before };
            }
        }

        while !on_demand.is_active() && on_demand.is_wanted(outgoing) {
            if on_demand.is_closed() {
                return PushEnd::GivenUp;
            }
            on_demand.changed().await;
        }
    }
    PushEnd::GivenUp
}
