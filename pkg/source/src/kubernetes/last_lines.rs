//! The end of a container's log, in one request.

use super::api::{Api, path};
use crate::context::SourceError;
use crate::http::{escape, target};

const MAX_BYTES: usize = 1 << 20;

impl Api {
    /// Returns the last `count` lines of the current run of a container, or their first megabyte.
    pub async fn last_lines(&self, pod: &str, container: &str, count: u32) -> Result<String, SourceError> {
        let log = format!("{}/{}/log", path("", &self.namespace, "pods"), escape(pod));
        let target = target(&log, &[("container", container), ("tailLines", &count.to_string())]);
        let mut body = self.get(&target, "get pods/log", &self.namespace).await?;

        let mut bytes = Vec::new();
        while bytes.len() < MAX_BYTES
            && let Some(piece) = body.next().await?
        {
            bytes.extend_from_slice(&piece);
        }
        Ok(String::from_utf8_lossy(&bytes).into_owned())
    }
}
