//! Splits a TCP connection into messages, as in RFC 6587. A message is counted if digits, a space
//! and a priority begin it (`5 <1>ab`). Any other ends at a newline, or with the connection.

use bytes::{Buf as _, BytesMut};

const MAX_FRAME_BYTES: usize = 1 << 20;
/// More digits than this are text.
const MAX_DIGITS: usize = 32;
/// The length of `<1>`.
const MIN_FRAME_BYTES: usize = 3;

enum Framing {
    Counted {
        digits: usize,
        length: usize,
    },
    Delimited,
    /// The bytes so far may become a count.
    Undecided,
}

#[derive(Default)]
pub(super) struct Frames {
    pub(super) buffer: BytesMut,
    /// Length of the start of `buffer` that holds no newline.
    searched: usize,
    /// True after the first message that has no count.
    has_begun: bool,
    /// True if the last message had a count.
    was_counted: bool,
}

impl Frames {
    /// Removes the next complete message. After an error, the connection cannot be read further.
    pub(super) fn next(&mut self) -> Result<Option<BytesMut>, &'static str> {
        let separators = self.buffer.iter().take_while(|byte| matches!(byte, b'\n' | b'\r' | 0)).count();
        self.buffer.advance(separators);

        match self.framing() {
            Framing::Counted { digits, length } => self.next_counted(digits, length),
            Framing::Delimited => self.next_delimited(),
            Framing::Undecided => Ok(None),
        }
    }

    /// Removes the message that an orderly close has ended. A part of a counted one remains.
    pub(super) fn finish(&mut self) -> Option<BytesMut> {
        let is_message = match self.framing() {
            Framing::Counted { .. } => false,
            Framing::Delimited => true,
            Framing::Undecided => !self.was_counted && !self.buffer.is_empty(),
        };

        self.searched = 0;
        is_message.then(|| self.buffer.split())
    }

    fn framing(&self) -> Framing {
        let digits = self.buffer.iter().take(MAX_DIGITS).take_while(|byte| byte.is_ascii_digit()).count();
        let (count, rest) = self.buffer.split_at(digits);
        let append = |length: usize, digit: &u8| length.saturating_mul(10).saturating_add(usize::from(digit - b'0'));
        let length = count.iter().fold(0, append);
        match rest {
            [] => Framing::Undecided,
            _ if length < MIN_FRAME_BYTES => Framing::Delimited,
            [b' '] | [b' ', b'<'] => Framing::Undecided,
            [b' ', b'<', b'0'..=b'9', ..] => Framing::Counted { digits, length },
            _ => Framing::Delimited,
        }
    }

    fn next_delimited(&mut self) -> Result<Option<BytesMut>, &'static str> {
        // Python and glibc end their messages with a zero instead of a newline.
        let rest = &self.buffer[self.searched..];
        let is_end = |at: &usize| matches!(rest[*at..], [b'\n', ..] | [0] | [0, b'<', ..]);
        let Some(found) = memchr::memchr2_iter(b'\n', 0, rest).find(is_end) else {
            self.searched = self.buffer.len();
            return if self.searched > MAX_FRAME_BYTES { Err("a message is longer than 1 MiB") } else { Ok(None) };
        };

        let length = std::mem::take(&mut self.searched) + found;
        if !self.has_begun && is_http_request(&self.buffer[..length]) {
            return Err("it speaks HTTP, not syslog");
        }

        self.has_begun = true;
        self.was_counted = false;
        Ok(Some(self.buffer.split_to(length)))
    }

    /// Reads a message whose length stands in the first `digits` bytes.
    fn next_counted(&mut self, digits: usize, length: usize) -> Result<Option<BytesMut>, &'static str> {
        if length > MAX_FRAME_BYTES {
            return Err("the length of a frame is over 1 MiB");
        }
        if self.buffer.len() <= digits + length {
            return Ok(None);
        }

        self.was_counted = true;
        self.buffer.advance(digits + 1);
        Ok(Some(self.buffer.split_to(length)))
    }
}

/// Any web page can make a browser send such a request, whose body would become messages.
fn is_http_request(line: &[u8]) -> bool {
    let Some(start) = line.strip_suffix(b" HTTP/1.1\r") else { return false };
    let method = start.iter().take_while(|byte| byte.is_ascii_alphabetic()).count();
    start[method..].starts_with(b" /")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn connection_that_begins_with_http_is_refused() {
        let request = "POST / HTTP/1.1\r\nHost: a\r\n\r\n<1>forged\n";
        let mut of_page = Frames { buffer: request.into(), ..Frames::default() };
        assert_eq!(of_page.next(), Err("it speaks HTTP, not syslog"));

        let mut of_log = Frames { buffer: format!("got:\n{request}").as_str().into(), ..Frames::default() };
        assert_eq!(std::iter::from_fn(|| of_log.next().unwrap()).count(), 4);
    }

    #[test]
    fn leading_digits_without_a_priority_are_text() {
        let lines = ["<1>a:", "2026-12-26 b", "404 not found", "404 <html>", "7", "12 ", "0 <1>", "123456789012 c"];
        let input = lines.join("\n") + "\n";
        for size in 1..input.len() {
            let mut frames = Frames::default();
            let mut messages = Vec::new();
            for bytes in input.as_bytes().chunks(size) {
                frames.buffer.extend_from_slice(bytes);
                messages.extend(std::iter::from_fn(|| frames.next().unwrap()));
            }

            assert_eq!(messages, lines);
        }
    }

    #[test]
    fn close_ends_only_an_uncounted_message() {
        for (input, last) in
            [("<1>a", Some("<1>a")), ("a\n42", Some("42")), ("a\n", None), ("9 <1>a", None), ("4 <1>a42", None)]
        {
            let mut frames = Frames { buffer: input.into(), ..Frames::default() };
            while frames.next().unwrap().is_some() {}
            assert_eq!(frames.finish(), last.map(BytesMut::from), "{input}");
        }
    }

    #[test]
    fn messages_do_not_depend_on_the_reads() {
        let input = b"6 <1>a\nb<2>c\n5 <3>d\n\nplain\0<5>e\n9 <4>";
        for size in 1..input.len() {
            let mut frames = Frames::default();
            let mut messages = Vec::new();
            for bytes in input.chunks(size) {
                frames.buffer.extend_from_slice(bytes);
                messages.extend(std::iter::from_fn(|| frames.next().unwrap()));
            }

            assert_eq!(messages, ["<1>a\nb", "<2>c", "<3>d\n", "plain", "<5>e"]);
            assert_eq!(frames.buffer, "9 <4>");
        }
    }
}
