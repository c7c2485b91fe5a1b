//! Named sets of flags: the built-in ones, and those of `.tailwater.yaml`.

use std::collections::BTreeMap;
use std::path::Path;

use clap::{Arg, ArgMatches};
use serde::Deserialize;
use serde_json::json;

use super::StreamArgs;
use crate::collect::flags::{Flags, Settings, texts};
use crate::error::Error;
use crate::project::PRESETS_FILE;

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct PresetsFile {
    presets: BTreeMap<String, Option<Settings>>,
}

/// A file that comes with a repository must not send lines elsewhere, write files, or run the
/// programs of a kubeconfig.
fn is_allowed(arg: &Arg) -> bool {
    arg.get_help_heading() != Some("Server") && !["preset", "state", "kubeconfig"].contains(&arg.get_id().as_str())
}

/// Adds the flags of `--preset` that the command line does not have.
pub(super) fn apply(args: StreamArgs, given: &ArgMatches) -> Result<StreamArgs, Error> {
    let Some(name) = &args.preset else { return Ok(args) };
    let built_in = [("dev", json!({"level": "info", "no-health-checks": true})), ("debug", json!({"ids": true}))];
    let mut presets =
        BTreeMap::from(built_in.map(|(name, flags)| (name.to_owned(), (String::new(), flags.as_object().cloned()))));
    let here = std::env::current_dir().unwrap_or_default();
    let compose = args.source.file.first().map(|file| here.join(file));
    let folders: Vec<_> = compose.iter().flat_map(|file| file.ancestors().skip(1)).chain(here.ancestors()).collect();
    // Nearer files win.
    for path in folders.iter().rev().map(|folder| Path::join(folder, PRESETS_FILE)).filter(|path| path.is_file()) {
        let file: PresetsFile = tailwater_source::read_yaml(&path)?;
        presets.extend(file.presets.into_iter().map(|(name, flags)| (name, (path.display().to_string(), flags))));
    }
    let Some((file, settings)) = presets.remove(name) else {
        let known = Vec::from_iter(presets.into_keys()).join(", ");
        return Err(Error::Usage(format!(
            "unknown preset {name:?}; there are: {known}. Own ones go below `presets:` in {PRESETS_FILE}"
        )));
    };
    let (mut settings, place) = (settings.unwrap_or_default(), format!("{file}: preset {name}"));
    let sources = settings.remove("sources").map_or(Ok(Vec::new()), |sources| texts(&sources));
    let sources = sources.map_err(|what| Error::Usage(format!("{place}: sources: {what}")))?;
    let mut merged: StreamArgs =
        Flags::given::<StreamArgs>(given).over(&Flags::read::<StreamArgs>(&settings, &place, is_allowed)?).parse()?;
    merged.collect.sources = if args.collect.sources.is_empty() { sources } else { args.collect.sources };
    merged.collect.program = args.collect.program;
    Ok(merged)
}
