//! Shell completions and man pages, both generated from the definition of the command line.

#[cfg(test)]
mod reference_tests;

use std::io::{self, Write as _};
use std::path::{Path, PathBuf};

use clap::{Args, Command};

use crate::error::Error;

const EXAMPLES: &str = "\
Examples:
  source <(tailwater completions bash)                 in ~/.bashrc
  source <(tailwater completions zsh)                  in ~/.zshrc, after compinit
  tailwater completions fish | source                  in ~/.config/fish/config.fish

The .deb and .rpm packages install the completions for these three shells.";

/// Print a shell completion script
#[derive(Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct CompletionsArgs {
    /// The shell to generate completions for
    shell: clap_complete::Shell,
}

/// Write a man page for each command
#[derive(Args)]
#[command(hide = true)]
pub(crate) struct ManPagesArgs {
    /// Directory for the man pages; it is created if it is missing
    dir: PathBuf,
}

pub(crate) fn print_completions(args: &CompletionsArgs, mut command: Command) -> Result<(), Error> {
    // The generator panics on errors of its writer, such as a closed pipe.
    let mut script = Vec::new();
    clap_complete::generate(args.shell, &mut command, "tailwater", &mut script);
    Ok(io::stdout().lock().write_all(&script)?)
}

pub(crate) fn write_man_pages(args: &ManPagesArgs, command: Command) -> Result<(), Error> {
    let mut command = command.disable_help_subcommand(true);
    command.build();

    std::fs::create_dir_all(&args.dir)
        .and_then(|()| write_pages(&command, &args.dir))
        .map_err(|error| Error::Failed(format!("cannot write man pages to {}: {error}", args.dir.display())))
}

/// Writes the pages of a command and of all visible commands below it.
fn write_pages(command: &Command, dir: &Path) -> io::Result<()> {
    let page = clap_mangen::Man::new(command.clone()).source(concat!("Tailwater ", env!("CARGO_PKG_VERSION")));
    let mut roff = Vec::new();
    page.render(&mut roff)?;

    // The text after the options has columns of examples, which `man` would fill into a paragraph.
    let roff = String::from_utf8_lossy(&roff).replace("\n.SH EXTRA\n", "\n.SH NOTES\n.nf\n");
    std::fs::write(dir.join(page.get_filename()), roff)?;

    for below in command.get_subcommands().filter(|below| !below.is_hide_set()) {
        write_pages(below, dir)?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory as _;

    use super::*;

    #[test]
    fn man_pages_cover_visible_commands() {
        let home = tempfile::tempdir().unwrap();
        let dir = home.path().join("man1");
        write_man_pages(&ManPagesArgs { dir: dir.clone() }, crate::Cli::command()).unwrap();
        let serve = std::fs::read_to_string(dir.join("tailwater-serve.1")).unwrap();
        assert!(serve.contains(r"\-\-http\-listen") && serve.contains(".SH NOTES\n.nf\nExamples:"), "{serve}");
        assert!(dir.join("tailwater.1").exists() && dir.join("tailwater-capture-record.1").exists());
        assert!(!dir.join("tailwater-man-pages.1").exists());
    }
}
