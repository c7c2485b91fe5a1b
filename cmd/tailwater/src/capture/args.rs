//! The command line. Names and defaults are those of logtap 1.9.8, and scripts rely on them.

use std::path::PathBuf;
use std::time::Duration;

use clap::{ArgAction, ArgGroup, Args, Subcommand, ValueEnum};
use tailwater_capture::{MAX_CONTEXT, VERDICTS};

use super::flags::{FilterArgs, JsonArgs, ScopeArgs, parse_bool, parse_duration, parse_size};
use super::kube::args::{KubeArgs, KubeCommand};
use super::open::OpenArgs;
use super::output::LOGTAP;
use super::record::RecordArgs;
use super::recv::RecvArgs;

pub(super) const KUBE: &str = "tailwater kube";

const EXAMPLES: &str = "\
Examples:
  tailwater capture record '{app=\"api\"}' --for 5m --out ./capture
  tailwater capture recv --dir ./capture --max-disk 1GB --redact
  tailwater capture inspect ./capture
  tailwater capture grep 'error|timeout' ./capture --format text
  tailwater capture triage ./capture --out ./triage --html
  tailwater capture export ./capture --format parquet --out capture.parquet
  tailwater capture open ./capture

Exit codes: 0 success, 1 failure, 2 bad usage, 3 not found, 4 permission denied, 5 network,
6 findings (diff --ci, sign --verify).";

/// Record, search, export and open captures: portable directories of logs
#[derive(Args, Debug)]
#[command(arg_required_else_help = true, subcommand_required = true)]
pub(crate) struct CaptureArgs {
    #[command(subcommand)]
    pub(super) command: Command,
    /// Timeout for Kubernetes API calls
    #[arg(long, global = true, hide = true, value_name = "DURATION", value_parser = parse_duration)]
    pub(super) timeout: Option<Duration>,
}

