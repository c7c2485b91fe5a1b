//! Single key presses from the terminal.

use std::io::{self, Read as _};

use rustix::termios::{self, LocalModes, OptionalActions, SpecialCodeIndex, Termios};
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::mpsc;

const MAX_QUEUED_KEYS: usize = 64;
const ESCAPE: u8 = 0x1b;

/// Restores the terminal when it is dropped.
pub(super) struct Keyboard(Termios);

/// A job in the background is stopped if it reads or changes the terminal.
pub(super) fn is_foreground(terminal: impl std::os::fd::AsFd) -> bool {
    termios::tcgetpgrp(terminal).ok().is_none_or(|group| group == rustix::process::getpgrp())
}

fn set_modes(modes: &Termios) {
    if is_foreground(io::stdin()) {
        let _terminal_closed = termios::tcsetattr(io::stdin(), OptionalActions::Now, modes);
    }
}

impl Keyboard {
    /// Returns `None` if standard input is not our terminal. Ctrl-C and Ctrl-Z keep working.
    pub(super) fn open() -> Option<(Self, mpsc::Receiver<u8>)> {
        if !is_foreground(io::stdin()) {
            return None;
        }
        let original = termios::tcgetattr(io::stdin()).ok()?;
        let mut continued = signal(SignalKind::from_raw(rustix::process::Signal::CONT.as_raw())).ok()?;

        let mut modes = original.clone();
        modes.local_modes.remove(LocalModes::ICANON | LocalModes::ECHO);
        modes.special_codes[SpecialCodeIndex::VMIN] = 1;
        modes.special_codes[SpecialCodeIndex::VTIME] = 0;
        set_modes(&modes);

        // The shell resets the terminal while the job is suspended.
        tokio::spawn(async move {
            while continued.recv().await.is_some() {
                set_modes(&modes);
            }
        });

        let (sender, keys) = mpsc::channel(MAX_QUEUED_KEYS);
        tokio::task::spawn_blocking(move || {
            let mut buffer = [0; MAX_QUEUED_KEYS];
            while let Ok(length @ 1..) = io::stdin().read(&mut buffer) {
                // Arrow keys send sequences that end in letters.
                for key in buffer[..length].iter().take_while(|key| **key != ESCAPE) {
                    let _too_many = sender.try_send(key.to_ascii_lowercase());
                }
            }
        });
        Some((Self(original), keys))
    }
}

impl Drop for Keyboard {
    fn drop(&mut self) {
        set_modes(&self.0);
    }
}
