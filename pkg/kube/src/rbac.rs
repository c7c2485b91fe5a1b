//! The role with which forwarders read pods and their logs, and its binding. Both exist once in a
//! namespace, for as long as something in it is tapped.

use std::collections::BTreeSet;

use serde_json::{Value, json};

use crate::cluster::{Resource, if_found, items, metadata, text};
use crate::{Cluster, Error, ErrorKind, WorkloadSelector, follower};

pub(crate) const NAME: &str = "logtap-forwarder";
const GROUP: &str = "rbac.authorization.k8s.io";
pub(crate) const ROLES: Resource = Resource::new(GROUP, "roles");
pub(crate) const BINDINGS: Resource = Resource::new(GROUP, "rolebindings");
pub(crate) const ACCOUNTS: Resource = Resource::new("", "serviceaccounts");

fn subject(cluster: &Cluster, account: &str) -> Value {
    json!({"kind": "ServiceAccount", "name": account, "namespace": cluster.namespace()})
}

/// Lets service accounts read the logs of the namespace.
pub(crate) async fn grant(cluster: &Cluster, accounts: &BTreeSet<&str>) -> Result<(), Error> {
    let object = |kind| json!({"apiVersion": format!("{GROUP}/v1"), "kind": kind, "metadata": metadata(NAME, NAME)});
    let mut role = object("Role");
    role["rules"] = json!([{"apiGroups": [""], "resources": ["pods", "pods/log"], "verbs": ["get", "list", "watch"]}]);

    let mut binding = object("RoleBinding");
    binding["roleRef"] = json!({"apiGroup": GROUP, "kind": "Role", "name": NAME});
    binding["subjects"] = accounts.iter().map(|account| subject(cluster, account)).collect();

    for (resource, object) in [(ROLES, &role), (BINDINGS, &binding)] {
        // Somebody may have made them for a user who may not.
        if if_found(cluster.get(resource, NAME).await)?.is_none() {
            match cluster.create(resource, object).await {
                Ok(_) | Err(Error { kind: ErrorKind::Conflict, .. }) => {}
                Err(error) => return Err(error),
            }
        }
    }

    let add = |binding: &mut Value| {
        for account in accounts {
            let is_bound = |known: &Value| known["kind"] == "ServiceAccount" && known["name"] == *account;
            if !items(&binding["subjects"]).iter().any(is_bound) {
                crate::template::push(&mut binding["subjects"], subject(cluster, account));
            }
        }
        Ok(())
    };
    cluster.update(BINDINGS, NAME, add).await.map(drop)
}

/// Takes the rights from the accounts that no tap needs, and removes everything after the last tap.
pub(crate) async fn release(cluster: &Cluster) -> Result<(), Error> {
    let workloads = WorkloadSelector::All.find(cluster).await?;
    let followers = follower::list(cluster).await?;

    let tapped = workloads.iter().filter(|workload| !workload.sessions().is_empty());
    let of_followers = followers.iter().map(|pod| text(&pod["spec"]["serviceAccountName"]));
    let needed: BTreeSet<_> = tapped.map(|workload| workload.service_account()).chain(of_followers).collect();

    // Only a user who has made the account for a follower has the right to look for it.
    if !needed.contains(NAME)
        && let Ok(account) = cluster.get(ACCOUNTS, NAME).await
        && account["metadata"]["labels"]["app.kubernetes.io/name"] == follower::ROLE
    {
        cluster.delete(ACCOUNTS, NAME, "").await?;
    }

    if needed.is_empty() {
        cluster.delete(BINDINGS, NAME, "").await?;
        return cluster.delete(ROLES, NAME, "").await.map(drop);
    }

    let trim = |binding: &mut Value| {
        let is_kept = |subject: &Value| subject["kind"] != "ServiceAccount" || needed.contains(text(&subject["name"]));
        if let Some(subjects) = binding.get_mut("subjects").and_then(Value::as_array_mut) {
            subjects.retain(is_kept);
        }
        Ok(())
    };
    if_found(cluster.update(BINDINGS, NAME, trim).await).map(drop)
}
