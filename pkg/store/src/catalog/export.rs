//! The catalog's objects for backups. Their `change` has no random part, so equal content gives
//! equal bytes.

use bytes::Bytes;
use tailwater_model::TenantId;
use ulid::Ulid;
use xxhash_rust::xxh3::xxh3_128;

use super::held::INDEX_KEY;
use super::manifest::{Document, DocumentKey};
use super::{Day, Days, Held, HeldRange, Manifest, Partition, Root, Seal, names};

impl Manifest {
    /// Returns the paths and contents of the objects of a day, with or without partitions.
    pub(crate) fn export(self, tenant: &TenantId, day: Day, max_weight: Option<usize>) -> Vec<(String, Bytes)> {
        let key = DocumentKey { tenant: tenant.as_str(), day: Some(day) };
        let mut objects = Vec::new();
        let mut partitions = Vec::new();

        for piece in max_weight.map(|max_weight| self.split(max_weight)).unwrap_or_default() {
            let content = piece.to_bytes(key, Ulid::nil());
            let id = Ulid(xxh3_128(&content));
            partitions.push(Partition::new(id, id, 0, &piece));
            objects.push((names::partition_path(tenant, day, id), content));
        }

        let manifest = if partitions.is_empty() { self } else { Self { covered: self.covered, ..Self::default() } };
        let root = Root { manifest: manifest.into(), partitions, seal: Seal::Whole };
        objects.push((names::manifest_path(tenant, day), root.to_bytes(key, Ulid::nil())));
        objects
    }
}

impl Days {
    pub(crate) fn export(&self, tenant: &TenantId) -> Bytes {
        self.to_bytes(DocumentKey { tenant: tenant.as_str(), day: None }, Ulid::nil())
    }
}

impl Held {
    /// Returns `None` if the content is damaged.
    pub(crate) fn import(content: &[u8]) -> Option<Self> {
        Self::parse(content, INDEX_KEY).ok()
    }

    pub(crate) fn export(ranges: Vec<HeldRange>) -> Bytes {
        Self::new(ranges.into_iter().map(Into::into)).to_bytes(INDEX_KEY, Ulid::nil())
    }
}
