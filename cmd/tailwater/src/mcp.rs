//! `tailwater mcp`: the tools of [`tailwater_mcp`] on standard input and output.

use std::io::IsTerminal as _;
use std::sync::Arc;

use clap::Args;
use futures_util::future::BoxFuture;
use tailwater_client::Endpoint;
use tailwater_mcp::{Connection, Host, Logs};
use tailwater_terminal::print_status;
use tailwater_terminal::signals::stop_on_signal;

use crate::error::Error;
use crate::flags::ServerArgs;
use crate::project::{self, Lender, ProjectServer, Visit, Visitor};

const EXAMPLES: &str = "\
Examples:
  claude mcp add tailwater -- tailwater mcp                           this project's logs
  claude mcp add tailwater -- tailwater mcp --addr http://logs:3100   a server's logs

A Model Context Protocol (MCP) client starts this command and communicates with it over standard
input and output. All tools are read-only: overview, search, measure, fields, request, compare,
mark, since and wait. In a `tailwater stream` project, they read the project's logs. A server offers
the same tools at the /mcp endpoint.";

/// Serve log tools to a coding agent over the Model Context Protocol (MCP)
#[derive(Args, Debug)]
#[command(after_help = EXAMPLES)]
pub(crate) struct McpArgs {
    /// Run the project's server for the parent command
    #[arg(long, hide = true)]
    lend_store: bool,
    #[command(flatten)]
    server: ServerArgs,
}

/// The project of the current folder, or else the server of the flags.
struct ProjectOrServer {
    visitor: Visitor,
    server: Arc<Endpoint>,
}

impl Logs for ProjectOrServer {
    fn connect(&self) -> BoxFuture<'_, Result<Connection, tailwater_mcp::Error>> {
        Box::pin(async {
            let visit = self.visitor.visit().await.map_err(|error| tailwater_mcp::Error::Failed(error.to_string()))?;
            let Some(Visit { address, endpoint, lender }) = visit else {
                let endpoint = Arc::clone(&self.server);
                return Ok(Connection { url: endpoint.url(), endpoint, is_project: false, host: None });
            };

            let host = lender.map(|lender| Box::new(lender) as Box<dyn Host>);
            Ok(Connection { endpoint, url: format!("http://{address}"), is_project: true, host })
        })
    }

    fn until_live(&self) -> BoxFuture<'_, ()> {
        Box::pin(self.visitor.until_running())
    }

    fn is_remote(&self) -> bool {
        true
    }
}

impl Host for Lender {
    fn stop(self: Box<Self>) -> BoxFuture<'static, ()> {
        Box::pin(self.end())
    }
}

/// Runs the command until its client closes standard input.
///
/// # Errors
/// The flags are invalid, or the client does not speak the protocol.
pub(crate) async fn run(args: McpArgs, joined: &mut Option<ProjectServer>) -> Result<(), Error> {
    if args.lend_store {
        return project::lend_store(joined).await;
    }

    let server = Arc::new(args.server.endpoint()?);
    if std::io::stdin().is_terminal() {
        print_status("waiting for an MCP client on standard input; `tailwater mcp --help` shows how to set one up");
    }

    let logs = Arc::new(ProjectOrServer { visitor: Visitor::new(args.server), server });
    tailwater_mcp::serve_stdio(logs, stop_on_signal()?).await.map_err(|error| Error::Failed(error.to_string()))
}
