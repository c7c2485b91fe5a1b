//! Turns the bytes of a file or pipe into lines of UTF-8. It does no I/O, so it serves inputs that
//! are read once and inputs that are followed.
//!
//! Invariants:
//! * The lines do not depend on how the input is divided into chunks.
//! * A line is complete at its newline. The rest waits until [`LineReader::end`] is called.
//! * Lines are split before they are decoded, so [`Line::source`] is an exact place to resume at.
//! * A line occupies a bounded amount of memory, however long it is.

mod code_page;
pub(crate) mod encoding;
#[cfg(test)]
mod tests;

use std::borrow::Cow;
use std::ops::Range;

use bytes::{Buf as _, Bytes, BytesMut};
use encoding_rs::{Encoding, UTF_8, UTF_16BE, UTF_16LE, WINDOWS_1252};
use memchr::memchr;

pub use self::code_page::CodePage;
pub use self::encoding::{EncodingChoice, Windows1252Evidence};

/// A line without its line ending.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Line {
    /// The line in UTF-8.
    pub text: Bytes,
    /// Offsets in the input, including the line ending.
    pub source: Range<u64>,
    /// True if `text` is only the beginning of the line.
    pub is_partial: bool,
}

impl Line {
    /// Size of the whole line. It exceeds that of `text` if the line is partial.
    pub(crate) fn size(&self) -> u64 {
        let kept = self.text.len() as u64;
        if self.is_partial { (self.source.end - self.source.start).max(kept + 1) } else { kept }
    }

    /// The beginning of the line with a mark that gives its size, in at most `max_bytes`.
    pub fn cut(&self, max_bytes: usize) -> Bytes {
        cut(&self.text, self.source.end - self.source.start, max_bytes).into()
    }
}

/// The beginning of a line of `size` bytes with a mark that gives this size, in `max_bytes`.
pub(crate) fn cut(text: &[u8], size: u64, max_bytes: usize) -> Vec<u8> {
    let mark = match size {
        ..100_000 => format!(" … [cut, {:.1} kB]", size as f64 / 1e3),
        _ => format!(" … [cut, {:.1} MB]", size as f64 / 1e6),
    };
    let end = max_bytes.saturating_sub(mark.len()).min(text.len());
    let starts_character = |at: &usize| text.get(*at).is_none_or(|byte| byte & 0xc0 != 0x80);
    let end = (end.saturating_sub(3)..=end).rev().find(starts_character).unwrap_or(end);
    [&text[..end], mark.as_bytes()].concat()
}

/// The bytes of CR LF.
fn line_ending(encoding: &'static Encoding) -> &'static [u8] {
    match encoding {
        _ if encoding == UTF_16LE => b"\r\0\n\0",
        _ if encoding == UTF_16BE => b"\0\r\0\n",
        _ => b"\r\n",
    }
}

/// The bytes of a newline in an input with this beginning.
pub(crate) fn newline_of(start: &[u8], choice: EncodingChoice) -> &'static [u8] {
    let crlf = match encoding::of_start(start, choice) {
        Ok((encoding, _)) if choice != EncodingChoice::Raw => line_ending(encoding),
        _ => line_ending(UTF_8),
    };
    &crlf[crlf.len() / 2..]
}

/// Converts one message to UTF-8. Senders differ, so a message that is valid UTF-8 stays as it is.
pub(crate) fn decode_message(text: &[u8], choice: EncodingChoice) -> (Cow<'_, [u8]>, Option<Notice>) {
    if choice == EncodingChoice::Raw || str::from_utf8(text).is_ok() {
        return (text.into(), None);
    }

    let mut evidence = Windows1252Evidence::default();
    evidence.add(text);
    let (encoding, notice) = match choice {
        EncodingChoice::CodePage(page) => return (page.decode(text).into_bytes().into(), None),
        EncodingChoice::Named(encoding) if encoding != UTF_8 && encoding.is_ascii_compatible() => (encoding, None),
        EncodingChoice::Auto if evidence.holds() => (WINDOWS_1252, Some(Notice::Converted(WINDOWS_1252))),
        _ => return (text.into(), Some(Notice::Invalid(UTF_8))),
    };

    let (decoded, has_errors) = encoding.decode_without_bom_handling(text);
    (decoded.into_owned().into_bytes().into(), if has_errors { Some(Notice::Invalid(encoding)) } else { notice })
}

