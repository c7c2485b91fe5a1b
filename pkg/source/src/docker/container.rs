//! Reads one container through all its runs. The end of a response does not mean the end of the
//! container, so its state decides what follows.

use std::sync::Arc;
use std::time::Duration;

use tailwater_model::Timestamp;
use tokio::sync::watch;
use tokio::time::Instant;

use super::decoder::Decoder;
use super::engine::{Details, Engine, LabelMap, label};
use super::rotation::{FirstRead, RotationGuard, Verdict};
use super::{compose, tail};
use crate::context::{BACKOFF, Context, SourceError, first_of};
use crate::notice::ordinal;
use crate::timed::{End, Origin, Overlap, TimedInput, parse_time};
use crate::{NoticeKind, Stream};

/// Time for the event with the exit code of a container that has been removed.
const EVENT_DELAY: Duration = Duration::from_millis(500);

/// The supervisor's knowledge of a container. Each change wakes its reader.
#[derive(Clone)]
pub(super) struct ContainerInfo {
    pub(super) engine: Arc<Engine>,
    pub(super) name: String,
    /// True if its compose service has several containers.
    pub(super) is_scaled: bool,
    /// True if it is named after its compose service.
    pub(super) is_service: bool,
    /// The exit code of the last run.
    pub(super) exit_code: Option<String>,
    /// True if it has run since the source started.
    pub(super) has_started: bool,
    /// The streams that the rules of a job give its outputs.
    pub(super) streams: Option<[Arc<Stream>; 2]>,
}

pub(super) fn service_name<'a>(name: &'a str, labels: &'a LabelMap) -> &'a str {
    let known = ["service_name", compose::SERVICE, "com.docker.swarm.service.name"].map(|key| label(labels, key));
    first_of(&[first_of(&known), name])
}

enum Step {
    /// The container has ended or not yet started, and everything is read.
    Wait,
    Continue,
    Pause,
    Stop,
}

/// The last run that the user has been told of.
struct AnnouncedRun {
    started_at: String,
    /// True if its end has been announced, or is of no interest.
    has_ended: bool,
}

pub(super) struct ContainerReader {
    context: Arc<Context>,
    id: String,
    input: TimedInput,
    info: watch::Receiver<ContainerInfo>,
    origin: Origin,
    guard: RotationGuard,
    first_read: Option<FirstRead>,
    details: Details,
    run: Option<AnnouncedRun>,
    restarts: u64,
    /// The end of the last response, if a run may have unread lines.
    last_end: Option<End>,
}

impl ContainerReader {
    pub(super) fn new(context: &Arc<Context>, id: &str, info: watch::Receiver<ContainerInfo>, origin: Origin) -> Self {
        let mut input = TimedInput::new(context, id, origin);
        if let Some(lines) = input.tail.and(context.options.docker.stored_tail) {
            input.tail = Some(lines);
            input.repeats_history = true;
        }
        input.position.name.clone_from(&info.borrow().name);
        Self {
            context: Arc::clone(context),
            id: id.to_owned(),
            input,
            info,
            origin,
            guard: RotationGuard::default(),
            first_read: None,
            details: Details::default(),
            run: None,
            restarts: 0,
            last_end: None,
        }
    }

    /// Leaves out the earlier runs of a container that has ended, and waits for its next one.
    pub(super) async fn skip_history(&mut self) {
        let position = &mut self.input.position;
        if self.input.tail.take().is_some() {
            position.first = self.context.started.0;
            position.from = self.context.started.0;
        }
        self.input.repeats_history = false;
        self.origin = if self.context.is_resumed { Origin::Existing } else { Origin::New };
        if !self.context.is_resumed && self.context.options.follow {
            self.context.sink.until_stopped(self.info.changed()).await;
        }
    }

    pub(super) async fn run(mut self) {
        let context = Arc::clone(&self.context);
        let mut backoff = BACKOFF;
        let mut permit = None;
        while !context.sink.is_stopped() {
            if permit.is_none() {
                permit = context.stream_permit(&self.input.position.name).await;
            }

            let step = self.step().await;
            if std::mem::take(&mut self.input.new_lines) > 0 {
                backoff.reset();
            }

            let delay = match step {
                Ok(Step::Continue) => continue,
                Ok(Step::Stop) => return,
                Ok(Step::Pause) => backoff.next_delay(),
                Ok(Step::Wait) => {
                    permit = None;
                    Duration::MAX
                }
                Err(SourceError { status: Some(404 | 409), .. }) => return self.report_removal().await,
                // Podman answers 500.
                Err(SourceError { status: Some(status), .. })
                    if status == 501 || self.details.host_config.log_config.driver == "none" =>
                {
                    let driver = &self.details.host_config.log_config.driver;
                    let text =
                        format!("cannot be read: its logging driver is {driver:?}. Start it with --log-driver local.");
                    return self.input.notify(NoticeKind::Error, text);
                }
                Err(failure) => {
                    // A failure of the engine is the same for all containers.
                    let name = if failure.status.is_some() { &self.input.position.name } else { &context.name };
                    context.sink.notify(NoticeKind::Error, name, failure.text);
                    failure.delay.unwrap_or_else(|| backoff.next_delay())
                }
            };

            if !context.options.follow {
                return;
            }

            let change = context.sink.until_stopped(tokio::time::timeout(delay, self.info.changed())).await;
            // The supervisor drops its end of the channel when the container is removed.
            if matches!(change, Some(Ok(Err(_)))) {
                return self.report_removal().await;
            }
        }
    }

