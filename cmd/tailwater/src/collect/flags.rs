//! Settings in YAML whose keys are the long flags. They become arguments, so files and the command
//! line have one parser and cannot drift apart.

use std::ffi::{OsStr, OsString};

use clap::error::ContextKind;
use clap::parser::ValueSource;
use clap::{Arg, ArgMatches, Args, Command};
use serde_json::{Map, Value};

use crate::error::Error;

pub(crate) type Settings = Map<String, Value>;

/// The one flag whose values add to those of the layer below.
const ADDITIVE: &str = "label";

#[derive(Clone)]
struct Flag {
    long: String,
    /// The arguments that set it. A switch that is off has none.
    arguments: Vec<OsString>,
}

impl Flag {
    fn with_values<'a>(long: &str, values: impl Iterator<Item = &'a OsStr>) -> Self {
        let argument = |value| {
            let mut argument = OsString::from(format!("--{long}="));
            argument.push::<&OsStr>(value);
            argument
        };
        Self { long: long.to_owned(), arguments: values.map(argument).collect() }
    }

    fn on(long: &str) -> Self {
        Self { long: long.to_owned(), arguments: vec![format!("--{long}").into()] }
    }

    fn off(long: &str) -> Self {
        Self { long: long.to_owned(), arguments: Vec::new() }
    }
}

/// One layer of settings: the command line, a file, or an item of a file.
#[derive(Clone)]
pub(crate) struct Flags(Vec<Flag>);

fn command<T: Args>() -> Command {
    let mut command = T::augment_args(Command::new("tailwater")).no_binary_name(true).disable_help_flag(true);
    command.build();
    command
}

/// The items of a scalar, of a list, or of a map as `NAME=VALUE`.
pub(crate) fn texts(value: &Value) -> Result<Vec<String>, String> {
    let text = |value: &Value| match value {
        Value::Null => Ok(String::new()),
        Value::String(text) => Ok(text.clone()),
        // 1.10 would become 1.1.
        Value::Number(number) if number.is_f64() => {
            Err("put numbers with a point or a leading zero in quotes".to_owned())
        }
        Value::Number(_) | Value::Bool(_) => Ok(value.to_string()),
        _ => Err(format!("{value} is not text; put it in quotes")),
    };

    match value {
        Value::Null => Err("the value is missing".to_owned()),
        Value::Array(items) => items.iter().map(text).collect(),
        Value::Object(pairs) => pairs.iter().map(|(name, value)| Ok(format!("{name}={}", text(value)?))).collect(),
        scalar => Ok(vec![text(scalar)?]),
    }
}

impl Flags {
    /// The flags of `T` that are on the command line.
    pub(crate) fn given<T: Args>(matches: &ArgMatches) -> Self {
        let mut flags = Vec::new();
        for arg in command::<T>().get_arguments() {
            let id = arg.get_id().as_str();
            if let Some(long) = arg.get_long()
                && let Some(values) = matches.get_raw(id)
                && matches.value_source(id) == Some(ValueSource::CommandLine)
            {
                flags.push(if arg.get_action().takes_values() {
                    Flag::with_values(long, values)
                } else {
                    Flag::on(long)
                });
            }
        }
        Self(flags)
    }

    /// Converts and checks settings for those flags of `T` that are allowed in a file.
    pub(crate) fn read<T: Args>(settings: &Settings, place: &str, is_allowed: fn(&Arg) -> bool) -> Result<Self, Error> {
        let command = command::<T>();
        let allowed: Vec<_> = command.get_arguments().filter(|arg| is_allowed(arg)).collect();

        let mut flags = Vec::new();
        for (key, value) in settings {
            let flag = read_flag(&command, &allowed, &key.replace('_', "-"), value);
            flags.push(flag.map_err(|what| Error::Usage(format!("{place}: {key}: {what}")))?);
        }
        Ok(Self(flags))
    }

    /// These flags, and those of `base` that they do not set.
    pub(crate) fn over(self, base: &Self) -> Self {
        let is_kept = |flag: &&Flag| flag.long == ADDITIVE || self.0.iter().all(|own| own.long != flag.long);

        let mut flags: Vec<_> = base.0.iter().filter(is_kept).cloned().collect();
        flags.extend(self.0);
        Self(flags)
    }

    /// Parses the flags that `T` has.
    pub(crate) fn parse<T: Args>(&self) -> Result<T, Error> {
        let command = command::<T>();
        let is_known = |flag: &&Flag| command.get_arguments().any(|arg| arg.get_long() == Some(&flag.long));
        let arguments = self.0.iter().filter(is_known).flat_map(|flag| &flag.arguments);

        let matches = command.clone().try_get_matches_from(arguments);
        matches.and_then(|matches| T::from_arg_matches(&matches)).map_err(|error| Error::Usage(reason(&error)))
    }
}

/// Converts one setting, and lets the parser check it.
fn read_flag(command: &Command, allowed: &[&Arg], name: &str, value: &Value) -> Result<Flag, String> {
    let found = allowed.iter().find_map(|arg| {
        let long = arg.get_long()?;
        let has_name = long == name || arg.get_all_aliases().is_some_and(|aliases| aliases.contains(&name));
        has_name.then_some((arg, long))
    });
    let Some((arg, long)) = found else { return Err(unknown_key(command, name)) };

    let texts = texts(value)?;
    if value.is_object() && long != ADDITIVE {
        return Err("write a value or a list".to_owned());
    }

    let flag = if arg.get_action().takes_values() {
        Flag::with_values(long, texts.iter().map(OsStr::new))
    } else {
        read_switch(allowed, long, &texts.concat())?
    };
    command.clone().try_get_matches_from(&flag.arguments).map_err(|error| reason(&error))?;
    Ok(flag)
}

fn read_switch(allowed: &[&Arg], long: &str, text: &str) -> Result<Flag, String> {
    match text.to_lowercase().as_str() {
        "true" | "yes" | "on" => Ok(Flag::on(long)),
        "false" | "no" | "off" => {
            let opposite = format!("no-{long}");
            let has_opposite = allowed.iter().any(|arg| arg.get_long() == Some(&opposite));
            Ok(if has_opposite { Flag::on(&opposite) } else { Flag::off(long) })
        }
        _ => Err("write true or false".to_owned()),
    }
}

fn unknown_key(command: &Command, name: &str) -> String {
    let refusal = command.clone().try_get_matches_from([format!("--{name}")]).err();
    let similar = refusal.and_then(|error| Some(error.get(ContextKind::SuggestedArg)?.to_string()));
    let hint = similar.map(|flag| format!("; did you mean {}?", flag.trim_start_matches('-'))).unwrap_or_default();

    format!("unknown key, or not allowed here{hint}\n  the keys are `sources` and the long flags of --help")
}

/// The message of the parser without its advice on the command line.
fn reason(error: &clap::Error) -> String {
    let message = error.to_string();
    let first_paragraph = message.trim_start_matches("error: ").split("\n\n").next().unwrap_or_default();
    first_paragraph.trim_end().to_owned()
}
