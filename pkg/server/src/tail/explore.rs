//! Tails of Grafana Explore. It sends only a query, reconnects with the same URL, and shows nothing
//! but lines: no close reason, no dropped entries. So the server keeps its resume token, and
//! reports everything else as a line.

use std::collections::VecDeque;
use std::sync::Arc;

use axum::http::HeaderMap;
use bytes::Bytes;
use ring::digest;
use tailwater_model::{Clock, LabelSet, Labels, Timestamp};
use tailwater_querier::{Error, ResumeMode, Session, SessionEvent, TailRequest};
use tailwater_wire::frame::{self, DroppedEntry, Extras, FrameEncoder, Notice, TailEncoding};

use super::bookmarks::{Bookmark, PreviousTail};
use super::end::TailEnd;
use super::socket::FrameSource;
use crate::app::App;

/// Headers that distinguish viewers of one query.
const VIEWER_HEADERS: [&str; 4] = ["x-scope-orgid", "x-forwarded-for", "x-grafana-user", "x-grafana-org-id"];

/// A hash that is equal for a request and its repetition.
pub(super) fn viewer_key(query_string: &str, headers: &HeaderMap, owner: Option<&str>) -> String {
    let mut hash = digest::Context::new(&digest::SHA256);
    for name in VIEWER_HEADERS {
        // Later addresses in a list are those of proxies, which may change.
        let first = headers.get(name).and_then(|value| value.as_bytes().split(|b| *b == b',').next());
        hash.update(first.unwrap_or_default());
        hash.update(b"\n");
    }
    hash.update(query_string.as_bytes());
    if let Some(owner) = owner {
        hash.update(format!("\n{owner}").as_bytes());
    }

    hash.finish().as_ref().iter().map(|b| format!("{b:02x}")).collect()
}

/// A frame with a line from the server. Explore shows no labels, so the line names its origin.
pub(super) fn notice_frame(encoding: &TailEncoding, now: Timestamp, text: &str) -> Bytes {
    let labels =
        Labels::from_pairs(vec![("__tailwater__".into(), "notice".into()), ("detected_level".into(), "warn".into())]);
    let mut encoder = FrameEncoder::new(encoding.clone());
    encoder.push(now, format!("[tailwater] {text}").as_bytes(), &LabelSet::from(&labels));
    encoder.finish(&[], &Extras::default())
}

pub(super) struct ExploreTail {
    pub(super) session: Session,
    bookmark: Bookmark,
    /// Token of the frame that is being written.
    unsent_token: Option<String>,
    /// The tail may be the successor of one whose position is unknown.
    may_have_gap: bool,
    notices: VecDeque<String>,
    encoding: TailEncoding,
    clock: Arc<dyn Clock>,
}

impl ExploreTail {
    /// Opens a tail, at the viewer's bookmark if there is one.
    pub(super) async fn open(app: &App, request: TailRequest, viewer: String) -> Result<Self, Error> {
        let mut request = TailRequest { resume: ResumeMode::WithTokens, notices: true, ..request };
        let previous = app.bookmarks.claim(&viewer);
        // In a cluster, the previous tail may have been on another member.
        let may_have_predecessor = previous != PreviousTail::Unknown || app.cluster.is_some();

        let mut token = None;
        if let PreviousTail::At(text) = previous
            && let Ok(verified) = app.querier.verify_token(&request, &text)
        {
            request.resume = ResumeMode::From(verified);
            token = Some(text);
        }
        let may_have_gap = may_have_predecessor && token.is_none();

        let encoding = request.encoding.clone();
        let session = app.querier.tail(request).await?;
        let bookmark =
            app.bookmarks.open(viewer, token.or_else(|| session.initial_token().map(|token| token.to_string())));
        let clock = Arc::clone(&app.clock);
        Ok(Self { session, bookmark, unsent_token: None, may_have_gap, notices: VecDeque::new(), encoding, clock })
    }

    /// Keeps the bookmark if Explore will reconnect.
    pub(super) fn finish(self, end: &TailEnd) {
        if *end == TailEnd::Disconnected {
            // Frames may have been lost on their way.
            self.bookmark.set(None);
        }
        if *end == TailEnd::Disconnected || end.is_resumable() {
            self.bookmark.keep();
        }
    }
}

impl FrameSource for ExploreTail {
    async fn next(&mut self) -> SessionEvent {
        // The socket asks for a frame only after it has written the previous one.
        if let Some(token) = self.unsent_token.take() {
            self.bookmark.set(Some(token));
        }
        if let Some(text) = self.notices.pop_front() {
            return SessionEvent::Frame(notice_frame(&self.encoding, self.clock.now(), &text));
        }

        let bytes = match self.session.next().await {
            SessionEvent::Frame(bytes) => bytes,
            end @ SessionEvent::End(_) => return end,
        };

        if let Some(oldest) = self.session.history_cut_at()
            && std::mem::take(&mut self.may_have_gap)
        {
            let oldest = jiff::Timestamp::from_nanosecond(oldest.nanos().into()).unwrap_or_default();
            self.notices.push_back(format!("Connected with the newest lines only. Lines before {oldest:.3} may be missing here; a query shows them."));
        }

        let (dropped, notices) = frame::reports(&bytes);
        self.notices.extend(dropped.iter().map(describe_dropped).chain(notices.iter().filter_map(describe_notice)));

        let token = frame::resume_token(&bytes);
        self.unsent_token = token.map(str::to_owned);
        SessionEvent::Frame(frame::with_resume(&bytes, token, &Extras::default()))
    }
}

fn describe_dropped(dropped: &DroppedEntry) -> String {
    let reason = dropped.labels.get("reason").map_or("dropped", String::as_str);
    match dropped.labels.get("dropped_lines") {
        Some(count) => format!("{count} lines are missing here ({reason})."),
        None => format!("Lines may be missing here ({reason})."),
    }
}

fn describe_notice(notice: &Notice) -> Option<String> {
    let what = notice.subject();
    match notice {
        Notice::Away { reason, .. } => Some(format!("Lines of {what} are delayed or missing: {reason}")),
        Notice::Back { .. } => Some(format!("New lines of {what} arrive again.")),
        Notice::Draining { .. } | Notice::NoToken { .. } => None,
    }
}
