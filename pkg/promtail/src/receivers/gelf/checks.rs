//! Properties of the GELF decoder that hold for every input.

use std::collections::BTreeMap;
use std::time::Instant;

use serde::de::IgnoredAny;

use super::{CHUNK_MAGIC, CHUNK_TIMEOUT, LEVELS, Reassembler, decode};

/// Reads `data` as one message, as datagrams with the byte 0xff between them, and in chunks.
pub fn gelf(data: &[u8]) {
    check_message(data);

    let mut reassembler = Reassembler::default();
    for datagram in data.split(|byte| *byte == 0xff) {
        if let Some(message) = reassembler.add(datagram) {
            assert!(message.len() <= data.len());
            check_message(&message);
        }
    }

    let waiting = reassembler.by_id.len() as u64;
    assert_eq!(reassembler.expire(Instant::now() + CHUNK_TIMEOUT), waiting, "each lost message is counted");
    assert_eq!(reassembler.bytes, 0);

    // Chunks may arrive in any order.
    let parts: Vec<_> = data.chunks(data.len() / 100 + 1).collect();
    for (index, part) in parts.iter().enumerate().rev() {
        let joined = reassembler.add(&chunk(index as u8, parts.len() as u8, part));
        assert_eq!(joined.as_deref(), (index == 0).then_some(data));
    }
}

pub(super) fn chunk(index: u8, count: u8, data: &[u8]) -> Vec<u8> {
    [CHUNK_MAGIC, b"12345678", &[index, count], data].concat()
}

fn check_message(data: &[u8]) {
    let Some(message) = decode(data) else { return };

    assert!(serde_json::from_slice::<BTreeMap<String, IgnoredAny>>(&message.line).is_ok(), "the line is an object");
    assert!(!message.line.contains(&b'\n'));
    assert!(message.time.is_none_or(|time| time.0 >= 0));

    let level = message.labels["__gelf_message_level"].as_str();
    assert!(level.is_empty() || LEVELS.contains(&level));
}
