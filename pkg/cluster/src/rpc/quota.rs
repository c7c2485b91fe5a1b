//! Calls about the limits and the usage of tenants. They go only to members that know version 2.

use super::{Peer, proto};

/// Largest answer about usage, which has all tenants of a member.
const MAX_USAGE_BYTES: usize = 32 << 20;

impl Peer {
    pub(crate) async fn report_quotas(&self, reports: proto::QuotaReports) -> Result<proto::QuotaVerdicts, String> {
        let mut client = self.host_client().await.map_err(|reason| self.failure(&reason))?;

        let response = client.quota(reports).await;
        response.map(tonic::Response::into_inner).map_err(|status| self.failure(status.message()))
    }

    pub(crate) async fn usage(&self) -> Result<proto::UsageAnswer, String> {
        let client = self.host_client().await.map_err(|reason| self.failure(&reason))?;

        let mut client = client.max_decoding_message_size(MAX_USAGE_BYTES);
        let response = client.usage(proto::UsageRequest {}).await;
        response.map(tonic::Response::into_inner).map_err(|status| self.failure(status.message()))
    }

    /// Counts a failed call.
    fn failure(&self, reason: &str) -> String {
        self.metrics.errors.inc();
        reason.to_owned()
    }
}
