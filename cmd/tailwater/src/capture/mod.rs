//! `tailwater capture`, and the same commands under the name `logtap`.
//!
//! The work is done by `tailwater_capture`. This module has the command line, and the commands that
//! need a network: `recv`, `record` and `open`.

mod args;
mod commands;
mod failure;
mod kube;
mod open;
mod record;
mod recv;
mod settings;

use std::ffi::OsString;
use std::path::Path;
use std::process::ExitCode;

use clap::{ArgAction, Args as _, FromArgMatches as _};

use self::args::Command;
pub(crate) use self::args::{CaptureArgs, parse_bool};
use self::commands::Output;
use self::failure::Failure;
pub(crate) use self::kube::args::KubeArgs;

const LOGTAP: &str = "logtap";
const KUBE: &str = "tailwater kube";

/// A call of a capture command.
pub(crate) struct Invocation {
    /// The words before the command's name.
    program: &'static str,
    arguments: Vec<OsString>,
}

impl Invocation {
    /// Returns `None` if the arguments of the process are those of another command.
    pub(crate) fn detect(mut arguments: impl Iterator<Item = OsString>) -> Option<Self> {
        let is_logtap = Path::new(&arguments.next()?).file_name().is_some_and(|name| name == LOGTAP);
        let first = if is_logtap { None } else { Some(arguments.next()?) };
        let (program, kept) = match first.as_ref().map(|word| word.to_str()) {
            None => (LOGTAP, None),
            Some(Some("capture")) => ("tailwater capture", None),
            Some(Some("kube")) => (KUBE, None),
            // The arguments of a receiver's pod are those of logtap, whatever its image.
            Some(Some("recv")) => ("tailwater capture", first.clone()),
            Some(_) => return None,
        };
        Some(Self { program, arguments: kept.into_iter().chain(arguments).collect() })
    }

    pub(crate) fn run(self) -> ExitCode {
        let mut command = command(self.program);
        let (arguments, is_json) = normalize(&command, self.arguments);
        let parsed = command.try_get_matches_from_mut(arguments).and_then(|given| match self.program {
            KUBE => KubeArgs::from_arg_matches(&given).map(|args| (Command::Kube(args.command), args.timeout)),
            _ => CaptureArgs::from_arg_matches(&given).map(|args| (args.command, args.timeout)),
        });
        let outcome = match parsed {
            Ok((command, timeout)) => commands::run(command, Output { program: self.program, is_json, timeout }),
            Err(error) => Failure::of_arguments(&error, is_json).map_or(Ok(()), Err),
        };
        outcome.map_or_else(|failure| failure.report(is_json), |()| ExitCode::SUCCESS)
    }
}

fn command(program: &'static str) -> clap::Command {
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
    command.after_help(args::EXAMPLES.replace("tailwater capture", program))
}

/// Rewrites `--flag=true` and `--flag=false` of Go's programs. Also returns whether the user asks
/// for JSON, which applies to errors in the arguments too.
fn normalize(command: &clap::Command, arguments: Vec<OsString>) -> (Vec<OsString>, bool) {
    let chosen = arguments.iter().find_map(|word| command.find_subcommand(word));
    let switches = || {
        chosen
            .iter()
            .flat_map(|chosen| chosen.get_arguments())
            .filter(|arg| matches!(arg.get_action(), ArgAction::SetTrue))
    };
    let (mut normal, mut rest) = (Vec::<OsString>::new(), arguments.into_iter().peekable());
    while let Some(word) = rest.next_if(|word| word != "--") {
        let parts = word.to_str().and_then(|word| word.split_once('='));
        let switch = parts.filter(|(flag, _)| switches().any(|arg| arg.get_long() == flag.strip_prefix("--")));
        match switch.and_then(|(flag, value)| Some((flag, args::parse_bool(value).ok()?))) {
            Some((flag, true)) => normal.push(flag.into()),
            Some((flag, false)) => normal.retain(|earlier| earlier != flag),
            None => normal.push(word),
        }
    }
    let has_formats = chosen.is_some_and(|chosen| ["export", "grep"].contains(&chosen.get_name()));
    let has_format_json =
        normal.iter().any(|word| word == "--format=json") || normal.windows(2).any(|pair| pair == ["--format", "json"]);
    let is_json = normal.iter().any(|word| word == "--json") || (has_format_json && !has_formats);
    normal.extend(rest);
    (normal, is_json)
}

/// Runs the future of a command that needs a network.
fn block_on<T>(future: impl Future<Output = Result<T, Failure>>) -> Result<T, Failure> {
    let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build();
    let runtime = runtime.map_err(|error| Failure::failed(format!("cannot start the runtime: {error}")))?;
    let outcome = runtime.block_on(Box::pin(future));
    // As in `crate::block_on_threads`.
    std::mem::forget(runtime);
    outcome
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn switches_take_the_values_of_go() {
        let normal = |line: &str| {
            let (words, is_json) = normalize(&command(LOGTAP), line.split(' ').map(OsString::from).collect());
            (words.join(" ".as_ref()).into_string().unwrap(), is_json)
        };
        assert_eq!(
            normal("grep --sort --count=T --sort=false --label=a=1 -- --count=1"),
            ("grep --count --label=a=1 -- --count=1".into(), false)
        );
        assert_eq!(normal("inspect x --json=1"), ("inspect x --json".into(), true));
        assert_eq!([normal("diff --format json").1, normal("grep --format json").1], [true, false]);
        for program in [LOGTAP, KUBE, "tailwater capture"] {
            command(program).debug_assert();
        }
    }

    #[test]
    fn only_logtap_lists_the_commands_of_kube() {
        let lists_untap = |program| !command(program).find_subcommand("untap").unwrap().is_hide_set();

        assert!(lists_untap(LOGTAP));
        assert!(!lists_untap("tailwater capture"));
    }
}
