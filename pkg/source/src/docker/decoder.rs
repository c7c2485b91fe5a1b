//! Turns the body of a log response into lines.
//!
//! Without a terminal the body consists of frames, with one it is plain text. In both, the engine
//! cuts long lines into pieces that each begin with a timestamp.

use std::sync::LazyLock;

use bytes::{Buf as _, BytesMut};
use regex::bytes::Regex;
use tailwater_model::Timestamp;

use crate::assembler::Pieces;
use crate::timed::split_time;

const HEADER_BYTES: usize = 8;
/// The first byte of a header. The outputs have 1 and 2.
const STDIN_FRAME: u8 = 0;
const ERROR_FRAME: u8 = 3;
const MAX_FRAME_BYTES: usize = 1 << 20;
pub(super) const PIECE_BYTES: usize = 16_384;
/// The driver `json-file` replaces each byte that is no UTF-8 by these three. That includes the
/// bytes of a character that a cut divides, so a piece may grow to three times its size.
const REPLACEMENT: &[u8] = "\u{fffd}".as_bytes();
/// The timestamp with nine digits, and its space.
const TIME_BYTES: usize = 31;

static TIME: LazyLock<Regex> = LazyLock::new(|| {
    Regex::new(r"(?-u)\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d(?:\.\d{9})?(?:Z|[+-]\d\d:\d\d) ")
        .expect("the expression is a constant that the tests compile")
});

pub(super) struct Line<'a> {
    /// 0 for standard output, 1 for standard error.
    pub(super) output: usize,
    pub(super) time: Timestamp,
    pub(super) text: &'a [u8],
    /// The size of the whole line, of which `text` may be the beginning.
    pub(super) size: u64,
}

#[derive(Default)]
pub(super) struct Decoder {
    pub(super) has_terminal: bool,
    /// Podman's pieces have any size.
    pub(super) is_podman: bool,
    /// The present time, if the log may have several runs. With a terminal, only its timestamp
    /// separates the first line of a run from an unfinished line before it.
    pub(super) restarted_before: Option<Timestamp>,
    pub(super) max_line_bytes: usize,
    pub(super) buffer: BytesMut,
    /// True once no bytes follow and the last lines are complete.
    pub(super) has_ended: bool,
    pub(super) pieces: [Pieces; 2],
}

impl Decoder {
    /// The time of the oldest line that is not complete.
    pub(super) fn incomplete(&self) -> Option<Timestamp> {
        self.pieces.iter().filter_map(|pieces| pieces.time).min()
    }

    /// Removes the next complete line. An error is a message of the engine, or garbage.
    pub(super) fn next(&mut self) -> Result<Option<Line<'_>>, String> {
        for pieces in self.pieces.iter_mut().filter(|pieces| pieces.time.is_none()) {
            pieces.text.clear();
            pieces.size = 0;
        }

        let output = if self.has_terminal { self.read_text()? } else { self.read_frames()? };
        let last = || self.pieces.iter().position(|pieces| self.has_ended && pieces.time.is_some());
        let Some(output) = output.or_else(last) else { return Ok(None) };
        let Pieces { time, text, size } = &mut self.pieces[output];
        let Some(time) = time.take() else { return Ok(None) };

        if self.is_podman && self.has_terminal {
            *size -= remove_piece_times(text, time) as u64;
        }
        Ok(Some(Line { output, time, text, size: *size }))
    }

    /// Reads until a line is complete, and returns its output.
    fn read_frames(&mut self) -> Result<Option<usize>, String> {
        while let Some(&[kind, a, b, c, ref length @ ..]) = self.buffer.first_chunk::<HEADER_BYTES>() {
            let length = u32::from_be_bytes(*length) as usize;
            if kind > ERROR_FRAME || [a, b, c] != [0; 3] || length > MAX_FRAME_BYTES {
                return Err("the engine sends an invalid frame".to_owned());
            }

            let Some(frame) = self.buffer.get(HEADER_BYTES..HEADER_BYTES + length) else { break };
            if kind == ERROR_FRAME {
                return Err(format!("the engine reports: {}", String::from_utf8_lossy(frame).trim()));
            }
            if kind == STDIN_FRAME || length == 0 {
                self.buffer.advance(HEADER_BYTES + length);
                continue;
            }

            let output = usize::from(kind) - 1;
            let (time, piece) = split_time(frame).ok_or_else(|| without_time(frame))?;
            let whole = piece.strip_suffix(b"\n");
            let pieces = &mut self.pieces[output];
            pieces.add(time, whole.unwrap_or(piece), self.max_line_bytes);

            // Shorter text without a newline is the last line of a run.
            let is_piece =
                if self.is_podman { pieces.size >= PIECE_BYTES as u64 / 2 } else { piece.len() >= PIECE_BYTES };
            let is_complete = whole.is_some() || !is_piece;
            self.buffer.advance(HEADER_BYTES + length);
            if is_complete {
                return Ok(Some(output));
            }
        }
        Ok(None)
    }

    fn read_text(&mut self) -> Result<Option<usize>, String> {
        while !self.buffer.is_empty() {
            let Some(length) = self.piece_length() else { break };
            let window = &self.buffer[..length];
            let pieces = &mut self.pieces[0];
            let newline = memchr::memchr(b'\n', window);

            let piece = &window[..newline.unwrap_or(window.len())];
            let (time, text) = match (pieces.time, split_time(piece)) {
                (Some(first), Some((time, text))) if time == first => (time, text),
                (Some(first), _) => (first, piece),
                (None, found) => found.ok_or_else(|| without_time(piece))?,
            };

            let next_run = self.restarted_before.and_then(|now| find_next_run(text, time, now));
            pieces.add(time, &text[..next_run.unwrap_or(text.len())], self.max_line_bytes);
            let used = match next_run {
                Some(at) => piece.len() - text.len() + at,
                None => piece.len() + usize::from(newline.is_some()),
            };

            self.buffer.advance(used);
            if newline.is_some() || next_run.is_some() {
                return Ok(Some(0));
            }
        }
        Ok(None)
    }

    /// The length of the next piece of a terminal, with its time and newline. `None` if more bytes
    /// are needed to tell.
    fn piece_length(&self) -> Option<usize> {
        const USUAL: usize = TIME_BYTES + PIECE_BYTES;
        const LONGEST: usize = TIME_BYTES + REPLACEMENT.len() * PIECE_BYTES + TIME_BYTES;

        let window = &self.buffer[..self.buffer.len().min(LONGEST)];
        let line_end = memchr::memchr(b'\n', window).map(|at| at + 1);
        let line = &window[..line_end.unwrap_or(window.len())];
        if line.len() < USUAL {
            return line_end.or(self.has_ended.then_some(line.len()));
        }
        if self.is_podman || !line[..USUAL].contains(&REPLACEMENT[0]) {
            return Some(USUAL);
        }

        // The next piece begins with the same time.
        let next = memchr::memmem::find(&line[USUAL..], &line[..TIME_BYTES]).map(|at| USUAL + at);
        let is_decided = line_end.is_some() || self.has_ended || line.len() == LONGEST;
        next.or(is_decided.then_some(line.len()))
    }
}

