//! Runs the containers of taps as processes of the binary under test, with the arguments and
//! variables of their specifications.

use serde_json::{Value, json};

use super::ApiServer;
use crate::collector::{Process, Project};

fn texts(list: &Value) -> Vec<&str> {
    list.as_array().into_iter().flatten().filter_map(Value::as_str).collect()
}

impl ApiServer {
    /// Starts a forwarder in a pod.
    ///
    /// # Panics
    /// If the container has no variables.
    #[must_use]
    pub fn run_forwarder(&self, project: &Project, container: &Value, (namespace, pod): (&str, &str)) -> Process {
        let mut command = project.command(&texts(&container["args"]));
        for variable in container["env"].as_array().expect("a forwarder has variables") {
            let value = match variable["value"].as_str() {
                Some(value) => value,
                _ if variable["valueFrom"]["fieldRef"]["fieldPath"] == "metadata.name" => pod,
                _ => namespace,
            };
            command.env(variable["name"].as_str().unwrap_or_default(), value);
        }
        Process::spawn(command.env("KUBECONFIG", self.kubeconfig()).env("LOGTAP_HEALTH_ADDR", "127.0.0.1:0"))
    }

    /// Starts the receiver of a pod on a free port, and marks the pod as running.
    ///
    /// # Panics
    /// If it does not listen.
    pub async fn run_receiver(&self, project: &Project, pod: &Value) -> Process {
        let folder = format!("data-{}", pod["metadata"]["uid"].as_str().unwrap_or_default());
        let local = |word| match word {
            "/data" => folder.as_str(),
            _ if word.starts_with(':') => "127.0.0.1:0",
            _ => word,
        };
        let process =
            project.spawn(&Vec::from_iter(texts(&pod["spec"]["containers"][0]["args"]).into_iter().map(local)));
        process.wait_for_stderr(", writing to").await;
        let address =
            process.stderr().split_once("listening on ").and_then(|(_, rest)| rest.split_once(',')?.0.parse().ok());
        self.forward(pod["metadata"]["name"].as_str().unwrap_or_default(), Some(address.expect("an address")));
        self.set_running(pod);
        process
    }

    /// The local port of a running receiver.
    #[must_use]
    pub fn receiver_address(&self) -> Option<std::net::SocketAddr> {
        self.state.borrow().forwards.get("logtap-receiver").copied()
    }

    /// Marks a pod that a client has created as running.
    fn set_running(&self, pod: &Value) {
        let (mut pod, name) = (pod.clone(), &pod["spec"]["containers"][0]["name"]);
        pod["status"] = json!({"phase": "Running", "containerStatuses": [{"name": name, "state": {"running": {}}}]});
        self.put(pod);
    }
}
