use std::collections::VecDeque;

use prometheus_client::registry::Registry;
use tailwater_querier::EndReason;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinHandle;

use super::super::end::STALL_REASON;
use super::*;

/// Sends the frames of a list, then the end if there is one.
struct FrameList {
    frames: VecDeque<Bytes>,
    end: Option<EndReason>,
}

impl FrameSource for FrameList {
    async fn next(&mut self) -> SessionEvent {
        match (self.frames.pop_front(), self.end.take()) {
            (Some(frame), end) => {
                self.end = end;
                SessionEvent::Frame(frame)
            }
            (None, Some(end)) => SessionEvent::End(end),
            (None, None) => std::future::pending().await,
        }
    }
}

async fn open(
    frames: Vec<Bytes>,
    end: Option<EndReason>,
    options: ClientOptions,
) -> (TcpStream, JoinHandle<&'static str>, watch::Sender<bool>) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let client = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
    let (tcp, _) = listener.accept().await.unwrap();
    let mut socket = Socket::new(tcp, Metrics::register(&mut Registry::default()), Instant::now());
    let (shutdown, receiver) = watch::channel(false);
    let mut frames = FrameList { frames: frames.into(), end };
    let task = tokio::spawn(async move {
        let end = socket.run(b"", &mut frames, options, receiver).await;
        socket.close(&end, options).await;
        end.label()
    });
    (client, task, shutdown)
}

/// Reads one frame. Returns its first byte and its payload.
async fn frame(client: &mut TcpStream) -> Option<(u8, Vec<u8>)> {
    let first = client.read_u8().await.ok()?;
    let len = match client.read_u8().await.unwrap() {
        126 => u64::from(client.read_u16().await.unwrap()),
        127 => client.read_u64().await.unwrap(),
        short => u64::from(short),
    };
    let mut payload = vec![0; usize::try_from(len).unwrap()];
    client.read_exact(&mut payload).await.unwrap();
    Some((first, payload))
}

fn masked(first: u8, payload: &[u8]) -> Vec<u8> {
    let mut out = vec![first, 0x80 | u8::try_from(payload.len()).unwrap(), 0, 0, 0, 0];
    out.extend_from_slice(payload);
    out
}

fn close_frame(code: u16, reason: &str) -> (u8, Vec<u8>) {
    (0x88, [&code.to_be_bytes()[..], reason.as_bytes()].concat())
}

#[tokio::test]
async fn frames_are_sent_whole_and_followed_by_close() {
    let large = Bytes::from(vec![b'x'; 300_000]);
    let frames = vec![Bytes::from_static(b"{}"), large.clone()];
    let (mut client, task, _shutdown) = open(frames, Some(EndReason::MaxDuration), ClientOptions::default()).await;
    assert_eq!(frame(&mut client).await, Some((0x81, b"{}".to_vec())));
    assert_eq!(frame(&mut client).await, Some((0x81, large.to_vec())));
    assert_eq!(frame(&mut client).await, Some(close_frame(1011, "reached tail max duration limit")));
    assert_eq!(frame(&mut client).await, None);
    drop(client);
    assert_eq!(task.await.unwrap(), "max_duration");
}

#[tokio::test]
async fn connection_is_dropped_for_clients_that_resume() {
    let options = ClientOptions { drop_to_resume: true, ..ClientOptions::default() };
    let (mut client, _task, shutdown) = open(vec![Bytes::from_static(b"{}")], None, options).await;
    assert_eq!(frame(&mut client).await, Some((0x81, b"{}".to_vec())));
    shutdown.send(true).unwrap();
    assert_eq!(frame(&mut client).await, None);
    let (mut client, _task, _shutdown) =
        open(Vec::new(), Some(EndReason::Failed("disk error".to_owned())), options).await;
    assert_eq!(frame(&mut client).await, Some(close_frame(1011, "disk error")));
}

#[tokio::test]
async fn client_close_and_ping_are_answered() {
    let (mut client, task, _shutdown) = open(Vec::new(), None, ClientOptions::default()).await;
    client.write_all(&masked(0x81, b"ignored")).await.unwrap();
    client.write_all(&masked(0x89, b"hello")).await.unwrap();
    assert_eq!(frame(&mut client).await, Some((0x8a, b"hello".to_vec())));
    client.write_all(&masked(0x88, &[0x0f, 0xa0, b'b', b'y', b'e'])).await.unwrap();
    assert_eq!(frame(&mut client).await, Some(close_frame(4000, "")));
    assert_eq!(frame(&mut client).await, None);
    drop(client);
    assert_eq!(task.await.unwrap(), "client");

    let (mut client, task, _shutdown) = open(Vec::new(), None, ClientOptions::default()).await;
    client.write_all(&[0x81, 1, b'x']).await.unwrap();
    client.write_all(&[0; 8]).await.unwrap();
    let (first, payload) = frame(&mut client).await.unwrap();
    assert_eq!((first, &payload[..2]), (0x88, &1002u16.to_be_bytes()[..]));
    drop(client);
    assert_eq!(task.await.unwrap(), "protocol");
}

