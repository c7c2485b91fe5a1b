//! A fake cluster to try taps by hand: `kube-server`, with `TAILWATER_BIN` set. It prints the path
//! of its kubeconfig. Each workload has one pod that writes numbered lines. The containers of taps
//! run as processes, whatever their image.
#![expect(clippy::print_stdout, reason = "a tool for people")]

use std::collections::BTreeMap;
use std::time::Duration;

use serde_json::{Value, json};
use tailwater_integration::collector::{Process, Project};
use tailwater_integration::kube::{ApiServer, ContainerKind, NAMESPACE};

/// The template of a workload's pod, its name, and its forwarders.
type Running = (Value, String, Vec<Process>);

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

fn seed(api: &ApiServer) {
    api.put(
        json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": "payments", "labels": {"env": "prod"}}}),
    );
    for (kind, namespace, name) in [
        ("Deployment", NAMESPACE, "api-gateway"),
        ("Deployment", NAMESPACE, "worker"),
        ("StatefulSet", NAMESPACE, "db"),
        ("Deployment", "payments", "billing"),
    ] {
        let labels = json!({"app": name});
        let template =
            json!({"metadata": {"labels": labels}, "spec": {"containers": [{"name": "app", "image": name}]}});
        let spec = json!({"replicas": 1, "selector": {"matchLabels": labels}, "template": template});
        let metadata = json!({"name": name, "namespace": namespace, "labels": labels});
        api.put(json!({"apiVersion": "apps/v1", "kind": kind, "metadata": metadata, "spec": spec}));
    }
    api.refuse_pods_of("db");
}

fn start_pod(api: &ApiServer, project: &Project, workload: &Value) -> Running {
    let (metadata, template) = (&workload["metadata"], &workload["spec"]["template"]);
    let (namespace, name) =
        (text(&metadata["namespace"]), format!("{}-{}", text(&metadata["name"]), metadata["generation"]));
    let (path, sidecars) =
        (format!("{namespace}/{name}"), template["spec"]["containers"].as_array().map_or(&[][..], |all| &all[1..]));
    api.create(&path, |pod| {
        let pod = pod.label("app", text(&metadata["name"])).start();
        sidecars.iter().fold(pod, |pod, sidecar| pod.add(ContainerKind::Application, text(&sidecar["name"])).start())
    });
    let agents = sidecars.iter().filter(|sidecar| sidecar["args"][0] == "agent");
    (template.clone(), path, agents.map(|sidecar| api.run_forwarder(project, sidecar, (namespace, &name))).collect())
}

#[tokio::main]
async fn main() {
    let (api, project) = (ApiServer::start().await, Project::new());
    seed(&api);
    println!("export KUBECONFIG={}", api.kubeconfig().display());
    let (mut workloads, mut pods) = (BTreeMap::<String, Running>::new(), BTreeMap::<String, Process>::new());
    for number in 1_u64.. {
        // A forwarder gets the receiver's address at its start, so that must run first.
        let all: Vec<_> = ["deployments", "statefulsets"].iter().flat_map(|resource| api.objects(resource)).collect();
        let mut created = api.objects("pods");
        created.sort_by_key(|pod| pod["spec"]["containers"][0]["args"][0] != "recv");
        for (_, mut process) in pods.extract_if(.., |uid, _| !created.iter().any(|pod| pod["metadata"]["uid"] == **uid))
        {
            process.stop("TERM").await;
        }
        for pod in created.iter().filter(|pod| pod["status"].is_null()) {
            let (metadata, container) = (&pod["metadata"], &pod["spec"]["containers"][0]);
            let process = if container["args"][0] == "recv" {
                api.run_receiver(&project, pod).await
            } else {
                api.set_running(pod);
                api.run_forwarder(&project, container, (text(&metadata["namespace"]), text(&metadata["name"])))
            };
            pods.insert(text(&metadata["uid"]).to_owned(), process);
        }
        for workload in all {
            let (uid, is_refused) = (text(&workload["metadata"]["uid"]), workload["status"]["updatedReplicas"] == 0);
            if !is_refused && workloads.get(uid).is_none_or(|(template, ..)| *template != workload["spec"]["template"])
            {
                let Some((_, old, forwarders)) = workloads.insert(uid.to_owned(), start_pod(&api, &project, &workload))
                else {
                    continue;
                };
                api.update(&old, |pod| pod.terminate().log("level=info msg=\"shutting down\"").exit(0));
                for mut forwarder in forwarders {
                    forwarder.stop("TERM").await;
                }
                api.update(&old, |pod| pod.delete());
            }
        }
        let level = if number % 20 == 0 { "error" } else { "info" };
        workloads
            .values()
            .for_each(|(_, path, _)| api.update(path, |pod| pod.log(&format!("level={level} msg=\"order {number}\""))));
        tokio::time::sleep(Duration::from_millis(200)).await;
    }
}
