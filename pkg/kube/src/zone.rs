//! The zone of a node, which Kubernetes does not tell its pods.

use crate::cluster::{NODES, text};
use crate::{Cluster, Error};

/// Returns the value of a node's label, unless it is missing or empty.
///
/// # Errors
/// The node cannot be read.
pub async fn zone_of(cluster: &Cluster, node: &str, label: &str) -> Result<Option<String>, Error> {
    let node = cluster.get(NODES, node).await?;

    let zone = text(&node["metadata"]["labels"][label]);
    Ok((!zone.is_empty()).then(|| zone.to_owned()))
}
