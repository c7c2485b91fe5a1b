//! The configuration file of the agent. Order of settings: the file < the command line < the keys
//! of a source.

use clap::ArgMatches;
use serde_json::Value;

use super::{AgentArgs, GroupArgs};
use crate::collect::flags::{Flags, Settings, texts};
use crate::error::Error;

/// Sources with their flags.
type Group = (Vec<String>, GroupArgs);

/// Adds the settings of `--config` to the arguments, and returns its sources.
pub(super) fn apply(args: AgentArgs, given: &ArgMatches) -> Result<(AgentArgs, Vec<Group>), Error> {
    let Some(path) = &args.config else { return Ok((args, Vec::new())) };
    let (mut settings, file): (Settings, _) = (tailwater_source::read_yaml(path)?, path.display().to_string());
    let items = match settings.remove("sources") {
        Some(Value::Array(items)) => items,
        other => Vec::from_iter(other),
    };
    let flags = Flags::given::<AgentArgs>(given)
        .over(&Flags::read::<AgentArgs>(&settings, &file, |arg| arg.get_id() != "config")?);
    let mut groups = Vec::new();
    for (item, number) in items.into_iter().zip(1..) {
        let place = format!("{file}: source {number}");
        let (source, own) = match item {
            Value::Object(mut own) => (own.remove("source"), own),
            source => (Some(source), Settings::new()),
        };
        let source =
            source.ok_or_else(|| "the key `source` is missing; a text that ends in a colon needs quotes".to_owned());
        let sources =
            source.and_then(|source| texts(&source)).map_err(|what| Error::Usage(format!("{place}: {what}")))?;
        groups.push((sources, Flags::read::<GroupArgs>(&own, &place, |_| true)?.over(&flags).parse()?));
    }
    let mut merged: AgentArgs = flags.parse()?;
    (merged.collect.sources, merged.collect.program) = (args.collect.sources, args.collect.program);
    Ok((merged, groups))
}
