//! The pod of `tap --follow`: one agent that reads the pods of workloads, which stay as they are.

use serde_json::{Value, json};

use crate::cluster::{PODS, metadata};
use crate::rbac::{self, ACCOUNTS};
use crate::template::{TAPPED, TARGET, annotation, push};
use crate::workload::Workload;
use crate::{Cluster, Error, ErrorKind, Sidecar};

pub(crate) const ROLE: &str = "logtap-follower";
const WORKLOADS: &str = "logtap.dev/workloads";

/// The followers that are not ending. A user who may not list pods has none.
pub(crate) async fn list(cluster: &Cluster) -> Result<Vec<Value>, Error> {
    let is_follower =
        |pod: &Value| !annotation(pod, WORKLOADS).is_empty() && pod["metadata"]["deletionTimestamp"].is_null();
    match cluster.list(PODS, &format!("app.kubernetes.io/name={ROLE}")).await {
        Err(Error { kind: ErrorKind::Permission, .. }) => Ok(Vec::new()),
        result => Ok(result?.into_iter().filter(is_follower).collect()),
    }
}

/// The workloads of a follower, as `Kind/name`.
pub(crate) fn workloads(pod: &Value) -> Vec<&str> {
    annotation(pod, WORKLOADS).split(',').collect()
}

pub(crate) fn pod(sidecar: &Sidecar, session: &str, workloads: &[Workload], account: &str) -> Value {
    let mut container = sidecar.container(session, &Value::Null);

    // A container sees `$(NAME)` in a variable as the value of another. Labels have no `$`.
    let selectors = workloads.iter().map(Workload::selector).collect::<Vec<_>>().join("\n");
    push(&mut container["env"], json!({"name": "LOGTAP_SELECTORS", "value": selectors}));
    push(&mut container["env"], json!({"name": "LOGTAP_SINCE", "value": jiff::Timestamp::now().to_string()}));

    let names: Vec<_> = workloads.iter().map(ToString::to_string).collect();
    let mut metadata = metadata(&format!("{ROLE}-{session}"), ROLE);
    metadata["labels"]["logtap.dev/session"] = session.into();
    metadata["annotations"] = json!({TAPPED: session, TARGET: sidecar.target.to_string(), WORKLOADS: names.join(",")});

    let spec = json!({"serviceAccountName": account, "automountServiceAccountToken": true, "containers": [container]});
    json!({"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": spec})
}

/// The service account of followers. One of their own keeps the rights from other pods.
pub(crate) async fn account(cluster: &Cluster) -> Result<&'static str, Error> {
    let account = json!({"apiVersion": "v1", "kind": "ServiceAccount", "metadata": metadata(rbac::NAME, ROLE)});
    match cluster.create(ACCOUNTS, &account).await {
        Ok(_) | Err(Error { kind: ErrorKind::Conflict, .. }) => Ok(rbac::NAME),
        Err(Error { kind: ErrorKind::Permission | ErrorKind::NotFound, .. }) => {
            cluster.warn("no service account can be created, so the account `default` gets the right to read logs");
            Ok("default")
        }
        Err(error) => Err(error),
    }
}
