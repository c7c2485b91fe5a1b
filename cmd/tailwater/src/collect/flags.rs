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

/// Long flags, each with the arguments that set it. A switch that is off has none.
#[derive(Clone, Default)]
pub(crate) struct Flags(Vec<(String, Vec<OsString>)>);

fn command<T: Args>() -> Command {
    let mut command = T::augment_args(Command::new("tailwater")).no_binary_name(true).disable_help_flag(true);
    command.build();
    command
}

fn argument(long: &str, value: Option<&OsStr>) -> OsString {
    [OsStr::new("--"), long.as_ref()]
        .into_iter()
        .chain(value.into_iter().flat_map(|value| ["=".as_ref(), value]))
        .collect()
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
        let flag = |arg: &Arg| {
            let (id, long) = (arg.get_id().as_str(), arg.get_long()?);
            let values = matches.get_raw(id).filter(|_| matches.value_source(id) == Some(ValueSource::CommandLine))?;
            Some((
                long.to_owned(),
                values.map(|value| argument(long, arg.get_action().takes_values().then_some(value))).collect(),
            ))
        };
        Self(command::<T>().get_arguments().filter_map(flag).collect())
    }

    /// Converts and checks settings for those flags of `T` that are allowed in a file.
    pub(crate) fn read<T: Args>(settings: &Settings, place: &str, is_allowed: fn(&Arg) -> bool) -> Result<Self, Error> {
        let (command, mut flags) = (command::<T>(), Self::default());
        let known =
            || command.get_arguments().filter(|arg| is_allowed(arg)).filter_map(|arg| Some((arg, arg.get_long()?)));
        for (key, value) in settings {
            let (name, invalid) =
                (key.replace('_', "-"), |what: String| Error::Usage(format!("{place}: {key}: {what}")));
            let found = known()
                .find(|(arg, long)| *long == name || arg.get_all_aliases().is_some_and(|all| all.contains(&&*name)));
            let Some((arg, long)) = found else {
                let refusal = command.clone().try_get_matches_from([argument(&name, None)]).err();
                let similar = refusal.and_then(|error| Some(error.get(ContextKind::SuggestedArg)?.to_string()));
                let hint =
                    similar.map(|flag| format!("; did you mean {}?", flag.trim_start_matches('-'))).unwrap_or_default();
                return Err(invalid(format!(
                    "unknown key, or not allowed here{hint}\n  the keys are `sources` and the long flags of --help"
                )));
            };
            let opposite = known().map(|(_, other)| other).find(|other| other.strip_prefix("no-") == Some(long));
            let texts = texts(value).map_err(invalid)?;
            let flag = match texts.concat().to_lowercase().as_str() {
                _ if value.is_object() && long != ADDITIVE => {
                    return Err(invalid("write a value or a list".to_owned()));
                }
                _ if arg.get_action().takes_values() => {
                    (long, texts.iter().map(|text| argument(long, Some(text.as_ref()))).collect())
                }
                "true" | "yes" | "on" => (long, vec![argument(long, None)]),
                "false" | "no" | "off" => {
                    opposite.map_or((long, Vec::new()), |other| (other, vec![argument(other, None)]))
                }
                _ => return Err(invalid("write true or false".to_owned())),
            };
            command.clone().try_get_matches_from(&flag.1).map_err(|error| invalid(reason(&error)))?;
            flags.0.push((flag.0.to_owned(), flag.1));
        }
        Ok(flags)
    }

    /// These flags, and those of `base` that they do not set.
    pub(crate) fn over(self, base: &Self) -> Self {
        let is_kept = |long: &str| long == ADDITIVE || self.0.iter().all(|(own, _)| own != long);
        let kept: Vec<_> = base.0.iter().filter(|(long, _)| is_kept(long)).cloned().collect();
        Self([kept, self.0].concat())
    }

    /// Parses the flags that `T` has.
    pub(crate) fn parse<T: Args>(&self) -> Result<T, Error> {
        let command = command::<T>();
        let own = self.0.iter().filter(|(long, _)| command.get_arguments().any(|arg| arg.get_long() == Some(long)));
        let matches = command.clone().try_get_matches_from(own.flat_map(|(_, arguments)| arguments));
        matches.and_then(|matches| T::from_arg_matches(&matches)).map_err(|error| Error::Usage(reason(&error)))
    }
}

/// The message of the parser without its advice on the command line.
fn reason(error: &clap::Error) -> String {
    error.to_string().trim_start_matches("error: ").split("\n\n").next().unwrap_or_default().trim_end().to_owned()
}
