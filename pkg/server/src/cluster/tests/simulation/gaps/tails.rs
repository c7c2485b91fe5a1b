//! The clients of log tails. They begin at the querier, because a WebSocket needs a real socket.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tailwater_model::{TenantIds, Timestamp};
use tailwater_querier::{LogTail, OnSlow, ResumeMode, SessionEvent, TailRequest};
use tailwater_visibility::Views;
use tailwater_wire::frame::{Notice, TailEncoding, TailFrame, decode_tail};
use tokio::task::JoinHandle;
use tokio::time::{sleep, timeout};

use super::super::process::{Endpoint, Process};
use super::Reader;
use super::stage::TENANT;

pub(super) const SELECTOR: &str = r#"{app="shop"}"#;

/// Makes the frame of one line larger than all that a feed keeps for slow clients.
const LARGE_LINE: &str = r#"line_format `{{ if eq .service_name "before" }}{{ repeat 1100000 "x" }}{{ end }}`"#;

/// Time after which an idle client asks for a token, as `ledger=true` does, or tries again.
const INTERVAL: Duration = Duration::from_secs(1);

/// The behaviour of a client while lines are lost.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Habit {
    Stays,
    Pauses,
    Leaves,
    /// Leaves, and also resumes after each frame with lines or reports.
    Hops,
}

#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum Activity {
    #[default]
    Reading,
    Paused,
    Disconnected,
}

pub(super) struct Tail {
    pub(super) reader: Reader,
    pub(super) habit: Habit,
    pub(super) host: usize,
    /// True if the client asks for tokens and notices.
    pub(super) has_extensions: bool,
    pub(super) seen: Arc<Mutex<Seen>>,
    task: Option<JoinHandle<()>>,
}

/// All that a client has received.
#[derive(Default)]
pub(super) struct Seen {
    /// Names, with the time of arrival.
    pub(super) lines: Vec<(String, Timestamp)>,
    pub(super) reports: Vec<Report>,
    pub(super) notices: Vec<Notice>,
    /// True if a frame had `"resumed":false`.
    pub(super) has_incomplete_resume: bool,
    pub(super) last_error: Option<String>,
    bookmark: Option<Bookmark>,
    activity: Activity,
}

/// The labels of an item of `dropped_entries`.
pub(super) type Report = BTreeMap<String, String>;

/// A token, and the numbers of lines and reports up to it. The server may repeat later ones.
struct Bookmark {
    token: String,
    lines: usize,
    reports: usize,
}

/// One connection of a [`Tail`].
struct Connection {
    server: Endpoint,
    habit: Habit,
    seen: Arc<Mutex<Seen>>,
}

impl Tail {
    pub(super) fn new(reader: Reader, habit: Habit, host: usize) -> Self {
        Self { reader, habit, host, has_extensions: true, seen: Arc::default(), task: None }
    }

    pub(super) fn without_extensions(self) -> Self {
        Self { has_extensions: false, ..self }
    }

    pub(super) fn describe(&self) -> String {
        let tokens = if self.has_extensions { "" } else { " without tokens" };
        format!("the client that {}{tokens}", format!("{:?}", self.habit).to_lowercase())
    }

    pub(super) fn fall_behind(&self) {
        self.set_activity(match self.habit {
            Habit::Stays => Activity::Reading,
            Habit::Pauses => Activity::Paused,
            Habit::Leaves | Habit::Hops => Activity::Disconnected,
        });
    }

    pub(super) fn set_activity(&self, activity: Activity) {
        self.seen.lock().activity = activity;
    }

    pub(super) fn has_line(&self, name: &str) -> bool {
        self.seen.lock().lines.iter().any(|(line, _)| line == name)
    }

    /// Opens or resumes the tail, if the client wants to read and has no connection.
    pub(super) fn connect(&mut self, process: &Process) {
        let can_open = self.task.as_ref().is_none_or(|task| task.is_finished() && self.has_extensions);
        if !can_open || self.seen.lock().activity != Activity::Reading {
            return;
        }
        let Some(server) = process.ready() else { return };

        let request = self.request(server.app.clock.now());
        let connection = Connection { server: server.clone(), habit: self.habit, seen: Arc::clone(&self.seen) };
        self.task = Some(process.spawn(connection.run(request)));
    }

