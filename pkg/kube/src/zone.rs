//! The zone of a node, which Kubernetes does not tell its pods.

use futures_util::future::LocalBoxFuture;

use crate::cluster::{NODES, text};
use crate::{Cluster, Error};

/// Returns the value of a node's label, unless it is missing or empty.
///
/// # Errors
/// The node cannot be read.
pub fn zone_of<'a>(
    cluster: &'a Cluster,
    node: &'a str,
    label: &'a str,
) -> LocalBoxFuture<'a, Result<Option<String>, Error>> {
    Box::pin(async move {
        let node = cluster.get(NODES, node).await?;

        let zone = text(&node["metadata"]["labels"][label]);
        Ok((!zone.is_empty()).then(|| zone.to_owned()))
    })
}
