//! Encoding and decoding of WebSocket frames, without buffers for data: an idle tail uses only the
//! memory of these structs.
//!
//! Invariants:
//! * Data of a client is discarded, unless the socket takes messages. A message of more than
//!   [`MAX_CLIENT_MESSAGE_BYTES`] ends the tail, and no more than that is ever kept.
//! * Only frames of protocol version 13 without extensions are valid: client frames are masked,
//!   reserved bits are zero, and control frames are not fragmented and have at most 125 bytes.

use std::io::Cursor;

use tokio_tungstenite::tungstenite::protocol::frame::FrameHeader;
use tokio_tungstenite::tungstenite::protocol::frame::coding::{CloseCode, Control, Data, OpCode};

/// Longest message of a client, in bytes.
pub(super) const MAX_CLIENT_MESSAGE_BYTES: u64 = 64 << 10;

/// Longest payload of a control frame.
const MAX_CONTROL_BYTES: usize = 125;

/// Longest close reason: the payload of a control frame without the code.
const MAX_REASON_BYTES: usize = MAX_CONTROL_BYTES - 2;

/// Longest frame header.
const MAX_HEADER_BYTES: usize = 14;

/// An event in the input of a client.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum ClientEvent {
    /// A ping. The response must have the same payload.
    Ping(Vec<u8>),
    /// The response to a ping with this number.
    Pong(u64),
    /// A whole message, if they are kept.
    Message(Vec<u8>),
    /// A close frame, with its code if it has one.
    Close(Option<u16>),
    /// A violation of the protocol or of a limit: the close code and the reason.
    Violation(CloseCode, &'static str),
}

/// Decodes client frames from input that arrives in parts of any size.
#[derive(Debug, Default)]
pub(super) struct FrameReader {
    header: [u8; MAX_HEADER_BYTES],
    header_len: usize,
    /// The frame whose payload is incomplete.
    frame: Option<Frame>,
    /// Length of the unfinished message in bytes.
    message: u64,
    /// Its bytes. `None` if data is discarded.
    pub(super) kept: Option<Vec<u8>>,
}

#[derive(Debug)]
struct Frame {
    opcode: OpCode,
    is_final: bool,
    mask: [u8; 4],
    remaining: u64,
    /// Bytes of the payload so far.
    received: usize,
    /// The payload so far. Always empty for data frames.
    payload: Vec<u8>,
}

impl FrameReader {
    /// Consumes `input` up to the next event. Returns `None` once all input is consumed.
    pub(super) fn next(&mut self, input: &mut &[u8]) -> Option<ClientEvent> {
        loop {
            if self.frame.is_none() {
                let (&byte, rest) = input.split_first()?;
                *input = rest;
                self.header[self.header_len] = byte;
                self.header_len += 1;
                match self.parse_header() {
                    Ok(None) => continue,
                    Ok(frame) => self.frame = frame,
                    Err(why) => {
                        // The rest of the input cannot be decoded.
                        self.header_len = 0;
                        *input = &[];
                        return Some(ClientEvent::Violation(CloseCode::Protocol, why));
                    }
                }
            }

            let frame = self.frame.as_mut()?;
            let n = usize::try_from(frame.remaining).unwrap_or(usize::MAX).min(input.len());
            let (payload, rest) = input.split_at(n);
            *input = rest;
            frame.remaining -= n as u64;

            let kept = match frame.opcode {
                OpCode::Control(_) => Some(&mut frame.payload),
                OpCode::Data(_) if self.message <= MAX_CLIENT_MESSAGE_BYTES => self.kept.as_mut(),
                OpCode::Data(_) => None,
            };
            if let Some(kept) = kept {
                kept.extend(payload.iter().zip(frame.received..).map(|(byte, at)| byte ^ frame.mask[at % 4]));
            }
            frame.received += n;

            if frame.remaining > 0 {
                return None;
            }

            let frame = self.frame.take()?;
            if let Some(incoming) = self.finished(frame) {
                return Some(incoming);
            }
        }
    }

