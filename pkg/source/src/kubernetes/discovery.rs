//! The pods of a node as targets of a job, with the labels of Prometheus's discovery.

use std::collections::BTreeMap;
use std::convert::Infallible;

use serde_json::Value;
use tokio::time::{sleep, timeout};

use super::api::{Api, path};
use super::{GONE, LIST_INTERVAL, WATCH_MARGIN, WATCH_TIME};
use crate::context::{BACKOFF, SourceError};
use crate::http::{JsonLines, target};
use crate::scrape::{Discovered, meta_label};
use crate::{KubernetesOptions, Sink};

/// The pods that are asked for.
#[derive(Clone, Debug, Default)]
pub struct PodDiscovery {
    /// The cluster and the namespace.
    pub options: KubernetesOptions,
    /// A label selector, or nothing.
    pub labels: String,
    /// A field selector, or nothing.
    pub fields: String,
}

/// Reports all targets whenever they change. Failures are notices of `name`.
pub async fn discover_pods(
    pods: &PodDiscovery,
    sink: &Sink,
    name: &str,
    mut report: impl FnMut(Vec<Discovered>),
) -> Infallible {
    let mut backoff = BACKOFF;
    loop {
        let Err(failure) = Box::pin(follow(pods, &mut report)).await;
        sink.notify(failure.kind(), name, &failure.text);
        sleep(failure.delay.unwrap_or_else(|| backoff.next_delay())).await;
    }
}

async fn follow(pods: &PodDiscovery, report: &mut impl FnMut(Vec<Discovered>)) -> Result<Infallible, SourceError> {
    let api = Api::connect(&pods.options).await?;
    let path = path("", &api.namespace, "pods");
    let selectors = [("labelSelector", &*pods.labels), ("fieldSelector", &pods.fields)];

    loop {
        let list = api.call("GET", &target(&path, &selectors), None, "list pods").await?;
        let items = list["items"].as_array().into_iter().flatten();
        let mut known: BTreeMap<_, _> = items.map(|pod| (text(&pod["metadata"]["uid"]), targets(pod))).collect();
        report(known.values().flatten().cloned().collect());

        let version = text(&list["metadata"]["resourceVersion"]);
        let seconds = WATCH_TIME.as_secs().to_string();
        let watch = [("watch", "true"), ("resourceVersion", &*version), ("timeoutSeconds", &seconds)];
        let opened = tokio::time::Instant::now();

        match api.get(&target(&path, &[&selectors[..], &watch].concat()), "watch pods", &api.namespace).await {
            Err(SourceError { status: Some(403 | 405 | GONE), .. }) => {}
            body => {
                let mut events = JsonLines::new(body?);
                // Any other event, and the end, lead to a new list.
                while let Ok(Ok(Some(event))) = timeout(WATCH_TIME + WATCH_MARGIN, events.next::<Value>()).await {
                    let pod = &event["object"];
                    let uid = text(&event["object"]["metadata"]["uid"]);
                    match event["type"].as_str() {
                        Some("ADDED" | "MODIFIED") => known.insert(uid, targets(pod)),
                        Some("DELETED") => known.remove(&uid),
                        Some("BOOKMARK") => continue,
                        _ => break,
                    };

                    report(known.values().flatten().cloned().collect());
                }
            }
        }

        tokio::time::sleep_until(opened + LIST_INTERVAL).await;
    }
}

fn text(value: &Value) -> String {
    match value {
        Value::String(text) => text.clone(),
        Value::Null => String::new(),
        other => other.to_string(),
    }
}

fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

/// A target for each port of each container, or one if it has no port. A pod without an address has
/// none.
fn targets(pod: &Value) -> Vec<Discovered> {
    let metadata = &pod["metadata"];
    let spec = &pod["spec"];
    let status = &pod["status"];
    let address = text(&status["podIP"]);
    if address.is_empty() {
        return Vec::new();
    }

    let owner = items(&metadata["ownerReferences"]).find(|owner| owner["controller"] == true).unwrap_or(&Value::Null);
    let ready = items(&status["conditions"]).find(|condition| condition["type"] == "Ready");
    let ready = Value::from(ready.map_or("unknown".to_owned(), |condition| text(&condition["status"]).to_lowercase()));
    let add = |labels: &mut Discovered, fields: &[(&str, &Value)]| {
        let given = fields.iter().filter(|(_, value)| !value.is_null());
        labels.extend(given.map(|(name, value)| (meta_label("__meta_kubernetes_pod_", name), text(value))));
    };

    let mut shared = Discovered::from([("__meta_kubernetes_namespace".to_owned(), text(&metadata["namespace"]))]);
    add(&mut shared, &[("name", &metadata["name"]), ("uid", &metadata["uid"]), ("node_name", &spec["nodeName"])]);
    add(&mut shared, &[("ip", &status["podIP"]), ("host_ip", &status["hostIP"]), ("phase", &status["phase"])]);
    add(&mut shared, &[("ready", &ready), ("controller_kind", &owner["kind"]), ("controller_name", &owner["name"])]);
    for kind in ["label", "annotation"] {
        for (name, value) in metadata[format!("{kind}s")].as_object().into_iter().flatten() {
            add(&mut shared, &[(&format!("{kind}_{name}"), value), (&format!("{kind}present_{name}"), &true.into())]);
        }
    }

    let mut all = Vec::new();
    for (list, statuses, is_init) in
        [("containers", "containerStatuses", false), ("initContainers", "initContainerStatuses", true)]
    {
        for container in items(&spec[list]) {
            let state = items(&status[statuses]).find(|state| state["name"] == container["name"]);
            let mut labels = shared.clone();
            add(&mut labels, &[("container_name", &container["name"]), ("container_image", &container["image"])]);
            add(&mut labels, &[("container_id", &state.unwrap_or(&Value::Null)["containerID"])]);
            add(&mut labels, &[("container_init", &is_init.into())]);
            labels.insert("__address__".to_owned(), address.clone());

            for port in items(&container["ports"]) {
                let labels = all.push_mut(labels.clone());
                add(labels, &[("container_port_name", &port["name"]), ("container_port_protocol", &port["protocol"])]);
                add(labels, &[("container_port_number", &port["containerPort"])]);
                labels.insert("__address__".to_owned(), format!("{address}:{}", port["containerPort"]));
            }

            if items(&container["ports"]).count() == 0 {
                all.push(labels);
            }
        }
    }
    all
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_port_of_a_pod_with_an_address_is_a_target() {
        let mut pod = serde_json::json!({
            "metadata": {"name": "web", "labels": {"app.kubernetes.io/name": "shop"}},
            "spec": {
                "containers": [{"name": "app", "ports": [{"containerPort": 80}, {"containerPort": 443}]}],
                "initContainers": [{"name": "setup"}],
            },
        });

        assert!(targets(&pod).is_empty());

        pod["status"]["podIP"] = "192.0.2.7".into();
        let targets = targets(&pod);
        let addresses: Vec<_> = targets.iter().map(|target| target["__address__"].as_str()).collect();
        assert_eq!(addresses, ["192.0.2.7:80", "192.0.2.7:443", "192.0.2.7"]);
        assert_eq!(targets[0]["__meta_kubernetes_pod_label_app_kubernetes_io_name"], "shop");
        assert_eq!(targets[2]["__meta_kubernetes_pod_container_init"], "true");
    }
}
