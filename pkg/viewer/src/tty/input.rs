//! Reads the terminal's input, which termina decodes.
//!
//! Invariants:
//! * Escape is a key unless `[` or `O` follows in the same read. It never swallows the next key or
//!   a reply of the terminal.
//! * The parser holds a bounded number of bytes.

use std::fs::File;
use std::io::{self, Read as _};
use std::time::{Duration, Instant};

use termina::escape::csi::{Csi, Cursor};
use termina::event::{KeyCode, KeyEvent, Modifiers, MouseButton, MouseEvent, MouseEventKind};
use termina::{Event, Parser};
use tokio::sync::mpsc;

use super::Key;
use super::output::Painter;

const ESCAPE: u8 = 0x1b;
const PASTE_START: [u8; 6] = *b"\x1b[200~";
const PASTE_END: [u8; 6] = *b"\x1b[201~";
/// The rest of a longer paste is left out.
const MAX_PASTE_BYTES: usize = 64 << 10;
/// A longer sequence is discarded.
const MAX_SEQUENCE_BYTES: usize = 64;
/// An empty read that returns sooner than this has not waited for input.
const MIN_READ_TIME: Duration = Duration::from_millis(10);

#[derive(Debug, PartialEq, Eq)]
enum Input {
    Key(Key),
    /// The terminal has read everything up to a request for its cursor.
    CursorReply,
}

/// termina's parser, with the invariants of this module.
#[derive(Default)]
struct Decoder {
    parser: Parser,
    /// The bytes that the parser has taken since its last event.
    pending_bytes: usize,
    is_in_paste: bool,
    last_bytes: [u8; PASTE_START.len()],
}

impl Decoder {
    /// Decodes the bytes of one read. An unfinished sequence continues with the next call.
    fn decode(&mut self, bytes: &[u8]) -> Vec<Input> {
        let mut inputs = Vec::new();
        for (index, byte) in bytes.iter().enumerate() {
            self.last_bytes.rotate_left(1);
            self.last_bytes[PASTE_START.len() - 1] = *byte;

            if self.is_in_paste {
                self.push_pasted(*byte);
            } else {
                self.push_typed(*byte, bytes.get(index + 1));
            }

            while let Some(event) = self.parser.pop() {
                self.pending_bytes = 0;
                self.is_in_paste = false;
                inputs.extend(input_of(event));
            }
        }
        inputs
    }

    fn push_typed(&mut self, byte: u8, next: Option<&u8>) {
        let is_unfinished = byte == ESCAPE && self.pending_bytes > 0;
        if is_unfinished || self.pending_bytes >= MAX_SEQUENCE_BYTES {
            self.parser = Parser::default();
            self.pending_bytes = 0;
        }

        // Older terminals send `ESC O 5 C` for Ctrl-Right. termina knows parameters only after `[`.
        if self.pending_bytes == 2 && matches!(self.last_bytes, [.., ESCAPE, b'O', b'0'..=b'9']) {
            self.parser = Parser::default();
            self.parser.parse(b"\x1b[", true);
        }

        // Otherwise termina reads Escape and a key as Alt with that key, and `ESC ]` as a reply.
        let may_begin_sequence = matches!(next, Some(b'[' | b'O'));
        self.parser.parse(&[byte], may_begin_sequence);
        self.pending_bytes += 1;
        self.is_in_paste = self.last_bytes == PASTE_START;
    }

    fn push_pasted(&mut self, byte: u8) {
        if self.pending_bytes < MAX_PASTE_BYTES {
            self.parser.parse(&[byte], true);
            self.pending_bytes += 1;
        } else if self.last_bytes == PASTE_END {
            self.parser.parse(&PASTE_END, false);
        }
    }
}

fn input_of(event: Event) -> Option<Input> {
    match event {
        Event::Csi(Csi::Cursor(Cursor::ActivePositionReport { .. })) => Some(Input::CursorReply),
        Event::Key(key) => key_of(key).map(Input::Key),
        Event::Mouse(mouse) => key_of_mouse(mouse).map(Input::Key),
        Event::Paste(text) => Some(Input::Key(Key::Paste(text))),
        _ => None,
    }
}

fn key_of(event: KeyEvent) -> Option<Key> {
    let has_control = event.modifiers.contains(Modifiers::CONTROL);
    let has_only_shift = event.modifiers == Modifiers::SHIFT;

    Some(match event.code {
        // The terminal's driver turns Enter into a line feed, which is also Ctrl-j.
        KeyCode::Char('j') if has_control => Key::Enter,
        // Some terminals send Ctrl-h for Backspace.
        KeyCode::Char('h') if has_control => Key::Backspace,
        KeyCode::Char(c) if has_control => Key::Ctrl(c),
        KeyCode::Char(c) => Key::Char(c),
        KeyCode::Enter => Key::Enter,
        KeyCode::Escape => Key::Escape,
        KeyCode::Tab => Key::Tab,
        KeyCode::Backspace => Key::Backspace,
        KeyCode::Delete => Key::Delete,
        KeyCode::Up if has_only_shift => Key::ShiftUp,
        KeyCode::Down if has_only_shift => Key::ShiftDown,
        KeyCode::Left if has_only_shift => Key::ShiftLeft,
        KeyCode::Right if has_only_shift => Key::ShiftRight,
        KeyCode::Up => Key::Up,
        KeyCode::Down => Key::Down,
        KeyCode::Left => Key::Left,
        KeyCode::Right => Key::Right,
        KeyCode::Home => Key::Home,
        KeyCode::End => Key::End,
        KeyCode::PageUp => Key::PageUp,
        KeyCode::PageDown => Key::PageDown,
        _ => return None,
    })
}

