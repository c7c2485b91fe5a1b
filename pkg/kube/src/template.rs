//! The change of a pod template by a tap, and its reversal.
//!
//! Invariant: removing all sessions, in any order, gives the template as it was before the first.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};
use tailwater_source::kubernetes::FORWARDER_PREFIX;

use crate::cluster::{items, text};
use crate::{Quantity, Target, fluent_bit, pod};

pub(crate) const TAPPED: &str = "logtap.dev/tapped";
pub(crate) const TARGET: &str = "logtap.dev/target";
const FORWARDER: &str = "logtap.dev/forwarder";
const RESTORE: &str = "logtap.dev/restore";
const LINKERD_PORTS: &str = "config.linkerd.io/skip-outbound-ports";
const ISTIO_PORTS: &str = "traffic.sidecar.istio.io/excludeOutboundPorts";
const HEALTH_PORT: u16 = 9091;
const TOKEN_VOLUME: &str = "logtap-forwarder-token";
/// The folder in which clients of Kubernetes look for their credentials.
const TOKEN_PATH: &str = "/var/run/secrets/kubernetes.io/serviceaccount";

/// The program in a sidecar.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Forwarder {
    /// Our agent.
    Agent,
    /// Fluent Bit, which reads the files of the node.
    FluentBit,
}

/// The container of a tap.
#[derive(Clone, Debug)]
pub struct Sidecar {
    /// The program that sends the lines.
    pub forwarder: Forwarder,
    /// An image with that program.
    pub image: String,
    /// The receiver.
    pub target: Target,
    /// The container's request of memory. The limit is twice that.
    pub memory: Quantity,
    /// The same for processor time.
    pub cpu: Quantity,
    /// Keep the other containers from pulling their images again.
    pub pins_images: bool,
}

/// The former state of everything that a tap overwrites: the annotation [`RESTORE`], version 1.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
struct UndoRecord {
    version: u32,
    /// The value before the first tap, and that which the last one wrote.
    annotations: BTreeMap<String, (Option<String>, String)>,
    /// The containers that had the pull policy `Always`.
    pinned: Vec<String>,
    /// True if there were no annotations at all.
    had_none: bool,
}

pub(crate) fn annotation<'a>(template: &'a Value, name: &str) -> &'a str {
    text(&template["metadata"]["annotations"][name])
}

fn split(list: &str) -> Vec<String> {
    list.split(',').map(str::trim).filter(|item| !item.is_empty()).map(str::to_owned).collect()
}

/// The sessions that the annotation or a container names.
pub(crate) fn sessions(template: &Value) -> Vec<String> {
    let mut all = split(annotation(template, TAPPED));
    let unlisted: Vec<_> = container_sessions(template).filter(|id| !all.iter().any(|known| known == id)).collect();
    all.extend(unlisted.into_iter().map(str::to_owned));
    all
}

pub(crate) fn container_sessions(template: &Value) -> impl Iterator<Item = &str> {
    let containers = items(&template["spec"]["containers"]).iter();
    containers.filter_map(|container| text(&container["name"]).strip_prefix(FORWARDER_PREFIX))
}

/// The container of a session in a template or a pod. `Null` if there is none.
pub(crate) fn container_of<'a>(template: &'a Value, session: &str) -> &'a Value {
    let name = pod::forwarder_name(session);
    items(&template["spec"]["containers"]).iter().find(|container| container["name"] == *name).unwrap_or(&Value::Null)
}

/// The receiver of a session's container.
pub(crate) fn target_of<'a>(template: &'a Value, session: &str) -> Option<&'a str> {
    let variables = items(&container_of(template, session)["env"]);
    variables.iter().find(|variable| variable["name"] == "LOGTAP_TARGET")?["value"].as_str()
}

/// Returns true if a container of a pod has credentials for the API server.
pub(crate) fn has_token(container: &Value) -> bool {
    items(&container["volumeMounts"]).iter().any(|mount| mount["mountPath"] == TOKEN_PATH)
}

/// Gives a container the credentials of the pod's account, even if the other containers get none.
fn mount_token(container: &mut Value, spec: &mut Value) {
    push(&mut container["volumeMounts"], json!({"name": TOKEN_VOLUME, "mountPath": TOKEN_PATH, "readOnly": true}));
    if items(&spec["volumes"]).iter().any(|volume| volume["name"] == TOKEN_VOLUME) {
        return;
    }

    let sources = json!([
        {"serviceAccountToken": {"path": "token", "expirationSeconds": 3607}},
        {"configMap": {"name": "kube-root-ca.crt", "items": [{"key": "ca.crt", "path": "ca.crt"}]}},
        {"downwardAPI": {"items": [{"path": "namespace", "fieldRef": {"fieldPath": "metadata.namespace"}}]}},
    ]);
    push(&mut spec["volumes"], json!({"name": TOKEN_VOLUME, "projected": {"sources": sources}}));
}

