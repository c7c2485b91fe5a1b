//! The log endpoint.
//!
//! Invariants:
//! * A response reads one run and begins in its newest file. Each line has its time.
//! * `sinceTime` is cut to whole seconds and is inclusive. It applies after `tailLines`.
//! * With `follow` a chunk has whole lines. Without it chunks split lines and characters.

use jiff::Timestamp;

use super::http::{Reply, Request, Status, Step, TEXT};
use super::pod::{Container, NODE};
use super::{End, LogFailure, Pod, State};

const CHUNK_BYTES: usize = 2048;

/// First minor version whose kubelet follows a rotation.
const FOLLOWS_ROTATION: u32 = 29;

struct Options {
    since_second: i64,
    tail_lines: usize,
}

impl Options {
    fn new(request: &Request) -> Result<Self, Status> {
        Ok(Self {
            since_second: request.parse("sinceTime")?.map_or(i64::MIN, Timestamp::as_second),
            tail_lines: request.parse("tailLines")?.unwrap_or(usize::MAX),
        })
    }

    fn format(&self, pod: &Pod, lines: &[(Timestamp, String)]) -> Vec<String> {
        let format = |(time, text): &(Timestamp, String)| match pod.zone_hours {
            0 => format!("{time:.9} {text}"),
            hours => format!("{:.9} {text}", time.display_with_offset(jiff::tz::offset(hours))),
        };
        lines.iter().filter(|(time, _)| time.as_second() >= self.since_second).map(format).collect()
    }
}

fn find_container(pod: &Pod, name: &str) -> Result<usize, Status> {
    let index = pod.containers.iter().position(|each| each.name == name);
    index.ok_or_else(|| Status(400, format!("container {name} is not valid for pod {}", pod.name)))
}

fn find_run(pod: &Pod, container: &Container, previous: bool) -> Result<usize, Status> {
    let subject = format!("container {:?} in pod {:?}", container.name, pod.name);
    if previous {
        return container.previous().ok_or_else(|| Status(400, format!("previous terminated {subject} not found")));
    }
    if container.runs.is_empty() || matches!(pod.failure, Some(LogFailure::WaitingToStart)) {
        let reason = container.waiting.as_ref().and_then(|waiting| waiting["reason"].as_str());
        return Err(Status(400, format!("{subject} is waiting to start: {}", reason.unwrap_or("ContainerCreating"))));
    }
    Ok(container.runs.len() - 1)
}

fn in_chunks(bytes: &[u8]) -> Reply {
    let mut chunks: Vec<_> = bytes.chunks(CHUNK_BYTES).rev().map(Vec::from).collect();
    Reply::Stream(TEXT, Box::new(move |_| chunks.pop().map_or(Step::End(End::Normal, String::new()), Step::Send)))
}

pub(super) fn get(state: &State, request: &Request) -> Result<Reply, Status> {
    let options = Options::new(request)?;
    let pod_index = state.find(&request.namespace, &request.name).filter(|&index| !state.pods[index].deleted);
    let pod_index = pod_index.ok_or_else(|| Status::not_found("pods", &request.name))?;
    let pod = &state.pods[pod_index];
    let container = find_container(pod, request.param("container").unwrap_or_default())?;
    match pod.failure {
        Some(LogFailure::NoNode) => return Ok(Reply::Text(204, "")),
        Some(LogFailure::KubeletAway) => return Err(Status(500, format!("dial tcp {NODE}:10250: connection refused"))),
        Some(LogFailure::NodeUnknown) => return Err(Status::not_found("pods", NODE)),
        _ => {}
    }
    let run_index = find_run(pod, &pod.containers[container], request.flag("previous"))?;
    let run = &pod.containers[container].runs[run_index];
    if matches!(pod.failure, Some(LogFailure::ContainerGone)) {
        return Ok(in_chunks(format!("unable to retrieve container logs for {}", run.id).as_bytes()));
    }
    let mut next = run.file_start.max(run.lines.len().saturating_sub(options.tail_lines));
    if !request.flag("follow") {
        return Ok(in_chunks(options.format(pod, &run.lines[next..]).concat().as_bytes()));
    }
    let (opened_file, earlier_ends) = (run.file_start, pod.log_ends.len());
    let steps = move |state: &State| {
        let pod = &state.pods[pod_index];
        let run = &pod.containers[container].runs[run_index];
        let stuck = state.minor_version < FOLLOWS_ROTATION && run.file_start != opened_file;
        let lines = if stuck { Vec::new() } else { options.format(pod, &run.lines[next..]) };
        next = run.lines.len();
        match (pod.log_ends.get(earlier_ends), lines.concat().into_bytes()) {
            (Some(&end), _) => Step::End(end, lines.into_iter().next().unwrap_or_default()),
            (None, bytes) if !bytes.is_empty() => Step::Send(bytes),
            _ if run.end.is_some() => Step::End(End::Normal, String::new()),
            _ => Step::Wait,
        }
    };
    Ok(Reply::Stream(TEXT, Box::new(steps)))
}
