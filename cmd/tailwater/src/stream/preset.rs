//! Named sets of flags: the built-in ones, and those of `.tailwater.yaml`.

use std::collections::BTreeMap;

use clap::{Arg, ArgMatches};
use serde::Deserialize;
use serde_json::{Value, json};

use super::StreamArgs;
use crate::collect::brokers;
use crate::collect::flags::{Flags, Settings, texts};
use crate::error::Error;
use crate::project::PRESETS_FILE;

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct PresetsFile {
    presets: BTreeMap<String, Option<Settings>>,
}

/// A file that comes with a repository must not send lines elsewhere, write files, run the
/// programs of a kubeconfig, send credentials to a broker, or take messages from a consumer group.
fn is_allowed(arg: &Arg) -> bool {
    !matches!(arg.get_help_heading(), Some("Server" | brokers::HEADING))
        && !["preset", "state", "kubeconfig"].contains(&arg.get_id().as_str())
}

struct Preset {
    /// Empty for a built-in one.
    file: String,
    settings: Settings,
}

impl Preset {
    fn built_in(flags: &Value) -> Self {
        Self { file: String::new(), settings: flags.as_object().cloned().unwrap_or_default() }
    }
}

/// The built-in presets, and those of the files above this folder and above the compose file.
fn all_presets(args: &StreamArgs) -> Result<BTreeMap<String, Preset>, Error> {
    let mut presets = BTreeMap::new();
    presets.insert("dev".to_owned(), Preset::built_in(&json!({"level": "info", "no-health-checks": true})));
    presets.insert("debug".to_owned(), Preset::built_in(&json!({"ids": true})));

    let here = std::env::current_dir().unwrap_or_default();
    let compose = args.source.file.first().map(|file| here.join(file));
    let folders: Vec<_> = compose.iter().flat_map(|file| file.ancestors().skip(1)).chain(here.ancestors()).collect();

    // Nearer files win.
    for path in folders.iter().rev().map(|folder| folder.join(PRESETS_FILE)).filter(|path| path.is_file()) {
        let file: PresetsFile = tailwater_source::read_yaml(&path)?;
        for (name, settings) in file.presets {
            presets.insert(name, Preset { file: path.display().to_string(), settings: settings.unwrap_or_default() });
        }
    }
    Ok(presets)
}

/// Adds the flags of `--preset` that the command line does not have.
pub(super) fn apply(args: StreamArgs, given: &ArgMatches) -> Result<StreamArgs, Error> {
    let Some(name) = &args.preset else { return Ok(args) };

    let mut presets = all_presets(&args)?;
    let Some(Preset { file, mut settings }) = presets.remove(name) else {
        let known = Vec::from_iter(presets.into_keys()).join(", ");
        return Err(Error::Usage(format!(
            "unknown preset {name:?}; there are: {known}. Define your own under `presets:` in {PRESETS_FILE}"
        )));
    };

    let place = format!("{file}: preset {name}");
    let sources = match settings.remove("sources") {
        Some(sources) => texts(&sources).map_err(|what| Error::Usage(format!("{place}: sources: {what}")))?,
        None => Vec::new(),
    };
    let of_preset = Flags::read::<StreamArgs>(&settings, &place, is_allowed)?;

    let mut merged: StreamArgs = Flags::given::<StreamArgs>(given).over(&of_preset).parse()?;
    merged.collect.sources = if args.collect.sources.is_empty() { sources } else { args.collect.sources };
    merged.collect.program = args.collect.program;
    Ok(merged)
}
