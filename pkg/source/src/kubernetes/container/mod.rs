//! Reads one container of a pod through all its runs.
//!
//! The API returns the current run and the one before. The end of a response says nothing about the
//! container, so its status decides what follows. That status may lag behind a restart.

mod response;

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use tailwater_model::Timestamp;
use tailwater_model::format::format_count;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use super::api::{Api, path};
use super::objects::{ContainerStatus, Pod, StateDetails};
use crate::NoticeKind;
use crate::checkpoint::TimePosition;
use crate::context::{BACKOFF, Context, SourceError};
use crate::http::escape;
use crate::notice::ordinal;
use crate::timed::{End, Origin, Overlap, TimedInput, parse_time, split_time};

/// A run that ended within this time before the first look is read too.
const RECENT_CRASH: Duration = Duration::from_secs(600);
const DEFAULT_GRACE_SECONDS: u32 = 30;
const GRACE_MARGIN: Duration = Duration::from_secs(5);

pub(super) type Handover = Arc<tokio::sync::Mutex<Option<TimePosition>>>;

/// The log that a request asks for.
#[derive(Clone, Copy)]
struct Run {
    /// The number of restarts before it.
    number: u64,
    is_previous: bool,
    /// True if its last line is complete without a newline.
    has_ended: bool,
    /// Leave the response if it lacks the known lines, because it may be that of a later run.
    may_be_later: bool,
}

pub(super) struct ContainerReader {
    context: Arc<Context>,
    api: Arc<Api>,
    updates: watch::Receiver<Arc<Pod>>,
    pod: Arc<Pod>,
    name: String,
    input: TimedInput,
    origin: Origin,
    /// The run and container ID at the last look.
    announced: Option<(u64, String)>,
    /// The last notice about a waiting container.
    waiting_notice: String,
    /// True if the last response ended normally, or there is no log.
    is_caught_up: bool,
    /// True while a response is open.
    is_reading: bool,
    /// True while it counts in
    /// [`KubernetesOptions::open_logs`](crate::KubernetesOptions::open_logs).
    is_open: bool,
    /// The end of the last response, if it had no newline. Another request shows if that is all.
    unfinished: Vec<u8>,
    /// The average time between lines.
    usual_pause: Duration,
}

/// Returns true if a run has ended within [`RECENT_CRASH`], or at an unknown time.
fn is_recent(end: &StateDetails) -> bool {
    parse_time(end.finished_at.as_bytes()).is_none_or(|time| Timestamp::now().since(time) < RECENT_CRASH)
}

/// Returns true for the end that the kubelet makes up for a waiting container when its pod ends.
fn was_never_created(status: &ContainerStatus) -> bool {
    let is_made_up = status.state.terminated.as_ref().is_some_and(|end| end.reason == "ContainerStatusUnknown");
    is_made_up && status.container_id.is_empty() && status.restart_count == 0 && status.last_state.terminated.is_none()
}

impl ContainerReader {
    pub(super) fn new(
        context: &Arc<Context>,
        api: &Arc<Api>,
        updates: watch::Receiver<Arc<Pod>>,
        name: &str,
        origin: Origin,
    ) -> Self {
        let pod = Arc::clone(&updates.borrow());
        let mut input = TimedInput::new(context, &format!("{}/{name}", pod.metadata.uid), origin);
        input.position.name = format!("{}/{name}", pod.metadata.name);
        input.note_creation(parse_time(pod.metadata.creation_timestamp.as_bytes()));
        Self {
            context: Arc::clone(context),
            api: Arc::clone(api),
            updates,
            pod,
            name: name.to_owned(),
            input,
            origin,
            announced: None,
            waiting_notice: String::new(),
            is_caught_up: true,
            is_reading: false,
            is_open: false,
            unfinished: Vec::new(),
            usual_pause: Duration::ZERO,
        }
    }

