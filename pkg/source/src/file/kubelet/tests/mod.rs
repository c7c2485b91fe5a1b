//! A folder that changes as the kubelet's does, and an agent that is moved step by step.

mod labels;
mod reading;

use std::cell::Cell;
use std::fs::{self, File};
use std::io::Write as _;

use tailwater_model::Timestamp;

use super::*;
use crate::kubernetes::NodePod;
use crate::{Checkpoints, Event, Multiline, Sink, Stream};

const POD: &str = "shop_web-7d9f8b6c5-x2x9z_1";
const STEP: Duration = Duration::from_millis(250);
/// Longer than any wait, except that for labels.
const SETTLED: Duration = Duration::from_secs(8);

struct Node {
    folder: tempfile::TempDir,
    /// The time of the last record, and the number in the name of the last rotation.
    clock: Cell<i64>,
    /// The offset of the local time in the names of rotations.
    zone: Cell<i64>,
    /// The kubelet's `containerLogMaxFiles`.
    max_files: usize,
    checkpoints: Arc<Checkpoints>,
}

impl Node {
    fn new() -> Self {
        let folder = tempfile::tempdir().unwrap();
        fs::create_dir(folder.path().join("pods")).unwrap();
        let (checkpoints, _) = Checkpoints::open(&folder.path().join("state")).unwrap();
        let clock = Cell::new(1_700_000_000_000_000_000);
        Self { folder, clock, zone: Cell::new(0), max_files: 5, checkpoints: Arc::new(checkpoints) }
    }

    /// The path of `CONTAINER/N.log` of [`POD`], or of `POD/CONTAINER/N.log`.
    fn path(&self, log: &str) -> PathBuf {
        let pod = if log.contains('_') { "" } else { POD };
        self.folder.path().join("pods").join(pod).join(log)
    }

    fn tick(&self) -> i64 {
        self.clock.set(self.clock.get() + 1000);
        self.clock.get()
    }

    /// Appends records such as `stdout F text`, each with a new time.
    fn write_records(&self, path: &Path, records: &[&str]) {
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        let mut file = File::options().create(true).append(true).open(path).unwrap();
        for record in records {
            let time = jiff::Timestamp::from_nanosecond(self.tick().into()).unwrap();
            writeln!(file, "{time:.9} {record}").unwrap();
        }
    }

    fn records(&self, log: &str, records: &[&str]) {
        self.write_records(&self.path(log), records);
    }

    fn log(&self, log: &str, lines: &[&str]) {
        for line in lines {
            self.records(log, &[&format!("stdout F {line}")]);
        }
    }

    /// Rotates as the kubelet does. Returns the new path of the file.
    fn rotate(&self, log: &str) -> PathBuf {
        let path = self.path(log);
        let prefix = format!("{}.", path.display());
        let entries = fs::read_dir(path.parent().unwrap()).unwrap().map(|entry| entry.unwrap().path());
        let mut rotations: Vec<_> = entries.filter(|path| path.to_str().unwrap().starts_with(&prefix)).collect();
        rotations.sort();

        while rotations.len() > self.max_files - 2 {
            fs::remove_file(rotations.remove(0)).unwrap();
        }
        for plain in rotations.iter().filter(|path| path.extension().unwrap() != "gz") {
            let packed = File::create(plain.with_added_extension("gz")).unwrap();
            let mut encoder = flate2::write::GzEncoder::new(packed, flate2::Compression::fast());
            encoder.write_all(&fs::read(plain).unwrap()).unwrap();
            let now = std::time::UNIX_EPOCH + Duration::from_nanos(self.tick() as u64);
            encoder.finish().unwrap().set_modified(now).unwrap();
            fs::remove_file(plain).unwrap();
        }

        let rotated = path.with_added_extension(format!("20260102-{}", self.tick() + self.zone.get()));
        fs::rename(&path, &rotated).unwrap();
        File::create(&path).unwrap();
        rotated
    }

    /// Writes each line to a file of its own, and leaves an empty one.
    fn log_and_rotate(&self, log: &str, lines: &[&str]) {
        for line in lines {
            self.log(log, &[line]);
            self.rotate(log);
        }
    }

    fn delete_pod(&self) {
        fs::remove_dir_all(self.path("")).unwrap();
    }

    fn positions(&self) -> usize {
        self.checkpoints.with_prefix("pods#").len()
    }

    /// Starts an agent whose API server describes [`POD`].
    fn start(&self) -> Agent {
        self.start_with(|_| {}).described(POD, "web")
    }

