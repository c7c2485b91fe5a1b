use std::io::Write as _;

use flate2::Compression;
use flate2::write::{GzEncoder, ZlibEncoder};

use super::checks::chunk;
use super::*;

#[test]
fn compressed_chunks_in_any_order_are_one_message() {
    let mut encoder = GzEncoder::new(Vec::new(), Compression::fast());
    encoder.write_all(br#"{"_id":7,"level":4,"short_message":"a<b","host":"h","timestamp":1.25}"#).unwrap();
    let packed = encoder.finish().unwrap();

    let mut reassembler = Reassembler::default();
    assert_eq!(reassembler.add(&chunk(1, 2, &packed[9..])), None);
    let message = decode(&reassembler.add(&chunk(0, 2, &packed[..9])).unwrap()).unwrap();

    assert_eq!(message.labels["__gelf_message_level"], "warning");
    assert_eq!(message.time, Some(Timestamp(1_250_000_000)));
    assert_eq!(message.line, br#"{"host":"h","short_message":"a\u003cb","timestamp":1.25,"level":4,"_id":7}"#);
}

#[test]
fn zlib_and_trailing_zeros_are_removed() {
    let mut encoder = ZlibEncoder::new(Vec::new(), Compression::fast());
    encoder.write_all(b"{\"host\": \"h\"}\0").unwrap();

    assert_eq!(decode(&encoder.finish().unwrap()).unwrap().line, br#"{"host":"h"}"#);
    assert_eq!(decode(b"{}\0").unwrap().line, b"{}");
}

#[test]
fn unusable_fields_stay_in_the_line() {
    let message = decode(br#"{"level":9,"host":1,"timestamp":-1}"#).unwrap();

    assert!(message.labels.values().all(String::is_empty));
    assert_eq!(message.time, None);
    assert_eq!(message.line, br#"{"host":1,"timestamp":-1,"level":9}"#);
}

#[test]
fn large_nested_values_stay_text() {
    let items = r#"{"b":1e0,"a":0},"#.repeat(30_000);
    let message =
        decode(format!("{{\"_large\": [\n{items} 0], \"_small\": {{\"b\":1e0,\"a\":0}}}}").as_bytes()).unwrap();

    assert_eq!(message.line, format!(r#"{{"_large":[{items}0],"_small":{{"a":0,"b":1}}}}"#).as_bytes());
}

#[test]
fn other_datagrams_are_refused() {
    for datagram in [&b""[..], b"text", b"[1]", b"{\"a\":", b"\x1f\x8bbroken", b"\x1e\x0fshort"] {
        let message = Reassembler::default().add(datagram).unwrap();
        assert!(decode(&message).is_none(), "{datagram:?}");
    }
}

#[test]
fn repeated_chunks_do_not_complete_a_message() {
    let mut reassembler = Reassembler::default();
    let start = Instant::now();
    assert_eq!(reassembler.add(&chunk(0, 2, b"a")), None);
    assert_eq!(reassembler.add(&chunk(0, 2, b"a")), None);

    assert_eq!(reassembler.expire(start), 0);
    assert_eq!(reassembler.expire(Instant::now() + CHUNK_TIMEOUT), 1);
    assert_eq!(reassembler.add(&chunk(1, 2, b"b")), None, "the first chunk is gone");
}

#[test]
fn incomplete_messages_are_given_up_beyond_their_memory() {
    let mut reassembler = Reassembler::default();
    let start = Instant::now();
    reassembler.add(&chunk(0, 2, &vec![0; MAX_INCOMPLETE_BYTES / 2]));

    assert_eq!(reassembler.expire(start), 1);
    assert_eq!(reassembler.bytes, 0);
}
