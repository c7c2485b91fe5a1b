//! A server takes none of Linux's transparent huge pages, which would raise its memory.

use tailwater_integration::ServerConfig;

#[tokio::test]
async fn server_forbids_huge_pages() {
    // With this variable, the server does not re-execute itself.
    let tuned = ServerConfig::new("").env("MIMALLOC_PURGE_DELAY", "200");

    for config in [ServerConfig::new(""), tuned] {
        let server = config.start().await;

        let status = std::fs::read_to_string(format!("/proc/{}/status", server.pid())).unwrap();
        assert!(!status.contains("THP_enabled:\t1"), "{status}");
    }
}
