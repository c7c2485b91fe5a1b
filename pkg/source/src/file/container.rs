//! The log files of containers on a Kubernetes node: their paths and their records.

use std::borrow::Cow;
use std::path::Path;
use std::sync::Arc;

use serde::Deserialize;
use tailwater_model::Timestamp;

use crate::Stream;
use crate::context::Context;
use crate::timed::{parse_time, split_time};

/// The parts of `NAMESPACE_POD_UID/CONTAINER/N.log`.
pub(super) struct PodFile {
    namespace: String,
    pod: String,
    uid: String,
    container: String,
    restart: String,
}

impl PodFile {
    /// Parses the path, or that which a link in `/var/log/containers` points to.
    pub(super) fn of(path: &Path) -> Option<Self> {
        Self::parse(path).or_else(|| Self::parse(&path.read_link().ok()?))
    }

    fn parse(path: &Path) -> Option<Self> {
        let mut parts = path.to_str()?.rsplit('/');
        let restart = parts.next()?.split_once(".log")?.0.parse::<u64>().ok()?.to_string();
        let container = parts.next()?.to_owned();
        let [namespace, pod, uid] = parts.next()?.split('_').map(str::to_owned).collect::<Vec<_>>().try_into().ok()?;
        let is_uid = uid.len() >= 32 && uid.bytes().all(|byte| byte.is_ascii_hexdigit() || byte == b'-');
        (is_uid || parts.next() == Some("pods")).then_some(Self { namespace, pod, uid, container, restart })
    }

    pub(super) fn name(&self) -> String {
        format!("{}/{}", self.pod, self.container)
    }

    /// The name of the pod without the parts that controllers generate, which have no vowels.
    pub(super) fn app(&self) -> &str {
        let is_generated = |part: &str| {
            part.parse::<u64>().is_ok() || (part.len() >= 5 && !part.contains(['a', 'e', 'i', 'o', 'u', 'y']))
        };
        (0..2)
            .fold(&self.pod, |name, _| name.rsplit_once('-').filter(|(_, end)| is_generated(end)).map_or(name, |p| p.0))
    }

    pub(super) fn stream(&self, context: &Context, filename: &str, output: &str) -> Arc<Stream> {
        let job = format!("{}/{}", self.namespace, self.container);
        let node = std::env::var("NODE_NAME").unwrap_or_default();
        let mut labels = vec![
            ("service_name", self.app()),
            ("app", self.app()),
            ("job", &job),
            ("namespace", &self.namespace),
            ("container", &self.container),
            ("node_name", &node),
            ("stream", output),
        ];
        let mut metadata = vec![("pod_uid", self.uid.as_str()), ("restart", &self.restart)];
        let per_pod = if context.options.kubernetes.pod_as_metadata { &mut metadata } else { &mut labels };
        per_pod.extend([("pod", self.pod.as_str()), ("filename", filename)]);
        context.stream(&self.name(), &labels, &metadata)
    }
}

/// A line, or a piece of a long one.
pub(super) struct Record<'a> {
    pub(super) time: Timestamp,
    /// 0 for standard output, 1 for standard error.
    pub(super) output: usize,
    pub(super) text: Cow<'a, [u8]>,
    pub(super) is_last_piece: bool,
}

impl<'a> Record<'a> {
    /// Parses `TIME stdout F text`, or Docker's JSON.
    pub(super) fn parse(line: &'a [u8]) -> Option<Self> {
        #[derive(Deserialize)]
        struct Json<'a> {
            log: String,
            stream: &'a str,
            time: &'a str,
        }
        let output = |name: &[u8]| [b"stdout", b"stderr"].iter().position(|known| *known == name);
        if line.starts_with(b"{") {
            let Json { log, stream, time } = serde_json::from_slice(line).ok()?;
            let mut text = log.into_bytes();
            let is_last_piece = text.pop_if(|last| *last == b'\n').is_some();
            text.pop_if(|last| is_last_piece && *last == b'\r');
            let (time, output) = (parse_time(time.as_bytes())?, output(stream.as_bytes())?);
            return Some(Self { time, output, text: text.into(), is_last_piece });
        }
        let (time, rest) = split_time(line)?;
        let mut fields = rest.splitn(3, |byte| *byte == b' ');
        let (output, is_last_piece) = (output(fields.next()?)?, !fields.next()?.starts_with(b"P"));
        Some(Self { time, output, text: fields.next().unwrap_or_default().into(), is_last_piece })
    }
}
