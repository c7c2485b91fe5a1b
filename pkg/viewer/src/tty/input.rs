//! Bytes of the terminal as keys.

use std::fs::File;
use std::io::{self, Read as _};

use tokio::sync::mpsc;

use super::output::Painter;

const PASTE_START: &[u8] = b"\x1b[200~";
const PASTE_END: &[u8] = b"\x1b[201~";
/// The rest of a longer paste is left out.
const MAX_PENDING_BYTES: usize = 64 << 10;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Key {
    Char(char),
    /// With its lower-case letter.
    Ctrl(char),
    /// A key without a character, by the name that the list of keys has for it.
    Named(&'static str),
    Paste(String),
    /// On this row, counted from 0.
    Click(usize),
}

#[derive(Debug, PartialEq, Eq)]
enum Input {
    Key(Key),
    /// The terminal has read everything up to a request for its cursor.
    Answer,
    Unknown,
}

fn sequence(parameters: &[u8], last: u8) -> Input {
    Input::Key(Key::Named(match (last, parameters) {
        (b'R', [_, ..]) => return Input::Answer,
        (b'M', [b'<', b'6', b'4', ..]) => "Up",
        (b'M', [b'<', b'6', b'5', ..]) => "Down",
        (b'M', [b'<', b'0', b';', place @ ..]) => {
            let row = String::from_utf8_lossy(place)
                .split_once(';')
                .and_then(|(_, row)| row.parse::<usize>().ok()?.checked_sub(1));
            return row.map_or(Input::Unknown, |row| Input::Key(Key::Click(row)));
        }
        (b'A', b"1;2") => "Shift-Up",
        (b'B', b"1;2") => "Shift-Down",
        (b'C', b"1;2") => "Shift-Right",
        (b'D', b"1;2") => "Shift-Left",
        (b'A', _) => "Up",
        (b'B', _) => "Down",
        (b'C', _) => "Right",
        (b'D', _) => "Left",
        (b'H', _) | (b'~', b"1" | b"7") => "Home",
        (b'F', _) | (b'~', b"4" | b"8") => "End",
        (b'~', b"3") => "Delete",
        (b'~', b"5") => "PgUp",
        (b'~', b"6") => "PgDn",
        _ => return Input::Unknown,
    }))
}

/// The first input and its length. `None` if more bytes are needed.
fn parse(bytes: &[u8]) -> Option<(Input, usize)> {
    let named = |name| Some((Input::Key(Key::Named(name)), 1));
    if let Some(rest) = bytes.strip_prefix(PASTE_START) {
        let end = memchr::memmem::find(rest, PASTE_END)?;
        return Some((
            Input::Key(Key::Paste(String::from_utf8_lossy(&rest[..end]).into_owned())),
            PASTE_START.len() + end + PASTE_END.len(),
        ));
    }
    match bytes {
        [] => None,
        [0x1b, b'[' | b'O', rest @ ..] => {
            let end = rest.iter().position(|byte| !(0x20..0x40).contains(byte))?;
            Some((sequence(&rest[..end], rest[end]), end + 3))
        }
        [0x1b, ..] => named("Esc"),
        [b'\r' | b'\n', ..] => named("Enter"),
        [b'\t', ..] => named("Tab"),
        [0x7f | 0x08, ..] => named("Backspace"),
        [letter @ ..0x20, ..] => Some((Input::Key(Key::Ctrl(char::from(letter | 0x60))), 1)),
        _ => match bytes[..bytes.len().min(4)].utf8_chunks().next()?.valid().chars().next() {
            Some(c) => Some((Input::Key(Key::Char(c)), c.len_utf8())),
            None if std::str::from_utf8(bytes).is_err_and(|error| error.error_len().is_none()) => None,
            None => Some((Input::Unknown, 1)),
        },
    }
}

/// Reads until the painter has ended or the terminal is gone.
pub(super) fn read(mut keyboard: &File, keys: &mpsc::Sender<Key>, painter: &Painter) {
    let (mut pending, mut buffer) = (Vec::new(), [0; 4096]);
    while !painter.has_ended() {
        let began = std::time::Instant::now();
        match keyboard.read(&mut buffer) {
            Err(error) if error.kind() == io::ErrorKind::Interrupted => continue,
            Err(_) => return,
            // Only a terminal that has hung up returns nothing without waiting.
            Ok(0) if began.elapsed().as_millis() < 10 && rustix::termios::tcgetattr(keyboard).is_err() => return,
            Ok(len) => pending.extend_from_slice(&buffer[..len]),
        }
        let mut used = 0;
        while let Some((input, len)) = parse(&pending[used..]) {
            used += len;
            match input {
                Input::Key(key) => drop(keys.blocking_send(key)),
                Input::Answer => painter.note_answer(),
                Input::Unknown => {}
            }
        }
        pending.drain(..used);
        if pending.len() > MAX_PENDING_BYTES {
            pending.drain(MAX_PENDING_BYTES / 2..pending.len() - PASTE_END.len());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sequences_are_read_whole() {
        for (bytes, expected) in [
            (&b"\x1b[1;2C"[..], Input::Key(Key::Named("Shift-Right"))),
            (b"\x1bOA", Input::Key(Key::Named("Up"))),
            (b"\x1b[24;80R", Input::Answer),
            (b"\x1b[200~q\x1b[A\x1b[201~", Input::Key(Key::Paste("q\x1b[A".into()))),
            ("🥐".as_bytes(), Input::Key(Key::Char('🥐'))),
            (b"\x0b", Input::Key(Key::Ctrl('k'))),
        ] {
            assert!((2..bytes.len()).all(|len| parse(&bytes[..len]).is_none()), "{bytes:?}");
            assert_eq!(parse(&[bytes, b"x"].concat()), Some((expected, bytes.len())));
        }
        assert_eq!(
            [parse(b"\x1b/"), parse(b"\xffa")],
            [Some((Input::Key(Key::Named("Esc")), 1)), Some((Input::Unknown, 1))]
        );
    }
}
