//! The troubles that `tailwater cluster` names, as metrics.

use std::fmt;
use std::sync::Arc;

use prometheus_client::collector::Collector;
use prometheus_client::encoding::DescriptorEncoder;
use prometheus_client::metrics::MetricType;
use tailwater_cluster::Members;
use tailwater_cluster::health::{GENERAL_KINDS, Trouble, findings};
use tokio::sync::watch;

#[derive(Debug)]
pub(in crate::cluster) struct TroubleCollector {
    pub(in crate::cluster) me: String,
    pub(in crate::cluster) members: watch::Receiver<Arc<Members>>,
}

impl Collector for TroubleCollector {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let members = Arc::clone(&self.members.borrow());
        let findings = findings(&members);

        let help = "1 while this member has this kind of problem; run `tailwater cluster` for the remedy";
        let mut own = encoder.encode_descriptor("tailwater_member_trouble", help, None, MetricType::Gauge)?;
        for kind in Trouble::ALL.into_iter().filter(|trouble| *trouble != Trouble::StoreAlone).map(Trouble::name) {
            let has_it = findings.iter().any(|it| it.kind == kind && it.member.as_ref() == Some(&self.me));
            own.encode_family(&[("kind", kind)])?.encode_gauge(&i64::from(has_it))?;
        }

        let help = "1 while the cluster has this kind of problem, and no single member is at fault";
        let mut general = encoder.encode_descriptor("tailwater_cluster_trouble", help, None, MetricType::Gauge)?;
        for kind in GENERAL_KINDS {
            let has_it = findings.iter().any(|it| it.kind == kind && it.member.is_none());
            general.encode_family(&[("kind", kind)])?.encode_gauge(&i64::from(has_it))?;
        }
        Ok(())
    }
}
