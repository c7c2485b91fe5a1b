//! The log files of containers on a Kubernetes node: their paths and their records.

use std::borrow::Cow;
use std::path::Path;
use std::sync::Arc;

use serde::Deserialize;
use tailwater_model::Timestamp;

use crate::Stream;
use crate::checkpoint::FilePosition;
use crate::context::Context;
use crate::timed::{parse_time, split_time};

/// The parts of `NAMESPACE_POD_UID/CONTAINER/N.log`.
pub(super) struct PodFile {
    pub(super) namespace: String,
    pod: String,
    pub(super) uid: String,
    pub(super) container: String,
    restart: String,
}

impl PodFile {
    /// Parses the path, or that which a link in `/var/log/containers` points to.
    pub(super) fn of(path: &Path) -> Option<Self> {
        Self::parse(path).or_else(|| Self::parse(&path.read_link().ok()?))
    }

    pub(super) fn parse(path: &Path) -> Option<Self> {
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

        // A Deployment adds two parts, other controllers one.
        let mut name = self.pod.as_str();
        for _ in 0..2 {
            if let Some((start, end)) = name.rsplit_once('-')
                && is_generated(end)
            {
                name = start;
            }
        }
        name
    }

    pub(super) fn stream(&self, context: &Context, position: &FilePosition, output: &str) -> Arc<Stream> {
        let job = format!("{}/{}", self.namespace, self.container);
        let node = std::env::var("NODE_NAME").unwrap_or_default();
        let mut labels = vec![("service_name", self.app()), ("app", self.app())];
        if let Some(pod) = &position.pod {
            labels.extend(pod.labels.iter().map(|(name, value)| (name.as_str(), value.as_str())));
            // The reader's own host changes with each pod of an agent.
            labels.push(("host", node.trim()));
        }
        labels.extend([
            ("job", job.as_str()),
            ("namespace", &self.namespace),
            ("container", &self.container),
            ("node_name", node.trim()),
            ("stream", output),
        ]);

        let mut metadata = vec![("pod_uid", self.uid.as_str()), ("restart", &self.restart)];
        let per_pod = if context.options.kubernetes.pod_as_metadata { &mut metadata } else { &mut labels };
        per_pod.push(("pod", &self.pod));
        if position.pod.is_none() {
            per_pod.push(("filename", &position.path));
        }
        context.stream(&self.name(), &labels, &metadata)
    }
}

/// The service of a file whose path is like those of the kubelet.
pub fn pod_service(path: &Path) -> Option<String> {
    PodFile::of(path).map(|file| file.app().to_owned())
}

/// A line of a container, or a piece of a long one.
pub struct Record<'a> {
    /// The time at which the runtime has read it.
    pub time: Timestamp,
    /// 0 for standard output, 1 for standard error.
    pub output: usize,
    /// The bytes that the container has written.
    pub text: Cow<'a, [u8]>,
    /// False if the next record of this output continues the line.
    pub is_last_piece: bool,
}

impl<'a> Record<'a> {
    /// Parses `TIME stdout F text`, or Docker's JSON.
    pub fn parse(line: &'a [u8]) -> Option<Self> {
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
            if is_last_piece && text.ends_with(b"\r") {
                text.pop();
            }

            let time = parse_time(time.as_bytes())?;
            let output = output(stream.as_bytes())?;
            return Some(Self { time, output, text: text.into(), is_last_piece });
        }

        let (time, rest) = split_time(line)?;
        let mut fields = rest.splitn(3, |byte| *byte == b' ');
        let output = output(fields.next()?)?;
        let is_last_piece = !fields.next()?.starts_with(b"P");
        Some(Self { time, output, text: fields.next().unwrap_or_default().into(), is_last_piece })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn paths_of_the_kubelet_name_pod_and_app() {
        for (pod, app) in [("web-7d9f8b6c5-x2x9z", "web"), ("db-0", "db"), ("kube-proxy", "kube-proxy")] {
            let file = PodFile::parse(Path::new(&format!("/var/log/pods/shop_{pod}_1/app/3.log.20260102"))).unwrap();
            assert_eq!(file.app(), app);
            assert_eq!(file.name(), format!("{pod}/app"));
            assert_eq!(file.restart, "3");
        }
        assert!(PodFile::parse(Path::new("/srv/a_b_c/app/0.log")).is_none());
    }

    #[test]
    fn records_of_both_formats_have_output_and_pieces() {
        let parse = |line: &str| {
            let record = Record::parse(line.as_bytes())?;
            let end = if record.is_last_piece { "last" } else { "piece" };
            Some(format!("{} {} {end}:{}", record.time.0, record.output, String::from_utf8_lossy(&record.text)))
        };

        let json =
            |log: &str| format!(r#"{{"log":"{log}","stream":"stderr","time":"1970-01-01T00:00:00.000000007Z"}}"#);

        assert_eq!(parse("1970-01-01T00:00:00.000000007Z stdout P a  b").unwrap(), "7 0 piece:a  b");
        assert_eq!(parse("1970-01-01T00:00:00.000000007Z stderr F").unwrap(), "7 1 last:");
        assert_eq!(parse(&json(r"a\r\n")).unwrap(), "7 1 last:a");
        assert_eq!(parse(&json(r"a\r")).unwrap(), "7 1 piece:a\r");
        for text in ["", "plain text", r#"{"log":"a"}"#, "1970-01-01T00:00:00Z INFO a b"] {
            assert_eq!(parse(text), None, "{text}");
        }
    }
}
