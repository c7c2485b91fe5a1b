//! The members that run rules, and the calls between them.
//!
//! Each group belongs to one member by rendezvous hashing, so a member that comes or goes moves
//! only its own share. All releases must compute the same hash.

use std::time::Duration;

use bytes::Bytes;
use futures_util::future::{BoxFuture, join_all};
use serde::{Deserialize, Serialize};
use tokio::sync::watch;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use crate::definitions::GroupId;
use crate::status::GroupStatus;

/// Time limit of a call to another member.
const CALL_TIMEOUT: Duration = Duration::from_secs(3);

/// The other processes of a cluster.
pub trait Peers: Send + Sync + 'static {
    /// Returns the name of this process.
    fn name(&self) -> &str;

    /// Returns the names of the members that may own groups, and notifies of changes.
    fn owners(&self) -> watch::Receiver<Vec<String>>;

    /// Returns the names of the other members that have a ruler.
    fn others(&self) -> Vec<String>;

    /// Passes a request to [`Ruler::answer`](crate::Ruler::answer) of another member.
    fn call(&self, member: &str, request: Bytes) -> BoxFuture<'static, Result<Bytes, String>>;
}

/// A request to another member, as JSON.
#[derive(Debug, Serialize, Deserialize)]
#[serde(tag = "call", rename_all = "snake_case")]
pub(crate) enum Call {
    /// Asks for its [`Report`] on a tenant.
    Status { tenant: String },
    /// Tells it that the tenant's rules or mutes have changed.
    Reload { tenant: String },
}

/// The share of one member in the state of a tenant's rules.
#[derive(Serialize, Deserialize)]
pub(crate) struct Report {
    /// The groups that it evaluates.
    pub(crate) groups: Vec<GroupStatus>,
    /// The failures of its deliveries.
    pub(crate) problems: Vec<String>,
}

impl Call {
    /// Calls all other members. Returns each one's name with its answer.
    pub(crate) async fn broadcast(&self, peers: &dyn Peers) -> Vec<(String, Result<Bytes, String>)> {
        let request = Bytes::from(serde_json::to_vec(self).expect("plain data is always JSON"));
        let ask = |member: String| {
            let call = tokio::time::timeout(CALL_TIMEOUT, peers.call(&member, request.clone()));
            async move { (member, call.await.unwrap_or_else(|_elapsed| Err("it did not respond in time".to_owned()))) }
        };
        join_all(peers.others().into_iter().map(ask)).await
    }
}

/// Returns the member that evaluates a group.
pub(crate) fn owner_of<'a>(owners: &'a [String], group: &GroupId) -> Option<&'a str> {
    let seed = group.digest() as u64;
    owners.iter().map(String::as_str).max_by_key(|name| xxh3_64_with_seed(name.as_bytes(), seed))
}

#[cfg(test)]
mod tests {
    use tailwater_model::TenantId;

    use super::*;

    #[test]
    fn leaving_member_moves_only_its_groups() {
        let all = ["a", "b", "c"].map(str::to_owned);
        let tenant = TenantId::parse("shop").unwrap();

        let mut of_leaver = 0;
        for number in 0..300 {
            let group = GroupId { tenant: tenant.clone(), namespace: "n".to_owned(), name: number.to_string() };
            match owner_of(&all, &group).unwrap() {
                "c" => of_leaver += 1,
                owner => assert_eq!(owner_of(&all[..2], &group), Some(owner)),
            }
        }
        assert!((70..130).contains(&of_leaver), "{of_leaver}");
    }

    /// Members of different releases must agree.
    #[test]
    fn owners_are_those_of_all_releases() {
        let all = ["a", "b", "c"].map(str::to_owned);
        let tenant = TenantId::parse("shop").unwrap();

        let mut owners = String::new();
        for number in 0..12 {
            let group = GroupId { tenant: tenant.clone(), namespace: "n".to_owned(), name: number.to_string() };
            owners += owner_of(&all, &group).unwrap();
        }
        assert_eq!(owners, "cbacbacbbaab");
    }
}
