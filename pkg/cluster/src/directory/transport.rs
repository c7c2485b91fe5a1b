//! Access of the directory to logs on other nodes.

use std::sync::Arc;

use tailwater_model::LogId;
use tailwater_wire::log::{LogFuture, LogReader};

use crate::member::Member;
use crate::rpc::Peers;

/// Source of readers for logs on other nodes.
pub trait LogTransport: Send + Sync + 'static {
    /// Returns a reader of `member`'s copy of a log. It sends nothing before its first call.
    ///
    /// Each call is one attempt. A follow ends, or yields
    /// [`Unavailable`](tailwater_wire::log::FollowEvent::Unavailable), when its stream breaks. With
    /// `owner`, the member refuses calls unless it owns the log.
    fn reader(&self, log: LogId, member: &Member, owner: bool) -> Arc<dyn LogReader>;

    /// Asks a member which logs it has now.
    fn logs(&self, member: &Member) -> LogFuture<Vec<LogId>>;
}

impl LogTransport for Peers {
    fn reader(&self, log: LogId, member: &Member, owner: bool) -> Arc<dyn LogReader> {
        let peer = self.peer(member.grpc);
        if owner { peer.owner_reader(log, &member.name) } else { peer.reader(log, &member.name) }
    }

    fn logs(&self, member: &Member) -> LogFuture<Vec<LogId>> {
        let info = self.peer(member.grpc).info();
        Box::pin(async move { Ok(info.await?.logs) })
    }
}
