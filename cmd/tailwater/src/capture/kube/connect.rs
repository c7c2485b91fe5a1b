//! The cluster and the image of a command, from its flags and the settings.

use std::str::FromStr;
use std::time::Duration;

use tailwater_capture::text::shell_word;
use tailwater_kube::{Cluster, ErrorKind, ReceiverSpec};
use tailwater_source::KubernetesOptions;
use tailwater_terminal::{escape, print_status};

use crate::capture::error::{Cause, CommandError};
use crate::capture::flags::{ClusterArgs, ReceiverResourceArgs, parse_duration};
use crate::capture::output::{LOGTAP, Output, print, warn};
use crate::capture::settings::Settings;

const DEFAULT_TIMEOUT: Duration = Duration::from_secs(30);
/// The namespace of `recv --in-cluster`, unless the user names another.
pub(in crate::capture) const RECV_NAMESPACE: &str = "logtap";
pub(super) const IMAGE_ADVICE: &str = "--image IMAGE, or LOGTAP_TAP_IMAGE. To make one, run `docker build -f docker/Dockerfile \
    -t REGISTRY/tailwater .` in Tailwater's sources, and push it to a registry that the cluster can pull from";

impl From<tailwater_kube::Error> for CommandError {
    fn from(error: tailwater_kube::Error) -> Self {
        let cause = match error.kind {
            ErrorKind::Usage => Cause::InvalidArgs,
            ErrorKind::NotFound => Cause::NotFound,
            ErrorKind::Permission => Cause::Permission,
            ErrorKind::Network => Cause::Network,
            ErrorKind::Conflict | ErrorKind::Refused | ErrorKind::Failed => Cause::Internal,
        };
        Self::new(cause, error.to_string())
    }
}

pub(super) fn print_lines(text: &str) {
    for line in text.lines() {
        print_status(&escape::one_line(line));
    }
}

/// Connects to the cluster. `namespace` applies if the user has named none.
pub(in crate::capture) async fn connect(
    args: &ClusterArgs,
    namespace: Option<String>,
    output: Output,
) -> Result<Cluster, CommandError> {
    let configured = Settings::of_defaults()?.get("timeout").or_else(|| std::env::var("LOGTAP_TIMEOUT").ok());
    let configured = configured.filter(|text| !text.is_empty()).map(|text| parse_duration(&text)).transpose();
    let configured = configured.map_err(|problem| CommandError::usage(format!("defaults.timeout: {problem}")))?;
    let limit = output.timeout.or(configured).filter(|limit| !limit.is_zero()).unwrap_or(DEFAULT_TIMEOUT);

    let options = KubernetesOptions {
        kubeconfig: args.kubeconfig.clone(),
        context: args.context.clone(),
        namespace: args.namespace.clone().filter(|name| !name.is_empty()).or(namespace),
        ..KubernetesOptions::default()
    };

    let show = |text: tailwater_kube::Output<'_>| match text {
        tailwater_kube::Output::Note(text) => print_lines(text),
        tailwater_kube::Output::Warning(text) => warn(text),
        tailwater_kube::Output::Diff(text) => drop(print(text)),
    };
    Ok(Cluster::connect(&options, limit, show).await?)
}

impl ClusterArgs {
    /// The flags with which another command reaches the same namespace.
    pub(in crate::capture) fn flags(&self, cluster: &Cluster) -> String {
        let mut flags = format!(" -n {}", shell_word(cluster.namespace()));
        if let Some(context) = &self.context {
            flags += &format!(" --context {}", shell_word(context));
        }
        if let Some(file) = &self.kubeconfig {
            flags += &format!(" --kubeconfig {}", shell_word(&file.to_string_lossy()));
        }
        flags
    }
}

pub(super) fn parsed<T: FromStr<Err = String>>(flag: &str, text: &str) -> Result<T, CommandError> {
    text.parse().map_err(|problem| CommandError::usage(format!("{flag} {text:?}: {problem}")))
}

impl ReceiverResourceArgs {
    /// Gives a receiver the resources that the flags name.
    pub(in crate::capture) fn apply(&self, spec: ReceiverSpec) -> Result<ReceiverSpec, CommandError> {
        let memory = self.receiver_memory.as_deref().map(|text| parsed("--receiver-memory", text)).transpose()?;
        let cpu = self.receiver_cpu.as_deref().map(|text| parsed("--receiver-cpu", text)).transpose()?;
        Ok(ReceiverSpec { memory, cpu, ..spec })
    }
}

impl Output {
    /// The words before a command for Kubernetes.
    pub(in crate::capture) fn kube_program(self) -> &'static str {
        if self.program == LOGTAP { LOGTAP } else { "tailwater kube" }
    }

    /// The words before `recv`.
    pub(super) fn capture_program(self) -> &'static str {
        if self.program == LOGTAP { LOGTAP } else { "tailwater capture" }
    }
}

/// The image of a flag or of the settings.
pub(super) fn image(given: Option<String>) -> Result<Option<String>, CommandError> {
    Ok(given.or(Settings::of_tap()?.get("image")).filter(|image| !image.trim().is_empty()))
}

pub(in crate::capture) fn receiver_image(given: Option<String>) -> Result<String, CommandError> {
    image(given)?.ok_or_else(|| CommandError::usage(format!("no receiver is started; add {IMAGE_ADVICE}")))
}