fn key_of_mouse(event: MouseEvent) -> Option<Key> {
    if !event.modifiers.is_empty() {
        return None;
    }

    match event.kind {
        MouseEventKind::ScrollUp => Some(Key::Up),
        MouseEventKind::ScrollDown => Some(Key::Down),
        MouseEventKind::Down(MouseButton::Left) => Some(Key::Click(event.row.into())),
        _ => None,
    }
}

/// Reads until the painter has ended or the terminal is gone.
pub(super) fn read(mut keyboard: &File, keys: &mpsc::Sender<Key>, painter: &Painter) {
    let mut decoder = Decoder::default();
    let mut buffer = [0; 4096];

    while !painter.has_ended() {
        let began = Instant::now();
        let len = match keyboard.read(&mut buffer) {
            Err(error) if error.kind() == io::ErrorKind::Interrupted => continue,
            Err(_) => return,
            // Only a terminal that has hung up returns nothing without waiting.
            Ok(0) if began.elapsed() < MIN_READ_TIME && rustix::termios::tcgetattr(keyboard).is_err() => return,
            Ok(len) => len,
        };

        for input in decoder.decode(&buffer[..len]) {
            match input {
                // A closing viewer takes no keys, but its painter still waits for replies.
                Input::Key(key) => drop(keys.blocking_send(key)),
                Input::CursorReply => painter.note_reply(),
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn decoded(bytes: &[u8]) -> Vec<Input> {
        Decoder::default().decode(bytes)
    }

    #[test]
    fn sequences_may_be_split_between_reads() {
        for (bytes, expected) in [
            (&b"\x1b[1;2C"[..], Input::Key(Key::ShiftRight)),
            (b"\x1bOA", Input::Key(Key::Up)),
            (b"\x1bO5C", Input::Key(Key::Right)),
            (b"\x1b[6~", Input::Key(Key::PageDown)),
            (b"\x1b[24;80R", Input::CursorReply),
            (b"\x1b[<0;5;38M", Input::Key(Key::Click(37))),
            (b"\x1b[<65;5;38M", Input::Key(Key::Down)),
            (b"\x1b[200~q\x1b[A\x1b[201~", Input::Key(Key::Paste("q\x1b[A".into()))),
            ("🥐".as_bytes(), Input::Key(Key::Char('🥐'))),
        ] {
            let expected = [expected];
            for split in 2..=bytes.len() {
                let mut decoder = Decoder::default();
                let mut inputs = decoder.decode(&bytes[..split]);
                inputs.extend(decoder.decode(&bytes[split..]));
                assert_eq!(inputs, expected, "{bytes:?} at {split}");
            }
        }
    }

    #[test]
    fn control_characters_are_keys() {
        let expected = [Key::Enter, Key::Enter, Key::Backspace, Key::Backspace, Key::Ctrl('k')];
        assert_eq!(decoded(b"\r\n\x08\x7f\x0b"), expected.map(Input::Key));
    }

    #[test]
    fn escape_swallows_nothing() {
        let escape = || Input::Key(Key::Escape);

        assert_eq!(decoded(b"\x1b"), [escape()]);
        assert_eq!(decoded(b"\x1b\x1b"), [escape(), escape()]);
        assert_eq!(decoded(b"\x1b\x1b[1;1R"), [escape(), Input::CursorReply]);
        for c in ['/', ']', 'P'] {
            assert_eq!(decoded(&[ESCAPE, c as u8]), [escape(), Input::Key(Key::Char(c))]);
        }
    }

    #[test]
    fn invalid_input_hides_no_reply() {
        assert_eq!(decoded(b"\xffa"), [Input::Key(Key::Char('a'))]);
        assert_eq!(decoded(b"\x1b[?\x1b[1;1R"), [Input::CursorReply]);
    }

    #[test]
    fn long_paste_is_cut_and_presses_no_key() {
        let bytes = [&PASTE_START[..], &vec![b'q'; 2 * MAX_PASTE_BYTES], &PASTE_END, b"j"].concat();
        let kept = "q".repeat(MAX_PASTE_BYTES - PASTE_START.len());
        assert_eq!(decoded(&bytes), [Input::Key(Key::Paste(kept)), Input::Key(Key::Char('j'))]);
    }
}
