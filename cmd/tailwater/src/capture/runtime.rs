//! The runtime of the commands that need a network. The others only block.

use super::error::CommandError;

/// Runs the future of a command that needs a network.
pub(super) fn block_on<T>(future: impl Future<Output = Result<T, CommandError>>) -> Result<T, CommandError> {
    let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build();
    let runtime = runtime.map_err(|error| CommandError::failed(format!("cannot start the runtime: {error}")))?;

    let outcome = runtime.block_on(Box::pin(future));
    // As in `crate::block_on_threads`.
    std::mem::forget(runtime);
    outcome
}
