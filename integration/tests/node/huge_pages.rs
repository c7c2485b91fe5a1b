//! The server's use of Linux's transparent huge pages.

use std::path::Path;

use tailwater_integration::Server;

/// Heavy ingest only lifts the ban, which has no effect on memory that never asked for huge pages.
#[tokio::test]
async fn idle_server_asks_for_huge_pages_and_forbids_them() {
    if !Path::new("/sys/kernel/mm/transparent_hugepage").exists() {
        return;
    }
    let server = Server::start().await;

    let status = std::fs::read_to_string(format!("/proc/{}/status", server.pid())).unwrap();
    let mappings = std::fs::read_to_string(format!("/proc/{}/smaps", server.pid())).unwrap();

    assert!(status.contains("THP_enabled:\t0"), "{status}");
    let flags = mappings.lines().filter_map(|line| line.strip_prefix("VmFlags:"));
    assert!(flags.flat_map(str::split_whitespace).any(|flag| flag == "hg"), "no mapping asks for huge pages");
}