#[derive(Debug, Subcommand)]
pub(super) enum Command {
    Record(Box<RecordArgs>),
    Recv(Box<RecvArgs>),
    Open(Box<OpenArgs>),
    /// Show a capture's size, labels, timeline and gaps
    Inspect {
        /// Capture directory or snapshot
        dir: PathBuf,
        /// Read all lines instead of trusting the index
        #[arg(long)]
        verify: bool,
        /// Rebuild the index from the data files
        #[arg(long)]
        write_index: bool,
        #[command(flatten)]
        _json: JsonArgs,
    },
    Grep(GrepArgs),
    /// Print the last lines, and follow the capture while it is written
    Watch {
        /// Path to the capture
        dir: PathBuf,
        /// Number of matching lines to start with
        #[arg(short = 'n', long, value_name = "N", default_value_t = 10, value_parser = clap::value_parser!(u32).range(..=1_000_000))]
        lines: u32,
        #[command(flatten)]
        _json: JsonArgs,
        #[command(flatten)]
        filter: FilterArgs,
    },
    /// Copy matching lines into a new capture
    Slice {
        /// Path to the capture
        dir: PathBuf,
        /// Directory for the new capture
        #[arg(short, long, value_name = "DIR")]
        out: PathBuf,
        #[command(flatten)]
        _json: JsonArgs,
        #[command(flatten)]
        filter: FilterArgs,
    },
    /// Write matching lines as Parquet, CSV or JSON lines
    Export {
        /// Path to the capture
        dir: PathBuf,
        /// Output format
        #[arg(long, value_enum)]
        format: FileFormat,
        /// Output file; overwritten if it exists
        #[arg(short, long, value_name = "FILE")]
        out: PathBuf,
        /// CSV: do not prefix an apostrophe to cells that a spreadsheet would run as formulas
        #[arg(long)]
        exact: bool,
        /// Print the result as JSON
        #[arg(long = "json")]
        _json: bool,
        #[command(flatten)]
        filter: FilterArgs,
    },
    /// Group errors, and find their peak and the services that fail together
    Triage {
        /// Number of error groups, and of values per label, to report
        #[arg(long, value_name = "N", default_value_t = 50)]
        top: usize,
        /// Also write report.html
        #[arg(long)]
        html: bool,
        #[command(flatten)]
        args: TriageArgs,
    },
    /// Rate the severity of a capture's errors, and write report.json and report.html
    Report {
        /// Number of error groups to report
        #[arg(long, value_name = "N", default_value_t = 20)]
        top: usize,
        /// Write report.html; disable with --html=false
        #[arg(long, value_name = "BOOL", action = ArgAction::Set, num_args = 0..=1, require_equals = true)]
        #[arg(default_value = "true", default_missing_value = "true", value_parser = parse_bool)]
        html: bool,
        #[command(flatten)]
        args: TriageArgs,
    },
    Diff(DiffArgs),
    /// Merge several captures into a new capture
    Merge {
        /// Two or more captures
        #[arg(value_name = "DIR", num_args = 2.., required = true)]
        dirs: Vec<PathBuf>,
        /// Directory for the new capture
        #[arg(short, long, value_name = "DIR")]
        out: PathBuf,
        /// Correct clock skew of up to 60 s by aligning the errors that the captures share
        #[arg(long)]
        clock_correct: bool,
        #[command(flatten)]
        _json: JsonArgs,
    },
    /// List the captures in a directory, newest first
    Catalog {
        /// Directory to search
        #[arg(default_value = ".")]
        dir: PathBuf,
        /// Also search subdirectories
        #[arg(short, long)]
        recursive: bool,
        #[command(flatten)]
        _json: JsonArgs,
    },
    /// Pack a capture into one file (zstd-compressed tar), or unpack it
    Snapshot {
        /// Capture to pack, or with --extract the snapshot to unpack
        source: PathBuf,
        /// Snapshot file to write, or with --extract the directory for the new capture
        #[arg(short, long, alias = "out", value_name = "PATH")]
        output: PathBuf,
        /// Unpack a snapshot
        #[arg(long)]
        extract: bool,
        #[command(flatten)]
        _json: JsonArgs,
    },
    /// Write or verify the SHA-256 hashes of a capture's files
    Sign {
        /// Path to the capture
        dir: PathBuf,
        /// Compare the files with manifest.sha256; exit code 6 if they differ
        #[arg(long)]
        verify: bool,
        #[command(flatten)]
        _json: JsonArgs,
    },
    /// Delete old captures
    #[command(group = ArgGroup::new("limit").required(true).multiple(true))]
    Gc {
        /// Directory that contains the captures
        dir: PathBuf,
        /// Delete captures that started longer ago than this, such as 7d or 24h
        #[arg(long, value_name = "DURATION", group = "limit", value_parser = parse_duration)]
        max_age: Option<Duration>,
        /// Delete the oldest captures until the total is within this size, such as 10GB
        #[arg(long, value_name = "SIZE", group = "limit", value_parser = parse_size)]
        max_total: Option<u64>,
        /// Only list what would be deleted
        #[arg(long)]
        dry_run: bool,
        #[command(flatten)]
        _json: JsonArgs,
    },
    Upload(UploadArgs),
    /// Copy a capture from S3 or Google Cloud Storage
    Download {
        /// s3://BUCKET/PREFIX or gs://BUCKET/PREFIX
        url: String,
        /// Directory for the new capture
        #[arg(short, long, value_name = "DIR")]
        out: PathBuf,
        /// Number of files to transfer in parallel
        #[arg(long, value_name = "N", default_value_t = 4)]
        concurrency: usize,
        #[command(flatten)]
        _json: JsonArgs,
    },
    /// Write ~/.logtap/config.yaml with the recv settings, unless it exists
    Init(JsonArgs),
    /// Print a shell completion script
    Completion {
        /// Shell to generate the script for
        shell: clap_complete::Shell,
    },
    /// Print the version
    Version(JsonArgs),
    #[command(flatten)]
    Kube(KubeCommand),
}

#[derive(Clone, Copy, Debug, ValueEnum)]
pub(super) enum FileFormat {
    Parquet,
    Csv,
    Jsonl,
}

/// Print the lines whose text or label values match a regular expression
#[derive(Args, Debug)]
pub(super) struct GrepArgs {
    /// Regular expression; prefix it with (?i) to ignore case
    pub(super) pattern: String,
    /// Path to the capture
    pub(super) dir: PathBuf,
    /// json: one entry per line; text: human-readable, sorted by time
    #[arg(long, default_value = "json", value_parser = ["json", "text"])]
    pub(super) format: String,
    #[arg(long, hide = true)]
    pub(super) json: bool,
    /// Sort by time
    #[arg(long)]
    pub(super) sort: bool,
    /// Print only the number of matches in each file
    #[arg(long)]
    pub(super) count: bool,
    /// Also print this many lines before and after each match
    #[arg(short = 'C', long, value_name = "N", default_value_t = 0, value_parser = clap::value_parser!(u32).range(..=MAX_CONTEXT as i64))]
    pub(super) context: u32,
    #[command(flatten)]
    pub(super) scope: ScopeArgs,
}

