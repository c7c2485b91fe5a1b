//! The runtime of the commands that need a network. The others only block.

use super::error::CommandError;
use crate::runtime::{self, Threads};

/// Runs the future of a command that needs a network.
pub(super) fn block_on<T>(future: impl Future<Output = Result<T, CommandError>>) -> Result<T, CommandError> {
    runtime::run(Threads::default(), Box::pin(future))
        .map_err(|error| CommandError::failed(format!("cannot start the runtime: {error}")))?
}
