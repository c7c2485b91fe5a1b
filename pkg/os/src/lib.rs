//! All that differs between operating systems (docs/adr/0076-platforms.md).
//!
//! Invariants:
//! * A fact that a system may not tell is an `Option`, and `None` means *unknown*. No function
//!   invents a default, because only its caller knows which one loses no line.
//! * With the variable `TAILWATER_TEST_UNKNOWN_SYSTEM`, all such facts are unknown and all optional
//!   socket options are missing. Tests on Linux thereby run the fallbacks.

pub mod file;
pub mod host;
#[cfg(target_os = "linux")]
mod linux;
#[cfg(target_os = "macos")]
mod macos;
pub mod net;
pub mod process;

use std::sync::LazyLock;

#[cfg(target_os = "linux")]
use self::linux as system;
#[cfg(target_os = "macos")]
use self::macos as system;

#[cfg(not(any(target_os = "linux", target_os = "macos")))]
compile_error!("Tailwater runs on Linux and macOS. On Windows, use WSL");

static IS_UNKNOWN_SYSTEM: LazyLock<bool> =
    LazyLock::new(|| std::env::var_os("TAILWATER_TEST_UNKNOWN_SYSTEM").is_some_and(|value| !value.is_empty()));

/// Asks the system for something that it need not have.
fn optional<T>(ask: impl FnOnce() -> Option<T>) -> Option<T> {
    if *IS_UNKNOWN_SYSTEM { None } else { ask() }
}
