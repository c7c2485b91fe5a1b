//! Splits a TCP connection into messages. Each is either counted (`5 <1>ab`) or ends at a newline.

use bytes::{Buf as _, BytesMut};

const MAX_FRAME_BYTES: usize = 1 << 20;
const MAX_DIGITS: usize = 8;

#[derive(Default)]
pub(super) struct Frames {
    pub(super) buffer: BytesMut,
    /// Length of the start of `buffer` that holds no newline.
    searched: usize,
    /// True after the first message that has no count.
    has_begun: bool,
}

impl Frames {
    /// Removes the next complete message. After an error, the connection cannot be read further.
    pub(super) fn next(&mut self) -> Result<Option<BytesMut>, &'static str> {
        let separators = self.buffer.iter().take_while(|byte| matches!(byte, b'\n' | b'\r' | 0)).count();
        self.buffer.advance(separators);

        let digits = self.buffer.iter().take(MAX_DIGITS).take_while(|byte| byte.is_ascii_digit()).count();
        if digits == 0 { self.next_delimited() } else { self.next_counted(digits) }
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
        Ok(Some(self.buffer.split_to(length)))
    }

    /// Reads a message whose length stands in the first `digits` bytes.
    fn next_counted(&mut self, digits: usize) -> Result<Option<BytesMut>, &'static str> {
        let length = self.buffer[..digits].iter().fold(0, |length, digit| length * 10 + usize::from(digit - b'0'));
        match self.buffer.get(digits) {
            _ if length > MAX_FRAME_BYTES => Err("the length of a frame is over 1 MiB"),
            Some(b' ') if self.buffer.len() > digits + length => {
                self.buffer.advance(digits + 1);
                Ok(Some(self.buffer.split_to(length)))
            }
            Some(b' ') | None => Ok(None),
            Some(_) => Err("no space follows the length of a frame"),
        }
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
