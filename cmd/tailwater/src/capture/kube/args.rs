//! The commands for Kubernetes. Names and defaults are those of logtap 1.9.8.

use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, Subcommand, ValueEnum};

use crate::capture::flags::{ClusterArgs, JsonArgs, ReceiverResourceArgs, parse_duration, parse_size};

pub(crate) const EXAMPLES: &str = "\
Examples:
  tailwater kube check                             permissions, quotas and leftovers
  tailwater kube deploy --image IMAGE              a receiver in the namespace
  tailwater kube tap --deployment shop             sends the logs of shop to it
  tailwater kube status
  tailwater kube untap --deployment shop
  tailwater kube deploy --cleanup --dir ./capture  fetches the lines, and removes the receiver

IMAGE is Tailwater's image, in a registry that the cluster can pull from. LOGTAP_TAP_IMAGE sets it.
Exit codes: 0 success, 1 failure, 2 bad usage, 3 not found, 4 permission denied, 5 network.";

/// Temporarily collect workload logs from inside a Kubernetes cluster
#[derive(Args, Debug)]
#[command(arg_required_else_help = true, subcommand_required = true, after_help = EXAMPLES)]
pub(crate) struct KubeArgs {
    #[command(subcommand)]
    pub(crate) command: KubeCommand,
    /// Total timeout for Kubernetes API calls, excluding waits for pods [default: 30s]
    #[arg(long, global = true, value_name = "DURATION", value_parser = parse_duration)]
    pub(crate) timeout: Option<Duration>,
}

#[derive(Debug, Subcommand)]
pub(crate) enum KubeCommand {
    Tap(Box<TapArgs>),
    Untap(Box<UntapArgs>),
    /// Show tapped workloads, their forwarders and receiver counters
    Status(ReportArgs),
    /// Show permissions, quotas, taps, leftover resources, and the workloads that can be tapped
    #[command(visible_alias = "doctor")]
    Check(ReportArgs),
    Deploy(Box<DeployArgs>),
}

#[derive(Args, Debug)]
#[group(id = "workload", multiple = false)]
#[command(about = None, long_about = None)]
pub(crate) struct WorkloadArgs {
    /// Select this Deployment
    #[arg(long, value_name = "NAME")]
    pub(crate) deployment: Option<String>,
    /// Select this StatefulSet
    #[arg(long, value_name = "NAME")]
    pub(crate) statefulset: Option<String>,
    /// Select this DaemonSet
    #[arg(long, value_name = "NAME")]
    pub(crate) daemonset: Option<String>,
    /// Select workloads by label, such as app=worker
    #[arg(short = 'l', long, value_name = "LABELS")]
    pub(crate) selector: Option<String>,
}