/// Removes those of our volumes that no container mounts.
fn remove_unused_volumes(spec: &mut Value) {
    let mounts = items(&spec["containers"]).iter().flat_map(|container| items(&container["volumeMounts"]));
    let mounted: Vec<_> = mounts.map(|mount| mount["name"].clone()).collect();
    let is_ours = |name: &str| name == TOKEN_VOLUME || name.starts_with(fluent_bit::PREFIX);

    if let Some(volumes) = spec.get_mut("volumes").and_then(Value::as_array_mut).filter(|volumes| !volumes.is_empty()) {
        volumes.retain(|volume| !is_ours(text(&volume["name"])) || mounted.contains(&volume["name"]));
        if volumes.is_empty()
            && let Some(spec) = spec.as_object_mut()
        {
            spec.remove("volumes");
        }
    }
}

/// Returns true if the pods of a template have the class Guaranteed, which a sidecar ends.
pub(crate) fn is_guaranteed(template: &Value) -> bool {
    let is_fixed = |resources: &Value, name: &str| {
        let limit = &resources["limits"][name];
        !limit.is_null() && resources["requests"].get(name).is_none_or(|request| request == limit)
    };

    let spec = &template["spec"];
    let mut containers = items(&spec["containers"]).iter().chain(items(&spec["initContainers"]));
    containers.all(|container| ["cpu", "memory"].iter().all(|name| is_fixed(&container["resources"], name)))
}

/// The containers that pull their image at each start.
pub(crate) fn pulling(template: &Value) -> Vec<String> {
    let containers = items(&template["spec"]["containers"]).iter();
    let always = containers.filter(|container| container["imagePullPolicy"] == "Always");
    let names = always.map(|container| text(&container["name"]).to_owned());
    names.filter(|name| !name.starts_with(FORWARDER_PREFIX)).collect()
}

/// Settings that the restricted level of Pod Security accepts.
pub(crate) fn security_context(is_root: bool) -> Value {
    json!({
        "allowPrivilegeEscalation": false,
        "capabilities": {"drop": ["ALL"]},
        "readOnlyRootFilesystem": true,
        "runAsNonRoot": !is_root,
        "seccompProfile": {"type": "RuntimeDefault"},
    })
}

fn names_health_port(container: &Value) -> bool {
    let fields = ["ports", "command", "args", "env", "livenessProbe", "readinessProbe", "startupProbe"];
    let has_port = |text: String| text.split(|c: char| !c.is_ascii_digit()).any(|word| word.parse() == Ok(HEALTH_PORT));
    !pod::is_forwarder(container) && fields.iter().any(|field| has_port(container[field].to_string()))
}

pub(crate) fn push(list: &mut Value, item: Value) {
    match list {
        Value::Array(items) => items.push(item),
        other => *other = json!([item]),
    }
}

impl Sidecar {
    /// The container for a pod with this `spec`.
    pub(crate) fn container(&self, session: &str, spec: &Value) -> Value {
        let field = |name, path| json!({"name": name, "valueFrom": {"fieldRef": {"fieldPath": path}}});
        let amounts = |factor| {
            let memory = self.memory.times(factor).to_string();
            let cpu = self.cpu.times(factor).to_string();
            json!({"memory": memory, "cpu": cpu})
        };

        let mut container = json!({
            "name": pod::forwarder_name(session),
            "image": self.image,
            "env": [
                {"name": "LOGTAP_TARGET", "value": self.target.to_string()},
                {"name": "LOGTAP_SESSION", "value": session},
                field("LOGTAP_POD_NAME", "metadata.name"),
                field("LOGTAP_NAMESPACE", "metadata.namespace"),
            ],
            "resources": {"requests": amounts(1), "limits": amounts(2)},
            "terminationMessagePolicy": "FallbackToLogsOnError",
        });
        if self.forwarder == Forwarder::FluentBit {
            container["command"] = json!([fluent_bit::PROGRAM]);
            return container;
        }

        container["args"] = json!(["agent"]);
        container["securityContext"] = security_context(spec["securityContext"]["runAsUser"] == 0);

        // The forwarder must not take the port from a program, which may name it only in a flag.
        let mut others = items(&spec["containers"]).iter().chain(items(&spec["initContainers"]));
        if others.any(names_health_port) || spec["hostNetwork"] == true {
            push(&mut container["env"], json!({"name": "LOGTAP_HEALTH_ADDR", "value": "off"}));
        } else {
            let request = json!({"path": "/healthz", "port": HEALTH_PORT});
            // A restart makes the whole pod unready, so a throttled forwarder gets time to answer.
            container["livenessProbe"] =
                json!({"httpGet": request, "initialDelaySeconds": 5, "periodSeconds": 10, "timeoutSeconds": 5});
        }
        container
    }

