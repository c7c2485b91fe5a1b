//! `tailwater capture`, and the same commands under the name `logtap`.
//!
//! The work is done by `tailwater_capture`, `tailwater_recorder` and `tailwater_kube`. This module
//! has flags, output and exit codes. `error`, `flags`, `output`, `runtime` and `settings` are
//! shared by the commands, and import none of them.

mod args;
mod commands;
mod error;
mod flags;
mod kube;
mod open;
mod output;
mod record;
mod recv;
mod runtime;
mod settings;

use std::ffi::OsString;
use std::path::Path;
use std::process::ExitCode;

use clap::{ArgAction, FromArgMatches as _};

pub(crate) use self::args::CaptureArgs;
use self::args::{Command, KUBE, command};
use self::error::CommandError;
pub(crate) use self::flags::parse_bool;
pub(crate) use self::kube::args::KubeArgs;
use self::output::{LOGTAP, Output};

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
        if is_logtap {
            return Some(Self { program: LOGTAP, arguments: arguments.collect() });
        }

        let first = arguments.next()?;
        let mut arguments: Vec<_> = arguments.collect();
        let program = match first.to_str()? {
            "capture" => "tailwater capture",
            "kube" => KUBE,
            // The arguments of a receiver's pod are those of logtap, whatever its image.
            "recv" => {
                arguments.insert(0, first);
                "tailwater capture"
            }
            _ => return None,
        };
        Some(Self { program, arguments })
    }

    pub(crate) fn run(self) -> ExitCode {
        let mut command = command(self.program);
        let words =
            if self.program == LOGTAP { self.arguments } else { crate::spellings::respell(&command, self.arguments) };
        let Normalized { arguments, is_json } = normalize(&command, words);

        let parsed = command.try_get_matches_from_mut(arguments).and_then(|given| match self.program {
            KUBE => KubeArgs::from_arg_matches(&given).map(|args| (Command::Kube(args.command), args.timeout)),
            _ => CaptureArgs::from_arg_matches(&given).map(|args| (args.command, args.timeout)),
        });
        let outcome = match parsed {
            Ok((command, timeout)) => commands::run(command, Output { program: self.program, is_json, timeout }),
            Err(error) => CommandError::of_arguments(&error, is_json).map_or(Ok(()), Err),
        };

        match outcome {
            Ok(()) => ExitCode::SUCCESS,
            Err(error) => error.report(is_json),
        }
    }
}

/// Arguments as clap reads them.
struct Normalized {
    arguments: Vec<OsString>,
    /// True if the user asks for JSON, which applies to errors in the arguments too.
    is_json: bool,
}

/// Rewrites `--flag=true` and `--flag=false` of Go's programs.
fn normalize(command: &clap::Command, arguments: Vec<OsString>) -> Normalized {
    let chosen = arguments.iter().find_map(|word| command.find_subcommand(word));
    let switches = || {
        let flags = chosen.iter().flat_map(|chosen| chosen.get_arguments());
        flags.filter(|arg| matches!(arg.get_action(), ArgAction::SetTrue))
    };

    let mut normal = Vec::<OsString>::new();
    let mut rest = arguments.into_iter().peekable();
    while let Some(word) = rest.next_if(|word| word != "--") {
        let parts = word.to_str().and_then(|word| word.split_once('='));
        let switch = parts.filter(|(flag, _)| switches().any(|arg| arg.get_long() == flag.strip_prefix("--")));
        match switch.and_then(|(flag, value)| Some((flag, parse_bool(value).ok()?))) {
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
    Normalized { arguments: normal, is_json }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn switches_take_the_values_of_go() {
        let normal = |line: &str| {
            let Normalized { arguments, is_json } =
                normalize(&command(LOGTAP), line.split(' ').map(OsString::from).collect());
            (arguments.join(" ".as_ref()).into_string().unwrap(), is_json)
        };

        assert_eq!(
            normal("grep --sort --count=T --sort=false --label=a=1 -- --count=1"),
            ("grep --count --label=a=1 -- --count=1".into(), false)
        );
        assert_eq!(normal("inspect x --json=1"), ("inspect x --json".into(), true));
        assert!(normal("diff --format json").1);
        assert!(!normal("grep --format json").1);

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
