//! The catalog's objects for backups. Their `change` is nil, so equal content gives equal bytes.

use bytes::Bytes;
use tailwater_model::TenantId;
use ulid::Ulid;

use super::held::INDEX_KEY;
use super::manifest::{Document, DocumentKey};
use super::{Day, Days, Held, HeldRange, Manifest};

impl Manifest {
    pub(crate) fn export(&self, tenant: &TenantId, day: Day) -> Bytes {
        self.to_bytes(DocumentKey { tenant: tenant.as_str(), day: Some(day) }, Ulid::nil())
    }
}

impl Days {
    pub(crate) fn export(&self, tenant: &TenantId) -> Bytes {
        self.to_bytes(DocumentKey { tenant: tenant.as_str(), day: None }, Ulid::nil())
    }
}

impl Held {
    pub(crate) fn export(ranges: Vec<HeldRange>) -> Bytes {
        Self::new(ranges.into_iter().map(Into::into)).to_bytes(INDEX_KEY, Ulid::nil())
    }
}
