//! Properties of the decoder of log responses that hold for every input.

use tailwater_model::Timestamp;

use super::decoder::Decoder;

/// Above the 1 KiB after which Podman's times are removed, and below libFuzzer's usual 4 KiB.
const MAX_LINE_BYTES: usize = 2000;
const MAX_INPUT_BYTES: usize = 64 << 10;
const TIME: &[u8] = b"2026-01-02T15:04:05.000000001Z ";

#[derive(Debug, PartialEq)]
struct OwnedLine {
    output: usize,
    time: Timestamp,
    text: Vec<u8>,
    size: u64,
}

/// Reads `data` as the body of a response. Its first byte chooses the kind of engine and container,
/// and the second one the size of the reads.
pub fn docker_frames(data: &[u8]) {
    let [kind, size, body @ ..] = &data[..data.len().min(MAX_INPUT_BYTES)] else { return };
    let read_bytes = usize::from(*size) + 1;
    let decoder = |has_terminal| Decoder {
        has_terminal,
        is_podman: kind & 2 != 0,
        restarted_before: (kind & 4 != 0).then_some(Timestamp::MAX),
        max_line_bytes: MAX_LINE_BYTES,
        ..Decoder::default()
    };

    let has_terminal = kind & 1 != 0;
    let (lines, error) = decode(decoder(has_terminal), body, read_bytes);
    for line in &lines {
        assert!(line.output < 2 && line.text.len() <= MAX_LINE_BYTES && line.text.len() as u64 <= line.size);
    }
    assert!(lines.iter().map(|line| line.size).sum::<u64>() <= body.len() as u64);
    assert_eq!((lines, error), decode(decoder(has_terminal), body, MAX_INPUT_BYTES), "the reads make no difference");

    // Lines in valid frames come back with their output and size.
    let texts: Vec<_> = body.split(|byte| *byte == b'\n').collect();
    let mut frames = Vec::new();
    for (index, text) in texts.iter().enumerate() {
        let payload = [TIME, text, b"\n"].concat();
        frames.extend_from_slice(&[1 + (index % 2) as u8, 0, 0, 0]);
        frames.extend_from_slice(&(payload.len() as u32).to_be_bytes());
        frames.extend_from_slice(&payload);
    }

    let (lines, error) = decode(decoder(false), &frames, read_bytes);
    assert_eq!(error, None);
    assert_eq!(lines.len(), texts.len());
    for (index, (line, text)) in lines.iter().zip(texts).enumerate() {
        assert_eq!(line.output, index % 2);
        assert_eq!(line.text, text[..text.len().min(MAX_LINE_BYTES)]);
        assert_eq!(line.size, text.len() as u64);
    }
}

/// The lines of a body, and the error that has ended it.
fn decode(mut decoder: Decoder, body: &[u8], read_bytes: usize) -> (Vec<OwnedLine>, Option<String>) {
    let mut lines = Vec::new();
    for bytes in body.chunks(read_bytes).chain([&[][..]]) {
        decoder.buffer.extend_from_slice(bytes);
        decoder.has_ended = bytes.is_empty();
        loop {
            match decoder.next() {
                Ok(Some(line)) => {
                    lines.push(OwnedLine {
                        output: line.output,
                        time: line.time,
                        text: line.text.to_vec(),
                        size: line.size,
                    });
                }
                Ok(None) => break,
                Err(error) => return (lines, Some(error)),
            }
        }
    }
    (lines, None)
}
