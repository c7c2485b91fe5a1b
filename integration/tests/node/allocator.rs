//! A server keeps no more memory than it needs: none of Linux's transparent huge pages, and none
//! that it has freed.

use tailwater_integration::{Server, ServerConfig, eventually_ok};

/// Resident KiB without the pages of files, which grow as more of the program runs.
fn read_anonymous_memory(server: &Server) -> u64 {
    let status = std::fs::read_to_string(format!("/proc/{}/status", server.pid())).unwrap();
    let amount = status.lines().find_map(|line| line.strip_prefix("RssAnon:")).unwrap();
    amount.replace("kB", "").trim().parse().unwrap()
}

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

#[tokio::test]
async fn idle_server_returns_free_memory() {
    let server = Server::with_config("distributor:\n  max_recv_msg_size: 32MB\n").await;
    let before = read_anonymous_memory(&server);

    // The allocator returns blocks of 32 MiB and more at once.
    let body = " ".repeat(24 << 20) + "x";
    let reply = server.client().send("POST", "/loki/api/v1/push", &[("Content-Type", "application/json")], body).await;
    assert_eq!(reply.status, 400, "{}", reply.text());

    eventually_ok("the memory of the body is returned", async || {
        let grown = read_anonymous_memory(&server).saturating_sub(before);
        if grown < 8 << 10 { Ok(()) } else { Err(format!("{grown} KiB are kept")) }
    })
    .await;
}