    /// The annotations to set. A service mesh must let the port of the receiver pass.
    fn annotations(&self, template: &Value, sessions: &[String]) -> Vec<(&'static str, String)> {
        let mut changes = vec![(TAPPED, sessions.join(",")), (TARGET, self.target.to_string())];
        if self.forwarder == Forwarder::FluentBit {
            changes.push((FORWARDER, "fluent-bit".to_owned()));
        }

        let metadata = &template["metadata"];
        let setting = |name: &str| metadata["annotations"].get(name).or(metadata["labels"].get(name));
        let has_linkerd = setting("linkerd.io/inject").is_some_and(|value| value == "enabled");
        let has_istio = setting("sidecar.istio.io/inject").is_some_and(|value| value == "true")
            || setting("istio.io/rev").is_some();

        for (name, has_mesh) in [(LINKERD_PORTS, has_linkerd), (ISTIO_PORTS, has_istio)] {
            let mut ports = split(annotation(template, name));
            let port = self.target.port.to_string();
            if has_mesh && !ports.contains(&port) {
                ports.push(port);
                changes.push((name, ports.join(",")));
            }
        }
        changes
    }

    /// Adds the container of a session, unless the template has it.
    pub(crate) fn add(&self, template: &mut Value, session: &str) {
        let mut ids = sessions(template);
        if ids.iter().any(|known| known == session) || !template["spec"].is_object() {
            return;
        }

        let had_none = !template["metadata"]["annotations"].is_object();
        let mut former =
            serde_json::from_str(annotation(template, RESTORE)).unwrap_or_else(|_| foreign(template, had_none));
        ids.push(session.to_owned());

        for (name, value) in self.annotations(template, &ids) {
            let field = &mut template["metadata"]["annotations"][name];
            let before = field.as_str().map(str::to_owned);
            let (_, written) = former.annotations.entry(name.to_owned()).or_insert((before, String::new()));
            written.clone_from(&value);
            *field = value.into();
        }

        if self.pins_images {
            let names = pulling(template);
            set_pull_policy(template, &names, "Always", "IfNotPresent");
            former.pinned.extend(names);
        }

        template["metadata"]["annotations"][RESTORE] = serde_json::to_string(&former).unwrap_or_default().into();

        let mut container = self.container(session, &template["spec"]);
        match self.forwarder {
            Forwarder::Agent => mount_token(&mut container, &mut template["spec"]),
            Forwarder::FluentBit => fluent_bit::mount(&mut container, &mut template["spec"], session),
        }
        push(&mut template["spec"]["containers"], container);
    }
}

/// The former state of a template that we have not tapped. logtap may have.
fn foreign(template: &Value, had_none: bool) -> UndoRecord {
    let is_tapped = !sessions(template).is_empty();
    let mut former = UndoRecord { version: 1, had_none: had_none || is_tapped, ..UndoRecord::default() };
    if !is_tapped {
        return former;
    }

    let port = annotation(template, TARGET).parse::<Target>().map(|target| target.port.to_string()).unwrap_or_default();
    for name in [TAPPED, TARGET, FORWARDER, LINKERD_PORTS, ISTIO_PORTS] {
        let present = annotation(template, name);
        let is_mesh = [LINKERD_PORTS, ISTIO_PORTS].contains(&name);
        let of_user: Vec<_> = split(present).into_iter().filter(|item| is_mesh && *item != port).collect();

        if !present.is_empty() && of_user.len() < split(present).len() {
            let before = (!of_user.is_empty()).then(|| of_user.join(","));
            former.annotations.insert(name.to_owned(), (before, present.to_owned()));
        }
    }
    former
}

fn set_pull_policy(template: &mut Value, names: &[String], from: &str, to: &str) {
    for container in template["spec"]["containers"].as_array_mut().into_iter().flatten() {
        if container["imagePullPolicy"] == from && names.iter().any(|name| container["name"] == **name) {
            container["imagePullPolicy"] = to.into();
        }
    }
}