    /// Looks at the container and reads one response.
    async fn step(&mut self) -> Result<Step, SourceError> {
        let info = self.info.borrow_and_update().clone();
        let context = Arc::clone(&self.context);
        let Some(details) = context.sink.until_stopped(info.engine.inspect(&self.id)).await else {
            return Ok(Step::Stop);
        };

        self.details = details?;
        let state = &self.details.state;
        let is_active = state.running || state.restarting || state.paused;
        if state.status == "created" {
            self.origin = Origin::New;
            self.input.tail = None;
            return Ok(Step::Wait);
        }

        self.input.note_creation(parse_time(self.details.created.as_bytes()));
        self.set_streams();
        self.announce_run(&info, is_active);

        let is_history = self.input.repeats_history;
        let follow = is_active && context.options.follow && !is_history;
        let start = self.input.request();
        let search = Box::pin(tail::of_whole_lines(&info.engine, &self.id, self.details.config.tty, start));
        let start = context.sink.until_stopped(search).await.flatten().unwrap_or(start);

        let history_end = info.engine.now();
        let requested = Instant::now();
        let request = info.engine.logs(&self.id, start, follow);
        let Some(body) = context.sink.until_stopped(request).await else {
            return Ok(Step::Stop);
        };
        let body = match body {
            // Old engines send the head of the response only with the first line.
            Err(_) if follow && requested.elapsed() >= crate::http::TIMEOUT => return Ok(Step::Continue),
            body => body?,
        };

        self.guard.begin(if follow { history_end } else { Timestamp::MAX });
        let end = self.read(body, &info.engine, is_active).await;
        if end == End::Closed && !is_active && !is_history {
            self.input.position.ended = true;
        }
        self.input.finish();
        self.last_end = Some(end);
        Ok(match end {
            End::Stopped => Step::Stop,
            End::Reopen => Step::Continue,
            _ if is_history => Step::Continue,
            End::Broken if !context.options.follow => return Err(SourceError::temporary("connection lost")),
            End::Broken => {
                self.input.report_lost_connection();
                Step::Pause
            }
            End::Closed if follow && self.input.new_lines == 0 => Step::Pause,
            End::Closed if follow => Step::Continue,
            End::Closed => {
                if !is_active {
                    self.announce_end(&self.details.state.exit_code.to_string());
                }
                Step::Wait
            }
        })
    }

    async fn read(&mut self, mut body: crate::http::Body, engine: &Engine, is_active: bool) -> End {
        let has_ended_before = parse_time(self.details.state.finished_at.as_bytes()).is_some();
        let mut decoder = Decoder {
            has_terminal: self.details.config.tty,
            is_podman: engine.is_podman,
            max_line_bytes: self.context.options.max_line_bytes,
            ..Decoder::default()
        };

        self.guard.file_bytes = self.details.host_config.log_config.rotation_bytes();
        self.guard.drops_repeats = engine.repeats_lines;
        let is_first = self.input.position.latest == 0
            && (self.origin == Origin::New || self.context.is_resumed)
            && !self.input.repeats_history;

        self.first_read = match self.details.host_config.log_config.full_bytes() {
            Some(bytes) if is_first => Some(FirstRead::new(bytes, engine.now())),
            _ => None,
        };
        self.input.begin(Overlap::Required);

        while !decoder.has_ended {
            match self.input.receive(&mut body, Instant::now() + self.guard.idle_limit()).await {
                Ok(bytes) => decoder.buffer.extend_from_slice(&bytes),
                // The container may be removed before its unfinished last line can be asked for.
                Err(End::Closed) if !is_active || (decoder.has_terminal && decoder.incomplete().is_none()) => {
                    decoder.has_ended = true;
                }
                Err(end) => {
                    self.guard.note_silence();
                    return end;
                }
            }

            if self.info.has_changed().unwrap_or(false) {
                self.details.name.clone_from(&self.info.borrow_and_update().name);
                self.set_streams();
            }
            decoder.restarted_before = has_ended_before.then(|| engine.now());

            let end = self.push_lines(&mut decoder, engine);
            self.input.incomplete = decoder.incomplete();
            if let Some(end) = end {
                return end;
            }
        }
        End::Closed
    }