    /// Parses the header. Returns `None` if it is incomplete.
    fn parse_header(&mut self) -> Result<Option<Frame>, &'static str> {
        let parsed = FrameHeader::parse(&mut Cursor::new(&self.header[..self.header_len]));
        let Some((header, length)) = parsed.map_err(|_invalid| "malformed frame")? else {
            // No valid header is longer, so the parser must have succeeded by this length.
            return if self.header_len < MAX_HEADER_BYTES { Ok(None) } else { Err("malformed frame") };
        };
        self.header_len = 0;

        if header.rsv1 || header.rsv2 || header.rsv3 {
            return Err("reserved bits are set");
        }
        let mask = header.mask.ok_or("client frames must be masked")?;
        match header.opcode {
            OpCode::Control(Control::Reserved(_)) | OpCode::Data(Data::Reserved(_)) => return Err("reserved opcode"),
            OpCode::Control(_) if !header.is_final || length > MAX_CONTROL_BYTES as u64 => {
                return Err("control frames are whole and short");
            }
            OpCode::Control(_) => {}
            OpCode::Data(_) => self.message = self.message.saturating_add(length),
        }

        let FrameHeader { is_final, opcode, .. } = header;
        Ok(Some(Frame { opcode, is_final, mask, remaining: length, received: 0, payload: Vec::new() }))
    }

    fn finished(&mut self, frame: Frame) -> Option<ClientEvent> {
        match frame.opcode {
            OpCode::Control(Control::Ping) => Some(ClientEvent::Ping(frame.payload)),
            OpCode::Control(Control::Close) => Some(parse_close(&frame.payload)),
            OpCode::Control(_) => {
                frame.payload.try_into().ok().map(|number| ClientEvent::Pong(u64::from_be_bytes(number)))
            }
            OpCode::Data(_) => {
                let size = self.message;
                if frame.is_final {
                    self.message = 0;
                }
                if size > MAX_CLIENT_MESSAGE_BYTES {
                    return Some(ClientEvent::Violation(
                        CloseCode::Size,
                        "messages to a tail are limited to 65536 bytes",
                    ));
                }

                if !frame.is_final {
                    return None;
                }
                self.kept.as_mut().map(|kept| ClientEvent::Message(std::mem::take(kept)))
            }
        }
    }
}

fn parse_close(payload: &[u8]) -> ClientEvent {
    match payload {
        [] => ClientEvent::Close(None),
        [high, low, reason @ ..] => {
            let code = u16::from_be_bytes([*high, *low]);
            if !CloseCode::from(code).is_allowed() || std::str::from_utf8(reason).is_err() {
                return ClientEvent::Violation(CloseCode::Protocol, "malformed close frame");
            }
            ClientEvent::Close(Some(code))
        }
        [_] => ClientEvent::Violation(CloseCode::Protocol, "malformed close frame"),
    }
}

/// Appends the header of an unfragmented, unmasked frame.
pub(super) fn header(opcode: OpCode, length: usize, out: &mut Vec<u8>) {
    let header = FrameHeader { opcode, ..FrameHeader::default() };
    // Writing to a `Vec` cannot fail.
    let _written = header.format(length as u64, out);
}

/// Appends a ping without payload, as Loki sends it.
pub(super) fn ping(out: &mut Vec<u8>) {
    header(OpCode::Control(Control::Ping), 0, out);
}

/// Appends a ping with a number, which its response repeats.
pub(super) fn numbered_ping(number: u64, out: &mut Vec<u8>) {
    header(OpCode::Control(Control::Ping), size_of::<u64>(), out);
    out.extend_from_slice(&number.to_be_bytes());
}

/// Appends the response to a ping.
pub(super) fn pong(payload: &[u8], out: &mut Vec<u8>) {
    header(OpCode::Control(Control::Pong), payload.len(), out);
    out.extend_from_slice(payload);
}

