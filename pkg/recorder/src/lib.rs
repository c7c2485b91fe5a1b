//! Fills captures from the network. A [`Receiver`] takes pushes as Loki does, and a [`Recording`]
//! saves the lines of a query on a server.
//!
//! The format and its writer are in `tailwater_capture`, which needs no client and no HTTP server.
//! Nothing here prints: messages go to a [`Reporter`].

mod receiver;
mod record;

use std::fmt::Display;

pub use receiver::listener::Listener;
pub use receiver::metrics::Metrics;
pub use receiver::webhooks::{WEBHOOK_EVENTS, WebhookOptions, Webhooks};
pub use receiver::{PushError, Receiver, ReceiverOptions, handover};
pub use record::{Elapsed, Plan, Recorded, Recording, TailReporter, Trigger};

/// The failure of a recording.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The capture cannot be written, or the recording cannot be completed.
    #[error(transparent)]
    Capture(#[from] tailwater_capture::Error),
    /// The server cannot be reached or refuses the query.
    #[error(transparent)]
    Client(#[from] tailwater_client::Error),
}

/// The destination of messages for the user. They may quote a sender, and must be escaped for a
/// terminal.
#[derive(Clone, Copy, Debug)]
pub struct Reporter {
    /// Takes a step of the work.
    pub on_status: fn(&str),
    /// Takes a problem that stops nothing.
    pub on_warning: fn(&str),
}

impl Reporter {
    /// Discards all messages.
    pub const SILENT: Self = Self { on_status: |_| {}, on_warning: |_| {} };

    fn status(self, text: impl Display) {
        (self.on_status)(&text.to_string());
    }

    fn warn(self, text: impl Display) {
        (self.on_warning)(&text.to_string());
    }
}
