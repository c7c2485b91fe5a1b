//! Information for the clients of tails when a member of a cluster shuts down: an open tail sends
//! one notice with the URLs of other nodes, and new tails are refused.

use std::sync::Arc;

use axum::extract::Request;
use axum::http::header::RETRY_AFTER;
use axum::http::{HeaderValue, StatusCode};
use axum::response::{IntoResponse, Response};
use serde_json::json;
use tailwater_querier::SessionEvent;
use tailwater_wire::frame::{Extras, FrameEncoder, Notice, TailEncoding};
use tokio::sync::watch;

use super::resume::RESUME_HEADER;
use super::socket::FrameSource;
use crate::api_error::ApiError;
use crate::app::App;
use crate::http::form::Form;
use crate::http::response;
use crate::read::query_string;

const STOPPING: &str = "Application is stopping";

/// URLs of the other nodes. `None` until the process shuts down.
type Draining = watch::Receiver<Option<Arc<[String]>>>;

/// Frames of another source, with the notice inserted when the process shuts down.
pub(super) struct WithDrainNotice<'a, F> {
    frames: &'a mut F,
    /// `None` if the client has not asked for notices, or has received this one.
    pending: Option<(Draining, TailEncoding)>,
}

impl<'a, F: FrameSource> WithDrainNotice<'a, F> {
    /// `pending` is `None` for clients that have not asked for notices. Otherwise it includes the
    /// encoding of their frames.
    pub(super) fn new(frames: &'a mut F, pending: Option<(Draining, TailEncoding)>) -> Self {
        Self { frames, pending }
    }
}

impl<F: FrameSource> FrameSource for WithDrainNotice<'_, F> {
    async fn next(&mut self) -> SessionEvent {
        let Some((draining, encoding)) = &mut self.pending else { return self.frames.next().await };
        let nodes = tokio::select! {
            biased;
            draining = draining.wait_for(Option::is_some) => draining.ok().and_then(|nodes| nodes.clone()),
            event = self.frames.next() => return event,
        };

        let notice = nodes.map(|nodes| {
            let notices = [Notice::Draining { nodes: nodes.to_vec() }];
            FrameEncoder::new(encoding.clone()).finish(&[], &Extras { notices: &notices, ..Extras::default() })
        });

        self.pending = None;
        match notice {
            Some(frame) => SessionEvent::Frame(frame),
            None => self.frames.next().await,
        }
    }

    fn on_message(&mut self, message: &[u8]) {
        self.frames.on_message(message);
    }
}

/// The response to a request for a new tail if this process shuts down. Clients that can resume at
/// another node get the URLs of the others.
pub(super) fn refuse_new_tail(app: &App, request: &Request) -> Option<Response> {
    if !app.is_stopping() {
        return None;
    }

    let headers = request.headers();
    let can_resume = headers.contains_key(RESUME_HEADER)
        || Form::parse(b"", &query_string(request.uri(), headers))
            .is_ok_and(|form| !form.get("resume").is_empty() || form.get("notices") == "true");
    if !can_resume {
        return Some(ApiError::new(StatusCode::SERVICE_UNAVAILABLE, STOPPING).retry_after(1).into_response());
    }

    let nodes = app.tails.draining().borrow().clone().unwrap_or_default();
    let mut response = response::ok("application/json", json!({ "error": STOPPING, "nodes": &*nodes }).to_string());
    *response.status_mut() = StatusCode::SERVICE_UNAVAILABLE;
    response.headers_mut().insert(RETRY_AFTER, HeaderValue::from_static("0"));
    Some(response)
}

#[cfg(test)]
mod tests {
    use super::*;

    struct Silent;

    impl FrameSource for Silent {
        async fn next(&mut self) -> SessionEvent {
            std::future::pending().await
        }
    }

    #[tokio::test]
    async fn drain_notice_is_sent_once_with_the_other_nodes() {
        let (sender, draining) = watch::channel(None);
        let mut silent = Silent;
        let encoding = TailEncoding::V1 { categorize: false, flags: Vec::new() };
        let mut frames = WithDrainNotice::new(&mut silent, Some((draining, encoding)));
        let timeout = std::time::Duration::from_millis(20);
        assert!(tokio::time::timeout(timeout, frames.next()).await.is_err());

        sender.send_replace(Some(["http://b:3100".to_owned()].into()));
        let text = r#"{"streams":[],"notices":[{"type":"draining","nodes":["http://b:3100"]}]}"#;
        let SessionEvent::Frame(frame) = frames.next().await else { panic!("the source has no end") };
        assert_eq!(frame, text);
        assert!(tokio::time::timeout(timeout, frames.next()).await.is_err());
    }
}
