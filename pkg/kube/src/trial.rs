//! The trial of a sidecar before any workload is changed: the cluster must admit a pod with it, and
//! a short pod must run its image.
//!
//! Invariants:
//! * A trial that the account may not make, or that proves nothing, is skipped with a note.
//! * The short pod has no label of the workload, so no service or controller takes it for its own.

use serde_json::{Value, json};

use crate::cluster::{PODS, items, metadata, name_of};
use crate::template::push;
use crate::wait::Wait;
use crate::workload::Workload;
use crate::{Cluster, Error, ErrorKind, Sidecar, pod};

const ROLE: &str = "logtap-trial";
const CONTAINER: &str = "trial";
/// Most pods that run at a time.
const MAX_PODS: usize = 8;
/// The fields of a pod that decide whether an image can be pulled and run.
const COPIED_FIELDS: [&str; 7] = [
    "serviceAccountName",
    "imagePullSecrets",
    "securityContext",
    "runtimeClassName",
    "nodeName",
    "nodeSelector",
    "tolerations",
];
/// A program that ignores `--version` passes once it has run for this many looks.
const RUNNING_LOOKS: u32 = 10;

pub(crate) const RESOURCES_ADVICE: &str =
    "Raise the quota or limit, change --sidecar-memory and --sidecar-cpu, or use --follow";

/// Fails if the cluster would refuse the pods of a tapped workload.
pub(crate) async fn admit(cluster: &Cluster, sidecar: &Sidecar, all: &[Workload], session: &str) -> Result<(), Error> {
    for workload in all {
        cluster.renew_limit();
        let plain = pod_of(workload, session);
        let mut tapped = plain.clone();
        sidecar.add(&mut tapped, session);

        let Err(error) = cluster.try_create(PODS, &tapped).await else { continue };
        let reason = error.to_string();
        let is_certain = match error.kind {
            ErrorKind::Permission => {
                cluster.note("Skipped the check that the cluster admits the sidecar: it needs `create pods`");
                return Ok(());
            }
            // This pod would come on top, whereas the workload may remove an old one first.
            ErrorKind::Refused if reason.contains("exceeded quota") => continue,
            // A policy may treat the pods of users and of controllers differently.
            ErrorKind::Refused if reason.contains(" denied ") => cluster.try_create(PODS, &plain).await.is_ok(),
            ErrorKind::Refused => true,
            _ => false,
        };

        if is_certain {
            let text = format!("{workload} cannot start a pod with the sidecar: {reason}. {RESOURCES_ADVICE}");
            return Err(Error::failed(text));
        }
        cluster.note(format!("Skipped the check that the cluster admits the sidecar of {workload}: {reason}"));
    }
    Ok(())
}

/// A pod as the workload's controller would create it.
fn pod_of(workload: &Workload, session: &str) -> Value {
    let mut pod = workload.template().clone();
    pod["apiVersion"] = "v1".into();
    pod["kind"] = "Pod".into();
    pod["metadata"]["name"] = format!("{ROLE}-{session}").into();

    for claim in items(&workload.object["spec"]["volumeClaimTemplates"]) {
        let name = name_of(claim);
        push(&mut pod["spec"]["volumes"], json!({"name": name, "persistentVolumeClaim": {"claimName": name}}));
    }
    pod
}

/// Fails if the image cannot be pulled or run with the account and the nodes of a workload.
pub(crate) async fn run_image(
    cluster: &Cluster,
    sidecar: &Sidecar,
    all: &[Workload],
    session: &str,
) -> Result<(), Error> {
    // Equal pods share the trial of the first workload, which is stricter if that has replicas.
    let mut all: Vec<_> = all.iter().collect();
    all.sort_by_key(|workload| workload.replicas() == 0);

    let mut trials = Vec::<(&Workload, Value)>::new();
    for workload in all {
        let name = format!("{ROLE}-{session}-{}", trials.len());
        let pod = short_pod(cluster, sidecar, workload, session, &name);
        if trials.iter().all(|(_, known)| known["spec"] != pod["spec"]) {
            trials.push((workload, pod));
        }
    }

    // No pod has this name. The answer tells whether one could be removed again.
    if let Err(error) = cluster.delete(PODS, &format!("{ROLE}-{session}"), "").await {
        note_skip(cluster, &error);
        return Ok(());
    }

    for group in trials.chunks(MAX_PODS) {
        let result = run_group(cluster, sidecar, group).await;

        cluster.renew_limit();
        for (_, pod) in group {
            if let Err(error) = cluster.delete_at_once(PODS, name_of(pod)).await {
                cluster.warn(format!("Pod/{} remains: {error}", name_of(pod)));
            }
        }
        result?;
    }
    Ok(())
}

