//! One request for the log of a container, and the lines of its response.

use std::time::Duration;

use tailwater_model::{Labels, with_jitter};
use tokio::time::Instant;

use super::{ContainerReader, Run};
use crate::context::SourceError;
use crate::http::{Body, target};
use crate::lines::{EncodingChoice, LineReader};
use crate::scrape;
use crate::timed::{End, Overlap, split_time};

/// Connections die without a sign, so each is replaced within this time.
const CONNECTION_LIFE: Duration = Duration::from_secs(3600);
/// The shortest silence that suggests a missed rotation.
const MIN_SILENCE: Duration = Duration::from_secs(5);
/// Room for the timestamp before a line.
const TIME_BYTES: usize = 64;

impl ContainerReader {
    /// Reads one response. Returns `None` if it was left because of [`Run::may_be_later`].
    pub(super) async fn read(&mut self, run: Run) -> Result<Option<End>, SourceError> {
        let start = self.input.request();
        let is_history = self.input.repeats_history;
        let follow = self.context.options.follow && !run.has_ended && !is_history && !self.is_deleted();
        let since = start.since.and_then(|since| jiff::Timestamp::from_second(since.0 / 1_000_000_000).ok());
        let parameters = [
            ("container", self.name.as_str()),
            ("timestamps", "true"),
            ("follow", if follow { "true" } else { "" }),
            ("previous", if run.is_previous { "true" } else { "" }),
            ("sinceTime", &since.map(|since| since.to_string()).unwrap_or_default()),
            ("tailLines", &start.tail.map(|lines| lines.to_string()).unwrap_or_default()),
        ];

        let target = target(&format!("{}/log", self.pod_path()), &parameters);
        let body = self.api.get(&target, "get pods/log", &self.pod.metadata.namespace).await?;
        self.set_stream(run.number);

        let has_known_lines = self.input.position.known_run == Some(run.number);
        self.input.begin(if has_known_lines { Overlap::Required } else { Overlap::NotExpected });
        let was_complete = self.is_caught_up && self.input.position.run == Some(run.number);
        if !is_history {
            self.input.position.run = Some(run.number);
            self.input.position.ended = false;
        }

        self.is_reading = true;
        self.set_open(true);
        let mut result = self.read_lines(body, run, follow).await;
        self.is_reading = false;

        // The node removes the containers of a terminating pod at once.
        if result.is_err() && was_complete {
            self.push_unfinished();
            result = Ok(Some(End::Closed));
        }
        self.is_caught_up = matches!(result, Ok(Some(End::Closed)));
        self.set_open(!self.is_caught_up && result.is_ok());

        // An error in the body means that the node has deleted this log.
        if !is_history && run.has_ended && (self.is_caught_up || result.is_err()) {
            self.input.position.ended = true;
        }
        self.input.finish();
        result
    }

    async fn read_lines(&mut self, mut body: Body, run: Run, follow: bool) -> Result<Option<End>, SourceError> {
        let mut lines = LineReader::new(EncodingChoice::Raw, self.context.options.max_line_bytes + TIME_BYTES);
        let replace_at = Instant::now() + with_jitter(CONNECTION_LIFE);
        let mut is_closed = false;
        let mut error = None;
        let mut previous = None;

        while !is_closed {
            let is_at_risk = follow && self.api.misses_rotations && self.input.position.latest > 0;
            let silent_at = Instant::now() + (3 * self.usual_pause).max(MIN_SILENCE);
            let deadline = if is_at_risk { replace_at.min(silent_at) } else { replace_at };

            match self.input.receive(&mut body, deadline).await {
                Ok(bytes) => lines.push_bytes(&bytes),
                Err(End::Closed) => {
                    is_closed = true;
                    // A load balancer may end a response normally in the middle of a line.
                    if run.has_ended || self.is_deleted() || split_time(lines.unfinished()).is_none() {
                        lines.end();
                    } else {
                        self.unfinished = lines.unfinished().to_vec();
                    }
                }
                Err(end) => {
                    self.usual_pause = (2 * self.usual_pause).clamp(MIN_SILENCE / 2, CONNECTION_LIFE);
                    return Ok(Some(end));
                }
            }

            while let Ok(Some(line)) = lines.next_line() {
                // The kubelet's own errors come last and lack the newline. Other text without a
                // time is the rest of a long line that the other output has interrupted.
                let rest = if is_closed { None } else { previous.map(|time| (time, &line.text[..])) };
                let Some((time, text)) = split_time(&line.text).or(rest) else {
                    error = Some(String::from_utf8_lossy(&line.text).into_owned()).filter(|text| text.contains(' '));
                    continue;
                };

                if run.may_be_later && self.input.is_after_gap(time) {
                    return Ok(None);
                }

                if self.input.new_lines > 0
                    && let Some(previous) = previous
                {
                    self.usual_pause = (7 * self.usual_pause + time.since(previous).min(CONNECTION_LIFE)) / 8;
                }
                previous = Some(time);
                self.unfinished.clear();
                self.input.push(0, time, text, line.size() - (line.text.len() - text.len()) as u64);
            }
        }

        match error {
            Some(text) => Err(SourceError::temporary(format!("the node reports: {text}")).with_status(200)),
            None => Ok(Some(End::Closed)),
        }
    }

    fn set_stream(&mut self, restarts: u64) {
        let pod = &self.pod;
        let restarts = restarts.to_string();
        if let Some(session) = &self.context.options.kubernetes.session {
            let namespace = &pod.metadata.namespace;
            let name = &pod.metadata.name;
            let labels = [("namespace", namespace), ("pod", name), ("container", &self.name), ("session", session)];
            let labels = Labels::from_pairs(labels.map(|(name, value)| (name.into(), value.as_str().into())).into());
            return self.input.set_streams(&[scrape::stream(&self.input.position.name, Some(labels))]);
        }

        let job = format!("{}/{}", pod.metadata.namespace, self.name);
        let mut labels = self.context.kept_labels(&pod.metadata.labels);
        labels.extend([
            ("service_name", pod.service_name()),
            ("job", &job),
            ("namespace", &pod.metadata.namespace),
            ("container", &self.name),
            ("app", pod.app()),
            ("node_name", &pod.spec.node_name),
            // The reader's own host changes with each pod of an agent.
            ("host", &pod.spec.node_name),
        ]);

        let mut metadata = vec![("pod_uid", pod.metadata.uid.as_str()), ("restart", &restarts)];
        let per_pod = if self.context.options.kubernetes.pod_as_metadata { &mut metadata } else { &mut labels };
        per_pod.push(("pod", &pod.metadata.name));
        self.input.set_streams(&[self.context.stream(&self.input.position.name, &labels, &metadata)]);
    }
}
