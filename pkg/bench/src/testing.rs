//! A report for tests.

use std::collections::BTreeMap;

use super::delivery::new_latency_histogram;
use super::report::{IdleTailsReport, LatencyReport, LoadReport, PushReport, Report, ServerUsageReport, TailsReport};

pub(super) fn report() -> Report {
    let mut latency = new_latency_histogram();
    for micros in 1..=1000 {
        latency.record(micros).unwrap();
    }
    let latency = || LatencyReport::from(&latency);
    Report {
        addr: "http://x".into(),
        tag: "0123abcd".into(),
        load: LoadReport {
            streams: 2,
            tenants: 1,
            connections: 1,
            batch: 10,
            size: 180,
            rate: Some(1000),
            duration_seconds: 10.0,
            format: "protobuf",
            delay_for: 0,
            stuck_tails: 0,
            filter_tails: 0,
        },
        push: PushReport {
            accepted: 10_000,
            refused: 0,
            late: 0,
            lines_per_second: 1000.0,
            bytes_per_second: 180_000.0,
            seconds: 10.0,
            latency: latency(),
            reasons: BTreeMap::new(),
        },
        tails: Some(TailsReport {
            count: 1,
            delivered: 10_000,
            frames: 1000,
            latency: latency(),
            ..TailsReport::default()
        }),
        slow_tails: None,
        query: None,
        idle_tails: Some(IdleTailsReport { count: 100, resident_bytes_each: Some(12_288) }),
        server: Some(ServerUsageReport {
            cpu_seconds: 0.5,
            cpu_us_per_push: Some(500.0),
            cpu_us_per_pushed_line: Some(50.0),
            cpu_us_per_delivered_line: Some(50.0),
            resident_bytes: 10 << 20,
            peak_bytes: Some(20 << 20),
        }),
        own_cpu_seconds: Some(0.25),
    }
}