    /// A pod whose labels change may be selected again. `handover` passes the position on then.
    pub(super) async fn run(mut self, handover: Handover) {
        let mut handover = handover.lock().await;
        if let Some(position) = handover.take() {
            self.input.position = position;
            self.origin = Origin::Existing;
        }

        let context = Arc::clone(&self.context);
        let mut updates = self.updates.clone();
        let grace = self.pod.spec.termination_grace_period_seconds.unwrap_or(DEFAULT_GRACE_SECONDS);
        let expiry = async {
            while updates.changed().await.is_ok() {}
            sleep(Duration::from_secs(grace.into()) + GRACE_MARGIN).await;
            // Lines that wait for a slow server cannot be asked for again.
            while !context.sink.has_room() && context.pause(GRACE_MARGIN).await {}
        };

        tokio::select! {
            () = Box::pin(self.follow()) => {}
            () = expiry => self.is_caught_up = self.is_reading && !self.input.was_paused,
            () = context.sink.stopped() => {}
        }
        self.input.finish();
        self.set_open(false);

        if self.is_deleted() && !context.sink.is_stopped() {
            self.push_unfinished();
            if !self.is_caught_up {
                self.input
                    .notify(NoticeKind::Gap, "lines may be missing: the pod was deleted before it was read to its end");
            } else if !self.input.position.ended && self.announced.is_some() {
                self.input.notify(NoticeKind::Ended, "pod deleted");
            }

            self.input.forget();
            *handover = Some(self.input.position);
        }
    }

    fn set_open(&mut self, is_open: bool) {
        let open_logs = &self.context.options.kubernetes.open_logs;
        if is_open && !self.is_open {
            open_logs.fetch_add(1, Ordering::Relaxed);
        } else if !is_open && self.is_open {
            open_logs.fetch_sub(1, Ordering::Relaxed);
        }
        self.is_open = is_open;
    }

    fn push_unfinished(&mut self) {
        if let Some((time, text)) = split_time(&std::mem::take(&mut self.unfinished)) {
            let has_ended = self.input.position.ended;
            self.input.begin(Overlap::NotExpected);
            self.input.push(0, time, text, text.len() as u64);
            self.input.position.ended = has_ended;
            self.input.finish();
        }
    }

    fn is_deleted(&self) -> bool {
        self.updates.has_changed().is_err()
    }

    async fn follow(&mut self) {
        let context = Arc::clone(&self.context);
        let mut backoff = BACKOFF;
        let mut permit = None;
        loop {
            let is_last = self.is_deleted() || !context.options.follow;
            let pod = Arc::clone(&self.updates.borrow_and_update());
            self.pod = Arc::clone(&pod);

            let status = pod.status_of(&self.name);
            let latest = self.input.position.latest;
            let mut delay = Duration::MAX;
            if let Some(status) = status.filter(|status| self.has_unread_lines(status)) {
                if permit.is_none() {
                    self.is_caught_up = false;
                    permit = context.stream_permit(&self.input.position.name).await;
                    continue;
                }

                let result = self.read_runs(status).await;
                // The end of an earlier run says nothing about a run that could not be opened.
                if result.is_err() && self.input.position.run < Some(status.restart_count) {
                    self.is_caught_up = false;
                }
                if self.input.position.latest > latest {
                    backoff.reset();
                }
                delay = backoff.next_delay();

                match result {
                    Ok(End::Reopen) => continue,
                    Ok(End::Broken) if !context.options.follow => {
                        self.input.notify(NoticeKind::Error, "connection lost")
                    }
                    Ok(End::Broken) => self.input.report_lost_connection(),
                    Ok(_) => {}
                    // The watch is about to report another state, or the deletion.
                    Err(SourceError { status: Some(400), text, .. }) if text.contains(" in pod ") => {}
                    Err(SourceError { status: Some(404), text, .. })
                        if text.contains(&format!("{:?}", pod.metadata.name)) => {}
                    // The kubelet refuses in its own words if the deletion overtakes the request.
                    Err(SourceError { status: Some(400 | 404), .. }) if self.is_caught_up && self.is_gone().await => {}
                    Err(failure) => {
                        let name = if failure.status.is_some() { &self.input.position.name } else { &context.name };
                        context.sink.notify(failure.kind(), name, &failure.text);
                        self.is_caught_up = false;

                        if let Some(pause) = failure.delay
                            && (!is_last || failure.is_throttled())
                        {
                            sleep(pause).await;
                            continue;
                        }
                    }
                }
            } else if self.input.position.run.is_none() {
                // Its first run begins after our start.
                self.origin = Origin::New;
                self.input.tail = None;
                self.input.repeats_history = false;
            }

            if !status.is_some_and(|status| self.has_unread_lines(status)) {
                permit = None;
            }
            if let Some(status) = status {
                self.report_waiting(status);
            }
            if is_last {
                return;
            }
            let _either = timeout(delay, self.updates.changed()).await;
        }
    }