/// Appends a close frame. The reason is truncated to the length that a control frame allows.
pub(super) fn close(code: u16, reason: &str, out: &mut Vec<u8>) {
    let reason = &reason[..reason.floor_char_boundary(MAX_REASON_BYTES)];
    header(OpCode::Control(Control::Close), 2 + reason.len(), out);
    out.extend_from_slice(&code.to_be_bytes());
    out.extend_from_slice(reason.as_bytes());
}

/// Appends a close frame without code and reason.
pub(super) fn close_empty(out: &mut Vec<u8>) {
    header(OpCode::Control(Control::Close), 0, out);
}

/// The invariants that the fuzz target `client_frames` checks. Unit tests run them too.
#[cfg(any(test, fuzzing))]
pub(crate) mod checks {
    use super::{ClientEvent, FrameReader, MAX_CLIENT_MESSAGE_BYTES, MAX_CONTROL_BYTES, MAX_HEADER_BYTES};

    /// Decodes `input` up to the event that would end the socket.
    fn decode(mut reader: FrameReader, input: &[u8], part_bytes: usize) -> Vec<ClientEvent> {
        let mut events = Vec::new();
        for mut part in input.chunks(part_bytes) {
            while let Some(event) = reader.next(&mut part) {
                let is_last = matches!(event, ClientEvent::Close(_) | ClientEvent::Violation(..));
                events.push(event);
                if is_last {
                    return events;
                }
            }

            assert!(part.is_empty());
            assert!(reader.header_len < MAX_HEADER_BYTES);
            assert!(reader.frame.as_ref().is_none_or(|frame| frame.payload.len() <= MAX_CONTROL_BYTES));
            assert!(reader.kept.as_ref().is_none_or(|kept| kept.len() as u64 <= MAX_CLIENT_MESSAGE_BYTES));
        }
        events
    }