/// Something that the user should know about an input.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Notice {
    /// The input began with a byte-order mark.
    MarkRemoved,
    /// Lines end in CR LF.
    ReturnsRemoved,
    /// The encoding was detected, not chosen by the user.
    Converted(&'static Encoding),
    /// A line is not valid in the encoding.
    Invalid(&'static Encoding),
    /// The input has carriage returns but no newline.
    OnlyReturns,
}

impl Notice {
    /// Returns true if lines may differ from what their author wrote.
    pub fn is_warning(self) -> bool {
        matches!(self, Self::Invalid(_) | Self::OnlyReturns)
    }

    /// The message for the user.
    pub fn text(self) -> String {
        let name = |encoding: &'static Encoding| encoding.name().replace("windows", "Windows");
        match self {
            Self::MarkRemoved => "removed the UTF-8 byte-order mark (BOM); --encoding raw keeps it".to_owned(),
            Self::ReturnsRemoved => "lines end in CR LF, the CR is removed; --encoding raw keeps it".to_owned(),
            Self::Converted(from) => {
                format!("converted from {} to UTF-8; --encoding names another encoding, or raw for none", name(from))
            }
            Self::Invalid(encoding) if encoding == UTF_8 => "some bytes are not UTF-8 and are sent as they are; to \
                convert them, name the encoding, for example --encoding windows-1252, windows-1250 or windows-1251"
                .to_owned(),
            Self::Invalid(encoding) => {
                format!("some bytes are not {} and become U+FFFD; --encoding names another encoding", name(encoding))
            }
            Self::OnlyReturns => r"a CR alone ends no line, so this is one line; tr '\r' '\n' splits it".to_owned(),
        }
    }
}

/// The input is in an encoding that cannot be converted.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("UTF-32 is not supported; convert it with iconv -f UTF-32 -t UTF-8")]
pub struct UnsupportedEncodingError;

/// The state of one input.
pub struct LineReader {
    choice: EncodingChoice,
    /// `None` until the first bytes have been examined.
    encoding: Option<&'static Encoding>,
    max_line_bytes: usize,
    pending: BytesMut,
    /// Offset of the current line in the input.
    offset: u64,
    /// Length of the start of `pending` that holds no newline.
    searched: usize,
    /// Bytes of the current line that were dropped.
    dropped: u64,
    has_ended: bool,
    has_lines: bool,
    skips_holes: bool,
    /// The evidence of the lines so far, if they are converted as they come.
    evidence: Option<Windows1252Evidence>,
    /// Buffer that converted lines share.
    converted: BytesMut,
    notices: Vec<Notice>,
    notices_taken: usize,
}

impl LineReader {
    /// Creates a reader that keeps `max_line_bytes` of each line of the input.
    pub fn new(choice: EncodingChoice, max_line_bytes: usize) -> Self {
        Self {
            choice,
            encoding: (choice == EncodingChoice::Raw).then_some(UTF_8),
            // Even, so that dropping bytes keeps the units of UTF-16 aligned.
            max_line_bytes: max_line_bytes & !1,
            pending: BytesMut::new(),
            offset: 0,
            searched: 0,
            dropped: 0,
            has_ended: false,
            has_lines: false,
            skips_holes: false,
            evidence: None,
            converted: BytesMut::new(),
            notices: Vec::new(),
            notices_taken: 0,
        }
    }

    /// Leaves out the zeros before a line and at the end, as truncation and preallocation leave
    /// them in a file. This applies neither to raw input nor to UTF-16.
    pub fn skipping_holes(self) -> Self {
        Self { skips_holes: self.choice != EncodingChoice::Raw, ..self }
    }

    /// Continues with the line at `offset` of an input that begins with `start`.
    pub(crate) fn seek(&mut self, start: &[u8], offset: u64) {
        if offset > 0 && self.encoding.is_none() {
            self.encoding = Some(encoding::of_start(start, self.choice).map_or(UTF_8, |(encoding, _)| encoding));
        }
        self.pending.clear();
        self.offset = offset;
        self.searched = 0;
        self.dropped = 0;
        self.has_ended = false;
    }

    /// Offset of the next line in the input.
    pub(crate) fn offset(&self) -> u64 {
        self.offset
    }

    /// The bytes after the last complete line.
    pub(crate) fn unfinished(&self) -> &[u8] {
        &self.pending
    }

    /// Frees the buffers, so that thousands of idle inputs take little memory.
    pub(crate) fn shrink(&mut self) {
        self.pending = BytesMut::from(&self.pending[..]);
        self.converted = BytesMut::new();
    }

    /// Adds the next bytes of the input.
    pub fn push_bytes(&mut self, bytes: &[u8]) {
        self.pending.extend_from_slice(bytes);
    }

    /// Declares that no bytes follow, which completes a last line without a newline.
    pub fn end(&mut self) {
        self.has_ended = true;
    }

    /// Converts the remaining lines from an encoding that the caller has detected.
    pub fn assume(&mut self, encoding: &'static Encoding) {
        self.encoding = Some(encoding);
        self.note(Notice::Converted(encoding));
    }

    /// Converts lines from Windows-1252 for as long as all so far look like it. This is for inputs
    /// that have no end to wait for.
    pub fn detect_windows_1252(&mut self) {
        self.evidence = Some(Windows1252Evidence::default());
    }

    /// The notices since the last call. Each is returned once per input.
    pub fn take_notices(&mut self) -> &[Notice] {
        let from = std::mem::replace(&mut self.notices_taken, self.notices.len());
        &self.notices[from..]
    }

    /// Removes the next complete line.
    pub fn next_line(&mut self) -> Result<Option<Line>, UnsupportedEncodingError> {
        if self.encoding.is_none() {
            self.examine_start()?;
        }

        let Some(encoding) = self.encoding else { return Ok(None) };
        let crlf = line_ending(encoding);
        let (carriage_return, newline) = crlf.split_at(crlf.len() / 2);
        let skips_holes = self.skips_holes && newline.len() == 1;
        if skips_holes && self.searched == 0 {
            let zeros = self.pending.iter().take_while(|byte| **byte == 0).count();
            self.pending.advance(zeros);
            self.offset += zeros as u64;
        }

        let (length, ending) = match self.find(newline) {
            Some(length) => (length, newline.len()),
            None if self.has_ended && !self.pending.is_empty() => (self.pending.len(), 0),
            None => return Ok(None),
        };

        let mut text = self.pending.split_to(length + ending);
        let source = self.offset..self.offset + text.len() as u64 + self.dropped;
        let is_partial = self.dropped > 0 || length > self.max_line_bytes;
        self.offset = source.end;
        self.searched = 0;
        self.dropped = 0;
        text.truncate(length.min(self.max_line_bytes));
        if skips_holes && ending == 0 {
            text.truncate(text.iter().rposition(|byte| *byte != 0).map_or(0, |last| last + 1));
        }

        if self.choice != EncodingChoice::Raw {
            if ending > 0 && !is_partial && text.ends_with(carriage_return) {
                text.truncate(length - carriage_return.len());
                self.note(Notice::ReturnsRemoved);
            }
            text = self.decode(text, encoding, is_partial);
            if ending == 0 && !self.has_lines && text.trim_ascii_end().contains(&b'\r') {
                self.note(Notice::OnlyReturns);
            }
        }

        self.has_lines = true;
        Ok(Some(Line { text: text.freeze(), source, is_partial }))
    }

    /// Determines the encoding, if enough bytes have arrived.
    fn examine_start(&mut self) -> Result<(), UnsupportedEncodingError> {
        if self.pending.len() < encoding::START_BYTES && !self.has_ended && !encoding::is_short_line(&self.pending) {
            return Ok(());
        }

        let (encoding, mark) = encoding::of_start(&self.pending, self.choice)?;
        self.pending.advance(mark);
        self.encoding = Some(encoding);
        self.offset = mark as u64;
        if encoding == UTF_8 && mark > 0 {
            self.note(Notice::MarkRemoved);
        } else if encoding != UTF_8 && self.choice != EncodingChoice::Named(encoding) {
            self.note(Notice::Converted(encoding));
        }
        Ok(())
    }

    /// The position of the next newline. Without one, drops what exceeds the longest line.
    fn find(&mut self, newline: &[u8]) -> Option<usize> {
        let rest = &self.pending[self.searched..];
        let found = match newline {
            [byte] => memchr(*byte, rest),
            _ => rest.as_chunks::<2>().0.iter().position(|unit| unit == newline).map(|units| units * 2),
        };

        if let Some(found) = found {
            return Some(self.searched + found);
        }

        self.searched += rest.len() - rest.len() % newline.len();
        if let Some(excess @ 1..) = self.searched.checked_sub(self.max_line_bytes) {
            self.pending.copy_within(self.searched.., self.max_line_bytes);
            self.pending.truncate(self.pending.len() - excess);
            self.searched -= excess;
            self.dropped += excess as u64;
        }
        None
    }

    fn decode(&mut self, line: BytesMut, mut encoding: &'static Encoding, is_partial: bool) -> BytesMut {
        /// Size of the blocks of memory that converted lines share.
        const BUFFER_BYTES: usize = 64 << 10;

        if encoding == UTF_8 {
            if line.is_ascii() {
                return line;
            }

            if let Some(evidence) = &mut self.evidence {
                evidence.add(&line);
                evidence.add(b"\n");
            }
            if Encoding::utf8_valid_up_to(&line) == line.len() {
                return line;
            }
            if let EncodingChoice::CodePage(page) = self.choice {
                return page.decode(&line).as_str().into();
            }

            if !self.evidence.as_ref().is_some_and(Windows1252Evidence::holds) {
                if !is_partial {
                    self.note(Notice::Invalid(encoding));
                }
                return line;
            }
            encoding = WINDOWS_1252;
            self.note(Notice::Converted(encoding));
        }

        let mut decoder = encoding.new_decoder_without_bom_handling();
        let needed = decoder.max_utf8_buffer_length(line.len()).expect("the length of a line is bounded");
        if self.converted.len() < needed {
            self.converted = BytesMut::zeroed(needed.max(BUFFER_BYTES));
        }

        let (_, _, written, has_errors) = decoder.decode_to_utf8(&line, &mut self.converted, !is_partial);
        if has_errors {
            self.note(Notice::Invalid(encoding));
        }
        self.converted.split_to(written)
    }

    fn note(&mut self, notice: Notice) {
        if !self.notices.contains(&notice) {
            self.notices.push(notice);
        }
    }
}