    fn has_unread_lines(&self, status: &ContainerStatus) -> bool {
        let position = &self.input.position;
        if position.run.is_none() && self.announced.is_none() && was_never_created(status) {
            return false;
        }

        let ContainerStatus { state, last_state, restart_count, .. } = status;
        let is_read = position.ended && position.run >= Some(*restart_count) && !self.input.repeats_history;
        match state.running {
            Some(_) => !(is_read && self.has_pod_ended()),
            None => !is_read && (state.terminated.is_some() || last_state.terminated.is_some()),
        }
    }

    fn has_pod_ended(&self) -> bool {
        matches!(self.pod.status.phase.as_str(), "Succeeded" | "Failed")
    }

    /// Reads the rest of the previous run if there is one, and then the current run.
    async fn read_runs(&mut self, status: &ContainerStatus) -> Result<End, SourceError> {
        if self.announced.is_some() || self.is_deleted() {
            self.check_identity().await?;
        }

        let count = status.restart_count;
        let is_waiting = status.state.waiting.is_some();
        let has_crashed = status.last_state.terminated.as_ref().is_some_and(is_recent);
        let has_failed = status.state.terminated.as_ref().is_some_and(|end| is_recent(end) && end.exit_code != 0);
        let has_ended = status.state.running.is_none() || self.has_pod_ended();
        let previous = Run { number: count.saturating_sub(1), is_previous: true, has_ended: true, may_be_later: false };
        let mut current = Run { number: count, is_previous: false, has_ended, may_be_later: true };

        if self.input.repeats_history {
            // The end of each response ends the history, but this one has two parts.
            if has_crashed && !is_waiting && self.read(previous).await.is_ok() {
                self.input.repeats_history = true;
            }
            self.read(current).await?;
        }

        // The cause of a crash may precede the last lines, so such runs are read whole.
        if has_crashed || has_failed {
            self.input.tail = None;
        }

        let last_end = status.state.terminated.as_ref().or(status.last_state.terminated.as_ref());
        let could_not_start = has_ended && last_end.is_some_and(|end| end.reason == "StartError");
        if self.announced.is_none() && self.origin == Origin::New && !could_not_start {
            self.input.notify(NoticeKind::Started, "container started");
        }

        let (announced, id) = self.announced.get_or_insert_with(|| (count, status.container_id.clone())).clone();

        // While a container waits, both requests return the same run.
        let oldest_readable = if is_waiting { count } else { previous.number };
        let oldest_unread = self.oldest_unread_run();
        if let Some(unread) = oldest_unread
            && unread < oldest_readable
        {
            self.skip_runs(unread, oldest_readable);
        }

        let wants_previous = match oldest_unread {
            Some(unread) => unread < count,
            None => has_crashed || self.context.is_resumed,
        };

        if wants_previous && oldest_readable < count {
            match self.read(previous).await {
                Ok(Some(End::Closed) | None) => {}
                Ok(Some(end)) => return Ok(end),
                Err(SourceError { status: Some(200 | 400), text, .. }) => {
                    self.input.notify(NoticeKind::Gap, format!("lines of the previous run may be missing: {text}"));
                }
                Err(failure) => return Err(failure),
            }
        }

        if announced < count || (has_crashed && !is_waiting && oldest_unread.is_none_or(|unread| unread < count)) {
            self.report_restart(status);
        } else if id != status.container_id {
            self.input.position.known_run = None;
        }
        self.announced = Some((count, status.container_id.clone()));

        // The position is ahead of a status that lags behind a restart.
        current.number = count.max(self.input.position.run.unwrap_or(0));
        current.has_ended &= current.number == count;

        let end = self.read_current(current).await?;

        if self.input.position.ended
            && let Some(ended) = &status.state.terminated
        {
            self.input.notify(NoticeKind::Ended, format!("container ended with {}", ended.exit_text()));
        }
        Ok(end)
    }

