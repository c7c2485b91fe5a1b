//! The server whose lines the tools read.

use std::sync::Arc;

use futures_util::future::BoxFuture;
use tailwater_client::Endpoint;

use crate::Error;

/// The way to a server. It is asked anew for each call, because a project's server comes and goes.
pub trait Logs: Send + Sync {
    /// Finds the server, or starts one for the stored lines of a project.
    fn connect(&self) -> BoxFuture<'_, Result<Connection, Error>>;

    /// Waits until lines can arrive, after a connection that had a [`Host`].
    fn until_live(&self) -> BoxFuture<'_, ()> {
        Box::pin(std::future::pending())
    }

    /// Returns false if the server is this process, which cannot outwait its own shutdown.
    fn is_remote(&self) -> bool;
}

/// A server that runs for one call. It also ends if it is dropped.
pub trait Host: Send + Sync {
    /// Ends the server, and waits until others can open its store.
    fn stop(self: Box<Self>) -> BoxFuture<'static, ()>;
}

/// The server of one call.
pub struct Connection {
    /// Its address and the caller's credentials.
    pub endpoint: Arc<Endpoint>,
    /// Its URL for a browser, without a slash at the end.
    pub url: String,
    /// True if it has the lines of `tailwater stream`, which are few and may be old.
    pub is_project: bool,
    /// Set if it runs only for this call, so that it gets no lines and its page is of no use.
    pub host: Option<Box<dyn Host>>,
}

impl Connection {
    pub(crate) async fn close(self) {
        if let Some(host) = self.host {
            host.stop().await;
        }
    }
}
