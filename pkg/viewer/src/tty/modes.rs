//! The modes of the terminal and of its driver while the viewer runs.
//!
//! Invariant: however the viewer ends or is suspended, the terminal is as it was before.

use std::fs::File;
use std::io;
use std::sync::{Arc, Once};

use parking_lot::Mutex;
use rustix::termios::{self, InputModes, LocalModes, OptionalActions, SpecialCodeIndex, Termios};
use tailwater_terminal::{divert_status, restore_status};
use termina::escape::csi::{Csi, DecPrivateMode, DecPrivateModeCode, Mode, Sgr};

use super::output::write_now;

const ALTERNATE_SCREEN: DecPrivateMode = DecPrivateMode::Code(DecPrivateModeCode::ClearAndEnableAlternateScreen);
const VISIBLE_CURSOR: DecPrivateMode = DecPrivateMode::Code(DecPrivateModeCode::ShowCursor);
const WRAPPING: DecPrivateMode = DecPrivateMode::Code(DecPrivateModeCode::AutoWrap);
/// xterm's "alternate scroll", for which termina has no name.
const WHEEL_AS_ARROWS: DecPrivateMode = DecPrivateMode::Unspecified(1007);
const MARKED_PASTES: DecPrivateMode = DecPrivateMode::Code(DecPrivateModeCode::BracketedPaste);
const CLICKS: DecPrivateMode = DecPrivateMode::Code(DecPrivateModeCode::MouseTracking);
const CLICKS_AS_TEXT: DecPrivateMode = DecPrivateMode::Code(DecPrivateModeCode::SGRMouse);
/// While this mode is set, the terminal shows no change.
pub(super) const SYNCHRONIZED: DecPrivateMode = DecPrivateMode::Code(DecPrivateModeCode::SynchronizedOutput);
/// The exit code of Rust's own handler of panics.
const PANIC_EXIT_CODE: i32 = 101;

struct Saved {
    keyboard: Arc<File>,
    modes: Termios,
}

/// The driver's former modes, while the viewer has the terminal.
static SAVED: Mutex<Option<Saved>> = Mutex::new(None);

pub(super) fn set(mode: DecPrivateMode) -> String {
    Csi::Mode(Mode::SetDecPrivateMode(mode)).to_string()
}

pub(super) fn reset(mode: DecPrivateMode) -> String {
    Csi::Mode(Mode::ResetDecPrivateMode(mode)).to_string()
}

pub(super) fn enter_sequence() -> String {
    [set(ALTERNATE_SCREEN), reset(VISIBLE_CURSOR), reset(WRAPPING), set(WHEEL_AS_ARROWS), set(MARKED_PASTES)].concat()
}

pub(super) fn clicks_sequence(is_on: bool) -> String {
    let switch = if is_on { set } else { reset };
    [switch(CLICKS), switch(CLICKS_AS_TEXT)].concat()
}

fn leave_sequence() -> String {
    [
        reset(SYNCHRONIZED),
        Csi::Sgr(Sgr::Reset).to_string(),
        clicks_sequence(false),
        reset(MARKED_PASTES),
        reset(WHEEL_AS_ARROWS),
        set(WRAPPING),
        set(VISIBLE_CURSOR),
        reset(ALTERNATE_SCREEN),
    ]
    .concat()
}

/// Makes the driver pass on each key without an echo, until [`restore`]. Unlike in termina's raw
/// mode, Ctrl-C and Ctrl-Z stay signals, and keys that were typed ahead are kept.
pub(super) fn configure_driver(keyboard: &Arc<File>) -> io::Result<()> {
    restore_on_panic();

    let original = termios::tcgetattr(keyboard)?;
    let mut modes = original.clone();
    modes.local_modes.remove(LocalModes::ICANON | LocalModes::ECHO | LocalModes::IEXTEN);
    modes.local_modes.insert(LocalModes::NOFLSH);
    modes.input_modes.remove(InputModes::IXON);
    // A read ends after 100 ms, so that its thread can end.
    modes.special_codes[SpecialCodeIndex::VMIN] = 0;
    modes.special_codes[SpecialCodeIndex::VTIME] = 1;
    termios::tcsetattr(keyboard, OptionalActions::Now, &modes)?;

    *SAVED.lock() = Some(Saved { keyboard: Arc::clone(keyboard), modes: original });
    divert_status();
    Ok(())
}

/// Restores the modes of the driver and of the terminal. A second call does nothing.
pub(super) fn restore() {
    if let Some(saved) = SAVED.lock().take() {
        let _terminal_closed = termios::tcsetattr(&saved.keyboard, OptionalActions::Now, &saved.modes);
        let _terminal_closed = write_now(&leave_sequence());
        restore_status();
    }
}

fn restore_on_panic() {
    static HOOK: Once = Once::new();

    HOOK.call_once(|| {
        let report = std::panic::take_hook();
        std::panic::set_hook(Box::new(move |panic| {
            restore();
            report(panic);
            // Other threads would go on drawing.
            std::process::exit(PANIC_EXIT_CODE);
        }));
    });
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn leaving_undoes_every_mode() {
        let entered = enter_sequence() + &clicks_sequence(true);
        assert_eq!(entered, "\x1b[?1049h\x1b[?25l\x1b[?7l\x1b[?1007h\x1b[?2004h\x1b[?1000h\x1b[?1006h");

        for sequence in entered.split_inclusive(['h', 'l']) {
            let opposite =
                if sequence.ends_with('h') { sequence.replace('h', "l") } else { sequence.replace('l', "h") };
            assert!(leave_sequence().contains(&opposite), "{sequence:?}");
        }
    }
}