/// The offset of the first timestamp in the text of a line that can begin a later run.
fn find_next_run(text: &[u8], line_time: Timestamp, now: Timestamp) -> Option<usize> {
    let is_later = |at: &usize| split_time(&text[*at..]).is_some_and(|(next, _)| line_time < next && next <= now);
    TIME.find_iter(text).filter(|found| found.len() == TIME_BYTES).map(|found| found.start()).find(is_later)
}

/// Removes the times that Podman puts before each read of a terminal, and returns their size.
fn remove_piece_times(text: &mut Vec<u8>, line_time: Timestamp) -> usize {
    /// Near the start of a line, an equal time is more likely the program's own.
    const KEPT_BYTES: usize = 1024;

    let size = text.len();
    let mut at = KEPT_BYTES.min(text.len());
    while let Some(found) = TIME.find_at(text, at).map(|found| found.range()) {
        let is_piece = |(time, _): (Timestamp, _)| time >= line_time && time.since(line_time).as_secs() <= 1;
        at = found.end;
        if split_time(&text[found.start..]).is_some_and(is_piece) {
            at -= text.drain(found).len();
        }
    }
    size - text.len()
}

fn without_time(text: &[u8]) -> String {
    format!("the engine sends text without a time: {}", String::from_utf8_lossy(&text[..text.len().min(200)]).trim())
}

#[cfg(test)]
mod tests {
    use super::*;

    const FIRST: &str = "2026-01-02T15:04:05.000000001Z ";
    const SECOND: &str = "2026-01-02T15:04:06.000000000Z ";

    fn assert_lines(has_terminal: bool, body: &[u8], expected: &[&str]) {
        for size in [7, 4096, body.len()] {
            let restarted_before = Some(Timestamp::MAX);
            let mut decoder = Decoder { has_terminal, restarted_before, max_line_bytes: 1 << 20, ..Decoder::default() };
            let mut lines = Vec::new();
            for bytes in body.chunks(size).chain([&[][..]]) {
                decoder.buffer.extend_from_slice(bytes);
                decoder.has_ended = bytes.is_empty();
                while let Some(line) = decoder.next().unwrap() {
                    lines.push(String::from_utf8(line.text.to_vec()).unwrap());
                }
            }

            assert_eq!(lines, expected);
        }
    }

    #[test]
    fn pieces_that_replacements_have_lengthened_are_joined() {
        let cut = format!("{}\u{fffd}", "€".repeat(PIECE_BYTES / 3));
        let binary = "\u{fffd}".repeat(PIECE_BYTES);
        let pieces = [cut.as_str(), &binary, "\u{fffd}\u{fffd}€\n", &cut, "\n", "next\n"];
        let expected = [&format!("{cut}{binary}\u{fffd}\u{fffd}€"), &cut, "next"];

        let frames = pieces.map(|text| {
            [&[1, 0, 0, 0], &((TIME_BYTES + text.len()) as u32).to_be_bytes(), FIRST.as_bytes(), text.as_bytes()]
                .concat()
        });
        assert_lines(false, &frames.concat(), &expected);
        assert_lines(true, pieces.map(|text| format!("{FIRST}{text}")).concat().as_bytes(), &expected);
    }

    #[test]
    fn pieces_are_joined_per_output_and_runs_stay_apart() {
        let piece = "x".repeat(PIECE_BYTES);
        let frames =
            [(1, piece.as_str()), (2, "error\n"), (1, "y\n"), (1, "last"), (1, "first\n")].map(|(kind, text)| {
                [&[kind, 0, 0, 0], &((TIME_BYTES + text.len()) as u32).to_be_bytes(), FIRST.as_bytes(), text.as_bytes()]
                    .concat()
            });

        assert_lines(false, &frames.concat(), &["error", &format!("{piece}y"), "last", "first"]);
        let text = format!("{FIRST}{piece}{FIRST}y\n{FIRST}last{SECOND}at {FIRST}\n{SECOND}end");
        assert_lines(true, text.as_bytes(), &[&format!("{piece}y"), "last", &format!("at {FIRST}"), "end"]);
    }
}