#[derive(Args, Debug)]
pub(super) struct TriageArgs {
    /// Path to the capture
    pub(super) dir: PathBuf,
    /// Output directory; required without --json
    #[arg(short, long, value_name = "DIR")]
    pub(super) out: Option<PathBuf>,
    /// Number of threads [default: one per core]
    #[arg(long, value_name = "N")]
    pub(super) jobs: Option<usize>,
    /// Maximum number of error groups; the most frequent are kept
    #[arg(long, value_name = "N", default_value_t = 10_000)]
    pub(super) max_signatures: usize,
    /// Timeline resolution
    #[arg(long, value_name = "DURATION", default_value = "1m", value_parser = parse_duration)]
    pub(super) window: Duration,
    #[command(flatten)]
    _json: JsonArgs,
    #[command(flatten)]
    pub(super) rules: ErrorRules,
    #[command(flatten)]
    pub(super) filter: FilterArgs,
}

#[derive(Args, Debug)]
pub(super) struct ErrorRules {
    /// Treat lines that match this regular expression as errors (repeatable)
    #[arg(long, value_name = "PATTERN")]
    pub(super) error: Vec<String>,
    /// Do not treat lines that match this regular expression as errors (repeatable)
    #[arg(long, value_name = "PATTERN")]
    pub(super) not_error: Vec<String>,
}

/// Compare the labels, errors and rates of two captures
#[derive(Args, Debug)]
pub(super) struct DiffArgs {
    /// The first capture, or the baseline
    pub(super) a: PathBuf,
    /// The second capture
    pub(super) b: PathBuf,
    /// Treat A as the baseline, and give a verdict on B
    #[arg(long)]
    pub(super) baseline: bool,
    /// Like --baseline, but exit with code 6 if the verdict is listed in --fail-on
    #[arg(long)]
    pub(super) ci: bool,
    /// The verdicts that fail --ci (repeatable)
    #[arg(long, value_name = "VERDICT", default_value = "regression", value_delimiter = ',', value_parser = VERDICTS)]
    pub(super) fail_on: Vec<String>,
    #[command(flatten)]
    pub(super) rules: ErrorRules,
    #[command(flatten)]
    _json: JsonArgs,
}

/// Copy a capture to S3 or Google Cloud Storage
#[derive(Args, Debug)]
#[command(
    after_help = "Credentials and endpoints come from the environment: AWS_ACCESS_KEY_ID, AWS_SECRET_ACCESS_KEY,\n\
    AWS_PROFILE, AWS_REGION, AWS_ENDPOINT_URL, AWS_CA_BUNDLE, or GOOGLE_APPLICATION_CREDENTIALS."
)]
pub(super) struct UploadArgs {
    /// Path to the capture
    pub(super) dir: PathBuf,
    /// s3://BUCKET/PREFIX or gs://BUCKET/PREFIX
    #[arg(long, value_name = "URL")]
    pub(super) to: String,
    /// Number of files to transfer in parallel
    #[arg(long, value_name = "N", default_value_t = 4)]
    pub(super) concurrency: usize,
    /// Print presigned URLs, which need no credentials
    #[arg(long)]
    pub(super) share: bool,
    /// Lifetime of the URLs, at most 168h
    #[arg(long, value_name = "DURATION", default_value = "24h", value_parser = parse_duration)]
    pub(super) expiry: Duration,
    /// Allow sharing an unredacted capture, or overwriting another capture
    #[arg(long)]
    pub(super) force: bool,
    #[command(flatten)]
    _json: JsonArgs,
}

/// The command line of `program`, which is the words before the name of a command.
pub(super) fn command(program: &'static str) -> clap::Command {
    let command = clap::Command::new(program).bin_name(program).no_binary_name(true).args_override_self(true);
    if program == KUBE {
        return KubeArgs::augment_args(command);
    }

    let mut command = CaptureArgs::augment_args(command).version(env!("CARGO_PKG_VERSION"));
    if program != LOGTAP {
        // These exist for scripts of logtap. Others find them under `tailwater kube`.
        for alias in KubeArgs::augment_args(clap::Command::new(KUBE)).get_subcommands() {
            command = command.mut_subcommand(alias.get_name(), |below| below.hide(true));
        }
    }
    command.after_help(EXAMPLES.replace("tailwater capture", program))
}
