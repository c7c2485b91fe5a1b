//! `tailwater storage accept-loss`: ends the warnings about lost lines.

use std::path::PathBuf;
use std::sync::Arc;

use clap::Args;
use serde::Deserialize;
use tailwater_client::{ClientError, HttpClient};
use tailwater_server::LOSSES_PATH;
use tailwater_store::catalog::Loss;
use tailwater_terminal::{escape, print_status};

use super::StoreArgs;
use super::flush::configured_url;
use crate::error::Error;
use crate::flags::ServerArgs;

const HELP: &str = "\
If part of a write-ahead log (WAL) or of the store is lost, queries over the affected time range
warn, and `storage check` and `storage backup` list the losses and fail. This command accepts all
currently known losses, which clears the warnings and failures. It deletes nothing from the store,
but the next backup drops any lost lines that the backup still holds. To recover those lines,
restore the backup instead.

The server must be running. In a cluster, you can use any member. With access control, the command
needs an admin token created with --tenant '*'.";

#[derive(Args, Debug)]
#[command(after_help = HELP)]
pub(super) struct AcceptLossArgs {
    /// Server configuration file (YAML); provides the address unless --addr is set
    #[arg(long, value_name = "FILE")]
    config: Option<PathBuf>,
    #[command(flatten)]
    server: ServerArgs,
}

#[derive(Deserialize)]
struct AcceptResponse {
    accepted: Vec<Loss>,
}

pub(super) async fn run(args: &AcceptLossArgs) -> Result<(), Error> {
    let mut options = args.server.options();
    if options.addr.is_none() && args.config.is_some() {
        let store = StoreArgs { config: args.config.clone(), data_dir: None, storage_url: None };
        options.addr = Some(configured_url(&store.load()?.config));
    }

    let mut http = HttpClient::new(Arc::new(options.endpoint()?));
    let body = http.delete(LOSSES_PATH, &[]).await?;
    let response: AcceptResponse = serde_json::from_slice(&body).map_err(|error| ClientError::InvalidResponse {
        address: http.endpoint().address(),
        reason: format!("it does not list losses: {error}"),
    })?;

    if response.accepted.is_empty() {
        print_status("the server knows of no loss; if a backup has reported lost lines, its next run drops them");
    }
    for loss in response.accepted {
        print_status(&escape::message(&format!("accepted: {loss}")));
    }
    Ok(())
}