    /// The first run with unread lines. `None` before the first look at an existing container.
    fn oldest_unread_run(&self) -> Option<u64> {
        let position = &self.input.position;
        match position.run {
            Some(run) if position.ended => Some(run + 1),
            Some(run) => Some(run),
            None => (self.origin == Origin::New).then_some(0),
        }
    }

    /// Reports the runs that the API no longer returns, and moves the position past them.
    fn skip_runs(&mut self, oldest_unread: u64, oldest_readable: u64) {
        let runs = format_count(oldest_readable - oldest_unread, "run");
        let text = format!("{runs} could not be read: it restarted more than once between two polls");
        self.input.notify(NoticeKind::Gap, text);

        self.input.position.run = Some(oldest_readable);
        self.input.position.ended = false;
    }

    fn report_restart(&self, status: &ContainerStatus) {
        let reason = match &status.last_state.terminated {
            Some(end) => format!(" ({})", end.exit_text()),
            None => String::new(),
        };
        self.input.notify(NoticeKind::Info, format!("restarted{reason}, {} time", ordinal(status.restart_count)));
    }

    /// Reads the current run, which may be the one after that of the status.
    async fn read_current(&mut self, mut run: Run) -> Result<End, SourceError> {
        if let Some(end) = self.read(run).await? {
            return Ok(end);
        }

        // If the previous run has the known lines, this was a restart and not a rotation.
        match self.read(Run { is_previous: true, has_ended: true, ..run }).await {
            Ok(Some(End::Closed)) if self.input.has_overlapped => {
                run.number += 1;
                run.has_ended = false;
            }
            Ok(Some(End::Broken)) => return Ok(End::Broken),
            _ => {}
        }

        Ok(self.read(Run { may_be_later: false, ..run }).await?.unwrap_or(End::Reopen))
    }

    fn pod_path(&self) -> String {
        format!("{}/{}", path("", &self.pod.metadata.namespace, "pods"), escape(&self.pod.metadata.name))
    }

    /// Fails if another pod has taken the name, or the pod is gone.
    async fn check_identity(&self) -> Result<(), SourceError> {
        let metadata = &self.pod.metadata;
        let present: Pod = match self.api.get(&self.pod_path(), "get pods", &metadata.namespace).await {
            Err(SourceError { status: Some(403), .. }) if !self.is_deleted() => return Ok(()),
            body => body?.json().await?,
        };

        if present.metadata.uid != metadata.uid {
            return Err(SourceError::temporary(format!("{:?} is another pod", metadata.name)).with_status(404));
        }
        Ok(())
    }

    /// Asks the API server, which knows of a deletion before the watch reports it.
    async fn is_gone(&self) -> bool {
        self.check_identity().await.is_err_and(|failure| failure.status == Some(404))
    }

    /// Explains once per change why a container does not run.
    fn report_waiting(&mut self, status: &ContainerStatus) {
        let Some(StateDetails { reason, message, .. }) = &status.state.waiting else { return };
        let text = match (reason.as_str(), &status.last_state.terminated) {
            ("" | "ContainerCreating" | "PodInitializing", _) => return,
            ("CrashLoopBackOff", Some(end)) => {
                // The message is `back-off 1m20s restarting failed container…`.
                let delay = message.split(' ').find_map(|word| word.parse::<jiff::SignedDuration>().ok());
                let next = delay.map(|delay| format!(", next try in about {} s", delay.as_secs())).unwrap_or_default();
                format!(
                    "restarts again and again ({}, last {}{next})",
                    format_count(status.restart_count, "time"),
                    end.exit_text()
                )
            }
            _ => format!("cannot start: {reason}: {message}").trim_end_matches([':', ' ']).to_owned(),
        };

        if text != self.waiting_notice {
            self.input.notify(NoticeKind::Warning, &text);
            self.waiting_notice = text;
        }
    }
}

#[cfg(test)]
mod tests;
