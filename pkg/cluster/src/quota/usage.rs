//! The bytes that a member has counted per tenant, as other members ask for them.

use std::collections::BTreeMap;

use futures_util::future::BoxFuture;

use crate::rpc::proto;

/// The bytes of one tenant.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct TenantUsage {
    /// Lines and structured metadata that were accepted.
    pub received_bytes: u64,
    /// Lines that queries have read.
    pub scanned_bytes: u64,
    /// Number of lines that its rules have dropped.
    pub dropped_lines: u64,
    /// Size of its blocks. Only the tenant's home knows it.
    pub stored_bytes: Option<u64>,
}

/// The counts of one member.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MemberUsage {
    /// By tenant. The empty name has the sum of those beyond the member's bound.
    pub tenants: BTreeMap<String, TenantUsage>,
    /// The reason why stored bytes are missing or outdated.
    pub store_error: Option<String>,
}

/// The counts of this member.
pub trait UsageSource: Send + Sync + 'static {
    /// Returns the counts, within a few seconds.
    fn usage(&self) -> BoxFuture<'_, MemberUsage>;
}

impl From<MemberUsage> for proto::UsageAnswer {
    fn from(usage: MemberUsage) -> Self {
        let encode = |(tenant, TenantUsage { received_bytes, scanned_bytes, dropped_lines, stored_bytes })| {
            proto::TenantUsage { tenant, received_bytes, scanned_bytes, dropped_lines, stored_bytes }
        };
        Self { tenants: usage.tenants.into_iter().map(encode).collect(), store_error: usage.store_error }
    }
}

impl From<proto::UsageAnswer> for MemberUsage {
    fn from(answer: proto::UsageAnswer) -> Self {
        let decode = |proto::TenantUsage { tenant, received_bytes, scanned_bytes, dropped_lines, stored_bytes }| {
            (tenant, TenantUsage { received_bytes, scanned_bytes, dropped_lines, stored_bytes })
        };
        Self { tenants: answer.tenants.into_iter().map(decode).collect(), store_error: answer.store_error }
    }
}
