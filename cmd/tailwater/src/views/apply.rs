//! `tailwater views apply`: gives a server the saved views of files.
//!
//! Nothing is sent unless all files are valid, and no step has a conflict.

use std::io;
use std::path::{Path, PathBuf};

use clap::Args;
use tailwater_terminal::{Screen, print_status};
use tailwater_views::plan::{self, Others, Step};
use tailwater_views::{SavedView, file};

use super::api::Api;
use crate::difference;
use crate::error::Error;
use crate::flags::ServerArgs;

const EXAMPLES: &str = "\
Examples:
  tailwater views apply views.yaml --dry-run            only show the difference
  tailwater views apply views.yaml                      an export that you have edited
  tailwater views apply views/*.yaml --force --prune    the server gets exactly these views

A view that differs on the server is replaced if the file has its current `revision`, as a fresh
export does. Otherwise nothing changes without --force.";

/// Create and replace views from YAML files
#[derive(Args, Debug)]
#[command(after_help = EXAMPLES)]
pub(super) struct ApplyArgs {
    /// Files in the format of `tailwater views export`
    #[arg(value_name = "FILE", required = true)]
    paths: Vec<PathBuf>,
    /// Show the diff without applying it
    #[arg(long)]
    dry_run: bool,
    /// Replace views regardless of revision, and override the existing default views of services
    #[arg(long)]
    force: bool,
    /// Also delete views that are not in any of the files
    #[arg(long)]
    prune: bool,
    #[command(flatten)]
    server: ServerArgs,
}

pub(super) async fn run(args: &ApplyArgs) -> Result<(), Error> {
    let mut wanted = Vec::new();
    for path in &args.paths {
        wanted.extend(read(path).map_err(|reason| Error::Failed(format!("{}: {reason}", path.display())))?);
    }

    let mut api = Api::new(&args.server)?;
    let stored = api.list().await?.views;
    let others = if args.prune { Others::Delete } else { Others::Keep };
    let steps = plan::steps(&stored, &wanted, others).map_err(|error| Error::Failed(error.to_string()))?;
    // A closed pipe counts as success, so it must not end the command before its work.
    let printed = print_steps(&steps);

    let conflicts: Vec<_> = steps.iter().filter_map(|step| step.conflict.as_deref()).collect();
    if !conflicts.is_empty() && !args.force {
        return Err(Error::Failed(format!(
            "nothing was changed, because the files would overwrite other changes\n  {}\n  \
             edit a new export, or add --force",
            conflicts.join("\n  ")
        )));
    }
    if !args.dry_run {
        send(&mut api, &steps).await?;
    }

    let [created, updated, deleted] =
        ["create", "update", "delete"].map(|action| steps.iter().filter(|step| step.action() == action).count());
    let unchanged = wanted.len() - created - updated;
    let lead = if args.dry_run { "Without --dry-run, views would be" } else { "Views" };
    print_status(&format!("{lead}: {created} created, {updated} updated, {deleted} deleted, {unchanged} unchanged"));
    Ok(printed?)
}

fn read(path: &Path) -> Result<Vec<SavedView>, String> {
    let text = tailwater_config::read_text(path, file::MAX_FILE_BYTES as u64)
        .map_err(|reason| format!("the file {reason}"))?;
    file::parse(&text).map_err(|error| error.to_string())
}

async fn send(api: &mut Api, steps: &[Step<'_>]) -> Result<(), Error> {
    for (index, step) in steps.iter().enumerate() {
        let sent = match (&step.wanted, step.stored) {
            (Some(view), _) => api.set(view).await,
            (None, Some(view)) => api.delete(view).await,
            (None, None) => Ok(()),
        };
        if let Err(error) = sent {
            return Err(Error::Failed(format!(
                "cannot {} the view {:?}: {error}\n  changes that were not made: {}",
                step.action(),
                step.name,
                steps.len() - index
            )));
        }
    }
    Ok(())
}

fn print_steps(steps: &[Step<'_>]) -> io::Result<()> {
    let palette = Screen::detect(false).out;
    let mut out = io::stdout().lock();
    for step in steps {
        let stored = step.stored.map(file::write_content);
        let wanted = step.wanted.as_ref().map(file::write_content);
        let lines = difference::between(stored.as_deref(), wanted.as_deref());
        difference::write(&mut out, &format!("{} view {}", step.action(), step.name), &lines, palette)?;
    }
    Ok(())
}
