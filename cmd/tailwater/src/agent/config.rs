//! The configuration file of the agent. Order of settings: the file < the command line < the keys
//! of a source.

use clap::ArgMatches;
use serde_json::Value;

use super::{AgentArgs, GroupArgs};
use crate::collect::flags::{Flags, Settings, texts};
use crate::error::Error;

/// An item of `sources`.
pub(super) struct Group {
    pub(super) sources: Vec<String>,
    pub(super) args: GroupArgs,
}

/// Adds the settings of `--config` to the arguments, and returns its sources.
pub(super) fn apply(args: AgentArgs, given: &ArgMatches) -> Result<(AgentArgs, Vec<Group>), Error> {
    let Some(path) = &args.config else { return Ok((args, Vec::new())) };
    let file = path.display().to_string();
    let mut settings: Settings = tailwater_source::read_yaml(path)?;

    let items = match settings.remove("sources") {
        Some(Value::Array(items)) => items,
        other => Vec::from_iter(other),
    };
    let of_file = Flags::read::<AgentArgs>(&settings, &file, |arg| arg.get_id() != "config")?;
    let flags = Flags::given::<AgentArgs>(given).over(&of_file);

    let mut groups = Vec::new();
    for (item, number) in items.into_iter().zip(1..) {
        groups.push(read_group(item, &format!("{file}: source {number}"), &flags)?);
    }

    let mut merged: AgentArgs = flags.parse()?;
    merged.collect.sources = args.collect.sources;
    merged.collect.program = args.collect.program;
    Ok((merged, groups))
}

fn read_group(item: Value, place: &str, common: &Flags) -> Result<Group, Error> {
    let invalid = |what: &str| Error::Usage(format!("{place}: {what}"));

    let mut settings = match item {
        Value::Object(settings) => settings,
        source => Settings::from_iter([("source".to_owned(), source)]),
    };
    let Some(source) = settings.remove("source") else {
        return Err(invalid("the key `source` is missing; a text that ends in a colon needs quotes"));
    };

    let sources = texts(&source).map_err(|what| invalid(&what))?;
    let args = Flags::read::<GroupArgs>(&settings, place, |_| true)?.over(common).parse()?;
    Ok(Group { sources, args })
}