#[tokio::test]
async fn disconnect_ends_the_tail() {
    let (client, task, _shutdown) = open(Vec::new(), None, ClientOptions::default()).await;
    drop(client);
    assert_eq!(task.await.unwrap(), "gone");
}

#[tokio::test(start_paused = true)]
async fn pings_are_sent_every_second() {
    let begin = Instant::now();
    let (mut client, _task, _shutdown) = open(Vec::new(), None, ClientOptions::default()).await;
    for second in 1..=3 {
        assert_eq!(frame(&mut client).await, Some((0x89, Vec::new())));
        assert_eq!(begin.elapsed().as_secs(), second);
    }
}

#[tokio::test(start_paused = true)]
async fn heartbeats_follow_lines_and_pings() {
    let begin = Instant::now();
    let options = ClientOptions { heartbeat: Heartbeat::Periodic, ..ClientOptions::default() };
    let (mut client, _task, _shutdown) = open(vec![Bytes::from_static(b"{}")], None, options).await;
    let heartbeat = Some((0x81, HEARTBEAT_JSON.as_bytes().to_vec()));
    assert_eq!(frame(&mut client).await, Some((0x81, b"{}".to_vec())));
    assert_eq!(frame(&mut client).await, heartbeat);
    assert_eq!(begin.elapsed().as_millis() / 100, 6);
    for second in 1..=3 {
        assert_eq!(frame(&mut client).await, Some((0x89, Vec::new())));
        assert_eq!(frame(&mut client).await, heartbeat);
        assert_eq!(begin.elapsed().as_secs(), second);
    }
}

/// Returns the last frame that a client receives after it has not read for too long.
async fn last_frame_after_a_stall(options: ClientOptions) -> Option<(u8, Vec<u8>)> {
    // Runs in real time until the kernel's buffers are full, because paused time would not wait for
    // the kernel.
    let line = Bytes::from(vec![b'x'; 32 << 10]);
    let (mut client, task, _shutdown) = open(vec![line; 2048], None, options).await;
    tokio::time::sleep(Duration::from_millis(300)).await;
    tokio::time::pause();
    tokio::time::advance(Duration::from_secs(14)).await;
    tokio::time::resume();
    tokio::time::sleep(Duration::from_millis(50)).await;
    assert!(!task.is_finished());
    tokio::time::pause();
    for _ in 0..3 {
        tokio::time::advance(Duration::from_secs(1)).await;
        tokio::task::yield_now().await;
    }
    tokio::time::resume();
    assert_eq!(task.await.unwrap(), "stalled");
    let mut last = None;
    while let Some(frame) = frame(&mut client).await {
        last = Some(frame);
    }
    last
}

#[tokio::test]
async fn stalled_client_finds_the_close_reason() {
    let last = last_frame_after_a_stall(ClientOptions::default()).await;
    assert_eq!(last, Some(close_frame(1011, STALL_REASON)));
}

#[tokio::test]
async fn stalled_client_that_resumes_gets_no_close_frame() {
    let options = ClientOptions { drop_to_resume: true, ..ClientOptions::default() };
    let (first, payload) = last_frame_after_a_stall(options).await.unwrap();
    assert_eq!((first, payload.len()), (0x81, 32 << 10));
}

#[tokio::test(start_paused = true)]
async fn client_that_exits_on_reset_gets_pongs() {
    let options = ClientOptions { exits_on_reset: true, ..ClientOptions::default() };
    let (mut client, _task, _shutdown) = open(Vec::new(), None, options).await;
    assert_eq!(frame(&mut client).await, Some((0x8a, Vec::new())));
}

#[tokio::test]
async fn paused_client_may_write_and_read_to_the_end() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let mut client = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
    let metrics = Metrics::register(&mut Registry::default());
    let mut socket = Socket::new(listener.accept().await.unwrap().0, metrics.clone(), Instant::now());
    let options = ClientOptions { drop_to_resume: true, ..ClientOptions::default() };

    // The frame exceeds the client's buffer, so its end waits at the server.
    socket.stream.writable().await.unwrap();
    socket.out.push_text(Bytes::from(vec![b'x'; 1 << 20]));
    socket.write().unwrap();
    tokio::time::pause();
    assert_eq!(socket.close(&TailEnd::Stalled, options).await, Closing::Unanswered);
    tokio::time::resume();

    let (_shutdown, receiver) = watch::channel(false);
    let lingering = tokio::spawn(socket.linger(Duration::from_secs(60), receiver));
    client.write_all(&masked(0x8a, b"")).await.unwrap();
    assert_eq!(frame(&mut client).await.unwrap().1.len(), 1 << 20);
    assert_eq!(frame(&mut client).await, None);
    assert_eq!(metrics.tail_lingering_sockets.get(), 1);

    client.write_all(&masked(0x88, b"")).await.unwrap();
    tokio::time::timeout(Duration::from_secs(20), lingering).await.unwrap().unwrap();
    assert_eq!(metrics.tail_lingering_sockets.get(), 0);
}