/// Removes the containers of sessions. With the last one, all else is restored.
pub(crate) fn remove(template: &mut Value, removed: &[String]) {
    let mut ids = sessions(template);
    if !ids.iter().any(|id| removed.contains(id)) {
        return;
    }
    ids.retain(|id| !removed.contains(id));

    let former = serde_json::from_str(annotation(template, RESTORE)).unwrap_or_else(|_| foreign(template, false));

    let is_removed =
        |name: &str| name.strip_prefix(FORWARDER_PREFIX).is_some_and(|id| removed.iter().any(|known| known == id));
    if let Some(containers) = template["spec"]["containers"].as_array_mut() {
        containers.retain(|container| !is_removed(text(&container["name"])));
    }

    remove_unused_volumes(&mut template["spec"]);
    let has_fluent_bit = fluent_bit::is_in(&template["spec"]);
    let newest = ids.last().and_then(|id| target_of(template, id)).map(str::to_owned);
    if ids.is_empty() {
        set_pull_policy(template, &former.pinned, "IfNotPresent", "Always");
    }

    let Some(annotations) = template.pointer_mut("/metadata/annotations").and_then(Value::as_object_mut) else {
        return;
    };
    if ids.is_empty() {
        restore(annotations, former.annotations);
        if annotations.is_empty()
            && former.had_none
            && let Some(metadata) = template["metadata"].as_object_mut()
        {
            metadata.remove("annotations");
        }
        return;
    }

    annotations.insert(TAPPED.to_owned(), ids.join(",").into());
    if let Some(target) = newest {
        annotations.insert(TARGET.to_owned(), target.into());
    }
    if !has_fluent_bit {
        annotations.retain(|name, _| name != FORWARDER);
    }
}

fn restore(annotations: &mut Map<String, Value>, former: BTreeMap<String, (Option<String>, String)>) {
    annotations.retain(|name, _| ![TAPPED, TARGET, FORWARDER, RESTORE].contains(&name.as_str()));
    for (name, (before, written)) in former {
        // Ports that the user has set since the tap stay.
        if annotations.get(&name).is_none_or(|present| *present == *written) {
            annotations.remove(&name);
            if let Some(value) = before {
                annotations.insert(name, value.into());
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sidecar(forwarder: Forwarder, target: &str) -> Sidecar {
        Sidecar {
            forwarder,
            image: "image".to_owned(),
            target: target.parse().unwrap(),
            memory: "16Mi".parse().unwrap(),
            cpu: "25m".parse().unwrap(),
            pins_images: true,
        }
    }

    #[test]
    fn removing_all_sessions_in_any_order_restores_the_template() {
        let spec = json!({"containers": [{"name": "app", "imagePullPolicy": "Always"}]});
        let mesh =
            json!({"linkerd.io/inject": "enabled", LINKERD_PORTS: "25, 443", TARGET: "mine", "istio.io/rev": "a"});
        let mut random = fastrand::Rng::with_seed(1);

        for metadata in [json!({}), json!({"annotations": {}}), json!({"annotations": mesh})].iter().cycle().take(90) {
            let original = json!({"metadata": metadata, "spec": spec});
            let mut template = original.clone();
            let mut ids = ["lt-1", "lt-2", "lt-3"].map(str::to_owned);

            for id in &ids {
                let forwarder = if random.bool() { Forwarder::Agent } else { Forwarder::FluentBit };
                sidecar(forwarder, if random.bool() { "a:443" } else { "b:3100" }).add(&mut template, id);
            }
            assert_eq!(sessions(&template), ids);
            assert!(pulling(&template).is_empty());

            random.shuffle(&mut ids);
            for id in ids {
                remove(&mut template, &[id]);
            }
            assert_eq!(template, original);
        }
    }

    #[test]
    fn sidecar_leaves_its_port_to_an_application_that_names_it() {
        let has_probe = |application: Value| {
            let container = sidecar(Forwarder::Agent, "a:1").container("lt-1", &json!({"containers": [application]}));
            container["livenessProbe"].is_object()
        };

        assert!(!has_probe(json!({"ports": [{"containerPort": 9091}]})));
        assert!(!has_probe(json!({"args": ["--listen=:9091"]})));
        assert!(has_probe(json!({"args": ["--listen=:19091"], "image": "shop:9091"})));
    }

    #[test]
    fn a_tap_of_logtap_is_removed_without_the_ports_of_the_user() {
        let annotations = json!({TAPPED: "lt-1", TARGET: "a:3100", LINKERD_PORTS: "25,3100", ISTIO_PORTS: "3100"});
        let containers = json!([{"name": "app"}, {"name": "logtap-forwarder-lt-1"}]);
        let mut template = json!({"metadata": {"annotations": annotations}, "spec": {"containers": containers}});

        remove(&mut template, &["lt-1".to_owned()]);

        assert_eq!(
            template,
            json!({"metadata": {"annotations": {LINKERD_PORTS: "25"}}, "spec": {"containers": [{"name": "app"}]}})
        );
    }
}
