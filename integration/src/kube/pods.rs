//! The verbs get, list and watch for pods.

use std::collections::{BTreeMap, VecDeque};

use serde_json::{Value, json};

use super::http::{JSON, Reply, Request, Status, Step};
use super::selector::Selector;
use super::{Change, End, State};

fn with_kind(mut pod: Value) -> Value {
    pod["apiVersion"] = json!("v1");
    pod["kind"] = json!("Pod");
    pod
}

pub(super) fn get(state: &State, request: &Request) -> Result<Reply, Status> {
    let pod = state.find(&request.namespace, &request.name).and_then(|index| state.pods[index].object());
    pod.map(|pod| Reply::Json(with_kind(pod))).ok_or_else(|| Status::not_found("pods", &request.name))
}

/// The selected pods at `version`, by namespace and name.
fn snapshot<'a>(state: &'a State, version: usize, selector: &Selector) -> Vec<&'a Value> {
    let mut pods = BTreeMap::new();
    for Change { before, after } in state.changes.iter().take(version.saturating_sub(1)) {
        for pod in before.iter().chain(after) {
            pods.insert(["namespace", "name"].map(|key| pod["metadata"][key].as_str()), after);
        }
    }
    pods.into_values().flatten().filter(|pod| selector.matches(pod)).collect()
}

/// Lists pods. All pages show the version of the first.
pub(super) fn list(state: &State, request: &Request) -> Result<Reply, Status> {
    let (version, offset) = match request.param("continue") {
        None => (state.version(), 0),
        Some(token) => token
            .split_once('-')
            .and_then(|(version, offset)| version.parse().ok().zip(offset.parse().ok()))
            .ok_or_else(|| Status(400, "invalid continue token".to_owned()))?,
    };
    if version < state.oldest_version {
        return Err(Status::expired());
    }
    let selector = Selector::new(request)?;
    let mut pods = snapshot(state, version, &selector);
    pods.extend(state.objects.all("pods").filter(|pod| selector.matches(pod)));
    let limit = request.parse::<usize>("limit")?;
    let limit = limit.map_or(pods.len(), |limit| limit.min(state.page_size.unwrap_or(limit)));
    let mut metadata = json!({"resourceVersion": version.to_string()});
    if offset + limit < pods.len() {
        metadata["continue"] = json!(format!("{version}-{}", offset + limit));
    }
    let items: Vec<_> = pods.into_iter().skip(offset).take(limit).collect();
    Ok(Reply::Json(json!({"apiVersion": "v1", "kind": "PodList", "metadata": metadata, "items": items})))
}

fn event(kind: &str, object: &Value) -> String {
    format!("{{\"type\":\"{kind}\",\"object\":{object}}}\n")
}

/// The event for the change that led to `version`. A pod that stops matching counts as deleted.
fn change_event(change: &Change, version: usize, selector: &Selector) -> Option<String> {
    let (kind, pod) = match [&change.before, &change.after].map(|pod| pod.as_ref().filter(|pod| selector.matches(pod)))
    {
        [None, None] => return None,
        [None, Some(pod)] => ("ADDED", pod),
        [Some(_), Some(pod)] => ("MODIFIED", pod),
        [Some(pod), None] => ("DELETED", pod),
    };
    let mut pod = with_kind(pod.clone());
    pod["metadata"]["resourceVersion"] = json!(version.to_string());
    Some(event(kind, &pod))
}

fn bookmark(version: usize) -> String {
    let pod = json!({"metadata": {"resourceVersion": version.to_string()}, "spec": {"containers": null}, "status": {}});
    event("BOOKMARK", &with_kind(pod))
}

/// Watches pods. A bookmark follows every change, where a real server sends one a minute.
pub(super) fn watch(state: &State, request: &Request) -> Result<Reply, Status> {
    let selector = Selector::new(request)?;
    let bookmarks = request.flag("allowWatchBookmarks");
    let mut version = request.parse("resourceVersion")?.unwrap_or(state.version());
    let expired = version < state.oldest_version;

    let mut pending = VecDeque::new();
    if expired {
        pending.push_back(event("ERROR", &Status::expired().object()));
    }

    let earlier_ends = state.watch_ends.len();
    let steps = move |state: &State| {
        if state.watches_paused {
            return Step::Wait;
        }
        while !expired && let Some(change) = state.changes.get(version - 1) {
            version += 1;
            pending.extend(change_event(change, version, &selector));
            pending.extend(bookmarks.then(|| bookmark(version)));
        }
        match (state.watch_ends.get(earlier_ends), pending.pop_front()) {
            (Some(&end), event) => Step::End(end, event.unwrap_or_default()),
            (None, Some(event)) => Step::Send(event.into()),
            (None, None) if expired => Step::End(End::Normal, String::new()),
            (None, None) => Step::Wait,
        }
    };
    Ok(Reply::Stream(JSON, Box::new(steps)))
}
