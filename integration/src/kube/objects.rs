//! Objects that clients create, change and delete, with these habits of a real server:
//!
//! * An answer is not what was sent: containers get defaults.
//! * A controller writes the status of a workload right after a change, so the answer is stale.
//! * Items of a list have no `kind`.

use std::collections::BTreeMap;

use serde_json::{Value, json};

use super::State;
use super::http::{Reply, Request, Status};
use super::selector::Selector;

const WITHOUT_NAMESPACE: [&str; 2] = ["namespaces", "nodes"];
const WORKLOADS: [&str; 3] = ["deployments", "statefulsets", "daemonsets"];

/// A resource, a namespace and a name.
type Key = (String, String, String);

#[derive(Default)]
pub(super) struct Objects {
    stored: BTreeMap<Key, Value>,
    version: usize,
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

fn plural(kind: &str) -> String {
    format!("{}s", kind.to_lowercase())
}

impl Objects {
    pub(super) fn all(&self, resource: &str) -> impl Iterator<Item = &Value> {
        self.stored.iter().filter(move |(key, _)| key.0 == resource).map(|(_, object)| object)
    }

    /// Stores an object, and returns it as it was before the controller saw it.
    pub(super) fn insert(&mut self, namespace: &str, mut object: Value) -> Value {
        let (resource, metadata) = (plural(text(&object["kind"])), &mut object["metadata"]);
        if metadata["namespace"].is_null() && !WITHOUT_NAMESPACE.contains(&&*resource) {
            metadata["namespace"] = json!(namespace);
        }
        self.version += 2;
        metadata["resourceVersion"] = json!((self.version - 1).to_string());
        if metadata["uid"].is_null() {
            (metadata["uid"], metadata["creationTimestamp"]) =
                (json!(format!("uid-{}", self.version)), json!(format!("{:.0}", jiff::Timestamp::now())));
        }
        let key = (resource, text(&metadata["namespace"]).to_owned(), text(&metadata["name"]).to_owned());
        if !WORKLOADS.contains(&&*key.0) {
            self.stored.insert(key, object.clone());
            return object;
        }
        let generation = metadata["generation"].as_u64().unwrap_or(0) + 1;
        metadata["generation"] = json!(generation);
        let containers = object.pointer_mut("/spec/template/spec/containers").and_then(Value::as_array_mut);
        for container in containers.into_iter().flatten().filter_map(Value::as_object_mut) {
            container.entry("imagePullPolicy").or_insert(json!("IfNotPresent"));
            container.entry("terminationMessagePath").or_insert(json!("/dev/termination-log"));
        }
        let mut seen = object.clone();
        seen["metadata"]["resourceVersion"] = json!(self.version.to_string());
        seen["status"] = json!({"observedGeneration": generation, "updatedReplicas": 1});
        if key.0 == "daemonsets" {
            seen["status"]["desiredNumberScheduled"] = json!(1);
        }
        self.stored.insert(key, seen);
        object
    }
}

pub(super) fn conflict(request: &Request) -> Status {
    let subject = format!("{} {:?}", request.qualified_resource(), request.name);
    Status(409, format!("Operation cannot be fulfilled on {subject}: the object has been modified"))
}

pub(super) fn respond(state: &mut State, verb: &str, request: &Request, body: &Value) -> Result<Reply, Status> {
    let (Request { resource, namespace, .. }, objects) = (request, &mut state.objects);
    let name = if verb == "create" { text(&body["metadata"]["name"]) } else { &request.name };
    let key = (resource.clone(), namespace.clone(), name.to_owned());
    let has_namespace =
        namespace.is_empty() || objects.all("namespaces").any(|one| one["metadata"]["name"] == **namespace);
    match (verb, objects.stored.get(&key)) {
        ("list", _) => {
            let selector = Selector::new(request)?;
            let mut items: Vec<_> = objects.all(resource).filter(|object| selector.matches(object)).cloned().collect();
            let kind = items.first().map_or("List".to_owned(), |item| format!("{}List", text(&item["kind"])));
            let version = items.first().map_or(json!("v1"), |item| item["apiVersion"].clone());
            items
                .iter_mut()
                .filter_map(Value::as_object_mut)
                .for_each(|item| item.retain(|name, _| name != "kind" && name != "apiVersion"));
            Ok(Reply::Json(json!({"apiVersion": version, "kind": kind, "metadata": {}, "items": items})))
        }
        ("create" | "update", _) if plural(text(&body["kind"])) != *resource => {
            Err(Status(400, "the kind does not fit".to_owned()))
        }
        ("create", _) if !has_namespace => Err(Status::not_found("namespaces", namespace)),
        ("create", Some(_)) => Err(Status(409, format!("{} {name:?} already exists", request.qualified_resource()))),
        ("create", None) => Ok(Reply::Created(objects.insert(namespace, body.clone()))),
        (_, None) => Err(Status::not_found(&request.qualified_resource(), name)),
        ("update", Some(old))
            if body["metadata"]
                .get("resourceVersion")
                .is_some_and(|sent| *sent != old["metadata"]["resourceVersion"]) =>
        {
            Err(conflict(request))
        }
        ("update", Some(_)) => Ok(Reply::Json(objects.insert(namespace, body.clone()))),
        ("delete", Some(old)) if body["preconditions"].get("uid").is_some_and(|uid| *uid != old["metadata"]["uid"]) => {
            Err(conflict(request))
        }
        ("delete", Some(_)) => {
            let old =
                objects.stored.remove(&key).filter(|_| ["pods", "services", "namespaces"].contains(&resource.as_str()));
            Ok(Reply::Json(old.unwrap_or(json!({"apiVersion": "v1", "kind": "Status", "status": "Success"}))))
        }
        (_, Some(object)) => Ok(Reply::Json(object.clone())),
    }
}
