//! The roster in the object store (`pkg/cluster/ROSTER.md`).
//!
//! Invariants:
//! * The object changes only by compare-and-swap, and every content is unique.
//! * An object that is damaged or has another version is never replaced.
//! * The entries of other clusters are kept as they are.

use std::collections::BTreeMap;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use tailwater_cluster::{LogStatus, Roster, RosterEntry};
use tailwater_model::LogId;
use tailwater_store::objects::{Objects, PutOutcome, ReadOutcome, Version};

const PATH: &str = ".roster";

const VERSION: u32 = 1;

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct Content {
    version: u32,
    change: String,
    /// Entries by cluster ID and log ID.
    clusters: BTreeMap<String, BTreeMap<String, RosterEntry>>,
}

#[derive(Deserialize)]
struct Header {
    version: u32,
}

/// Reason why the roster could not be read or written.
#[derive(Debug, thiserror::Error)]
pub(crate) enum RosterError {
    #[error(transparent)]
    Store(#[from] tailwater_store::Error),
    #[error("{0} has format version {1}, which a newer release wrote; upgrade this node")]
    Newer(String, u32),
    #[error("{0} is corrupt: {1}; delete it, and the running members write it again")]
    Damaged(String, String),
}

/// Returns the owners of the logs that may have lines outside the store, by log ID, for all
/// clusters that use the store.
///
/// # Errors
/// The roster cannot be read.
pub async fn open_logs(objects: &Objects) -> Result<BTreeMap<String, String>, crate::Error> {
    let mut file = RosterFile::new(objects.clone(), String::new());
    file.read().await.map_err(|error| crate::Error::Storage(error.to_string()))?;

    let own = file.roster.iter().map(|(log, entry)| (log.to_string(), entry.clone()));
    let entries = file.content.clusters.into_values().flatten().chain(own);
    Ok(entries.filter(|(_, entry)| entry.status == LogStatus::Open).map(|(log, entry)| (log, entry.owner)).collect())
}

/// The object as it was last read or written.
pub(super) struct RosterFile {
    objects: Objects,
    cluster: String,
    /// The object without the entries of this cluster.
    content: Content,
    roster: Roster,
    /// `None` if the object does not exist, or was not read yet.
    version: Option<Version>,
}

impl RosterFile {
    pub(super) fn new(objects: Objects, cluster: String) -> Self {
        Self { objects, cluster, content: Content::default(), roster: Roster::default(), version: None }
    }

    /// The entries of this cluster.
    pub(super) fn roster(&self) -> &Roster {
        &self.roster
    }

    /// Reads the object unless it is unchanged.
    pub(super) async fn read(&mut self) -> Result<(), RosterError> {
        let found = match &self.version {
            None => self.objects.get(PATH).await?,
            Some(version) => match self.objects.get_if_changed(PATH, version).await? {
                ReadOutcome::Unchanged => return Ok(()),
                ReadOutcome::Changed(bytes, version) => Some((bytes, version)),
                ReadOutcome::Missing => None,
            },
        };

        let mut content = found.as_ref().map_or_else(|| Ok(Content::default()), |(bytes, _)| self.parse(bytes))?;
        let entries = content.clusters.remove(&self.cluster).into_iter().flatten();
        let entries = entries.map(|(log, entry)| log.parse().map(|log: LogId| (log, entry)));
        self.roster = entries.collect::<Result<_, _>>().map_err(|error| self.damaged(&error))?;
        self.content = content;
        self.version = found.map(|(_, version)| version);
        Ok(())
    }

    /// Replaces the entries of this cluster. Returns false if the object has changed since it was
    /// read.
    pub(super) async fn write(&mut self, roster: Roster) -> Result<bool, RosterError> {
        let mut content = Content { version: VERSION, change: LogId::generate().to_string(), ..self.content.clone() };
        let entries = roster.iter().map(|(log, entry)| (log.to_string(), entry.clone())).collect();
        content.clusters.insert(self.cluster.clone(), entries);

        let bytes = serde_json::to_vec(&content).map_err(|error| self.damaged(&error))?;

        let outcome = self.objects.put_if(PATH, Bytes::from(bytes), self.version.as_ref()).await?;
        let PutOutcome::Done(version) = outcome else { return Ok(false) };

        self.roster = roster;
        self.version = Some(version);
        Ok(true)
    }

    fn parse(&self, bytes: &[u8]) -> Result<Content, RosterError> {
        let content = serde_json::from_slice::<Content>(bytes);
        // A newer version need not have the form of this one.
        let version = match &content {
            Ok(content) => content.version,
            Err(_) => serde_json::from_slice::<Header>(bytes).map_err(|error| self.damaged(&error))?.version,
        };
        if version > VERSION {
            return Err(RosterError::Newer(self.objects.url_of(PATH), version));
        }
        content.map_err(|error| self.damaged(&error))
    }

    fn damaged(&self, error: &dyn ToString) -> RosterError {
        RosterError::Damaged(self.objects.url_of(PATH), error.to_string())
    }
}

#[cfg(test)]
mod tests {
    use tailwater_cluster::LogStatus;
    use tailwater_model::Seq;
    use tailwater_store::objects::Options;

    use super::*;

    /// The example of `pkg/cluster/ROSTER.md`.
    fn documented() -> &'static str {
        let page = include_str!("../../../cluster/ROSTER.md");
        page.split("```json").nth(1).unwrap().split("```").next().unwrap()
    }

    async fn store_with(content: &str) -> Objects {
        let objects = Objects::open("memory:", &Options::default()).unwrap();
        objects.put(PATH, vec![Bytes::from(content.to_owned())]).await.unwrap();
        objects
    }

    #[tokio::test]
    async fn roster_changes_by_compare_and_swap() {
        let objects = store_with(documented()).await;
        let mut ours = RosterFile::new(objects.clone(), "tailwater".to_owned());
        let mut theirs = RosterFile::new(objects, "other".to_owned());
        ours.read().await.unwrap();
        theirs.read().await.unwrap();
        let roster = ours.roster().clone();
        let statuses: Vec<_> = roster.iter().map(|(_, entry)| entry.status).collect();
        assert_eq!(statuses, [LogStatus::Open, LogStatus::Flushed(Seq::new(4711)), LogStatus::Abandoned]);
        assert_eq!(theirs.roster(), &Roster::default());
        assert!(theirs.write(Roster::default()).await.unwrap());
        assert!(!ours.write(Roster::default()).await.unwrap());
        ours.read().await.unwrap();
        assert_eq!(ours.roster(), &roster);
    }

    #[tokio::test]
    async fn unreadable_roster_is_named_and_kept() {
        for (content, reason) in [(r#"{"version":2,"more":1}"#, "newer release"), (r#"{"version":1,"#, "is corrupt")] {
            let mut file = RosterFile::new(store_with(content).await, "tailwater".to_owned());
            let error = file.read().await.unwrap_err().to_string();
            assert!(error.contains(PATH) && error.contains(reason), "{error}");
            assert!(!file.write(Roster::default()).await.unwrap());
        }
    }
}
