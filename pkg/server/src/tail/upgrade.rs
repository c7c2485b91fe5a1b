//! The life of a WebSocket, from the response with status 101 to its end.

use std::sync::Arc;

use axum::extract::Request;
use futures_util::future::{Either, select};
use hyper::upgrade::Parts;
use hyper_util::rt::TokioIo;
use tracing::Instrument as _;

use super::end::TailEnd;
use super::socket::{ClientOptions, Conversation, Socket};
use crate::access::{Authenticated, Caller};
use crate::app::App;
use crate::http::connection::Connection;
use crate::http::listener::ConnectionGuard;

/// Takes over the connection of a request once its response is sent. The future gives the socket,
/// the bytes that the client has already sent, and guards that must live as long as the socket.
pub(super) fn upgrade(
    app: &App,
    mut request: Request,
) -> impl Future<Output = Option<(Socket, Vec<u8>, impl Send + use<>)>> + use<> {
    let upgrade = hyper::upgrade::on(&mut request);
    let metrics = app.metrics.clone();
    let grid_origin = app.tails.started_at;
    let guards = (app.tails.open(), request.extensions_mut().remove::<Arc<ConnectionGuard>>());
    async move {
        // All connections of this server have this type.
        let Parts { io, read_buf, .. } = upgrade.await.ok()?.downcast::<TokioIo<Connection>>().ok()?;
        // Usually empty. A copy frees hyper's read buffer of 8 KiB, which an idle tail must not
        // keep.
        Some((Socket::new(io.into_inner().into_raw(), metrics, grid_origin), read_buf.to_vec(), guards))
    }
}

/// Runs a socket until it ends, or until the caller's credential does.
pub(super) async fn run_authorized(
    app: &App,
    caller: Option<&Authenticated>,
    running: impl Future<Output = TailEnd> + Unpin,
) -> TailEnd {
    let Some((access, caller)) = app.access.as_deref().zip(caller) else { return running.await };
    // The credential is polled first, so that a backlog of frames cannot delay its end.
    match select(Box::pin(access.ended(caller)), running).await {
        Either::Left((reason, _)) => TailEnd::Unauthorized(reason),
        Either::Right((end, _)) => end,
    }
}

/// Serves the WebSocket of a request whose handshake is being answered.
pub(crate) fn converse(
    app: Arc<App>,
    request: Request,
    caller: Caller,
    options: ClientOptions,
    conversation: impl Conversation + 'static,
) {
    let upgraded = Box::pin(upgrade(&app, request));
    let mut conversation = Box::new(conversation);
    let serve = async move {
        let Some((mut socket, early_bytes, _guards)) = upgraded.await else {
            conversation.on_end(&TailEnd::Disconnected);
            return;
        };

        let running = Box::pin(socket.run(&early_bytes, &mut *conversation, options, app.tails.shutdown()));
        let end = run_authorized(&app, caller.credential(), running).await;
        let last_frame = conversation.on_end(&end);
        drop(conversation);

        if let Some(frame) = last_frame {
            Box::pin(socket.send(frame)).await;
        }
        Box::pin(socket.close(&end, ClientOptions { invites_retry: true, ..options })).await;
    };
    tokio::spawn(serve.in_current_span());
}
