//! Pushes with retries.
//!
//! A [`Destination`] sends a [`Body`] once, and classifies a failure as a [`PushError`]. The
//! [`RetryPolicy`] says what follows from it, and the [`Retrier`] repeats the push until each line
//! has a final [`Outcome`].

pub mod batch;
mod body;
mod error;
mod json;
mod policy;
mod retry;
pub mod sender;
mod surplus;

pub use body::{Body, BodyBuilder, BodyFormat, Grouping};
pub use error::{PushError, PushErrorKind};
pub use policy::{Action, RetryPolicy};
pub use retry::{Destination, Outcome, Retrier};