    /// Starts an agent whose API server has not answered yet.
    fn start_with(&self, change: impl FnOnce(&mut Options)) -> Agent {
        let mut given = Options { multiline: Multiline::StackTraces, ..Options::default() };
        change(&mut given);
        let pattern = Pattern::parse(self.folder.path().join("pods").to_str().unwrap(), &given.excludes).unwrap();
        let sink = Sink::new(Arc::clone(&self.checkpoints), 64 << 20, false);
        let context = Context::new(sink, Arc::new(options(&given)), "pods:".into(), "pods".into());
        Agent { logs: PodLogs::new((pattern, context), Arc::default()), sent: Vec::new(), notices: Vec::new() }
    }
}

struct Sent {
    time: Timestamp,
    line: String,
    stream: Arc<Stream>,
}

impl Sent {
    fn label(&self, name: &str) -> &str {
        self.stream.labels.iter().find(|(known, _)| *known == name).map_or("", |(_, value)| value)
    }
}

/// Dropping it is a kill.
struct Agent {
    logs: PodLogs,
    sent: Vec<Sent>,
    notices: Vec<crate::Notice>,
}

fn description(workload: &str) -> NodePod {
    let labels = ["workload", "app", "service_name"].map(|name| (name.to_owned(), workload.to_owned()));
    NodePod { labels: labels.into(), ..NodePod::default() }
}

impl Agent {
    fn described(self, folder: &str, workload: &str) -> Self {
        self.describe(folder, description(workload));
        self
    }

    fn describe(&self, folder: &str, pod: NodePod) {
        self.logs.described.insert(folder.to_owned(), pod);
        self.logs.described.mark_asked();
    }

    fn without_api_server(self) -> Self {
        self.logs.described.mark_asked();
        self
    }

    /// Scans and reads for a time, and lets the server acknowledge everything.
    async fn run_for(&mut self, time: Duration) {
        let end = Instant::now() + time;
        while Instant::now() < end {
            self.logs.scan();
            while self.logs.look() == Backlog::Readable {}
            self.deliver(true);
            tokio::time::advance(STEP).await;
        }
    }

    async fn settle(&mut self) {
        self.run_for(SETTLED).await;
    }

    fn deliver(&mut self, acknowledges: bool) {
        let sink = &self.logs.context.sink;
        for event in sink.to_server.take(usize::MAX).into_iter().chain(sink.to_terminal.take(usize::MAX)) {
            match event {
                Event::Lines(chunk) => {
                    sink.checkpoints.before_send(&chunk.progress);
                    for entry in chunk.entries() {
                        let line = String::from_utf8_lossy(entry.line).into_owned();
                        self.sent.push(Sent { time: entry.time, line, stream: Arc::clone(entry.stream) });
                    }
                    if acknowledges {
                        sink.checkpoints.acknowledge(&chunk.progress);
                    }
                }
                Event::Notice(_, notice) => self.notices.push(notice),
                Event::Prompt(_) => {}
            }
        }
    }

    fn lines(&self) -> Vec<&str> {
        self.sent.iter().map(|sent| sent.line.as_str()).collect()
    }

    fn notices(&self, kind: NoticeKind) -> Vec<&str> {
        self.notices.iter().filter(|notice| notice.kind == kind).map(|notice| notice.text.as_str()).collect()
    }

    #[track_caller]
    fn assert_complete(&self, lines: &[&str]) {
        assert_eq!(self.lines(), lines);
        for kind in [NoticeKind::Gap, NoticeKind::Error] {
            assert_eq!(self.notices(kind), [""; 0]);
        }
    }

    #[track_caller]
    fn assert_gap(&self, cause: &str) {
        let gaps = self.notices(NoticeKind::Gap);
        assert!(matches!(&gaps[..], [gap] if gap.contains(cause)), "{gaps:?}");
    }
}

#[test]
fn own_pod_is_found_in_the_mounts() {
    let mounts = "1 0 8:1 / / rw\n2 1 8:1 /var/lib/kubelet/pods/5f-1/etc-hosts /etc/hosts rw - ext4 /dev/a rw\n";

    assert_eq!(own_uid(mounts), Some("5f-1"));
    assert_eq!(own_uid("1 0 8:1 / / rw\n"), None);
}

#[test]
fn only_names_of_the_kubelet_are_logs() {
    let stamp = || "20260102-150405".to_owned();

    assert_eq!(Place::parse("12.log"), Some((12, Place::Current)));
    assert_eq!(Place::parse("0.log.20260102-150405"), Some((0, Place::Rotated(stamp()))));
    assert_eq!(Place::parse("0.log.20260102-150405.gz"), Some((0, Place::Compressed(stamp()))));
    for other in ["0.log.20260102-150405.tmp", "0.log.gz", "0.log.", "0.logs", "01.log", "app.log"] {
        assert_eq!(Place::parse(other), None, "{other}");
    }
}
