//! Format of the lines that a benchmark pushes.
//!
//! A line is `tw:TAG:STREAM:NUMBER:TIME padding`. TAG identifies the run with 8 hexadecimal digits.
//! STREAM has 5 digits. NUMBER has 10 digits and counts from 0 per stream. TIME has 19 digits and
//! is the due time in Unix nanoseconds.
//!
//! The fields have fixed widths and need no JSON escapes. So lines are patched in place and found
//! in frames without a JSON parser.

use memchr::memmem::Finder;
use tailwater_model::Timestamp;

const STREAM_DIGITS: usize = 5;
const NUMBER_DIGITS: usize = 10;
const TIME_DIGITS: usize = 19;
const TAG_LEN: usize = 8;
/// `tw:TAG:`
const PREFIX_LEN: usize = 3 + TAG_LEN + 1;
const NUMBER_AT: usize = PREFIX_LEN + STREAM_DIGITS + 1;
const TIME_AT: usize = NUMBER_AT + NUMBER_DIGITS + 1;
/// The shortest line that has room for its number and its time.
pub const MIN_LINE_BYTES: usize = TIME_AT + TIME_DIGITS + 1;
/// The most streams that the numbering of lines can tell apart.
pub const MAX_STREAMS: u32 = 100_000;
/// Text like that of real lines, so that compression and level detection have realistic work.
const PADDING: &str = "level=info caller=handler.go:217 method=GET path=/api/v1/orders status=200 duration=12.7ms \
                       user=u48151623 msg=request_completed region=eu-west-1 ";

/// Fields of a line.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct LineHeader {
    pub(crate) stream: u32,
    /// Number of the line in its stream.
    pub(crate) number: u64,
    pub(crate) due_at: Timestamp,
}

/// Writes lines of one run.
#[derive(Clone)]
pub(crate) struct LineTemplate {
    line: Vec<u8>,
}

impl LineTemplate {
    /// Creates a template for lines of `size` bytes, at least [`MIN_LINE_BYTES`].
    pub(crate) fn new(tag: &str, size: usize) -> Self {
        let mut line = format!("tw:{tag:.TAG_LEN$}:").into_bytes();
        line.resize(MIN_LINE_BYTES, b'0');
        line[PREFIX_LEN + STREAM_DIGITS] = b':';
        line[NUMBER_AT + NUMBER_DIGITS] = b':';
        line[TIME_AT + TIME_DIGITS] = b' ';
        line.extend(PADDING.bytes().cycle().take(size.saturating_sub(MIN_LINE_BYTES)));
        Self { line }
    }

    /// Appends the line with this header.
    pub(crate) fn write(&mut self, header: LineHeader, out: &mut Vec<u8>) {
        write_digits(&mut self.line[PREFIX_LEN..][..STREAM_DIGITS], header.stream.into());
        write_digits(&mut self.line[NUMBER_AT..][..NUMBER_DIGITS], header.number);
        write_digits(&mut self.line[TIME_AT..][..TIME_DIGITS], u64::try_from(header.due_at.nanos()).unwrap_or(0));
        out.extend_from_slice(&self.line);
    }

    /// Bytes of a line.
    pub(crate) fn size(&self) -> usize {
        self.line.len()
    }
}

/// Finds the lines of one run.
pub(crate) struct LineScanner {
    prefix: Finder<'static>,
}

impl LineScanner {
    pub(crate) fn new(tag: &str) -> Self {
        Self { prefix: Finder::new(&format!("tw:{tag}:")).into_owned() }
    }

    /// Calls `each` for every line in `bytes`. Returns the number of damaged lines.
    pub(crate) fn scan(&self, bytes: &[u8], mut each: impl FnMut(LineHeader)) -> u64 {
        let mut broken = 0;
        for at in self.prefix.find_iter(bytes) {
            match parse_header(&bytes[at..]) {
                Some(header) => each(header),
                None => broken += 1,
            }
        }
        broken
    }
}

fn parse_header(line: &[u8]) -> Option<LineHeader> {
    let field = |at: usize, len: usize| parse_digits(line.get(at..at + len)?);

    let stream = u32::try_from(field(PREFIX_LEN, STREAM_DIGITS)?).ok()?;
    let number = field(NUMBER_AT, NUMBER_DIGITS)?;
    let nanos = i64::try_from(field(TIME_AT, TIME_DIGITS)?).ok()?;
    Some(LineHeader { stream, number, due_at: Timestamp(nanos) })
}

fn write_digits(field: &mut [u8], mut value: u64) {
    for digit in field.iter_mut().rev() {
        *digit = b'0' + (value % 10) as u8;
        value /= 10;
    }
}

/// Parses at most 19 digits, which always fit into 64 bits.
fn parse_digits(field: &[u8]) -> Option<u64> {
    let mut value = 0;
    for byte in field {
        if !byte.is_ascii_digit() {
            return None;
        }
        value = value * 10 + u64::from(byte - b'0');
    }
    Some(value)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn scanner_finds_lines_inside_json() {
        let mut template = LineTemplate::new("0123abcd", 180);
        let headers = [
            LineHeader { stream: 0, number: 0, due_at: Timestamp(1) },
            LineHeader { stream: 99_999, number: 9_999_999_999, due_at: Timestamp(1_793_534_400_123_456_789) },
        ];

        let mut frame = br#"{"streams":[{"stream":{"bench":"0123abcd"},"values":[["1",""#.to_vec();
        for header in headers {
            let before = frame.len();
            template.write(header, &mut frame);
            assert_eq!(frame.len() - before, 180);
            frame.extend_from_slice(br#""],["2",""#);
        }
        let mut found = Vec::new();
        assert_eq!(LineScanner::new("0123abcd").scan(&frame, |m| found.push(m)), 0);
        assert_eq!(found, headers);
        assert_eq!(LineScanner::new("ffffffff").scan(&frame, |_| panic!("another run's")), 0);
    }

    #[test]
    fn scanner_counts_damaged_lines() {
        let scanner = LineScanner::new("0123abcd");
        assert_eq!(scanner.scan(b"tw:0123abcd:00", |_| panic!("cut off")), 1);
        assert_eq!(scanner.scan(b"tw:0123abcd:0000x:0000000000:0000000000000000000 ", |_| panic!("no digit")), 1);
    }

    #[test]
    fn lines_need_no_json_escapes() {
        let mut out = Vec::new();
        LineTemplate::new("0123abcd", 600).write(LineHeader { stream: 1, number: 2, due_at: Timestamp(3) }, &mut out);
        let text = String::from_utf8(out).unwrap();
        assert_eq!(serde_json::to_string(&text).unwrap().len(), text.len() + 2);
        assert!(!text.contains(['<', '>', '&']));
    }
}
