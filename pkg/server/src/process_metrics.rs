//! Metrics of the process and of its disk, read on every scrape. A value that the system does not
//! provide is left out.

use std::fmt;
use std::path::PathBuf;

use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric};
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::counter::ConstCounter;
use prometheus_client::metrics::gauge::ConstGauge;
use tailwater_config::Config;

#[derive(Debug)]
pub(crate) struct ProcessCollector {
    /// Start of the server in seconds since 1970.
    started: i64,
    /// Folder of the write-ahead log, if this process has one.
    folder: Option<PathBuf>,
}

impl ProcessCollector {
    pub(crate) fn new(config: &Config) -> Self {
        let has_log = config.target.ingests() && config.ingester.wal.enabled;
        Self { started: jiff::Timestamp::now().as_second(), folder: has_log.then(|| config.wal_dir()) }
    }
}

impl Collector for ProcessCollector {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let help = "Always 1, labelled with the version of the binary";
        let mut info = encoder.encode_descriptor("tailwater_build_info", help, None, MetricType::Gauge)?;
        ConstGauge::new(1_i64).encode(info.encode_family(&[("version", env!("CARGO_PKG_VERSION"))])?)?;

        let usage = tailwater_os::process::own_usage();
        if let Some(usage) = usage {
            let help = "User and system CPU time of the process";
            let metric = encoder.encode_descriptor("process_cpu_seconds", help, None, MetricType::Counter)?;
            ConstCounter::new(usage.cpu.as_secs_f64()).encode(metric)?;
        }

        let resident = usage.map(|usage| usage.resident);
        let disk = self.folder.as_ref().and_then(|folder| rustix::fs::statvfs(folder).ok());
        let free = disk.as_ref().map(|disk| disk.f_bavail.saturating_mul(disk.f_frsize));
        let size = disk.as_ref().map(|disk| disk.f_blocks.saturating_mul(disk.f_frsize));

        for (name, help, value) in [
            (
                "process_start_time_seconds",
                "Start time of the server in seconds since the Unix epoch",
                self.started.try_into().ok(),
            ),
            ("process_resident_memory_bytes", "Resident memory of the process", resident),
            ("tailwater_disk_free_bytes", "Space that is available on the file system of the write-ahead log", free),
            ("tailwater_disk_size_bytes", "Size of the file system of the write-ahead log", size),
        ] {
            let Some(value) = value else { continue };
            let gauge = ConstGauge::new(i64::try_from(value).unwrap_or(i64::MAX));
            gauge.encode(encoder.encode_descriptor(name, help, None, MetricType::Gauge)?)?;
        }
        Ok(())
    }
}
