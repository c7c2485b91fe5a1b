//! The checks of a cluster before a tap: the production guard, and warnings about resources.

use serde_json::Value;

use crate::cluster::{LIMIT_RANGES, NAMESPACES, NODES, QUOTAS, Resource, items, name_of, text};
use crate::{Cluster, Error, ErrorKind, Quantity, Sidecar};

/// Refuses a namespace that is production, or of which that cannot be known.
pub(crate) async fn guard(cluster: &Cluster) -> Result<(), Error> {
    let name = cluster.namespace();
    let namespace = cluster.get(NAMESPACES, name).await.map_err(|error| match error.kind {
        ErrorKind::NotFound => error.reworded(|_| format!("namespace {name} not found; --namespace names another")),
        _ => error.reworded(|reason| {
            format!(
                "the labels of the namespace {name} cannot be read, so it may be production; \
                 --allow-prod taps it anyway: {reason}"
            )
        }),
    })?;

    let marks = [("env", "prod production"), ("environment", "prod production"), ("logtap.dev/prod", "true")];
    for (label, values) in marks {
        let value = text(&namespace["metadata"]["labels"][label]);
        if values.split(' ').any(|known| known.eq_ignore_ascii_case(value)) {
            let text = format!("the namespace {name} is production ({label}={value}); --allow-prod taps it anyway");
            return Err(Error::failed(text));
        }
    }
    Ok(())
}

/// The objects of a kind. `skipped` gets `name` if they cannot be read.
async fn list(
    cluster: &Cluster,
    resource: Resource,
    name: &'static str,
    skipped: &mut Vec<&'static str>,
) -> Vec<Value> {
    cluster.list(resource, "").await.unwrap_or_else(|_| {
        skipped.push(name);
        Vec::new()
    })
}

/// The warnings for `count` further containers. Lists that cannot be read give a note.
pub(crate) async fn warnings(cluster: &Cluster, sidecar: &Sidecar, count: u64) -> Vec<String> {
    let amounts = [("memory", sidecar.memory), ("cpu", sidecar.cpu)];
    let mut all = Vec::new();
    let mut skipped = Vec::new();

    for quota in list(cluster, QUOTAS, "resourcequotas", &mut skipped).await {
        all.extend(quota_warnings(&quota, sidecar, count));
    }

    for range in list(cluster, LIMIT_RANGES, "limitranges", &mut skipped).await {
        for limit in items(&range["spec"]["limits"]).iter().filter(|limit| limit["type"] == "Container") {
            for (name, amount) in amounts {
                all.extend(limit_warning(name_of(&range), limit, name, amount));
            }
        }
    }

    for node in list(cluster, NODES, "nodes", &mut skipped).await {
        let has_pressure =
            |condition: &&Value| text(&condition["type"]).ends_with("Pressure") && condition["status"] == "True";
        let pressures = items(&node["status"]["conditions"]).iter().filter(has_pressure);
        all.extend(pressures.map(|condition| format!("the node {} has {}", name_of(&node), text(&condition["type"]))));
    }

    if !skipped.is_empty() {
        cluster.note(format!("Skipped checks of resources: they need `list` on {}", skipped.join(", ")));
    }
    all
}

/// The reason why a quota that counts all pods has no room for `count` further containers.
pub(crate) async fn shortage(cluster: &Cluster, sidecar: &Sidecar, count: u64) -> Option<String> {
    let counts_all = |quota: &&Value| quota["spec"]["scopes"].is_null() && quota["spec"]["scopeSelector"].is_null();
    let quotas = cluster.list(QUOTAS, "").await.ok()?;
    quotas.iter().filter(counts_all).flat_map(|quota| quota_warnings(quota, sidecar, count)).next()
}

fn quota_warnings(quota: &Value, sidecar: &Sidecar, count: u64) -> Vec<String> {
    let mut all = Vec::new();
    for (name, amount) in [("memory", sidecar.memory), ("cpu", sidecar.cpu)] {
        let requested = amount.times(count);
        all.extend(quota_warning(quota, name, requested));
        all.extend(quota_warning(quota, &format!("requests.{name}"), requested));
        all.extend(quota_warning(quota, &format!("limits.{name}"), amount.times(2 * count)));
    }
    all
}

fn quota_warning(quota: &Value, key: &str, needed: Quantity) -> Option<String> {
    let hard = Quantity::of(&quota["status"]["hard"][key])?;
    let used = Quantity::of(&quota["status"]["used"][key])?;

    let is_exceeded = used.value() + needed.value() > hard.value() * (1.0 + 1e-9);
    let name = name_of(quota);
    is_exceeded.then(|| format!("the quota {name} does not allow {needed} more of {key}: {used} of {hard} are used"))
}

/// `requested` is the sidecar's request of the resource `name`. Its limit is twice that.
fn limit_warning(range: &str, limit: &Value, name: &str, requested: Quantity) -> Option<String> {
    let bound = match (Quantity::of(&limit["min"][name]), Quantity::of(&limit["max"][name])) {
        (Some(min), _) if requested.value() < min.value() => format!("at least {min}"),
        (_, Some(max)) if 2.0 * requested.value() > max.value() => format!("at most {max}"),
        _ => return None,
    };
    Some(format!("the limit range {range} allows a container {bound} of {name}; see --sidecar-{name}"))
}
