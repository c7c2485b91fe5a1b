//! Requests over one connection that this crate opens itself, and on which hyper speaks HTTP.

use bytes::Bytes;
use http_body_util::Full;
use hyper::body::Incoming;
use hyper::client::conn::http1::{self, SendRequest};
use hyper::{Request, Response};
use hyper_util::rt::TokioIo;
use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_rustls::client::TlsStream;
use tokio_util::either::Either;

use super::CONNECT_TIMEOUT;
use crate::tls::HandshakeError;
use crate::{ClientError, ConnectError, Endpoint, TransportError};

type Sender = SendRequest<Full<Bytes>>;
type Stream = Either<TcpStream, Box<TlsStream<TcpStream>>>;

/// A connection that is opened on demand, and again after it has closed.
#[derive(Default)]
pub(super) struct DedicatedConnection {
    sender: Option<Sender>,
}

impl DedicatedConnection {
    pub(super) async fn connect(&mut self, endpoint: &Endpoint) -> Result<(), ClientError> {
        self.sender = Some(self.take_ready_sender(endpoint).await?);
        Ok(())
    }

    pub(super) async fn send(
        &mut self,
        endpoint: &Endpoint,
        request: Request<Bytes>,
    ) -> Result<Response<Incoming>, ClientError> {
        let mut sender = self.take_ready_sender(endpoint).await?;

        let response = sender.send_request(request.map(Full::new)).await;
        let response = response.map_err(|error| endpoint.transport_error(TransportError::of(&error)))?;

        self.sender = Some(sender);
        Ok(response)
    }

    async fn take_ready_sender(&mut self, endpoint: &Endpoint) -> Result<Sender, ClientError> {
        if let Some(mut sender) = self.sender.take()
            && sender.ready().await.is_ok()
        {
            return Ok(sender);
        }

        // Boxed, so that the state of a TLS handshake is no part of every request's future.
        let opened = timeout(CONNECT_TIMEOUT, Box::pin(open_stream(endpoint))).await;
        let stream = opened.map_err(|_| endpoint.connect_error(ConnectError::Timeout(CONNECT_TIMEOUT)))??;

        start_http(stream).await.map_err(|error| endpoint.transport_error(TransportError::of(&error)))
    }
}

async fn start_http(stream: Stream) -> hyper::Result<Sender> {
    let (mut sender, connection) = http1::handshake(TokioIo::new(stream)).await?;
    // Errors of the connection also fail the pending request, which reports them.
    tokio::spawn(connection.with_upgrades());

    sender.ready().await?;
    Ok(sender)
}

async fn open_stream(endpoint: &Endpoint) -> Result<Stream, ClientError> {
    let tcp = open_tcp(endpoint).await.map_err(|reason| endpoint.connect_error(reason))?;
    let Some(tls) = endpoint.tls() else { return Ok(Either::Left(tcp)) };

    match tls.connect(tcp).await {
        Ok(stream) => Ok(Either::Right(Box::new(stream))),
        Err(error) => Err(match HandshakeError::find(&error) {
            Some(reason) => ClientError::Tls { address: endpoint.address(), reason },
            None => endpoint.connect_error(error.into()),
        }),
    }
}

async fn open_tcp(endpoint: &Endpoint) -> Result<TcpStream, ConnectError> {
    let tcp = if let Some(file) = endpoint.address_file() {
        file.connect().await
    } else if let Some(proxy) = endpoint.proxy() {
        proxy.connect(&endpoint.address()).await?
    } else {
        TcpStream::connect(endpoint.host_and_port()).await?
    };

    tcp.set_nodelay(true)?;
    Ok(tcp)
}
