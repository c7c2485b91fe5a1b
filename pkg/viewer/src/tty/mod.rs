//! The terminal: its modes, its keys, and the frames on its screen
//! (docs/adr/0022-terminal-viewer.md).

mod input;
mod key;
mod modes;
mod output;

use std::fs::File;
use std::io::{self, IsTerminal as _, Write as _};
use std::os::fd::AsFd as _;
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::thread::{self, JoinHandle};

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use tokio::sync::mpsc;

pub(crate) use self::key::Key;
use self::output::Painter;

const MAX_QUEUED_KEYS: usize = 1024;

/// The size of a screen in cells.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Size {
    pub(crate) width: usize,
    pub(crate) height: usize,
}

impl Size {
    /// The size of a terminal that reports none.
    pub(crate) const DEFAULT: Self = Self { width: 80, height: 24 };

    pub(crate) fn of_terminal() -> Self {
        match rustix::termios::tcgetwinsize(io::stdout()) {
            Ok(size) if size.ws_col > 0 && size.ws_row > 0 => {
                Self { width: size.ws_col.into(), height: size.ws_row.into() }
            }
            _ => Self::DEFAULT,
        }
    }
}

/// Opens the terminal for reading, also if standard input is a pipe.
fn open_keyboard() -> io::Result<File> {
    if io::stdin().is_terminal() {
        Ok(io::stdin().as_fd().try_clone_to_owned()?.into())
    } else {
        File::open("/dev/tty")
    }
}

/// Returns true if there is a terminal that can show the viewer.
pub fn is_available() -> bool {
    let is_dumb = std::env::var_os("TERM").is_some_and(|name| name == "dumb");
    io::stdout().is_terminal() && !is_dumb && open_keyboard().is_ok()
}

/// The terminal in the viewer's modes. Dropping it restores the former ones.
pub(crate) struct Terminal {
    pub(crate) keys: mpsc::Receiver<Key>,
    painter: Arc<Painter>,
    threads: Vec<JoinHandle<()>>,
}

impl Terminal {
    pub(crate) fn open() -> io::Result<Self> {
        let keyboard = Arc::new(open_keyboard()?);
        modes::configure_driver(&keyboard)?;

        let (key_sender, keys) = mpsc::channel(MAX_QUEUED_KEYS);
        let mut terminal = Self { keys, painter: Arc::default(), threads: Vec::new() };
        terminal.painter.send(&modes::enter_sequence());

        let painter = Arc::clone(&terminal.painter);
        terminal.threads.push(thread::Builder::new().spawn(move || painter.run())?);
        let painter = Arc::clone(&terminal.painter);
        terminal.threads.push(thread::Builder::new().spawn(move || input::read(&keyboard, &key_sender, &painter))?);

        Ok(terminal)
    }

    /// Replaces a frame that is not yet written. After a key, the status line is written first.
    pub(crate) fn show(&self, rows: Vec<String>, is_after_key: bool) {
        self.painter.show(rows, is_after_key);
    }

    pub(crate) fn forget_screen(&self) {
        self.painter.forget_screen();
    }

    /// Turns reports of clicks on or off. While they are on, the terminal does not select text.
    pub(crate) fn take_clicks(&self, is_on: bool) {
        self.painter.send(&modes::clicks_sequence(is_on));
    }

    pub(crate) fn ring(&self) {
        self.painter.send("\x07");
    }

    /// Sends a text to the clipboard.
    pub(crate) fn copy(&self, text: String) {
        let painter = Arc::clone(&self.painter);
        tokio::task::spawn_blocking(move || {
            let is_copied = std::env::var_os("TMUX").is_some() && copy_through_tmux(&text).unwrap_or(false);
            if !is_copied {
                painter.send(&format!("\x1b]52;c;{}\x07", BASE64_STANDARD.encode(&text)));
            }
        });
    }
}

/// Returns true if tmux has taken the text. By default tmux drops a program's sequence for the
/// clipboard, but it sends one of its own for a buffer.
fn copy_through_tmux(text: &str) -> io::Result<bool> {
    let mut tmux = Command::new("tmux")
        .args(["load-buffer", "-w", "-"])
        .stdin(Stdio::piped())
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        .spawn()?;

    let is_written = tmux.stdin.take().is_some_and(|mut stdin| stdin.write_all(text.as_bytes()).is_ok());
    Ok(tmux.wait()?.success() && is_written)
}

impl Drop for Terminal {
    fn drop(&mut self) {
        self.painter.close();
        self.keys.close();
        for thread in self.threads.drain(..) {
            drop(thread.join());
        }

        modes::restore();
    }
}
