//! The checks of a cluster before a tap: the production guard, and warnings about resources.

use serde_json::Value;

use crate::cluster::{LIMIT_RANGES, NAMESPACES, NODES, QUOTAS, items, name_of, text};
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

/// The warnings for `count` further containers. Lists that cannot be read give none.
pub(crate) async fn warnings(cluster: &Cluster, sidecar: &Sidecar, count: u64) -> Vec<String> {
    let amounts = [("memory", sidecar.memory), ("cpu", sidecar.cpu)];
    let mut all = Vec::new();

    for quota in cluster.list(QUOTAS, "").await.unwrap_or_default() {
        for (name, amount) in amounts {
            let requested = amount.times(count);
            all.extend(quota_warning(&quota, name, requested));
            all.extend(quota_warning(&quota, &format!("requests.{name}"), requested));
            all.extend(quota_warning(&quota, &format!("limits.{name}"), amount.times(2 * count)));
        }
    }

    for range in cluster.list(LIMIT_RANGES, "").await.unwrap_or_default() {
        for limit in items(&range["spec"]["limits"]).iter().filter(|limit| limit["type"] == "Container") {
            for (name, amount) in amounts {
                all.extend(limit_warning(name_of(&range), limit, name, amount));
            }
        }
    }

    for node in cluster.list(NODES, "").await.unwrap_or_default() {
        let has_pressure =
            |condition: &&Value| text(&condition["type"]).ends_with("Pressure") && condition["status"] == "True";
        let pressures = items(&node["status"]["conditions"]).iter().filter(has_pressure);
        all.extend(pressures.map(|condition| format!("the node {} has {}", name_of(&node), text(&condition["type"]))));
    }
    all
}

fn quota_warning(quota: &Value, key: &str, needed: Quantity) -> Option<String> {
    let hard = Quantity::of(&quota["status"]["hard"][key])?;
    let used = Quantity::of(&quota["status"]["used"][key])?;

    let is_exceeded = used.value() + needed.value() > hard.value() * (1.0 + 1e-9);
    let name = name_of(quota);
    is_exceeded.then(|| format!("the quota {name} has no room for {needed} more of {key}: {used} of {hard} are used"))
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
