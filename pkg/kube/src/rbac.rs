//! The role with which forwarders read pods and their logs, and its binding. Both exist once in a
//! namespace, for as long as something in it is tapped or a pod still has a forwarder.

use std::collections::BTreeSet;

use serde_json::{Value, json};

use crate::cluster::{Resource, if_found, items, metadata, text};
use crate::template::annotation;
use crate::{Cluster, Error, ErrorKind, WorkloadSelector, follower, tapped};

pub(crate) const NAME: &str = "logtap-forwarder";
/// Marks a binding for which `tap` has also created the account [`NAME`].
pub(crate) const OWNS_ACCOUNT: &str = "logtap.dev/owns-account";
const GROUP: &str = "rbac.authorization.k8s.io";
pub(crate) const ROLES: Resource = Resource::new(GROUP, "roles");
pub(crate) const BINDINGS: Resource = Resource::new(GROUP, "rolebindings");
pub(crate) const ACCOUNTS: Resource = Resource::new("", "serviceaccounts");

fn subject(cluster: &Cluster, account: &str) -> Value {
    json!({"kind": "ServiceAccount", "name": account, "namespace": cluster.namespace()})
}

fn binds(binding: &Value, account: &str) -> bool {
    items(&binding["subjects"]).iter().any(|known| known["kind"] == "ServiceAccount" && known["name"] == account)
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
            if !binds(binding, account) {
                crate::template::push(&mut binding["subjects"], subject(cluster, account));
            }
        }
        Ok(())
    };
    cluster.update(BINDINGS, NAME, add).await.map(drop)
}

/// Returns true if an account is known to lack the role.
pub(crate) async fn is_missing(cluster: &Cluster, account: &str) -> bool {
    let lacks_binding = match if_found(cluster.get(BINDINGS, NAME).await) {
        Ok(binding) => binding.is_none_or(|binding| !binds(&binding, account)),
        Err(_) => false,
    };
    lacks_binding || matches!(if_found(cluster.get(ROLES, NAME).await), Ok(None))
}

/// The accounts of the taps, and of the pods that still have a forwarder.
async fn needed_accounts(cluster: &Cluster) -> Result<BTreeSet<String>, Error> {
    let workloads = WorkloadSelector::All.find(cluster).await?;
    let tapped = workloads.iter().filter(|workload| !workload.sessions().is_empty());
    let mut needed: BTreeSet<_> = tapped.map(|workload| workload.service_account().to_owned()).collect();

    for pod in tapped::forwarder_pods(cluster).await? {
        needed.insert(text(&pod["spec"]["serviceAccountName"]).to_owned());
    }
    // The binding has the record of a follower that is gone.
    if follower::list(cluster).await?.iter().any(follower::is_gone) {
        needed.insert(NAME.to_owned());
    }
    Ok(needed)
}

/// Returns true if a tap has made the role, and nothing needs it any more.
pub(crate) async fn is_left_over(cluster: &Cluster) -> bool {
    let role = cluster.get(ROLES, NAME).await.unwrap_or_default();
    role["metadata"]["labels"]["app.kubernetes.io/name"] == NAME
        && needed_accounts(cluster).await.is_ok_and(|needed| needed.is_empty())
}

/// Removes the role that an interrupted `untap` has left.
pub(crate) async fn remove_left_over(cluster: &Cluster) {
    cluster.renew_limit();
    if is_left_over(cluster).await && release(cluster).await.is_ok() {
        cluster.note(format!("Deleted Role/{NAME} and its binding, which an ended tap had left"));
    }
}

/// Deletes the account of followers, if a tap has created it.
async fn delete_account(cluster: &Cluster) -> Result<(), Error> {
    let is_ours = match cluster.get(ACCOUNTS, NAME).await {
        Ok(account) => account["metadata"]["labels"]["app.kubernetes.io/name"] == follower::ROLE,
        Err(error) if error.kind == ErrorKind::Permission => {
            let binding = cluster.get(BINDINGS, NAME).await.unwrap_or_default();
            !annotation(&binding, OWNS_ACCOUNT).is_empty() && binds(&binding, NAME)
        }
        Err(_) => false,
    };

    if is_ours {
        cluster.delete(ACCOUNTS, NAME, "").await?;
    }
    Ok(())
}

/// Takes the rights from the accounts that no forwarder needs, and removes everything after the
/// last one.
pub(crate) async fn release(cluster: &Cluster) -> Result<(), Error> {
    let needed = needed_accounts(cluster).await?;
    if !needed.contains(NAME)
        && let Err(error) = delete_account(cluster).await
    {
        cluster.warn(format!("ServiceAccount/{NAME} remains: {error}"));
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
