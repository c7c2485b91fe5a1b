//! `tailwater config import`: translates a configuration file of Loki.

use std::io::{self, Write};
use std::path::PathBuf;

use clap::{Args, Subcommand};
use tailwater_config::{Config, ImportedConfig, environment};
use tailwater_terminal::{escape, print_status};

use crate::error::Error;

const IMPORT_HELP: &str = "\
Example:
  tailwater config import loki.yaml > tailwater.yaml

Comments in the output name what was translated, what is ignored, and what needs a decision. The
decisions are also printed to standard error. References such as ${NAME} and secrets stay as they
are, so protect the output like the original. The comments of the original are not copied.";

/// Convert a Loki configuration file
#[derive(Args, Debug)]
pub(crate) struct ConfigArgs {
    #[command(subcommand)]
    command: ConfigCommand,
}

#[derive(Debug, Subcommand)]
enum ConfigCommand {
    /// Print the Tailwater equivalent of a Loki configuration file
    #[command(after_help = IMPORT_HELP)]
    Import {
        /// Loki 2 or 3 configuration file (YAML)
        #[arg(value_name = "FILE")]
        file: PathBuf,
    },
}

/// Runs the command.
///
/// # Errors
/// The file is unreadable or invalid, or the output cannot be written.
pub(crate) fn run(args: ConfigArgs) -> Result<(), Error> {
    let ConfigCommand::Import { file } = args.command;
    let ImportedConfig { yaml, decisions } =
        Config::import(&file, environment()).map_err(|error| Error::Usage(error.to_string()))?;
    io::stdout().lock().write_all(yaml.as_bytes())?;
    for decision in decisions {
        print_status(&escape::message(&format!("decide: {decision}")));
    }
    Ok(())
}
