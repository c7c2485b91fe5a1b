//! Properties of the syslog parsers that hold for every input.

use std::collections::BTreeSet;

use bytes::BytesMut;
use jiff::tz::TimeZone;

use super::frames::Frames;
use super::message::{MAX_DATA_BYTES, MAX_PARAMETERS, MAX_WORD_BYTES, Message};

/// Inputs up to this size reach no limit of a frame.
const MAX_INPUT_BYTES: usize = 64 << 10;

/// Reads `data` as a message, and as a value of structured data.
pub fn syslog_message(data: &[u8]) {
    let zone = TimeZone::posix("CET-1CEST,M3.5.0,M10.5.0/3").expect("the rule is a valid constant");
    let now = jiff::Timestamp::constant(1_767_222_010, 0).to_zoned_datetime(zone);

    let Message { header, text, .. } = Message::parse(data, &now);
    let end = data.iter().rposition(|byte| !b"\n\r\0".contains(byte)).map_or(0, |last| last + 1);
    assert!(data[..end].ends_with(text), "the text is the unchanged end of the message");
    assert!(!header.facility().is_empty());
    for field in [header.host, header.app, header.pid, header.id, header.sequence] {
        assert!(field.len() <= MAX_WORD_BYTES && !field.contains(' '));
    }
    assert!(header.app.is_empty() || !header.app.bytes().all(|byte| byte.is_ascii_digit()), "a number is no program");

    let names: BTreeSet<_> = header.data.iter().map(|(name, _)| name).collect();
    let bytes: usize = header.data.iter().map(|(name, value)| name.len() + value.len()).sum();
    assert_eq!(names.len(), header.data.len(), "servers refuse repeated names");
    assert!(names.len() <= MAX_PARAMETERS && bytes <= MAX_DATA_BYTES);

    if let Ok(value) = str::from_utf8(data)
        && value.len() < MAX_DATA_BYTES / 2
    {
        let escaped = value.replace('\\', r"\\").replace('"', "\\\"").replace(']', r"\]");
        let written = format!("<14>1 - - - - - [a b=\"{escaped}\"] text");
        let message = Message::parse(written.as_bytes(), &now);
        assert_eq!(message.header.data, [("a_b".to_owned(), value.to_owned())]);
        assert_eq!(message.text, b"text");
    }
}

/// Reads `data` as the bytes of a connection. Its first byte gives the size of the reads.
pub fn syslog_frames(data: &[u8]) {
    let [size, input @ ..] = &data[..data.len().min(MAX_INPUT_BYTES)] else { return };
    let read_bytes = usize::from(*size) + 1;

    let (messages, error) = split(input, read_bytes);
    let mut rest = input;
    for message in &messages {
        let at = memchr::memmem::find(rest, message).expect("messages are parts of the input, in its order");
        rest = &rest[at + message.len()..];
    }

    // A zero ends a message if it ends a read, so only other input is independent of the reads.
    if !input.contains(&0) {
        assert_eq!((messages, error), split(input, MAX_INPUT_BYTES));
    }

    let parts: Vec<_> = input.split(|byte| *byte == b' ').map(|part| [b"<1>", part].concat()).collect();
    let mut counted = Vec::new();
    for part in &parts {
        counted.extend_from_slice(format!("{} ", part.len()).as_bytes());
        counted.extend_from_slice(part);
    }

    let (messages, error) = split(&counted, read_bytes);
    assert_eq!(messages, parts, "counted messages may contain any bytes");
    assert_eq!(error, None);
}

/// The messages of a connection, and the error that has ended it.
fn split(input: &[u8], read_bytes: usize) -> (Vec<BytesMut>, Option<&'static str>) {
    let mut frames = Frames::default();
    let mut messages = Vec::new();
    for bytes in input.chunks(read_bytes) {
        frames.buffer.extend_from_slice(bytes);
        loop {
            match frames.next() {
                Ok(Some(message)) => messages.push(message),
                Ok(None) => break,
                Err(error) => return (messages, Some(error)),
            }
        }
    }

    messages.extend(frames.finish());
    (messages, None)
}
