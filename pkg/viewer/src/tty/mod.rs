//! The terminal: its modes, its keys, and the frames on its screen
//! (docs/adr/0022-terminal-viewer.md).
//!
//! Invariant: however the viewer ends or is suspended, the terminal is as it was before.

mod input;
mod output;

use std::fs::File;
use std::io::{self, IsTerminal as _, Write as _};
use std::os::fd::AsFd as _;
use std::sync::{Arc, Once};
use std::thread::JoinHandle;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use parking_lot::Mutex;
use rustix::termios::{self, InputModes, LocalModes, OptionalActions, SpecialCodeIndex, Termios};
use tailwater_terminal::{divert_status, restore_status};
use tokio::sync::mpsc;

pub(super) use self::input::Key;
use self::output::Painter;

/// The alternate screen, no cursor, no wrapping, the wheel as arrow keys, and marked pastes.
const ENTER: &str = "\x1b[?1049h\x1b[?25l\x1b[?7l\x1b[?1007h\x1b[?2004h";
const LEAVE: &str = "\x1b[?2026l\x1b[0m\x1b[?1000;1006l\x1b[?2004l\x1b[?1007l\x1b[?7h\x1b[?25h\x1b[?1049l";
const MAX_QUEUED_KEYS: usize = 1024;

/// The terminal and its former modes, while the viewer has it.
static SAVED: Mutex<Option<(Arc<File>, Termios)>> = Mutex::new(None);

/// Keys come from the terminal also if standard input is a pipe.
fn keyboard() -> io::Result<File> {
    if io::stdin().is_terminal() {
        Ok(io::stdin().as_fd().try_clone_to_owned()?.into())
    } else {
        File::open("/dev/tty")
    }
}

/// Returns true if there is a terminal that can show the viewer.
pub fn is_available() -> bool {
    io::stdout().is_terminal() && std::env::var_os("TERM").is_none_or(|name| name != "dumb") && keyboard().is_ok()
}

/// Columns and rows.
pub(super) fn size() -> (usize, usize) {
    let size = termios::tcgetwinsize(io::stdout()).ok().filter(|size| size.ws_col > 0 && size.ws_row > 0);
    size.map_or((80, 24), |size| (size.ws_col.into(), size.ws_row.into()))
}

fn restore() {
    if let Some((keyboard, modes)) = SAVED.lock().take() {
        let _terminal_closed = termios::tcsetattr(&keyboard, OptionalActions::Now, &modes);
        drop(io::stdout().write_all(LEAVE.as_bytes()).and_then(|()| io::stdout().flush()));
        restore_status();
    }
}

pub(super) struct Terminal {
    pub(super) keys: mpsc::Receiver<Key>,
    painter: Arc<Painter>,
    threads: Vec<JoinHandle<()>>,
}

impl Terminal {
    /// Ctrl-C and Ctrl-Z stay signals.
    pub(super) fn open() -> io::Result<Self> {
        static HOOK: Once = Once::new();
        HOOK.call_once(|| {
            let report = std::panic::take_hook();
            std::panic::set_hook(Box::new(move |panic| {
                restore();
                report(panic);
                // Other threads would go on drawing.
                std::process::exit(101);
            }));
        });
        let keyboard = Arc::new(keyboard()?);
        let original = termios::tcgetattr(&keyboard)?;
        let mut modes = original.clone();
        modes.local_modes.remove(LocalModes::ICANON | LocalModes::ECHO | LocalModes::IEXTEN);
        modes.local_modes.insert(LocalModes::NOFLSH);
        modes.input_modes.remove(InputModes::IXON);
        // A read ends after 100 ms, so that its thread can end.
        (modes.special_codes[SpecialCodeIndex::VMIN], modes.special_codes[SpecialCodeIndex::VTIME]) = (0, 1);
        termios::tcsetattr(&keyboard, OptionalActions::Now, &modes)?;
        *SAVED.lock() = Some((Arc::clone(&keyboard), original));
        divert_status();
        let ((sender, keys), painter) = (mpsc::channel(MAX_QUEUED_KEYS), Arc::new(Painter::default()));
        painter.send(ENTER);
        let mut terminal = Self { keys, painter: Arc::clone(&painter), threads: Vec::new() };
        let writer = Arc::clone(&painter);
        terminal.threads.push(std::thread::Builder::new().spawn(move || writer.run())?);
        terminal.threads.push(std::thread::Builder::new().spawn(move || input::read(&keyboard, &sender, &painter))?);
        Ok(terminal)
    }

    /// Replaces a frame that is not yet written. `is_urgent` is for the answer to a key.
    pub(super) fn show(&self, rows: Vec<String>, is_urgent: bool) {
        self.painter.show(rows, is_urgent);
    }

    pub(super) fn forget_screen(&self) {
        self.painter.forget_screen();
    }

    /// While the viewer gets clicks, the terminal does not select text.
    pub(super) fn take_clicks(&self, is_on: bool) {
        self.painter.send(if is_on { "\x1b[?1000;1006h" } else { "\x1b[?1000;1006l" });
    }

    pub(super) fn ring(&self) {
        self.painter.send("\x07");
    }

    /// By default tmux drops the sequence of a program, and sends one of its own for a buffer.
    pub(super) fn copy(&self, text: String) {
        let painter = Arc::clone(&self.painter);
        tokio::task::spawn_blocking(move || {
            let through_tmux = || {
                let mut tmux = std::process::Command::new("tmux");
                let (pipe, null) = (std::process::Stdio::piped, std::process::Stdio::null);
                let mut tmux =
                    tmux.args(["load-buffer", "-w", "-"]).stdin(pipe()).stdout(null()).stderr(null()).spawn().ok()?;
                let written = tmux.stdin.take()?.write_all(text.as_bytes());
                (tmux.wait().ok()?.success() && written.is_ok()).then_some(())
            };
            if std::env::var_os("TMUX").and_then(|_| through_tmux()).is_none() {
                painter.send(&format!("\x1b]52;c;{}\x07", BASE64_STANDARD.encode(&text)));
            }
        });
    }
}

impl Drop for Terminal {
    fn drop(&mut self) {
        self.painter.close();
        self.keys.close();
        self.threads.drain(..).for_each(|thread| drop(thread.join()));
        restore();
    }
}
