//! `--fail-on-partial`: the exit code of commands whose answer may lack lines.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use clap::Args;
use tailwater_client::query::pages::Warnings;
use tailwater_terminal::Screen;
use tailwater_terminal::report::print_warning;
use tailwater_wire::response::OTHER_TENANTS_HINT;

use crate::error::Error;

#[derive(Args, Debug)]
pub(crate) struct PartialArgs {
    /// Exit with code 3 if the result may be partial; the result is still printed
    #[arg(long)]
    fail_on_partial: bool,
    /// Set by the warnings of all requests of the command.
    #[arg(skip)]
    is_partial: Arc<AtomicBool>,
}

/// Returns true if a warning may mean that lines are missing. Any unknown one does, because Loki
/// and later releases have their own wordings.
pub(crate) fn means_partial(warning: &str) -> bool {
    !warning.starts_with(OTHER_TENANTS_HINT)
}

impl PartialArgs {
    /// Returns warnings that are printed, and that count for [`Self::judge`].
    pub(crate) fn warnings(&self, screen: Screen) -> Warnings {
        let is_partial = Arc::clone(&self.is_partial);
        Warnings::new(move |text| {
            if means_partial(text) {
                is_partial.store(true, Ordering::Relaxed);
            }
            print_warning(screen, text);
        })
    }

    /// Returns the outcome of the command. A failure takes precedence over a partial answer.
    pub(crate) fn judge(&self, outcome: Result<(), Error>) -> Result<(), Error> {
        if !self.fail_on_partial || !self.is_partial.load(Ordering::Relaxed) {
            return outcome;
        }

        match outcome {
            // The only failure that is reported as a warning is that lines were skipped.
            Ok(()) | Err(Error::AlreadyReported) => Err(Error::Partial),
            // A closed pipe would count as success.
            Err(Error::Output(error)) if error.kind() == io::ErrorKind::BrokenPipe => Err(Error::Partial),
            Err(other) => Err(other),
        }
    }
}
