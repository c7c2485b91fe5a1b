//! The command line as a whole.

use clap::{Arg, Command, CommandFactory as _};
use tailwater_integration::released::{Names, assert_kept};

use crate::Cli;

#[test]
fn command_line_is_consistent() {
    Cli::command().debug_assert();
}

/// Returns all ways to give an argument. An alias counts like a name, so a flag may be renamed.
fn spellings_of(argument: &Arg) -> Vec<String> {
    let long = argument.get_long().into_iter().chain(argument.get_all_aliases().unwrap_or_default());
    let short = argument.get_short().into_iter().chain(argument.get_all_short_aliases().unwrap_or_default());

    let mut spellings: Vec<_> = long.map(|name| format!("--{name}")).collect();
    spellings.extend(argument.get_index().map(|index| format!("<{index}>")));

    for spelling in spellings.clone() {
        for value in argument.get_possible_values() {
            spellings.extend(value.get_name_and_aliases().map(|value| format!("{spelling}={value}")));
        }
    }
    spellings.extend(short.map(|letter| format!("-{letter}")));
    spellings.extend(argument.get_env().map(|name| format!("${}", name.display())));
    spellings
}

/// Adds a command with its arguments and the commands below it, including the hidden ones.
fn add_command(command: &Command, path: &str, names: &mut Names) {
    names.insert(path.to_owned());
    for argument in command.get_arguments().filter(|argument| argument.get_id() != "help") {
        names.extend(spellings_of(argument).iter().map(|spelling| format!("{path} {spelling}")));
    }

    for below in command.get_subcommands().filter(|below| below.get_name() != "help") {
        for name in below.get_all_aliases().chain([below.get_name()]) {
            add_command(below, &format!("{path} {name}"), names);
        }
    }
}

#[test]
fn released_commands_and_flags_are_kept() {
    let mut command = Cli::command();
    command.build();

    let mut names = Names::new();
    add_command(&command, "tailwater", &mut names);
    assert_kept("commands", &names);
}