fn note_skip(cluster: &Cluster, error: &Error) {
    let reason = match error.kind {
        ErrorKind::Permission => "it needs `create` and `delete` on pods".to_owned(),
        _ => error.to_string(),
    };
    cluster.note(format!("Skipped the trial of the image in a pod of its own: {reason}"));
}

fn short_pod(cluster: &Cluster, sidecar: &Sidecar, workload: &Workload, session: &str, name: &str) -> Value {
    let model = &workload.template()["spec"];
    let mut container = sidecar.container(session, model);
    container["name"] = CONTAINER.into();
    container["args"] = json!(["--version"]);
    container["livenessProbe"] = Value::Null;

    let mut spec = json!({
        "containers": [container],
        "restartPolicy": "Never",
        "automountServiceAccountToken": false,
        "activeDeadlineSeconds": cluster.wait_limit().as_secs().saturating_add(60).min(i32::MAX as u64),
        "affinity": {"nodeAffinity": model["affinity"]["nodeAffinity"]},
    });
    for field in COPIED_FIELDS {
        spec[field] = model[field].clone();
    }

    let mut metadata = metadata(name, ROLE);
    metadata["labels"]["sidecar.istio.io/inject"] = "false".into();
    metadata["annotations"] = json!({"linkerd.io/inject": "disabled"});
    json!({"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": spec})
}

async fn run_group(cluster: &Cluster, sidecar: &Sidecar, group: &[(&Workload, Value)]) -> Result<(), Error> {
    let mut created = Vec::new();
    for (workload, pod) in group {
        match cluster.create(PODS, pod).await {
            Ok(_) => created.push((workload, name_of(pod))),
            Err(error) => note_skip(cluster, &error),
        }
    }

    for (workload, name) in created {
        if let Some(reason) = failure_of(cluster, workload, name, &sidecar.image).await? {
            let is_missing = reason.starts_with("ErrImage") || reason.starts_with("ImagePull");
            let advice =
                if is_missing { "the workload's imagePullSecrets" } else { "--sidecar-memory and --sidecar-cpu" };

            let image = &sidecar.image;
            return Err(Error::failed(format!(
                "the image {image} does not run as a sidecar of {workload}: {reason}. Check --image, and {advice}"
            )));
        }
    }
    Ok(())
}

/// Waits for the end of a short pod. Returns the reason if its program has not run.
async fn failure_of(cluster: &Cluster, workload: &Workload, name: &str, image: &str) -> Result<Option<String>, Error> {
    let mut wait = Wait::begin(cluster);
    let mut running_looks = 0;
    loop {
        let pod = match cluster.get(PODS, name).await {
            Ok(pod) => pod,
            Err(error) => {
                note_skip(cluster, &error);
                return Ok(None);
            }
        };

        let status = pod::status_of(&pod, CONTAINER);
        running_looks += u32::from(pod::is_running(status));
        if status["state"]["terminated"]["exitCode"] == 0 || running_looks >= RUNNING_LOOKS {
            return Ok(None);
        }
        if let Some(reason) = pod::failure(status) {
            return Ok(Some(reason));
        }
        if pod::has_ended(&pod) {
            return Ok(Some(pod::explanation(&pod["status"])));
        }
        // The nodes of a workload without pods may come only with its next pod.
        if workload.replicas() == 0
            && let Some(reason) = pod::unschedulable_reason(&pod)
        {
            cluster.warn(format!("the image {image} is untried for {workload}, since no node fits now: {reason}"));
            return Ok(None);
        }
        if wait.is_over() {
            let reason = pod::unschedulable_reason(&pod).unwrap_or_else(|| "it is still starting".to_owned());
            return Ok(Some(format!("{reason} ({})", cluster.wait_advice())));
        }

        wait.pause(&format!("Pod/{name}, which tries the image {image}")).await?;
    }
}
