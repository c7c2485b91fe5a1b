//! Clients that are slow, silent or gone: they may be late but lose no line, their cost is bounded,
//! and others are not affected.

use tailwater_integration::tail::{self, TailEvent};
use tailwater_integration::{Batch, Checker, Client, Server, Tail, eventually, now_ns, within};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

/// Opens a tail on a plain socket that neither reads nor answers pings.
async fn mute_tail(client: &Client, query: &str) -> TcpStream {
    let target = tailwater_integration::client::target("/loki/api/v1/tail", &[("query", query)]);
    let mut socket = TcpStream::connect(client.addr()).await.unwrap();
    let request = format!(
        "GET {target} HTTP/1.1\r\nHost: x\r\nConnection: Upgrade\r\nUpgrade: websocket\r\nSec-WebSocket-Version: 13\r\n\
         Sec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==\r\n\r\n"
    );
    socket.write_all(request.as_bytes()).await.unwrap();
    let mut head = Vec::new();
    while !head.ends_with(b"\r\n\r\n") {
        head.push(within("the handshake", socket.read_u8()).await.unwrap());
    }
    let head = String::from_utf8(head).unwrap();
    assert!(head.starts_with("HTTP/1.1 101 "), "{head}");
    assert!(head.contains("s3pPLMBiTxaQ9kYGzzhZRbK+xOo="), "{head}");
    socket
}