    /// Passes the complete lines on. Returns a reason if the response must be left.
    fn push_lines(&mut self, decoder: &mut Decoder, engine: &Engine) -> Option<End> {
        loop {
            let line = match decoder.next() {
                Ok(line) => line?,
                Err(text) => {
                    self.input.notify(NoticeKind::Error, text);
                    return Some(End::Broken);
                }
            };

            match self.guard.check(&line, self.input.was_paused, || engine.now()) {
                Verdict::Reopen => return Some(End::Reopen),
                Verdict::Repeat => continue,
                Verdict::ClockSetBack => self.input.rewind(line.time, engine.now()),
                Verdict::Accept => {}
            }

            if let Some(first_read) = &mut self.first_read
                && first_read.is_full_with(&line)
            {
                self.first_read = None;
                let text = "its first lines may be missing (its log was full before it was read)";
                self.input.notify(NoticeKind::Gap, text);
            }

            self.input.push(line.output, line.time, line.text, line.size);
        }
    }

    fn set_streams(&mut self) {
        if let Some(streams) = &self.info.borrow().streams {
            return self.input.set_streams(streams);
        }

        let name = self.details.name.trim_start_matches('/');
        let all = &self.details.config.labels;
        let service = label(all, compose::SERVICE);
        let number = label(all, compose::NUMBER);
        let ContainerInfo { is_service, is_scaled, .. } = *self.info.borrow();
        let shown = if !is_service || compose::is_oneoff(all) {
            name.to_owned()
        } else if is_scaled {
            format!("{service}-{number}")
        } else {
            service.to_owned()
        };

        self.context.sink.rename(&self.input.position.name, &shown);
        let metadata =
            [("container_id", self.id.as_str()), ("image", &self.details.config.image), ("container_number", number)];
        self.input.set_streams(&["stdout", "stderr"].map(|output| {
            let mut labels = self.context.kept_labels(all);
            labels.extend([
                ("service_name", service_name(name, all)),
                ("job", "docker"),
                ("container", name),
                ("container_name", name),
                ("stream", output),
                ("source", output),
                ("compose_project", label(all, compose::PROJECT)),
                ("compose_service", service),
                ("swarm_stack", label(all, "com.docker.stack.namespace")),
                ("swarm_service", label(all, "com.docker.swarm.service.name")),
            ]);
            self.context.stream(&shown, &labels, &metadata)
        }));
    }

    fn announce_run(&mut self, info: &ContainerInfo, is_active: bool) {
        let started = &self.details.state.started_at;
        // The end of an earlier run matters only if its lines are shown as history.
        let mut is_old = false;
        match &self.run {
            Some(known) if known.started_at == *started => return,
            Some(_) => {
                self.restarts = self.details.restart_count.max(self.restarts + 1);
                let code = info.exit_code.as_ref().map(|code| format!(" (exit code {code})")).unwrap_or_default();
                self.input.notify(NoticeKind::Info, format!("restarted{code}, {} time", ordinal(self.restarts)));
            }
            None if self.origin == Origin::Existing => {
                is_old = !is_active && self.context.is_resumed && !self.input.repeats_history;
            }
            None => self.input.notify(NoticeKind::Started, "container started"),
        }

        if is_active {
            self.input.position.ended = false;
        }
        self.run = Some(AnnouncedRun { started_at: started.clone(), has_ended: is_old });
    }

    fn announce_end(&mut self, code: &str) {
        if let Some(run) = &mut self.run
            && !run.has_ended
        {
            run.has_ended = true;
            let reason = if self.details.state.oom_killed { " (out of memory)" } else { "" };
            self.input.notify(NoticeKind::Ended, format!("container ended with exit code {code}{reason}"));
        }
    }

    async fn report_removal(&mut self) {
        let _late =
            tokio::time::timeout(EVENT_DELAY, self.info.wait_for(|info| info.exit_code.is_some())).await.is_err();
        let ContainerInfo { exit_code, has_started, .. } = self.info.borrow().clone();
        let may_have_unread_lines = match self.last_end {
            Some(end) => end != End::Closed || self.input.incomplete.is_some(),
            None => has_started,
        };

        if may_have_unread_lines {
            let text = "lines may be missing: the container was removed before it was read to its end";
            self.input.notify(NoticeKind::Gap, text);
        }
        if let Some(code) = exit_code {
            self.announce_end(&code);
        }
        self.input.forget();
    }
}
