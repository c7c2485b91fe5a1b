//! One server as its clients see it: the real binary, tested through its API. One module per topic.

#![expect(clippy::unwrap_used, reason = "in a test a panic is the failure")]

#[cfg(target_os = "linux")]
mod allocator;
mod backfill;
mod bad_input;
mod causes;
mod certificates;
mod cli;
mod client_library;
mod columns;
mod config_import;
mod confirm_date;
mod context;
mod deletes;
mod documents;
mod drilldown;
mod equal_entries;
mod expect;
mod formats;
mod http;
mod import;
mod limits;
mod manual;
mod metric_tail;
mod metrics;
mod monitoring;
mod new_errors;
mod other_sites;
mod partial_pushes;
mod push;
mod queries;
mod reading_commands;
mod receivers;
mod rejections;
mod related;
mod related_commands;
mod rules;
mod rules_commands;
mod shippers;
mod slow_tails;
mod status;
mod tail;
mod tail_clients;
mod tenancy;
mod tenant_tails;
mod unknown_system;
mod views;

/// Converts the lines of a query for the checker.
fn delivered(lines: Vec<tailwater_integration::client::QueryLine>) -> Vec<tailwater_integration::tail::TailLine> {
    lines
        .into_iter()
        .map(|line| tailwater_integration::tail::TailLine {
            labels: line.labels,
            timestamp: line.timestamp,
            line: line.line,
        })
        .collect()
}

/// Texts of lines.
fn texts(lines: &[tailwater_integration::client::QueryLine]) -> Vec<&str> {
    lines.iter().map(|line| line.line.as_str()).collect()
}
