//! The pod of `tap --follow`: one agent that reads the pods of workloads, which stay as they are.
//!
//! No controller replaces it. An annotation of the role binding therefore remembers each follower
//! until its `untap`, so that `status` can report one that has gone.

use std::collections::BTreeSet;

use serde_json::{Value, json};

use crate::cluster::{PODS, if_found, items, metadata, name_of};
use crate::rbac::{self, ACCOUNTS, BINDINGS};
use crate::template::{TAPPED, TARGET, annotation, push};
use crate::workload::Workload;
use crate::{Cluster, Error, ErrorKind, Sidecar, pod};

pub(crate) const ROLE: &str = "logtap-follower";
const WORKLOADS: &str = "logtap.dev/workloads";
/// The name of a record, before the session. Its value is the pod's annotations as JSON.
const RECORD_PREFIX: &str = "logtap.dev/follower-";

pub(crate) fn name(session: &str) -> String {
    format!("{ROLE}-{session}")
}

/// The followers whose tap has not ended. One that [`is_gone`] has only a name and annotations. A
/// user who may not list pods has none.
pub(crate) async fn list(cluster: &Cluster) -> Result<Vec<Value>, Error> {
    let mut all = match cluster.list(PODS, &format!("app.kubernetes.io/name={ROLE}")).await {
        Err(Error { kind: ErrorKind::Permission, .. }) => return Ok(Vec::new()),
        result => result?,
    };
    all.retain(|pod| !annotation(pod, WORKLOADS).is_empty() && !pod::is_terminating(pod));

    let binding = cluster.get(BINDINGS, rbac::NAME).await.unwrap_or_default();
    for (key, record) in binding["metadata"]["annotations"].as_object().into_iter().flatten() {
        if let Some(session) = key.strip_prefix(RECORD_PREFIX)
            && !all.iter().any(|pod| annotation(pod, TAPPED) == session)
            && let Some(Ok(annotations)) = record.as_str().map(serde_json::from_str::<Value>)
        {
            all.push(json!({"metadata": {"name": name(session), "annotations": annotations}}));
        }
    }
    Ok(all)
}

/// Returns true if somebody has deleted a follower of [`list`].
pub(crate) fn is_gone(pod: &Value) -> bool {
    pod["spec"].is_null()
}

/// The workloads of a follower, as `Kind/name`.
pub(crate) fn workloads(pod: &Value) -> Vec<&str> {
    annotation(pod, WORKLOADS).split(',').collect()
}

pub(crate) async fn pod(
    cluster: &Cluster,
    sidecar: &Sidecar,
    session: &str,
    workloads: &[Workload],
    account: &str,
) -> Value {
    let mut container = sidecar.container(session, &Value::Null);

    // A container sees `$(NAME)` in a variable as the value of another. Labels have no `$`.
    let selectors = workloads.iter().map(Workload::selector).collect::<Vec<_>>().join("\n");
    push(&mut container["env"], json!({"name": "LOGTAP_SELECTORS", "value": selectors}));
    push(&mut container["env"], json!({"name": "LOGTAP_SINCE", "value": jiff::Timestamp::now().to_string()}));

    let names: Vec<_> = workloads.iter().map(ToString::to_string).collect();
    let mut metadata = metadata(&name(session), ROLE);
    metadata["labels"]["logtap.dev/session"] = session.into();
    metadata["annotations"] = json!({TAPPED: session, TARGET: sidecar.target.to_string(), WORKLOADS: names.join(",")});

    let mut spec =
        json!({"serviceAccountName": account, "automountServiceAccountToken": true, "containers": [container]});
    for secret in pull_secrets(cluster, workloads).await {
        push(&mut spec["imagePullSecrets"], json!({"name": secret}));
    }
    json!({"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": spec})
}

/// The secrets with which the workloads and the receiver pull images, as far as they can be read.
async fn pull_secrets(cluster: &Cluster, workloads: &[Workload]) -> BTreeSet<String> {
    let mut holders = Vec::new();
    for workload in workloads {
        holders.push(workload.template()["spec"].clone());
        // A pod also shows the secrets of its account, which the user may have no right to read.
        if let Some(pod) = workload.pods(cluster).await.unwrap_or_default().first() {
            holders.push(pod["spec"].clone());
        }
    }

    let accounts: BTreeSet<_> = workloads.iter().map(Workload::service_account).chain(["default"]).collect();
    for account in accounts {
        holders.push(cluster.get(ACCOUNTS, account).await.unwrap_or_default());
    }

    let references = holders.iter().flat_map(|holder| items(&holder["imagePullSecrets"]));
    references.filter_map(|reference| reference["name"].as_str()).map(str::to_owned).collect()
}

/// Creates the service account of followers, and gives it the rights. One of their own keeps those
/// from other pods.
pub(crate) async fn account(cluster: &Cluster) -> Result<&'static str, Error> {
    let object = json!({"apiVersion": "v1", "kind": "ServiceAccount", "metadata": metadata(rbac::NAME, ROLE)});
    let created = cluster.create(ACCOUNTS, &object).await;
    let account = match &created {
        Ok(_) | Err(Error { kind: ErrorKind::Conflict, .. }) => rbac::NAME,
        Err(Error { kind: ErrorKind::Permission | ErrorKind::Refused | ErrorKind::NotFound, .. }) => {
            cluster.warn("no service account can be created, so the account `default` gets permission to read logs");
            "default"
        }
        Err(error) => return Err(error.clone()),
    };

    rbac::grant(cluster, &BTreeSet::from([account])).await?;
    if created.is_ok() {
        annotate_binding(cluster, rbac::OWNS_ACCOUNT, Some("true".to_owned())).await?;
    }
    Ok(account)
}

/// Records a follower that has been created.
pub(crate) async fn remember(cluster: &Cluster, pod: &Value) -> Result<(), Error> {
    let key = format!("{RECORD_PREFIX}{}", annotation(pod, TAPPED));
    annotate_binding(cluster, &key, Some(pod["metadata"]["annotations"].to_string())).await
}

/// Deletes a follower and its record.
pub(crate) async fn delete(cluster: &Cluster, pod: &Value) -> Result<(), Error> {
    if !is_gone(pod) {
        cluster.delete(PODS, name_of(pod), pod::uid(pod)).await?;
    }
    annotate_binding(cluster, &format!("{RECORD_PREFIX}{}", annotation(pod, TAPPED)), None).await
}

/// Sets or removes an annotation, unless the binding was made for a user who may not change it.
async fn annotate_binding(cluster: &Cluster, key: &str, value: Option<String>) -> Result<(), Error> {
    let change = |binding: &mut Value| {
        if let Some(value) = &value {
            binding["metadata"]["annotations"][key] = value.as_str().into();
        } else if let Some(Value::Object(annotations)) = binding.pointer_mut("/metadata/annotations") {
            annotations.remove(key);
        }
        Ok(())
    };

    match if_found(cluster.update(BINDINGS, rbac::NAME, change).await) {
        Err(error) if error.kind != ErrorKind::Permission => Err(error),
        _ => Ok(()),
    }
}