    /// Checks that memory is bounded, and that the events depend neither on the parts in which the
    /// input arrives nor on whether messages are kept.
    pub(crate) fn client_frames(input: &[u8]) {
        let keeping = || FrameReader { kept: Some(Vec::new()), ..FrameReader::default() };
        let mut events = decode(keeping(), input, usize::MAX);
        for part_bytes in [1, 3, 127] {
            assert_eq!(decode(keeping(), input, part_bytes), events);
        }

        for event in &events {
            match event {
                ClientEvent::Ping(payload) => assert!(payload.len() <= MAX_CONTROL_BYTES),
                ClientEvent::Message(message) => assert!(message.len() as u64 <= MAX_CLIENT_MESSAGE_BYTES),
                ClientEvent::Pong(_) | ClientEvent::Close(_) | ClientEvent::Violation(..) => {}
            }
        }

        events.retain(|event| !matches!(event, ClientEvent::Message(_)));
        assert_eq!(decode(FrameReader::default(), input, usize::MAX), events);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Encodes a client frame with an arbitrary mask.
    fn frame(first: u8, payload: &[u8]) -> Vec<u8> {
        let mask = [0x12, 0x34, 0x56, 0x78];
        let mut out = vec![first];
        match payload.len() {
            n @ 0..126 => out.push(0x80 | n as u8),
            n @ 126..65536 => {
                out.push(0x80 | 126);
                out.extend_from_slice(&(n as u16).to_be_bytes());
            }
            n => {
                out.push(0x80 | 127);
                out.extend_from_slice(&(n as u64).to_be_bytes());
            }
        }
        out.extend_from_slice(&mask);
        out.extend(payload.iter().enumerate().map(|(i, b)| b ^ mask[i % 4]));
        out
    }

    fn read(bytes: &[u8], piece: usize) -> Vec<ClientEvent> {
        let mut reader = FrameReader::default();
        let mut all = Vec::new();
        for mut chunk in bytes.chunks(piece) {
            while let Some(incoming) = reader.next(&mut chunk) {
                all.push(incoming);
            }
        }
        all
    }

    #[test]
    fn client_frames_are_decoded_from_any_parts() {
        let bytes = [
            frame(0x81, b"ignored text"),
            frame(0x89, b"are you there"),
            frame(0x01, &[b'x'; 300]),
            frame(0x89, b""),
            frame(0x80, &[b'y'; 70]),
            frame(0x8a, b"pong"),
            frame(0x82, &[0; 65_536]),
            frame(0x88, &[0x03, 0xe8, b'b', b'y', b'e']),
        ]
        .concat();
        let wanted = [
            ClientEvent::Ping(b"are you there".to_vec()),
            ClientEvent::Ping(Vec::new()),
            ClientEvent::Close(Some(1000)),
        ];
        for piece in [1, 2, 3, 7, 1000, bytes.len()] {
            assert_eq!(read(&bytes, piece), wanted, "pieces of {piece}");
        }
        assert_eq!(read(&frame(0x88, b""), 1), [ClientEvent::Close(None)]);
    }

    #[test]
    fn protocol_violations_have_their_close_code() {
        let violation = |bytes: &[u8]| match read(bytes, 5).first() {
            Some(ClientEvent::Violation(code, _)) => Some(u16::from(*code)),
            other => panic!("{other:?}"),
        };
        assert_eq!(violation(&[0x81, 0x01, b'x', 0, 0, 0, 0]), Some(1002), "not masked");
        assert_eq!(violation(&frame(0xc1, b"x")), Some(1002), "compressed");
        assert_eq!(violation(&frame(0x83, b"x")), Some(1002), "reserved opcode");
        assert_eq!(violation(&frame(0x09, b"x")), Some(1002), "ping in pieces");
        assert_eq!(violation(&frame(0x89, &[0; 126])), Some(1002), "long ping");
        assert_eq!(violation(&frame(0x88, &[3])), Some(1002), "half a code");
        assert_eq!(violation(&frame(0x88, &[0x03, 0xed])), Some(1002), "code 1005");
        assert_eq!(violation(&frame(0x82, &[0; 65_537])), Some(1009), "too long");
        let pieces = [frame(0x01, &[0; 40_000]), frame(0x80, &[0; 40_000])].concat();
        assert_eq!(violation(&pieces), Some(1009), "too long in pieces");
    }

    #[test]
    fn server_frames_are_encoded_as_specified() {
        let mut out = Vec::new();
        ping(&mut out);
        assert_eq!(out, [0x89, 0]);
        out.clear();
        pong(b"ab", &mut out);
        assert_eq!(out, [0x8a, 2, b'a', b'b']);
        out.clear();
        header(OpCode::Data(Data::Text), 200, &mut out);
        assert_eq!(out, [0x81, 126, 0, 200]);
        out.clear();
        close(1011, "bye", &mut out);
        assert_eq!(out, [0x88, 5, 0x03, 0xf3, b'b', b'y', b'e']);
        out.clear();
        close_empty(&mut out);
        assert_eq!(out, [0x88, 0]);
        for reason in ["x".repeat(500), "é".repeat(100), "€".repeat(100)] {
            out.clear();
            close(1011, &reason, &mut out);
            let sent = std::str::from_utf8(&out[4..]).unwrap();
            assert!(reason.starts_with(sent) && (121..=123).contains(&sent.len()), "{}", sent.len());
        }
    }

    #[test]
    fn fuzzing_corpus_passes_its_checks() {
        for entry in std::fs::read_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/fuzz/corpus/client_frames")).unwrap() {
            checks::client_frames(&std::fs::read(entry.unwrap().path()).unwrap());
        }
        checks::client_frames(&[frame(0x01, &[0; 40_000]), frame(0x80, &[0; 40_000])].concat());
    }

    proptest::proptest! {
        #[test]
        fn any_input_is_decoded_in_bounded_memory(
            bytes in proptest::collection::vec(proptest::prelude::any::<u8>(), 0..400),
        ) {
            checks::client_frames(&bytes);
        }
    }
}
