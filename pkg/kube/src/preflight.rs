//! The looks at a cluster before a tap: the production guard, and warnings about room.

use serde_json::Value;

use crate::cluster::{NAMESPACES, NODES, QUOTAS, items, name_of, text};
use crate::{Cluster, Error, ErrorKind, Quantity, Sidecar};

/// Refuses a namespace that is production, or of which that cannot be known.
pub(crate) async fn guard(cluster: &Cluster) -> Result<(), Error> {
    let name = cluster.namespace();
    let namespace = cluster.get(NAMESPACES, name).await.map_err(|error| match error.kind {
        ErrorKind::NotFound => error.reworded(|_| format!("namespace {name} not found; --namespace names another")),
        _ => error.reworded(|reason| {
            format!("the labels of the namespace {name} cannot be read, so it may be production; --allow-prod taps it anyway: {reason}")
        }),
    })?;
    let marks = [("env", "prod production"), ("environment", "prod production"), ("logtap.dev/prod", "true")];
    for (label, values) in marks {
        let value = text(&namespace["metadata"]["labels"][label]);
        if values.split(' ').any(|known| known.eq_ignore_ascii_case(value)) {
            let text = format!("the namespace {name} is production ({label}={value}); --allow-prod taps it anyway");
            return Err(Error::new(ErrorKind::Failed, text));
        }
    }
    Ok(())
}

/// The warnings for `count` further containers. Lists that cannot be read give none.
pub(crate) async fn warnings(cluster: &Cluster, sidecar: &Sidecar, count: u64) -> Vec<String> {
    let (mut all, amounts) = (Vec::new(), [("memory", sidecar.memory), ("cpu", sidecar.cpu)]);
    for quota in cluster.list(QUOTAS, "").await.unwrap_or_default() {
        for ((name, amount), (prefix, factor)) in
            amounts.iter().flat_map(|one| [("", 1), ("requests.", 1), ("limits.", 2)].map(|kind| (one, kind)))
        {
            let (key, needed) = (format!("{prefix}{name}"), amount.times(factor * count));
            if let [Some(hard), Some(used)] = ["hard", "used"].map(|part| Quantity::of(&quota["status"][part][&key]))
                && used.value() + needed.value() > hard.value() * (1.0 + 1e-9)
            {
                all.push(format!(
                    "the quota {} has no room for {needed} more of {key}: {used} of {hard} are used",
                    name_of(&quota)
                ));
            }
        }
    }
    for range in cluster.list(("", "limitranges"), "").await.unwrap_or_default() {
        let limits = items(&range["spec"]["limits"]).iter().filter(|limit| limit["type"] == "Container");
        for (limit, (name, amount)) in limits.flat_map(|limit| amounts.map(|one| (limit, one))) {
            let too_low = Quantity::of(&limit["min"][name])
                .filter(|min| amount.value() < min.value())
                .map(|min| ("at least", min));
            let too_high = Quantity::of(&limit["max"][name]).filter(|max| 2.0 * amount.value() > max.value());
            if let Some((bound, wanted)) = too_low.or(too_high.map(|max| ("at most", max))) {
                let range = name_of(&range);
                all.push(format!(
                    "the limit range {range} allows a container {bound} {wanted} of {name}; see --sidecar-{name}"
                ));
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