    fn request(&self, now: Timestamp) -> TailRequest {
        let query = match self.reader {
            Reader::SlowTail => format!("{SELECTOR} | {LARGE_LINE}"),
            Reader::NewTail => format!("{SELECTOR} | new 7d"),
            Reader::RelatedTail => format!("{SELECTOR} | app in ({SELECTOR}) within 1s"),
            _ => SELECTOR.to_owned(),
        };
        let expr = tailwater_logql::parse_log(&query).unwrap();

        TailRequest {
            views: Views::unrestricted(TenantIds::parse(TENANT).unwrap()),
            owner: None,
            query: Arc::new(expr.compile_for_querier().unwrap()),
            expr,
            limit: 100,
            start: now,
            delay_for: Duration::ZERO,
            encoding: TailEncoding::V1 { categorize: false, flags: Vec::new() },
            on_slow: OnSlow::Wait,
            resume: if self.has_extensions { ResumeMode::WithTokens } else { ResumeMode::Disabled },
            notices: self.has_extensions,
            is_internal: false,
        }
    }
}

impl Connection {
    async fn run(self, mut request: TailRequest) {
        let querier = &self.server.app.querier;
        let token = self.seen.lock().return_to_bookmark();
        if let Some(token) = token {
            request.resume = ResumeMode::From(querier.verify_token(&request, &token).unwrap());
        }

        let result = match querier.tail_logs(request).await {
            Ok(session) => self.read(session).await,
            Err(error) => Err(error.to_string()),
        };
        if let Err(error) = result {
            self.seen.lock().last_error = Some(error);
            sleep(INTERVAL).await;
        }
    }

    async fn read(&self, mut session: LogTail) -> Result<(), String> {
        loop {
            let activity = self.seen.lock().activity;
            match activity {
                Activity::Reading => {}
                Activity::Paused => {
                    sleep(INTERVAL).await;
                    continue;
                }
                Activity::Disconnected => return Ok(()),
            }

            let frame = match timeout(INTERVAL, session.next()).await {
                Ok(SessionEvent::Frame(frame)) => decode_tail(&frame).unwrap(),
                Ok(SessionEvent::End(reason)) => return Err(format!("{reason:?}")),
                Err(_elapsed) => progress_frame(&mut session),
            };
            let has_content = !frame.streams.is_empty() || !frame.dropped.is_empty();
            let hops = self.habit == Habit::Hops && has_content && frame.resume.is_some();

            self.seen.lock().add(frame, self.server.app.clock.now());
            if hops {
                return Ok(());
            }
        }
    }
}

fn progress_frame(session: &mut LogTail) -> TailFrame {
    let Some(progress) = session.take_progress() else { return TailFrame::default() };
    let resume = progress.token.map(|token| token.to_string());
    TailFrame { resumed: progress.resumed, resume, ..TailFrame::default() }
}

impl Seen {
    fn add(&mut self, frame: TailFrame, now: Timestamp) {
        for stream in &frame.streams {
            self.lines.extend(stream.entries.iter().map(|_| (stream.labels["service_name"].clone(), now)));
        }
        self.reports.extend(frame.dropped.into_iter().map(|dropped| dropped.labels));
        self.notices.extend(frame.notices);
        self.has_incomplete_resume |= frame.resumed == Some(false);

        if let Some(token) = frame.resume {
            self.bookmark = Some(Bookmark { token, lines: self.lines.len(), reports: self.reports.len() });
        }
    }

    /// Forgets what came after the last token, and returns that.
    fn return_to_bookmark(&mut self) -> Option<String> {
        let bookmark = self.bookmark.as_ref()?;
        self.lines.truncate(bookmark.lines);
        self.reports.truncate(bookmark.reports);
        Some(bookmark.token.clone())
    }
}
