//! Settings of a source.

use std::path::PathBuf;

use std::sync::Arc;

use regex::bytes::Regex;
use tailwater_meaning::TimeRules;
use tailwater_model::Timestamp;

use crate::lines::EncodingChoice;
use crate::scrape::Job;

/// The first line of an input that has no position. The default is its beginning.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Start {
    /// At most this many existing lines.
    pub tail: Option<u64>,
    /// No lines before this time.
    pub since: Option<Timestamp>,
}

/// The rule that joins lines into entries.
#[derive(Clone, Debug)]
pub enum Multiline {
    /// Each line is an entry.
    Off,
    /// Indented lines and the stack traces of common languages continue an entry.
    StackTraces,
    /// Every line that does not match continues an entry.
    StartsWith(Regex),
}

/// The format of the lines in files.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FileFormat {
    /// `Container` for paths like those of the kubelet, otherwise `Text`.
    Auto,
    /// Plain lines.
    Text,
    /// Records of a container runtime: CRI, or Docker's JSON.
    Container,
}

/// Settings for Docker and Compose.
#[derive(Clone, Debug, Default)]
pub struct DockerOptions {
    /// Address of the engine.
    pub host: Option<String>,
    /// The compose files. If empty, one is searched for.
    pub compose_files: Vec<PathBuf>,
    /// Name of the compose project.
    pub project: Option<String>,
    /// Include the containers of `compose run`.
    pub oneoff: bool,
    /// Read this many lines at the first start. Those before [`Options::start`] are backlog.
    pub stored_tail: Option<u64>,
}

/// An API server that is named without a kubeconfig.
#[derive(Clone, Debug, Default)]
pub struct ApiServer {
    /// The fields of a kubeconfig's `cluster`.
    pub cluster: serde_json::Map<String, serde_json::Value>,
    /// The fields of a kubeconfig's `user`.
    pub user: serde_json::Map<String, serde_json::Value>,
}

/// Settings for Kubernetes.
#[derive(Clone, Debug, Default)]
pub struct KubernetesOptions {
    /// The cluster, if no kubeconfig names it.
    pub server: Option<ApiServer>,
    /// The file with clusters and credentials.
    pub kubeconfig: Option<PathBuf>,
    /// A context of that file.
    pub context: Option<String>,
    /// The namespace, if it is not that of the context.
    pub namespace: Option<String>,
    /// Read all namespaces.
    pub all_namespaces: bool,
    /// Names of the containers to read. If empty, all are read.
    pub containers: Vec<String>,
    /// Read only the pods of the present rollout, and later ones.
    pub only_new: bool,
    /// Leave out init containers.
    pub no_init: bool,
    /// Send the name of the pod as metadata instead of a label.
    pub pod_as_metadata: bool,
    /// Makes the source a tap of this session: streams have logtap's labels, and the containers of
    /// taps are left out.
    pub session: Option<String>,
    /// Counts the containers whose logs have not reached a normal end.
    pub open_logs: Arc<std::sync::atomic::AtomicUsize>,
}

/// Settings of a source.
#[derive(Clone, Debug)]
pub struct Options {
    /// A number of the caller, which each [`Stream`](crate::Stream) of the source carries.
    pub group: usize,
    /// The first line of inputs that exist at the first start.
    pub start: Start,
    /// Yield the lines from `start` on even if a saved position is later, so that they are printed.
    pub repeats_history: bool,
    /// Wait for new lines.
    pub follow: bool,
    /// Labels to set. An empty value removes one.
    pub labels: Vec<(String, String)>,
    /// Labels of containers and pods that become stream labels.
    pub keep_labels: Vec<String>,
    /// The rule that joins lines.
    pub multiline: Multiline,
    /// The advice for the first stack trace that is not joined.
    pub trace_hint: crate::TraceHint,
    /// Makes lines of files, pipes and programs keep the times in their text.
    pub own_times: Option<TimeRules>,
    /// Longer lines are cut.
    pub max_line_bytes: usize,
    /// The encoding of files and pipes.
    pub encoding: EncodingChoice,
    /// Make programs and senders of syslog wait, instead of dropping their lines.
    pub blocks_when_full: bool,
    /// Most containers that are read at a time.
    pub max_streams: usize,
    /// Patterns of files to leave out.
    pub excludes: Vec<String>,
    /// The format of files.
    pub file_format: FileFormat,
    /// Folder of journal files, instead of the system's.
    pub journal_directory: Option<PathBuf>,
    /// Settings for Docker and Compose.
    pub docker: DockerOptions,
    /// Settings for Kubernetes.
    pub kubernetes: KubernetesOptions,
    /// The job whose rules choose all labels, instead of the source.
    pub job: Option<Arc<Job>>,
}

impl Default for Options {
    /// Follows every input from its first line, and joins nothing.
    fn default() -> Self {
        Self {
            group: 0,
            start: Start::default(),
            repeats_history: false,
            follow: true,
            labels: Vec::new(),
            keep_labels: Vec::new(),
            multiline: Multiline::Off,
            trace_hint: crate::TraceHint::default(),
            own_times: None,
            max_line_bytes: 256 << 10,
            encoding: EncodingChoice::Auto,
            blocks_when_full: false,
            max_streams: 200,
            excludes: Vec::new(),
            file_format: FileFormat::Auto,
            journal_directory: None,
            docker: DockerOptions::default(),
            kubernetes: KubernetesOptions::default(),
            job: None,
        }
    }
}