pub(crate) async fn push_much(client: &Client, checker: &mut Checker, label: &str, pushes: usize) {
    for push in 0..pushes {
        let mut batch = Batch::new();
        for i in 0..500 {
            batch = batch.line(label, now_ns(), &format!("{push}/{i} {}", "0123456789".repeat(100)));
        }
        client.push_ok(&batch).await;
        checker.pushed("fake", &batch, true);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn slow_client_is_late_and_loses_nothing() {
    let mut server = Server::start_with_wide_limits().await;
    let client = server.client();
    let s = r#"{app="much"}"#;
    // Tails get all lines, whenever they join.
    let params = [("query", s), ("limit", "1000000")];
    let target = tailwater_integration::client::target("/loki/api/v1/tail", &params);
    let mut slow = Tail::open_with_small_buffer(&client, &target).await.ok().unwrap();
    let mut quick = client.tail(&params).await;
    let mut checker = Checker::new();

    let reader = tokio::spawn(async move { quick.lines(20_000).await });
    let serve_quick_tail = async {
        // 20 MB, much more than sockets and the queue of a tail may hold.
        push_much(&client, &mut checker, s, 40).await;
        let lines = within("the quick tail", reader).await.unwrap();
        checker.assert_exact("fake", &lines, |_, _| true);
    };
    let frames = slow.read_slowly_during(serve_quick_tail).await;

    let mut lines: Vec<_> = frames.iter().flat_map(tail::lines).collect();
    assert!(lines.len() < 20_000, "the quick tail has waited for the slow one");
    lines.extend(slow.lines(20_000 - lines.len()).await);
    checker.assert_exact("fake", &lines, |_, _| true);
    server.assert_healthy();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn stalled_client_is_disconnected_with_bounded_memory() {
    let mut server = Server::start_with_wide_limits().await;
    let client = server.client();
    let s = r#"{app="mute"}"#;
    let mut checker = Checker::new();
    let mut sockets = Vec::new();
    for _ in 0..20 {
        sockets.push(mute_tail(&client, s).await);
    }
    push_much(&client, &mut checker, s, 10).await;
    let before = server.resident_bytes();
    push_much(&client, &mut checker, s, 60).await;
    // The log holds 30 MB of lines once. Twenty queues with copies would need 600 MB.
    let grown = server.resident_bytes().saturating_sub(before);
    assert!(grown < 200_000_000, "{grown} bytes more with twenty clients that do not read");
    // Others are served meanwhile.
    let mut quick = client.tail(&[("query", s), ("limit", "100000")]).await;
    checker.assert_exact("fake", &quick.lines(35_000).await, |_, _| true);
    drop(quick);
    // Each is disconnected in the end, although it still reads nothing.
    let tails = async || client.get("/api/v1/tails").await.text();
    eventually("the mute tails to be let go", async || !tails().await.contains("mute")).await;
    // Data that was sent before can still be read. Then the connection ends.
    for mut socket in sockets {
        let mut rest = Vec::new();
        let read = within("the end of a mute tail", socket.read_to_end(&mut rest)).await;
        assert!(read.is_err() || !rest.is_empty());
    }
    server.assert_healthy();
}

#[tokio::test]
async fn client_without_pongs_is_served() {
    let server = Server::start().await;
    let client = server.client();
    let s = r#"{app="pongless"}"#;
    let mut socket = mute_tail(&client, s).await;
    let mut seen = Vec::new();
    let mut buffer = [0; 4096];
    // Three unanswered pings (0x89 0x00), then a line.
    while seen.windows(2).filter(|w| w == b"\x89\x00").count() < 3 {
        let n = within("pings", socket.read(&mut buffer)).await.unwrap();
        assert_ne!(n, 0, "cut off for not answering pings");
        seen.extend(&buffer[..n]);
    }
    client.push_ok(&Batch::one(s, "still-here")).await;
    while !String::from_utf8_lossy(&seen).contains("still-here") {
        let n = within("the line", socket.read(&mut buffer)).await.unwrap();
        assert_ne!(n, 0, "cut off for not answering pings");
        seen.extend(&buffer[..n]);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn vanished_clients_free_their_resources() {
    let server = Server::with_config("limits_config:\n  max_concurrent_tail_requests: 10\n").await;
    let client = server.client();
    for round in 0..20 {
        let query = format!("{{app=\"vanish\"}} |= \"{round}\"");
        let mut sockets = Vec::new();
        for _ in 0..5 {
            sockets.push(mute_tail(&client, &query).await);
        }
        for (i, socket) in sockets.into_iter().enumerate() {
            if i % 2 == 0 {
                // End with a reset.
                socket.set_zero_linger().unwrap();
            }
        }
    }
    eventually("all places to be free again", async || {
        let mut tails = Vec::new();
        for _ in 0..10 {
            tails.push(client.tail(&[("query", r#"{app="vanish"}"#)]).await);
        }
        client.push_ok(&Batch::one(r#"{app="vanish"}"#, "x")).await;
        for tail in &mut tails {
            if !matches!(tail.event().await, TailEvent::Frame(_)) {
                return false;
            }
        }
        true
    })
    .await;
}

#[tokio::test]
async fn invalid_frames_end_only_their_connection() {
    let mut server = Server::start().await;
    let client = server.client();
    let s = r#"{app="frames"}"#;
    let mut good = client.tail(&[("query", s)]).await;

    // The server discards the payload of this frame as it arrives, so the length costs nothing.
    let mut endless = mute_tail(&client, s).await;
    endless.write_all(b"\x81\xff\x7f\xff\xff\xff\xff\xff\xff\xff\0\0\0\0").await.unwrap();

    let too_long_message = [&b"\x81\xff\0\0\0\0\0\x01\0\x01\0\0\0\0"[..], &vec![b'x'; 0x1_0001]].concat();
    // An unmasked frame, reserved bits, an unknown opcode, and a ping that is too long.
    let frames: [&[u8]; 5] =
        [b"\x81\x02hi", b"\xf1\x80\0\0\0\0", b"\x83\x80\0\0\0\0", b"\x89\xfe\x01\x00\0\0\0\0", &too_long_message];
    for frame in frames {
        let mut socket = mute_tail(&client, s).await;
        socket.write_all(frame).await.unwrap();

        // A reset is as good as an orderly end.
        let _ = within("the bad client's end", socket.read_to_end(&mut Vec::new())).await;
    }

    client.push_ok(&Batch::one(s, "x")).await;
    assert_eq!(good.lines(1).await[0].line, "x");
    server.assert_healthy();
}

/// Bounds the memory of idle tails. The bound is loose because the binary may be a test build.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn idle_tails_cost_little_memory() {
    const TAILS: u64 = 200;
    let server = Server::start_with_wide_limits().await;
    let client = server.client();
    let mut tails = Vec::new();
    for _ in 0..50 {
        tails.push(client.tail(&[("query", r#"{app="idle"}"#)]).await);
    }
    let before = server.resident_bytes();
    for _ in 0..TAILS {
        tails.push(client.tail(&[("query", r#"{app="idle"}"#)]).await);
    }
    client.push_ok(&Batch::one(r#"{app="idle"}"#, "x")).await;
    for tail in &mut tails {
        assert_eq!(tail.lines(1).await.len(), 1);
    }
    let each = server.resident_bytes().saturating_sub(before) / TAILS;
    assert!(each < 200 << 10, "{each} bytes per tail");
}
