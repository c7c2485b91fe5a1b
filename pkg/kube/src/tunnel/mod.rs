//! A local port that leads to a port of a pod, as with `kubectl port-forward`.
//!
//! Each connection has its own request to the API server. So a break ends only that connection, and
//! the next one works again.

mod spdy;

use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;

use futures_util::{SinkExt as _, StreamExt as _};
use tailwater_source::SourceError;
use tailwater_source::kubernetes::{Api, Connection, path};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio::task::{JoinHandle, JoinSet};
use tokio_tungstenite::WebSocketStream;
use tokio_tungstenite::tungstenite::Message;
use tokio_tungstenite::tungstenite::handshake::client::generate_key;
use tokio_tungstenite::tungstenite::protocol::Role;

use crate::{Cluster, Error, ErrorKind};

/// Further connections wait.
const MAX_CONNECTIONS: usize = 64;
const READ_BYTES: usize = 32 << 10;
const RIGHT: &str = "create pods/portforward";

/// An open local port. Dropping it closes the port.
pub(crate) struct Tunnel {
    address: SocketAddr,
    failure: watch::Receiver<Option<Error>>,
    task: JoinHandle<()>,
}

impl Tunnel {
    pub(crate) async fn open(cluster: &Cluster, namespace: &str, pod: &str, port: u16) -> Result<Self, Error> {
        let failed = |error| Error::failed(format!("cannot listen on a local port: {error}"));
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.map_err(failed)?;
        let address = listener.local_addr().map_err(failed)?;

        let (report, failure) = watch::channel(None);
        let api = Arc::clone(&cluster.api);
        let target = format!("{}/{pod}/portforward", path("", namespace, "pods"));
        let task = tokio::spawn(async move {
            let mut connections = JoinSet::new();
            while let Ok((mut socket, _)) = listener.accept().await {
                while connections.try_join_next().is_some() {}
                if connections.len() >= MAX_CONNECTIONS {
                    connections.join_next().await;
                }

                let api = Arc::clone(&api);
                let target = target.clone();
                let report = report.clone();
                connections.spawn(async move {
                    let result = Box::pin(forward(&api, &target, port, &mut socket)).await;
                    // The reason is known before the client sees the end of its connection.
                    report.send_replace(result.err());
                });
            }
        });

        Ok(Self { address, failure, task })
    }

    /// The local port.
    pub(crate) fn address(&self) -> SocketAddr {
        self.address
    }

    /// The reason why the last connection ended, if that was a failure.
    pub(crate) fn failure(&self) -> Option<Error> {
        self.failure.borrow().clone()
    }
}

impl Drop for Tunnel {
    fn drop(&mut self) {
        self.task.abort();
    }
}

async fn forward(api: &Api, target: &str, port: u16, socket: &mut TcpStream) -> Result<(), Error> {
    let _unsupported = socket.set_nodelay(true);

    let key = generate_key();
    let headers = [
        ("upgrade", "websocket"),
        ("sec-websocket-version", "13"),
        ("sec-websocket-key", &key),
        ("sec-websocket-protocol", "v4.channel.k8s.io"),
    ];

    let copied = match api.upgrade("GET", &format!("{target}?ports={port}"), &headers, RIGHT).await {
        Ok(connection) => copy_websocket(connection, socket).await,
        // A WebSocket also needs the right `get`, which roles made for kubectl lack.
        Err(SourceError { status: Some(400 | 403 | 405), .. }) => {
            let connection = api.upgrade("POST", target, &spdy::HEADERS, RIGHT).await?;
            spdy::copy(connection, port, socket).await
        }
        Err(error) => return Err(error.into()),
    };
    copied.map_err(|error| Error::new(ErrorKind::Network, format!("the tunnel has broken: {error}")))
}

/// The first byte of a message is its channel: 0 for data, 1 for errors. Each begins with the port.
async fn copy_websocket(connection: Connection, socket: &mut TcpStream) -> io::Result<()> {
    let (mut out, mut messages) = WebSocketStream::from_raw_socket(connection, Role::Client, None).await.split();
    let (mut reader, mut writer) = socket.split();

    let sending = async {
        let mut buffer = vec![0; READ_BYTES];
        while let length @ 1.. = reader.read(&mut buffer[1..]).await? {
            out.send(Message::binary(buffer[..=length].to_vec())).await.map_err(io::Error::other)?;
        }
        Ok(())
    };

    let receiving = async {
        // The bytes of the port that each channel has yet to send.
        let mut port_bytes = [2, 2];
        while let Some(message) = messages.next().await {
            let Message::Binary(bytes) = message.map_err(io::Error::other)? else { continue };
            let [channel @ (0 | 1), data @ ..] = &bytes[..] else { continue };

            let skipped = std::mem::take(&mut port_bytes[usize::from(*channel)]);
            match (channel, data.get(skipped..).unwrap_or_default()) {
                (0, data) => writer.write_all(data).await?,
                (_, []) => {}
                (_, text) => return Err(io::Error::other(String::from_utf8_lossy(text))),
            }
        }
        Ok(())
    };

    tokio::select! {
        result = sending => result,
        result = receiving => result,
    }
}
