//! Behaviour of Go's standard library, and of the few Go packages that Loki depends on: numbers,
//! durations, sizes, times, quoting, Unicode, regular expressions and templates.
//!
//! Users see these rules in query syntax, in label filters, in templates and in error texts, so
//! results and error texts equal Go's byte for byte. Functions take bytes (`&str` works too),
//! because label values and lines need not be UTF-8. Nothing here panics, and the crate knows
//! nothing of LogQL.

pub mod bytes;
pub mod duration;
pub mod instant;
pub mod layout;
pub mod number;
pub mod quote;
pub mod regex;
pub mod template;
pub mod time;
pub mod unicode;
