//! The object `.block-version` at the root of the store (docs/formats/block-version.md).
//!
//! Invariants:
//! * The object changes only by compare-and-swap, and every such content is unique.
//! * An object that is damaged or has a newer format is never replaced.

use std::collections::BTreeMap;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use ulid::Ulid;

use crate::Error;
use crate::block::BlockVersion;
use crate::objects::{Objects, PutOutcome, ReadOutcome, Version};

/// Path of the marker. No tenant's folder begins with a dot, so earlier releases ignore it.
pub const MARKER_PATH: &str = ".block-version";

/// Version of the marker's own format.
const FORMAT_VERSION: u32 = 1;

/// What a store remembers about the version of its blocks.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Marker {
    /// Number of the version that the store has been switched to. It never falls, and a newer
    /// release may have raised it beyond [`BlockVersion::NEWEST`].
    pub block_version: u32,
    /// The members of each cluster, by cluster ID.
    pub clusters: BTreeMap<String, MemberRecords>,
}

/// Records of the members of one cluster, by name.
pub type MemberRecords = BTreeMap<String, MemberRecord>;

/// The last known start of a member.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct MemberRecord {
    /// Highest known generation of the member.
    pub generation: u64,
    /// Number of the newest block version that it reads.
    pub max_block_version: u32,
    /// Time at which it was found to have left in good order, in nanoseconds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub left_at: Option<i64>,
    /// True if an operator has given it up.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub forgotten: bool,
}

/// JSON form of a [`Marker`].
#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct Document {
    version: u32,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    change: Option<String>,
    block_version: u32,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    clusters: BTreeMap<String, MemberRecords>,
}

/// The part of a [`Document`] that every format has.
#[derive(Deserialize)]
struct Header {
    version: u32,
}

impl Marker {
    /// Creates a marker without members.
    #[must_use]
    pub fn new(version: BlockVersion) -> Self {
        Self { block_version: version.number(), clusters: BTreeMap::new() }
    }

    /// Returns the version that the store asks for, as far as this release knows it.
    #[must_use]
    pub fn version(&self) -> BlockVersion {
        let number = self.block_version.min(BlockVersion::NEWEST.number());
        BlockVersion::from_number(number).unwrap_or(BlockVersion::V1)
    }

    /// Returns the content for a backup. It lacks the members, which a restored store does not wait
    /// for, and is the same for equal versions.
    pub(crate) fn export(&self) -> Bytes {
        let document = Document {
            version: FORMAT_VERSION,
            change: None,
            block_version: self.block_version,
            clusters: BTreeMap::new(),
        };
        document.to_bytes()
    }

    fn parse(content: &[u8], url: &str) -> Result<Self, Error> {
        let damaged = |error: serde_json::Error| Error::corrupt(url, error.to_string());

        let header: Header = serde_json::from_slice(content).map_err(damaged)?;
        if header.version > FORMAT_VERSION {
            return Err(Error::newer(url, format!("version {}", header.version)));
        }

        let document: Document = serde_json::from_slice(content).map_err(damaged)?;
        Ok(Self { block_version: document.block_version, clusters: document.clusters })
    }
}

impl Document {
    fn to_bytes(&self) -> Bytes {
        serde_json::to_vec(self).expect("plain data with text keys is always JSON").into()
    }
}

/// The marker of a store as it was last read or written.
#[derive(Debug)]
pub struct MarkerFile {
    objects: Objects,
    /// `None` if the object does not exist, or was not read yet.
    stored: Option<StoredMarker>,
}

#[derive(Debug)]
struct StoredMarker {
    marker: Marker,
    version: Version,
}

impl MarkerFile {
    /// Creates the file without reading it.
    #[must_use]
    pub const fn new(objects: Objects) -> Self {
        Self { objects, stored: None }
    }

    /// Returns the current marker, or `None` if the store has none.
    ///
    /// # Errors
    /// The store fails, or the marker is damaged or has a newer format.
    pub async fn read(&mut self) -> Result<Option<Marker>, Error> {
        let found = match &self.stored {
            None => self.objects.get(MARKER_PATH).await?,
            Some(stored) => match self.objects.get_if_changed(MARKER_PATH, &stored.version).await? {
                ReadOutcome::Unchanged => return Ok(Some(stored.marker.clone())),
                ReadOutcome::Changed(content, version) => Some((content, version)),
                ReadOutcome::Missing => None,
            },
        };

        self.stored = None;
        let Some((content, version)) = found else { return Ok(None) };

        let marker = Marker::parse(&content, &self.objects.url_of(MARKER_PATH))?;
        self.stored = Some(StoredMarker { marker: marker.clone(), version });
        Ok(Some(marker))
    }

    /// Replaces the marker. Returns false if it has changed since it was read.
    ///
    /// # Errors
    /// The store fails. The write may have happened all the same.
    pub async fn write(&mut self, marker: &Marker) -> Result<bool, Error> {
        let document = Document {
            version: FORMAT_VERSION,
            change: Some(Ulid::generate().to_string()),
            block_version: marker.block_version,
            clusters: marker.clusters.clone(),
        };
        let expected = self.stored.as_ref().map(|stored| &stored.version);

        match self.objects.put_if(MARKER_PATH, document.to_bytes(), expected).await? {
            PutOutcome::Done(version) => {
                self.stored = Some(StoredMarker { marker: marker.clone(), version });
                Ok(true)
            }
            PutOutcome::Conflict => Ok(false),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::objects::Options;

    /// The example of the format's page.
    fn documented() -> &'static str {
        let page = include_str!("../../../../docs/formats/block-version.md");
        page.split("```json").nth(1).unwrap().split("```").next().unwrap()
    }

    async fn store_with(content: &str) -> Objects {
        let objects = Objects::open("memory:", &Options::default()).unwrap();
        objects.put(MARKER_PATH, vec![Bytes::from(content.to_owned())]).await.unwrap();
        objects
    }

    #[tokio::test]
    async fn marker_changes_by_compare_and_swap() {
        let objects = store_with(documented()).await;
        let mut ours = MarkerFile::new(objects.clone());
        let mut theirs = MarkerFile::new(objects);

        let mut marker = ours.read().await.unwrap().unwrap();
        assert_eq!(marker.version(), BlockVersion::V2);
        assert!(marker.clusters["tailwater"]["querier-1"].forgotten);

        theirs.read().await.unwrap();
        marker.block_version = 3;
        assert!(theirs.write(&marker).await.unwrap());
        assert!(!ours.write(&Marker::new(BlockVersion::V1)).await.unwrap());

        assert_eq!(ours.read().await.unwrap().as_ref(), Some(&marker));
        assert_eq!(marker.version(), BlockVersion::NEWEST);
    }

    #[tokio::test]
    async fn unreadable_marker_is_named_and_kept() {
        for (content, reason) in [(r#"{"version":2,"more":1}"#, "a newer version"), (r#"{"version":1,"#, "is damaged")]
        {
            let mut file = MarkerFile::new(store_with(content).await);

            let error = file.read().await.unwrap_err().to_string();
            assert!(error.contains(MARKER_PATH) && error.contains(reason), "{error}");
            assert!(!file.write(&Marker::new(BlockVersion::V2)).await.unwrap());
        }
    }
}
