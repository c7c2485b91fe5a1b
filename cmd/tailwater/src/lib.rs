//! The commands of `tailwater`: the server, and clients for it and for any other server that speaks
//! Loki's API.

mod agent;
mod allocator;
mod bench;
mod capture;
mod cluster;
mod collect;
mod compare;
mod config;
mod demo;
mod difference;
mod error;
mod expect;
mod flags;
#[cfg(feature = "kubernetes")]
mod forwarder;
mod help;
mod import;
mod listing;
mod login;
mod manual;
mod mcp;
mod open;
mod partial;
mod project;
mod promtail;
mod push;
mod query;
mod request;
mod rules;
mod runtime;
mod serve;
mod sessions;
mod spellings;
mod status;
mod storage;
mod stream;
mod tail;
#[cfg(test)]
mod tests;
mod token;
mod view;
mod views;

use std::process::ExitCode;

use clap::{CommandFactory as _, FromArgMatches as _, Parser, Subcommand};
use tailwater_terminal::{Screen, print_status};

use crate::error::Error;
use crate::runtime::Threads;

const EXAMPLES: &str = "\
Examples:
  tailwater demo                                     try it, with nothing else to set up
  tailwater stream                                   the logs of this compose project
  tailwater stream logs/ -- npm run dev              the logs of files and a program
  tailwater open /var/log/nginx app.log*             old files and archives, merged by time
  tailwater agent journal --addr http://logs:3100    send the logs of this machine
  tailwater serve                                    a server on 127.0.0.1:3100
  tailwater view                                     errors, services and lines, in the terminal
  tailwater tail '{app=\"web\"} |= \"error\"'            live tail of matching lines
  tailwater query --since 24h '{app=\"web\"}'          search stored logs
  tailwater labels app                               the values of a label
  tailwater compare app=web --at 11:41               what changed at that time
  tailwater mcp                                      the logs as tools for a coding agent
  tailwater expect 'app=web ready' -- ./deploy.sh    run a command and wait for a log line
  tailwater rules backtest shop.yaml --since 7d      when its alerts would have fired
  some-program | tailwater push --label app=web      send lines to a server
  tailwater import --source http://loki:3100         copy stored logs from Loki
  tailwater sessions start edge-01 --level error     the errors of an agent, for 5 minutes
  tailwater capture record '{app=\"web\"}' --for 5m    save logs as a portable capture
  tailwater kube tap --help                          the logs of a workload, from inside its cluster
  tailwater status                                   problems, limits, members and running queries
  tailwater token create --help                      tokens and roles

--json and -o json are equivalent. --since, --from and --at take a duration (10m) or a time (14:00).

Exit codes: 0 success, 1 failure, 2 bad usage or configuration, 3 a partial result with
--fail-on-partial, or an inconclusive result from mark and expect.";

/// Loki-compatible log server with a live tail that never drops lines silently
#[derive(Parser)]
#[command(name = "tailwater", version, after_help = EXAMPLES, arg_required_else_help = true)]
struct Cli {
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    Serve(serve::ServeArgs),
    Demo(demo::DemoArgs),
    Stream(Box<stream::StreamArgs>),
    Open(open::OpenArgs),
    Agent(Box<agent::AgentArgs>),
    Request(request::RequestArgs),
    View(view::ViewArgs),
    Tail(tail::TailArgs),
    #[command(alias = "search")]
    Query(query::QueryArgs),
    Compare(compare::CompareArgs),
    Mark(expect::MarkArgs),
    Expect(expect::ExpectArgs),
    Labels(listing::LabelsArgs),
    Series(listing::SeriesArgs),
    Fields(listing::FieldsArgs),
    Mcp(mcp::McpArgs),
    Rules(Box<rules::RulesArgs>),
    Views(Box<views::ViewsArgs>),
    Push(push::PushArgs),
    Import(Box<import::ImportArgs>),
    Bench(bench::BenchArgs),
    Storage(storage::StorageArgs),
    Config(config::ConfigArgs),
    Status(status::StatusArgs),
    Cluster(cluster::ClusterArgs),
    Sessions(sessions::SessionsArgs),
    Token(token::TokenArgs),
    Login(login::LoginArgs),
    Logout(login::LogoutArgs),
    Capture(Box<capture::CaptureArgs>),
    Kube(Box<capture::KubeArgs>),
    Completions(manual::CompletionsArgs),
    ManPages(manual::ManPagesArgs),
}

