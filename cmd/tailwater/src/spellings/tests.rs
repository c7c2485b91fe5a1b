use clap::CommandFactory as _;

use super::*;
use crate::Cli;

/// Returns the rewritten words, with quotes around those that have a blank.
fn respelled(program: &Command, line: &str) -> String {
    let words = respell(program, line.split(' ').map(OsString::from));
    let texts = words.iter().map(|word| word.to_str().unwrap());
    texts
        .map(|text| if text.contains(' ') { format!("'{text}'") } else { text.to_owned() })
        .collect::<Vec<_>>()
        .join(" ")
}

#[test]
fn other_spellings_become_those_of_the_command() {
    let program = Cli::command();
    for (typed, meant) in [
        ("query a --json", "query a --output=jsonl"),
        ("query -qojson a", "query -q --output=jsonl a"),
        ("rules list --format=text", "rules list --output=table"),
        ("cluster --addr x usage -o json", "cluster --addr x usage --json"),
        ("cluster -o table", "cluster"),
        ("capture grep a b -o text", "capture grep a b --format=text"),
        ("view app=a --plain level=error", "view --plain 'app=a level=error'"),
        ("tail -f -n 5 -l app=a,env=b", "tail --limit=5 'app=a env=b'"),
        ("series {a=\"b\"} -l warning", r#"series 'logql:"{a=\"b\"}" level>=warn'"#),
        ("labels pod --level error", "labels pod level>=error"),
        ("agent a.log -l warn -l app=a", "agent a.log --level=warn --label=app=a"),
        ("query a --since yesterday --until 10m", "query a --from=yesterday --to=-10m"),
        ("query a --from 14:00:05", "query a --from=14:00:05"),
        ("compare --at 10m", "compare --at=-10m"),
        ("compare --since 10m", "compare --since=-10m"),
        ("stream --from yesterday", "stream --since=yesterday"),
        ("capture grep a b --since 5m", "capture grep a b --from=-5m"),
        ("expect app=a env=b -- make --json", "expect 'app=a env=b' -- make --json"),
        ("expect a --timeout 1s", "expect a --within=1s"),
        ("search a b", "search 'a b'"),
    ] {
        assert_eq!(respelled(&program, typed), meant);
        let words = respell(&program, typed.split(' ').map(OsString::from));
        program.clone().no_binary_name(true).try_get_matches_from(words).unwrap();
    }
}

#[test]
fn own_meanings_and_mistakes_stay() {
    let program = Cli::command();
    for line in [
        "capture slice a -o json",
        "capture watch a --grep --since",
        "capture upload a --to 10m",
        "push -l app=a",
        "kube tap -l app=a",
        "stream -n shop -f compose.yaml",
        "query a --since 1h",
        "query a --since 10",
        "query a --since",
        "query a --unknown b",
        "query -é",
        "expect --none app=a ./deploy.sh",
        "expect --none app=a level -- ./deploy.sh",
        "view http://logs/ui/?q=a b",
    ] {
        assert_eq!(respelled(&program, line), line);
    }
}

#[test]
fn every_command_with_json_takes_each_spelling() {
    let program = Cli::command();
    let mut commands = vec![&program];
    while let Some(command) = commands.pop() {
        commands.extend(command.get_subcommands());
        let called = Called { command, inherited: Vec::new() };
        let formats = called.flag("--output").map(Arg::get_possible_values).unwrap_or_default();
        if called.flag("--json").is_none() && !formats.iter().any(|format| format.get_name().starts_with("json")) {
            continue;
        }

        for typed in ["--json", "-o json", "--output jsonl", "--format json"] {
            let meant = respelled(command, typed);
            let name = meant.split([' ', '=']).next().unwrap();
            assert!(called.flag(name).is_some(), "{} {typed}", command.get_name());
        }
    }
}
