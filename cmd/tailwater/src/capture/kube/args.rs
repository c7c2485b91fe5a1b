//! The commands for Kubernetes. Names and defaults are those of logtap 1.9.8.

use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, Subcommand, ValueEnum};

use crate::capture::flags::{ClusterArgs, JsonArgs, ReceiverResourceArgs, parse_duration, parse_size};

pub(crate) const EXAMPLES: &str = "\
Examples:
  tailwater kube check                             rights, quotas and leftovers
  tailwater kube deploy --image IMAGE              a receiver in the namespace
  tailwater kube tap --deployment shop             sends the logs of shop to it
  tailwater kube status
  tailwater kube untap --deployment shop
  tailwater kube deploy --cleanup --dir ./capture  fetches the lines, and removes the receiver

IMAGE is Tailwater's image, in a registry that the cluster can pull from. LOGTAP_TAP_IMAGE sets it.
Exit codes: 0 success, 1 failure, 2 bad usage, 3 not found, 4 permission denied, 5 network.";

/// Collect the logs of workloads from inside a Kubernetes cluster, and leave no trace
#[derive(Args, Debug)]
#[command(arg_required_else_help = true, subcommand_required = true, after_help = EXAMPLES)]
pub(crate) struct KubeArgs {
    #[command(subcommand)]
    pub(crate) command: KubeCommand,
    /// Time limit of all calls to the cluster together, apart from waits for pods [default: 30s]
    #[arg(long, global = true, value_name = "DURATION", value_parser = parse_duration)]
    pub(crate) timeout: Option<Duration>,
}

#[derive(Debug, Subcommand)]
pub(crate) enum KubeCommand {
    Tap(Box<TapArgs>),
    Untap(Box<UntapArgs>),
    /// Show the tapped workloads, their forwarders and the counters of their receivers
    Status(ReportArgs),
    /// Show rights, quotas, taps and their leftovers, and the workloads that can be tapped
    #[command(visible_alias = "doctor")]
    Check(ReportArgs),
    Deploy(Box<DeployArgs>),
}

#[derive(Args, Debug)]
#[group(id = "workload", multiple = false)]
#[command(about = None, long_about = None)]
pub(crate) struct WorkloadArgs {
    /// This Deployment
    #[arg(long, value_name = "NAME")]
    pub(crate) deployment: Option<String>,
    /// This StatefulSet
    #[arg(long, value_name = "NAME")]
    pub(crate) statefulset: Option<String>,
    /// This DaemonSet
    #[arg(long, value_name = "NAME")]
    pub(crate) daemonset: Option<String>,
    /// The workloads with these labels, such as app=worker
    #[arg(short = 'l', long, value_name = "LABELS")]
    pub(crate) selector: Option<String>,
}

#[derive(Args, Debug)]
#[command(about = None, long_about = None)]
pub(crate) struct WaitArgs {
    /// The time for which pods may make no progress; 0s neither tries pods nor waits for them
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

/// Send the logs of workloads to a receiver: by a sidecar, which restarts their pods, or with
/// --follow
#[derive(Args, Debug)]
pub(crate) struct TapArgs {
    #[command(flatten)]
    pub(crate) workload: WorkloadArgs,
    /// All workloads of the namespace; needs --force or --dry-run
    #[arg(long, conflicts_with = "workload")]
    pub(crate) all: bool,
    /// The receiver or a server, as pods reach it: HOST:PORT or https://HOST:PORT [default: the
    /// receiver of the namespace]
    #[arg(long, value_name = "HOST:PORT")]
    pub(crate) target: Option<String>,
    /// The image of the forwarder [default: LOGTAP_TAP_IMAGE, or that of the receiver]
    #[arg(long, value_name = "IMAGE")]
    pub(crate) image: Option<String>,
    /// Run one pod that reads the logs through the API; no pod restarts
    #[arg(long, conflicts_with = "pin_images")]
    pub(crate) follow: bool,
    /// The program in the sidecar
    #[arg(long, value_enum, default_value = "logtap")]
    pub(crate) forwarder: ForwarderArg,
    /// Its request of memory; the limit is twice that [default: 16Mi; 64Mi with --follow]
    #[arg(long, value_name = "QUANTITY")]
    pub(crate) sidecar_memory: Option<String>,
    /// Its request of processor time; the limit is twice that [default: 25m; 100m with --follow]
    #[arg(long, value_name = "QUANTITY")]
    pub(crate) sidecar_cpu: Option<String>,
    /// Print the changes as a diff, and make none
    #[arg(long)]
    pub(crate) dry_run: bool,
    /// Check neither the receiver nor the resources
    #[arg(long)]
    pub(crate) force: bool,
    /// Also in a namespace that is production, or whose labels cannot be read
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

/// End taps, restore the workloads exactly, and wait for their new pods
#[derive(Args, Debug)]
pub(crate) struct UntapArgs {
    /// The session that `tap` has printed; `status` lists them [default: the only one of the named
    /// workloads]
    #[arg(long, value_name = "ID")]
    pub(crate) session: Option<String>,
    /// All sessions; needs --force or --dry-run
    #[arg(long, conflicts_with = "session")]
    pub(crate) all: bool,
    #[command(flatten)]
    pub(crate) workload: WorkloadArgs,
    /// Print the changes as a diff, and make none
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

/// Start a receiver in the cluster that stays until --cleanup
#[derive(Args, Debug)]
pub(crate) struct DeployArgs {
    /// Its image [default: LOGTAP_TAP_IMAGE]
    #[arg(long, value_name = "IMAGE")]
    pub(crate) image: Option<String>,
    /// Its port
    #[arg(long, default_value_t = 3100, value_parser = clap::value_parser!(u16).range(1..))]
    pub(crate) port: u16,
    /// Size of its capture at which the oldest files are deleted
    #[arg(long, value_name = "SIZE", default_value = "10GB", value_parser = checked_size)]
    pub(crate) max_disk: String,
    #[command(flatten)]
    pub(crate) resources: ReceiverResourceArgs,
    #[command(flatten)]
    pub(crate) waiting: WaitArgs,
    /// Print the objects, and change nothing
    #[arg(long)]
    pub(crate) dry_run: bool,
    /// Fetch the capture, then delete the pod and the service
    #[arg(long)]
    pub(crate) cleanup: bool,
    /// With --cleanup: the folder for the capture; nothing is deleted unless it has all [default:
    /// ./capture]
    #[arg(long, value_name = "DIR", requires = "cleanup")]
    pub(crate) dir: Option<PathBuf>,
    /// With --cleanup: fetch nothing, and also delete the receiver of a `recv --in-cluster`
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
