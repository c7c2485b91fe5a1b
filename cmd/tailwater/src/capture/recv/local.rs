//! The capture of `recv` on this machine, and the viewer beside it.

use std::path::PathBuf;
use std::sync::Arc;

use tailwater_capture::{AlertRules, Recorder, RecorderOptions};
use tailwater_recorder::{Receiver, ReceiverOptions};
use tailwater_terminal::print_status;
use tokio_util::sync::CancellationToken;

use super::panel;
use crate::capture::error::CommandError;
use crate::capture::output::{LOGTAP, warn};

/// A local capture with its settings, before anything is written.
pub(super) struct Local {
    pub(super) dir: PathBuf,
    pub(super) files: RecorderOptions,
    pub(super) options: ReceiverOptions,
    pub(super) rules: AlertRules,
    pub(super) is_headless: bool,
}

/// A local capture that takes lines.
pub(super) struct Opened {
    pub(super) receiver: Arc<Receiver>,
    pub(super) dir: PathBuf,
    /// True if the folder was made for it.
    #[cfg_attr(
        not(feature = "kubernetes"),
        expect(dead_code, reason = "only a receiver in a cluster can fail after it")
    )]
    is_new: bool,
    rules: AlertRules,
    is_headless: bool,
}

impl Local {
    pub(super) fn open(self) -> Result<Opened, CommandError> {
        let Self { dir, files, options, rules, is_headless } = self;
        let is_new = !dir.exists();
        let receiver = Receiver::new(Recorder::open(&dir, files)?, options);
        Ok(Opened { receiver, dir, is_new, rules, is_headless })
    }
}

impl Opened {
    /// Ends a capture that has got no line, and removes the folder that was made for it.
    #[cfg(feature = "kubernetes")]
    pub(super) fn abandon(self) -> Result<(), CommandError> {
        tokio::task::block_in_place(|| self.receiver.stop())?;
        if self.is_new {
            let _remains = std::fs::remove_dir_all(&self.dir);
        }
        Ok(())
    }

    /// Runs `work`, which brings the lines, beside the viewer. The user's end sets its signal.
    pub(super) async fn run<T>(
        self,
        address: &str,
        program: &str,
        signal: &CancellationToken,
        work: impl AsyncFnOnce(CancellationToken) -> T,
    ) -> Result<T, CommandError> {
        let Self { receiver, dir, rules, is_headless, .. } = self;
        let stop = CancellationToken::new();
        let ended = CancellationToken::new();

        let working = async {
            let result = receiver.run(rules, work(stop.clone())).await;
            ended.cancel();
            result
        };

        let ending = async {
            let _stops_the_work = stop.clone().drop_guard();
            if !is_headless && tailwater_viewer::is_available() {
                match panel::show(&receiver, address, &dir, program == LOGTAP).await {
                    Ok(()) => return,
                    // The receiver goes on if its viewer fails.
                    Err(error) => warn(&error.message),
                }
            }

            tokio::select! {
                () = signal.cancelled() => {}
                () = ended.cancelled() => {}
            }
        };
        let (result, ()) = tokio::join!(Box::pin(working), Box::pin(ending));

        let stats = receiver.finish().await?;
        print_status(&format!("done: {} lines, {} bytes written", stats.lines_written, stats.bytes_written));
        Ok(result)
    }
}
