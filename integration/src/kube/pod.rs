//! A scripted pod: its containers, their runs and lines, and the object that the API shows.

use jiff::Timestamp;
use serde_json::{Value, json};

use super::End;

pub(super) const NODE: &str = "worker-1";
const GRACE_SECONDS: i64 = 30;

/// A response to log requests that overrides the status of the pod.
#[derive(Clone, Copy, Debug)]
pub enum LogFailure {
    /// 204.
    NoNode,
    /// 400.
    WaitingToStart,
    /// 500 without a reason.
    KubeletAway,
    /// 404, although the pod exists.
    NodeUnknown,
    /// 200, with the error in place of the log.
    ContainerGone,
}

#[derive(Default)]
pub(super) struct Run {
    pub(super) id: String,
    started: Timestamp,
    /// The state `terminated`.
    pub(super) end: Option<Value>,
    pub(super) lines: Vec<(Timestamp, String)>,
    /// Index of the first line of the newest file.
    pub(super) file_start: usize,
}

pub(super) struct Container {
    pub(super) name: String,
    pub(super) runs: Vec<Run>,
    /// The state `waiting`.
    pub(super) waiting: Option<Value>,
}

impl Container {
    /// Index of the run in `lastState`. It is the newest one while the container waits.
    pub(super) fn previous(&self) -> Option<usize> {
        self.runs.len().checked_sub(if self.waiting.is_some() { 1 } else { 2 })
    }

    fn status(&self) -> Value {
        let state = match (&self.waiting, self.runs.last()) {
            (None, Some(Run { end: Some(end), .. })) => json!({"terminated": end}),
            (None, Some(run)) => json!({"running": {"startedAt": format!("{:.0}", run.started)}}),
            (waiting, _) => json!({"waiting": waiting}),
        };
        let mut status = json!({
            "name": self.name,
            "image": "example",
            "imageID": "",
            "ready": state["running"].is_object(),
            "restartCount": self.runs.len().saturating_sub(1),
            "state": state,
            "lastState": self.previous().map_or(json!({}), |run| json!({"terminated": self.runs[run].end})),
        });
        if let Some(run) = self.runs.last() {
            status["containerID"] = json!(run.id);
        }
        status
    }
}

/// A pod. Methods about runs and lines apply to the container `app`, or to one that was just added.
#[derive(Default)]
pub struct Pod {
    pub(super) namespace: String,
    pub(super) name: String,
    pub(super) version: usize,
    pub(super) containers: Vec<Container>,
    pub(super) deleted: bool,
    pub(super) failure: Option<LogFailure>,
    pub(super) log_ends: Vec<End>,
    pub(super) zone_hours: i8,
    uid: String,
    metadata: Value,
    restarts: bool,
    selected: usize,
    clock: Option<Timestamp>,
}

impl Pod {
    pub(super) fn new(namespace: &str, name: &str, uid: String) -> Self {
        let created = format!("{:.0}", Timestamp::now());
        let metadata = json!({"namespace": namespace, "name": name, "uid": uid, "creationTimestamp": created});
        let (namespace, name) = (namespace.to_owned(), name.to_owned());
        let mut pod = Self { namespace, name, uid, metadata, restarts: true, ..Self::default() };
        pod.add("app");
        pod
    }

    /// Sets a label.
    pub fn label(&mut self, key: &str, value: &str) -> &mut Self {
        self.metadata["labels"][key] = json!(value);
        self
    }

    /// Sets an annotation.
    pub fn annotation(&mut self, key: &str, value: &str) -> &mut Self {
        self.metadata["annotations"][key] = json!(value);
        self
    }

    /// Sets the controller.
    pub fn owner(&mut self, kind: &str, name: &str) -> &mut Self {
        self.metadata["ownerReferences"] = json!([{"kind": kind, "name": name, "controller": true}]);
        self
    }

    /// Changes `restartPolicy` from `Always` to `Never`.
    pub fn never_restart(&mut self) -> &mut Self {
        self.restarts = false;
        self
    }

    /// Stops the node's clock at `nanoseconds` since 1970, until the next call.
    pub fn at(&mut self, nanoseconds: i64) -> &mut Self {
        self.clock = Timestamp::from_nanosecond(nanoseconds.into()).ok();
        self
    }

    /// Sets the offset from UTC in the timestamps of lines.
    pub fn zone(&mut self, hours: i8) -> &mut Self {
        self.zone_hours = hours;
        self
    }

    /// Adds a container that has not started.
    pub fn add(&mut self, name: &str) -> &mut Self {
        let waiting = Some(json!({"reason": "ContainerCreating"}));
        self.containers.push(Container { name: name.to_owned(), runs: Vec::new(), waiting });
        self.container(name)
    }