/// Runs the command that the arguments of the process name.
pub fn run() -> ExitCode {
    allocator::return_memory_promptly();

    // Captures have the exit codes and the flag syntax of logtap.
    if let Some(invocation) = capture::Invocation::detect(std::env::args_os()) {
        return invocation.run();
    }
    #[cfg(feature = "kubernetes")]
    if forwarder::is_called(std::env::args_os()) {
        allocator::tune_for_sidecar();
        return block_on(Threads::ONE_WORKER, forwarder::run());
    }
    if let Some(invocation) = promtail::Invocation::detect(std::env::args_os()) {
        tailwater_os::process::forbid_huge_pages();
        return block_on(Threads::default(), invocation.run());
    }

    let command = help::with_groups(Cli::command());
    let words = spellings::respell(&command, std::env::args_os().skip(1));
    let matches = command.get_matches_from(std::env::args_os().take(1).chain(words));
    let cli = Cli::from_arg_matches(&matches).unwrap_or_else(|error| error.exit());
    let given = matches.subcommand().map_or(&matches, |(_, given)| given);
    let mut threads = Threads::default();
    if matches!(cli.command, Command::Serve(_)) {
        allocator::tune_for_server();
        threads = Threads::SERVER;
    }

    block_on(threads, async {
        let mut project = None;
        let outcome = match cli.command {
            Command::Stream(args) => Box::pin(stream::run(*args, given, &mut project)).await,
            Command::Agent(args) => Box::pin(agent::run(*args, given)).await,
            Command::Open(args) => Box::pin(open::run(args)).await,
            Command::Request(args) => request::run(args, &mut project).await,
            Command::Serve(args) => serve::run(args).await,
            Command::Demo(args) => Box::pin(demo::run(args)).await,
            Command::View(args) => Box::pin(view::run(args, &mut project)).await,
            Command::Tail(args) => Box::pin(tail::run(args, &mut project)).await,
            Command::Query(args) => Box::pin(query::run(args, &mut project)).await,
            Command::Compare(args) => Box::pin(compare::run(args, &mut project)).await,
            Command::Mark(args) => Box::pin(expect::mark(args, &mut project)).await,
            Command::Expect(args) => Box::pin(expect::run(args, &mut project)).await,
            Command::Labels(args) => Box::pin(listing::list_labels(args, &mut project)).await,
            Command::Series(args) => Box::pin(listing::list_series(args, &mut project)).await,
            Command::Fields(args) => Box::pin(listing::list_fields(args, &mut project)).await,
            Command::Mcp(args) => Box::pin(mcp::run(args, &mut project)).await,
            Command::Rules(args) => Box::pin(rules::run(*args)).await,
            Command::Views(args) => Box::pin(views::run(*args)).await,
            Command::Push(args) => push::run(args).await,
            Command::Import(args) => Box::pin(import::run(*args, given)).await,
            Command::Bench(args) => bench::run(args).await,
            Command::Storage(args) => storage::run(args).await,
            Command::Config(args) => config::run(args),
            Command::Status(args) => status::run(args).await,
            Command::Cluster(args) => cluster::run(args).await,
            Command::Sessions(args) => Box::pin(sessions::run(args)).await,
            Command::Token(args) => token::run(args),
            Command::Login(args) => Box::pin(login::log_in(args)).await,
            Command::Logout(args) => Box::pin(login::log_out(args)).await,
            Command::Completions(args) => manual::print_completions(&args, Cli::command()),
            Command::ManPages(args) => manual::write_man_pages(&args, Cli::command()),
            Command::Capture(_) | Command::Kube(_) => {
                Err(Error::Usage("the command must be the first argument".to_owned()))
            }
        };

        if let Some(server) = project {
            server.leave().await;
        }
        outcome
    })
}

/// Runs a command, and reports its error.
fn block_on(threads: Threads, command: impl Future<Output = Result<(), Error>>) -> ExitCode {
    let outcome = match runtime::run(threads, command) {
        Ok(outcome) => outcome,
        Err(e) => {
            print_status(&format!("error: cannot start the runtime: {e}"));
            return ExitCode::FAILURE;
        }
    };

    match outcome {
        Ok(()) => ExitCode::SUCCESS,
        Err(e) => {
            print_error(&e);
            e.exit_code()
        }
    }
}

fn print_error(error: &Error) {
    if let Some(message) = error.message() {
        let screen = Screen::detect(false);
        print_status(&format!("{} {}", screen.err.failure("error:"), tailwater_terminal::escape::message(&message)));
    }
}