#[derive(Args, Debug)]
#[command(about = None, long_about = None)]
pub(crate) struct WaitArgs {
    /// How long to wait for pods that make no progress; 0s skips both the pod trial and the wait
    /// [default: 90s]
    #[arg(long, value_name = "DURATION", value_parser = parse_duration)]
    pub(crate) wait: Option<Duration>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum ForwarderArg {
    #[value(alias = "tailwater")]
    Logtap,
    FluentBit,
}

/// Send workload logs to a receiver, with a sidecar (which restarts the pods) or with --follow
#[derive(Args, Debug)]
pub(crate) struct TapArgs {
    #[command(flatten)]
    pub(crate) workload: WorkloadArgs,
    /// Select all workloads in the namespace; requires --force or --dry-run
    #[arg(long, conflicts_with = "workload")]
    pub(crate) all: bool,
    /// Receiver or server address, as seen from the pods: HOST:PORT or https://HOST:PORT [default:
    /// the namespace's receiver]
    #[arg(long, value_name = "HOST:PORT")]
    pub(crate) target: Option<String>,
    /// Forwarder image [default: LOGTAP_TAP_IMAGE, or the receiver's image]
    #[arg(long, value_name = "IMAGE")]
    pub(crate) image: Option<String>,
    /// Run one pod that reads logs through the Kubernetes API, so that no pod restarts
    #[arg(long, conflicts_with = "pin_images")]
    pub(crate) follow: bool,
    /// Forwarder to run in the sidecar
    #[arg(long, value_enum, default_value = "logtap")]
    pub(crate) forwarder: ForwarderArg,
    /// Forwarder memory request; the limit is twice that [default: 16Mi; 64Mi with --follow]
    #[arg(long, value_name = "QUANTITY")]
    pub(crate) sidecar_memory: Option<String>,
    /// Forwarder CPU request; the limit is twice that [default: 25m; 100m with --follow]
    #[arg(long, value_name = "QUANTITY")]
    pub(crate) sidecar_cpu: Option<String>,
    /// Print the changes as a diff without applying them
    #[arg(long)]
    pub(crate) dry_run: bool,
    /// Skip the receiver and resource checks
    #[arg(long)]
    pub(crate) force: bool,
    /// Allow a production namespace, or a namespace whose labels cannot be read
    #[arg(long)]
    pub(crate) allow_prod: bool,
    /// Keep the workloads tapped if the tap fails
    #[arg(long)]
    pub(crate) no_rollback: bool,
    /// Change imagePullPolicy Always to IfNotPresent until the untap
    #[arg(long)]
    pub(crate) pin_images: bool,
    #[command(flatten)]
    pub(crate) waiting: WaitArgs,
    #[command(flatten)]
    pub(crate) cluster: ClusterArgs,
}

/// Remove taps, restore the original workloads, and wait for their new pods
#[derive(Args, Debug)]
pub(crate) struct UntapArgs {
    /// Session ID printed by `tap` and listed by `status` [default: the only session of the
    /// selected workloads]
    #[arg(long, value_name = "ID")]
    pub(crate) session: Option<String>,
    /// End all sessions; requires --force or --dry-run
    #[arg(long, conflicts_with = "session")]
    pub(crate) all: bool,
    #[command(flatten)]
    pub(crate) workload: WorkloadArgs,
    /// Print the changes as a diff without applying them
    #[arg(long)]
    pub(crate) dry_run: bool,
    /// Confirm --all
    #[arg(long)]
    pub(crate) force: bool,
    #[command(flatten)]
    pub(crate) waiting: WaitArgs,
    #[command(flatten)]
    pub(crate) cluster: ClusterArgs,
}

#[derive(Args, Debug)]
#[command(about = None, long_about = None)]
pub(crate) struct ReportArgs {
    #[command(flatten)]
    pub(crate) cluster: ClusterArgs,
    #[command(flatten)]
    _json: JsonArgs,
}

/// Deploy an in-cluster receiver that runs until --cleanup
#[derive(Args, Debug)]
pub(crate) struct DeployArgs {
    /// Receiver image [default: LOGTAP_TAP_IMAGE]
    #[arg(long, value_name = "IMAGE")]
    pub(crate) image: Option<String>,
    /// Receiver port
    #[arg(long, default_value_t = 3100, value_parser = clap::value_parser!(u16).range(1..))]
    pub(crate) port: u16,
    /// Capture size at which the oldest files are deleted
    #[arg(long, value_name = "SIZE", default_value = "10GB", value_parser = checked_size)]
    pub(crate) max_disk: String,
    #[command(flatten)]
    pub(crate) resources: ReceiverResourceArgs,
    #[command(flatten)]
    pub(crate) waiting: WaitArgs,
    /// Print the objects without changing anything
    #[arg(long)]
    pub(crate) dry_run: bool,
    /// Fetch the capture, then delete the pod and the service
    #[arg(long)]
    pub(crate) cleanup: bool,
    /// With --cleanup: directory for the capture; nothing is deleted until the copy is complete
    /// [default: ./capture]
    #[arg(long, value_name = "DIR", requires = "cleanup")]
    pub(crate) dir: Option<PathBuf>,
    /// With --cleanup: skip the fetch, and also delete a receiver started by `recv --in-cluster`
    #[arg(long, requires = "cleanup", conflicts_with = "dir")]
    pub(crate) force: bool,
    #[command(flatten)]
    pub(crate) cluster: ClusterArgs,
    #[command(flatten)]
    _json: JsonArgs,
}

fn checked_size(text: &str) -> Result<String, String> {
    parse_size(text).map(|_| text.to_owned())
}
