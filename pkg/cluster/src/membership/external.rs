//! Membership without gossip, for simulations of more nodes than gossip could serve in one process.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::watch;

use super::Membership;
use crate::member::{Member, Members};

impl Membership {
    /// Creates a membership whose values the caller spreads: it reads [`Membership::watch_me`], and
    /// sends `members`. `interval` is the time between its rounds.
    #[must_use]
    pub fn external(me: Member, members: watch::Receiver<Arc<Members>>, interval: Duration) -> Arc<Self> {
        Arc::new(Self {
            gossip_addr: me.gossip,
            me: watch::Sender::new(me),
            members,
            interval,
            stop: Arc::default(),
            task: Mutex::new(None),
        })
    }
}
