//! The two protocols of `pods/portforward`: channels in a WebSocket, and SPDY without its headers.

use std::collections::HashMap;
use std::io;
use std::net::SocketAddr;

use futures_util::{SinkExt as _, StreamExt as _};
use hyper::upgrade::Upgraded;
use hyper_util::rt::TokioIo;
use serde_json::Value;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::sync::{mpsc, watch};
use tokio_tungstenite::WebSocketStream;
use tokio_tungstenite::tungstenite::Message;
use tokio_tungstenite::tungstenite::handshake::derive_accept_key;
use tokio_tungstenite::tungstenite::protocol::Role;

use super::State;

const REFUSED: &[u8] = b"error forwarding port: connection refused";
const CONTROL: u32 = 0x8003_0000;
const FIN: u8 = 1;

/// Answers with the upgrade, and forwards until the test breaks the tunnels.
pub(super) fn accept(
    request: hyper::Request<Value>,
    to: Option<SocketAddr>,
    mut state: watch::Receiver<State>,
) -> hyper::Response<()> {
    let key = request.headers().get("sec-websocket-key").map(|key| derive_accept_key(key.as_bytes()));
    let port = request.uri().query().and_then(|query| query.strip_prefix("ports=")?.parse().ok()).unwrap_or(0);
    let headers = match &key {
        Some(key) => vec![
            ("upgrade", "websocket"),
            ("sec-websocket-accept", key),
            ("sec-websocket-protocol", "v4.channel.k8s.io"),
        ],
        None => vec![("upgrade", "SPDY/3.1"), ("x-stream-protocol-version", "portforward.k8s.io")],
    };
    let response = hyper::Response::builder().status(101).header("connection", "Upgrade");
    let response = headers.into_iter().fold(response, |response, (name, value)| response.header(name, value));
    let (breaks, is_websocket) = (state.borrow().tunnel_breaks, key.is_some());
    tokio::spawn(async move {
        let Ok(connection) = hyper::upgrade::on(request).await.map(TokioIo::new) else { return };
        let copying =
            async { if is_websocket { websocket(connection, to, port).await } else { spdy(connection, to).await } };
        let broken = async { state.wait_for(|state| state.tunnel_breaks != breaks).await.is_ok() };
        tokio::select! {
            _ = Box::pin(copying) => {}
            _ = broken => {}
        }
    });
    response.body(()).expect("the headers are valid")
}

async fn connect(to: Option<SocketAddr>) -> Option<TcpStream> {
    TcpStream::connect(to?).await.ok()
}

async fn websocket(connection: TokioIo<Upgraded>, to: Option<SocketAddr>, port: u16) -> io::Result<()> {
    let mut socket = WebSocketStream::from_raw_socket(connection, Role::Server, None).await;
    let message = |channel: u8, data: &[u8]| Message::binary([&[channel], data].concat());
    for channel in [0, 1] {
        socket.send(message(channel, &port.to_le_bytes())).await.map_err(io::Error::other)?;
    }
    let Some(mut pod) = connect(to).await else {
        socket.send(message(1, REFUSED)).await.map_err(io::Error::other)?;
        // Closing with unread data would reset the connection, which can discard that message.
        while let Some(Ok(_)) = socket.next().await {}
        return Ok(());
    };
    let mut buffer = vec![0; 32 << 10];
    loop {
        tokio::select! {
            received = socket.next() => match received {
                Some(Ok(Message::Binary(bytes))) if bytes.first() == Some(&0) => pod.write_all(&bytes[1..]).await?,
                _ => return Ok(()),
            },
            length = pod.read(&mut buffer) => match length? {
                0 => return Ok(()),
                length => socket.send(message(0, &buffer[..length])).await.map_err(io::Error::other)?,
            },
        }
    }
}

fn frame(first: u32, flags: u8, data: &[u8]) -> Vec<u8> {
    [&first.to_be_bytes(), &(u32::from(flags) << 24 | data.len() as u32).to_be_bytes(), data].concat()
}

/// Clients open a stream for errors and then one for data, so their headers need not be read.
async fn spdy(connection: TokioIo<Upgraded>, to: Option<SocketAddr>) -> io::Result<()> {
    let ((mut input, mut output), (frames, mut queued)) = (tokio::io::split(connection), mpsc::channel::<Vec<u8>>(16));
    let (mut pods, mut tasks) = (HashMap::new(), tokio::task::JoinSet::new());
    tasks.spawn(async move {
        while let Some(frame) = queued.recv().await
            && output.write_all(&frame).await.is_ok()
        {}
    });
    loop {
        let (first, second) = (input.read_u32().await?, input.read_u32().await?);
        let mut data = vec![0; (second & 0xff_ffff) as usize];
        input.read_exact(&mut data).await?;
        if let Some(pod) = pods.get_mut(&first) {
            tokio::net::tcp::OwnedWriteHalf::write_all(pod, &data).await?;
        }
        let Some(id) = data.first_chunk().map(|id| u32::from_be_bytes(*id)).filter(|_| first == CONTROL | 1) else {
            continue;
        };
        frames.send(frame(CONTROL | 2, 0, &id.to_be_bytes())).await.map_err(io::Error::other)?;
        if id % 4 == 1 {
            continue;
        }
        let Some((mut reader, writer)) = connect(to).await.map(TcpStream::into_split) else {
            frames.send(frame(id - 2, FIN, REFUSED)).await.map_err(io::Error::other)?;
            continue;
        };
        pods.insert(id, writer);
        let (frames, mut buffer) = (frames.clone(), vec![0; 32 << 10]);
        tasks.spawn(async move {
            while let Ok(length @ 1..) = reader.read(&mut buffer).await
                && frames.send(frame(id, 0, &buffer[..length])).await.is_ok()
            {}
            let _closed = frames.send([frame(id, FIN, &[]), frame(id - 2, FIN, &[])].concat()).await;
        });
    }
}
