//! The layouts of subsets in the object store (`docs/formats/subsets.md`).
//!
//! Invariants:
//! * The object changes only by compare-and-swap, and every content is unique.
//! * An object that is damaged, has another version or belongs to another cluster is never
//!   replaced.

use std::sync::Arc;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use tailwater_cluster::subsets::Layouts;
use tailwater_model::LogId;
use tailwater_store::objects::{Objects, PutOutcome, ReadOutcome, Version};

const PATH: &str = ".subsets";

const VERSION: u32 = 1;

#[derive(Serialize, Deserialize)]
struct Content {
    version: u32,
    change: String,
    cluster: String,
    #[serde(flatten)]
    layouts: Layouts,
}

#[derive(Deserialize)]
struct Header {
    version: u32,
}

/// Reason why the layouts could not be read or written.
#[derive(Debug, thiserror::Error)]
pub(super) enum SubsetsError {
    #[error(transparent)]
    Store(#[from] tailwater_store::Error),
    #[error("the store has not responded in time")]
    Timeout,
    #[error("{0} has format version {1}, which a newer release wrote; upgrade this node")]
    Newer(String, u32),
    #[error("{0} is corrupt: {1}; delete it, and the running members write it again")]
    Damaged(String, String),
    #[error("{0} belongs to the cluster {1:?}; delete it if that cluster no longer runs")]
    Foreign(String, String),
}

/// The object as it was last read or written.
pub(super) struct SubsetsFile {
    objects: Objects,
    cluster: String,
    layouts: Arc<Layouts>,
    /// `None` if the object does not exist, or was not read yet.
    version: Option<Version>,
}

impl SubsetsFile {
    pub(super) fn new(objects: Objects, cluster: String) -> Self {
        Self { objects, cluster, layouts: Arc::default(), version: None }
    }

    /// Returns the stored layouts, in the same allocation while they are unchanged.
    pub(super) async fn read(&mut self) -> Result<Arc<Layouts>, SubsetsError> {
        let outcome = match &self.version {
            Some(version) => self.objects.get_if_changed(PATH, version).await?,
            None => match self.objects.get(PATH).await? {
                Some((bytes, version)) => ReadOutcome::Changed(bytes, version),
                None => ReadOutcome::Unchanged,
            },
        };

        match outcome {
            ReadOutcome::Unchanged => {}
            ReadOutcome::Changed(bytes, version) => {
                self.layouts = Arc::new(self.parse(&bytes)?);
                self.version = Some(version);
            }
            ReadOutcome::Missing => {
                self.layouts = Arc::default();
                self.version = None;
            }
        }
        Ok(Arc::clone(&self.layouts))
    }

    /// Replaces the layouts. Returns `None` if the object has changed since it was read.
    pub(super) async fn write(&mut self, layouts: Layouts) -> Result<Option<Arc<Layouts>>, SubsetsError> {
        let change = LogId::generate().to_string();
        let content = Content { version: VERSION, change, cluster: self.cluster.clone(), layouts };
        let bytes = serde_json::to_vec(&content).map_err(|error| self.damaged(&error))?;

        let outcome = self.objects.put_if(PATH, Bytes::from(bytes), self.version.as_ref()).await?;
        let PutOutcome::Done(version) = outcome else { return Ok(None) };

        self.layouts = Arc::new(content.layouts);
        self.version = Some(version);
        Ok(Some(Arc::clone(&self.layouts)))
    }

    fn parse(&self, bytes: &[u8]) -> Result<Layouts, SubsetsError> {
        let Header { version } = serde_json::from_slice(bytes).map_err(|error| self.damaged(&error))?;
        if version > VERSION {
            return Err(SubsetsError::Newer(self.objects.url_of(PATH), version));
        }

        let content: Content = serde_json::from_slice(bytes).map_err(|error| self.damaged(&error))?;
        if content.cluster != self.cluster {
            return Err(SubsetsError::Foreign(self.objects.url_of(PATH), content.cluster));
        }
        content.layouts.check().map_err(|reason| self.damaged(&reason))?;
        Ok(content.layouts)
    }

    fn damaged(&self, error: &dyn ToString) -> SubsetsError {
        SubsetsError::Damaged(self.objects.url_of(PATH), error.to_string())
    }
}

#[cfg(test)]
mod tests {
    use tailwater_store::objects::Options;

    use super::*;

    /// The example of `docs/formats/subsets.md`.
    fn documented() -> &'static str {
        let page = include_str!("../../../../docs/formats/subsets.md");
        page.split("```json").nth(1).unwrap().split("```").next().unwrap()
    }

    async fn file_with(content: &str) -> SubsetsFile {
        let objects = Objects::open("memory:", &Options::default()).unwrap();
        objects.put(PATH, vec![Bytes::from(content.to_owned())]).await.unwrap();
        SubsetsFile::new(objects, "tailwater".to_owned())
    }

    #[tokio::test]
    async fn layouts_change_by_compare_and_swap() {
        let mut ours = file_with(documented()).await;
        let mut theirs = SubsetsFile::new(ours.objects.clone(), "tailwater".to_owned());
        let layouts = ours.read().await.unwrap();
        assert_ne!(*layouts, Layouts::default());
        assert!(Arc::ptr_eq(&layouts, &ours.read().await.unwrap()));

        theirs.read().await.unwrap();
        assert!(theirs.write(Layouts::clone(&layouts)).await.unwrap().is_some());
        assert!(ours.write(Layouts::default()).await.unwrap().is_none());
        assert_eq!(ours.read().await.unwrap(), layouts);

        ours.objects.delete(PATH).await.unwrap();
        assert_eq!(*ours.read().await.unwrap(), Layouts::default());
    }

    #[tokio::test]
    async fn unusable_layouts_are_named_and_kept() {
        for (content, reason) in [
            (r#"{"version":2}"#.to_owned(), "newer release"),
            (r#"{"version":1,"#.to_owned(), "is corrupt"),
            (documented().replace(r#""active": 2"#, r#""active": 9"#), "is corrupt"),
            (documented().replace(r#""tailwater""#, r#""other""#), "belongs to the cluster \"other\""),
        ] {
            let mut file = file_with(&content).await;
            let error = file.read().await.unwrap_err().to_string();
            assert!(error.contains(PATH) && error.contains(reason), "{error}");
            assert!(file.write(Layouts::default()).await.unwrap().is_none());
        }
    }
}
