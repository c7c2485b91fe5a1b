//! `tailwater rules`: checks and tests files of rules, and manages the rules of a server.

mod api;
mod backtest;
mod check;
mod files;
mod list;
mod mirror;
mod sync;
mod test;

use std::io::{self, Write as _};
use std::time::Duration;

use clap::{Args, Subcommand, ValueEnum};
use serde_json::Value;
use tailwater_model::parse::parse_duration;
use tailwater_terminal::{escape, print_status};

use self::api::Api;
use crate::error::Error;
use crate::flags::ServerArgs;

const EXAMPLES: &str = "\
Examples:
  tailwater rules check rules/                      validate rule files offline
  tailwater rules test shop_test.yaml               run unit tests
  tailwater rules backtest shop.yaml --since 7d     when the alerts would have fired
  tailwater rules sync rules/ --dry-run             the difference between files and server
  tailwater rules list                              the rules of a server, with their states
  tailwater rules mute PaymentErrors --for 2h       pause webhook and Slack notifications

All subcommands except mute and unmute also work with Loki.
Exit codes: 0 success, 1 failure, invalid file or failed test, 2 bad usage, 3 a partial result with
--fail-on-partial.";

const DELETE_EXAMPLES: &str = "\
Examples:
  tailwater rules delete shop payments    one group
  tailwater rules delete shop             all groups of the namespace";

const MUTE_EXAMPLES: &str = "\
Examples:
  tailwater rules mute PaymentErrors --for 2h
  tailwater rules unmute PaymentErrors

A muted rule is still evaluated, and Alertmanager still receives its alerts; use a silence there.";

/// Check, test and manage alerting and recording rules
#[derive(Args, Debug)]
#[command(after_help = EXAMPLES, arg_required_else_help = true)]
pub(crate) struct RulesArgs {
    #[command(subcommand)]
    action: Action,
}

#[derive(Debug, Subcommand)]
enum Action {
    Check(check::CheckArgs),
    Test(test::TestArgs),
    Backtest(backtest::BacktestArgs),
    List(list::ListArgs),
    Sync(sync::SyncArgs),
    Mirror(mirror::MirrorArgs),
    /// Delete a rule group, or all groups in a namespace, from the server
    #[command(after_help = DELETE_EXAMPLES)]
    Delete {
        /// Namespace, as shown by `tailwater rules list`
        namespace: String,
        /// Rule group [default: all groups in the namespace]
        group: Option<String>,
        #[command(flatten)]
        server: ServerArgs,
    },
    /// Temporarily mute a rule's webhook and Slack notifications
    #[command(after_help = MUTE_EXAMPLES)]
    Mute {
        /// Alert name; all alerting rules with this name are muted
        name: String,
        /// How long to mute the rule
        #[arg(long = "for", value_name = "DURATION", value_parser = parse_positive_duration)]
        duration: Duration,
        #[command(flatten)]
        server: ServerArgs,
    },
    /// Unmute a rule
    #[command(after_help = MUTE_EXAMPLES)]
    Unmute {
        /// Alert name
        name: String,
        #[command(flatten)]
        server: ServerArgs,
    },
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, ValueEnum)]
enum ReportFormat {
    /// Human-readable text
    #[default]
    Text,
    /// One JSON document
    Json,
}

/// The one setting of a server on which the meaning of a file depends.
#[derive(Args, Debug)]
struct IntervalArgs {
    /// Evaluation interval for groups that set none; use the server's ruler.evaluation_interval
    #[arg(long, value_name = "DURATION", default_value = "1m", value_parser = parse_positive_duration)]
    evaluation_interval: Duration,
}

fn parse_positive_duration(text: &str) -> Result<Duration, String> {
    let duration = parse_duration(text)?;
    if duration < Duration::from_secs(1) {
        return Err("it must be at least 1s".to_owned());
    }
    Ok(duration)
}

/// Runs the command.
///
/// # Errors
/// A file is invalid, a test fails, or the server refuses a request.
pub(crate) async fn run(args: RulesArgs) -> Result<(), Error> {
    match args.action {
        Action::Check(args) => check::run(&args),
        Action::Test(args) => test::run(&args),
        Action::Backtest(args) => Box::pin(backtest::run(&args)).await,
        Action::List(args) => list::run(&args).await,
        Action::Sync(args) => sync::run(&args).await,
        Action::Mirror(args) => Box::pin(mirror::run(args)).await,
        Action::Delete { namespace, group, server } => delete(Api::new(&server)?, &namespace, group.as_deref()).await,
        Action::Mute { name, duration, server } => {
            let end = Api::new(&server)?.mute(&name, duration).await?;
            print_status(&escape::one_line(&format!("{name} is muted until {}", list::whole_seconds(&end))));
            Ok(())
        }
        Action::Unmute { name, server } => {
            Api::new(&server)?.unmute(&name).await?;
            print_status(&escape::one_line(&format!("{name} is unmuted")));
            Ok(())
        }
    }
}

async fn delete(mut api: Api, namespace: &str, group: Option<&str>) -> Result<(), Error> {
    // An empty group, as from an unset variable, would leave the path of the whole namespace.
    if namespace.is_empty() || group == Some("") {
        return Err(Error::Usage("the name of a namespace or group cannot be empty".to_owned()));
    }

    let subject = match group {
        Some(group) => format!("group {group} of namespace {namespace}"),
        None => format!("namespace {namespace}"),
    };

    // Some stores confirm the deletion of what they never had.
    if !api.has(namespace, group).await? {
        return Err(Error::Failed(format!("the server has no {subject}; `tailwater rules list` shows its groups")));
    }

    api.delete(namespace, group).await?;
    print_status(&escape::one_line(&format!("Deleted {subject}")));
    Ok(())
}

fn print_json(document: &Value) -> io::Result<()> {
    writeln!(io::stdout().lock(), "{}", escape::json_document(&document.to_string()))
}

/// Ends a command that has printed its verdict. A closed pipe must not turn a failure into success.
fn conclude(is_good: bool, printed: io::Result<()>) -> Result<(), Error> {
    match printed {
        Err(error) if error.kind() != io::ErrorKind::BrokenPipe => Err(error.into()),
        _ if is_good => Ok(()),
        _ => Err(Error::AlreadyReported),
    }
}