    /// Selects a container.
    pub(super) fn container(&mut self, name: &str) -> &mut Self {
        self.selected = self.containers.iter().position(|each| each.name == name).expect("the test has added it");
        self
    }

    /// Lets the container wait for its next run.
    pub fn wait(&mut self, reason: &str, message: &str) -> &mut Self {
        self.containers[self.selected].waiting = Some(json!({"reason": reason, "message": message}));
        self
    }

    /// Starts the next run.
    pub fn start(&mut self) -> &mut Self {
        let started = self.now();
        let container = &mut self.containers[self.selected];
        let id = format!("containerd://{}-{}-{}", self.uid, container.name, container.runs.len());
        container.runs.push(Run { id, started, ..Run::default() });
        container.waiting = None;
        self
    }

    /// Writes the lines of `text`, all with the same time.
    pub fn log(&mut self, text: &str) -> &mut Self {
        let now = self.now();
        self.run().lines.extend(text.split('\n').map(|line| (now, format!("{line}\n"))));
        self
    }

    /// Writes the last text of a run, which has no newline.
    pub fn log_unfinished(&mut self, text: &str) -> &mut Self {
        let now = self.now();
        self.run().lines.push((now, text.to_owned()));
        self
    }

    /// Begins a new log file. Later requests cannot reach the lines before it.
    pub fn rotate(&mut self) -> &mut Self {
        let run = self.run();
        run.file_start = run.lines.len();
        self
    }

    /// Ends the run.
    pub fn exit(&mut self, code: i32) -> &mut Self {
        self.exit_with_reason(code, if code == 0 { "Completed" } else { "Error" })
    }

    /// Ends the run with a reason such as `OOMKilled`.
    pub fn exit_with_reason(&mut self, code: i32, reason: &str) -> &mut Self {
        let now = self.now();
        let run = self.run();
        run.end = Some(json!({
            "containerID": run.id,
            "exitCode": code,
            "reason": reason,
            "startedAt": format!("{:.0}", run.started),
            "finishedAt": format!("{now:.0}"),
        }));
        self
    }

    /// Ends the pod's open log responses without the lines that they have not yet sent.
    pub fn disconnect(&mut self, end: End) -> &mut Self {
        self.log_ends.push(end);
        self
    }

    /// Sets or clears the failure of new log requests.
    pub fn fail_logs(&mut self, failure: Option<LogFailure>) -> &mut Self {
        self.failure = failure;
        self
    }

    /// Begins the grace period before [`Self::delete`].
    pub fn terminate(&mut self) -> &mut Self {
        let deadline = self.now() + jiff::SignedDuration::from_secs(GRACE_SECONDS);
        self.metadata["deletionTimestamp"] = json!(format!("{deadline:.0}"));
        self.metadata["deletionGracePeriodSeconds"] = json!(GRACE_SECONDS);
        self
    }

    /// Removes the pod from the API. Open log responses continue until their runs end.
    pub fn delete(&mut self) -> &mut Self {
        self.deleted = true;
        self
    }

    fn now(&self) -> Timestamp {
        self.clock.unwrap_or_else(Timestamp::now)
    }

    fn run(&mut self) -> &mut Run {
        self.containers[self.selected].runs.last_mut().expect("the test has started the container")
    }

    fn phase(&self) -> &'static str {
        let Some(runs) = self.containers.iter().map(|each| each.runs.last()).collect::<Option<Vec<_>>>() else {
            return "Pending";
        };
        let is_final = !self.restarts || self.metadata["deletionTimestamp"].is_string();
        match runs.iter().map(|run| run.end.as_ref().filter(|_| is_final)).collect::<Option<Vec<_>>>() {
            None => "Running",
            Some(ends) if ends.iter().all(|end| end["exitCode"] == 0) => "Succeeded",
            Some(_) => "Failed",
        }
    }

    /// The pod as an item of a list, which has no `kind`. `None` if it is deleted.
    pub(super) fn object(&self) -> Option<Value> {
        let policy = if self.restarts { "Always" } else { "Never" };
        let mut object = json!({
            "metadata": self.metadata,
            "spec": {"nodeName": NODE, "restartPolicy": policy, "terminationGracePeriodSeconds": GRACE_SECONDS},
            "status": {"phase": self.phase()},
        });
        object["metadata"]["resourceVersion"] = json!(self.version.to_string());
        object["spec"]["containers"] = self.containers.iter().map(|each| json!({"name": each.name})).collect();
        object["status"]["containerStatuses"] = self.containers.iter().map(Container::status).collect();
        (!self.deleted).then_some(object)
    }
}
