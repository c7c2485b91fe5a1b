//! Counts the calls and messages between members from the frames of HTTP/2 on the network, so that
//! no count depends on the server's own metrics.

use std::collections::{BTreeMap, BTreeSet};

/// The sides of a connection.
pub(super) const CALLER: usize = 0;
pub(super) const CALLED: usize = 1;

const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";
const FRAME_HEADER_BYTES: usize = 9;

/// Types of frames.
const DATA: u8 = 0;
const HEADERS: u8 = 1;
const RESET: u8 = 3;
const PING: u8 = 6;

const END_STREAM_FLAG: u8 = 1;

/// Size of the flag and the length before a message of gRPC.
const MESSAGE_HEADER_BYTES: usize = 5;

/// The beginning of a request about a log: its first field, with an ID of 16 bytes.
const LOG_FIELD: &[u8] = &[0x0a, 16];

/// The symbols of HPACK's canonical Huffman code, by the length of their codes from 5 bits on.
const HUFFMAN_SYMBOLS: [&str; 4] =
    ["012aceiost", " %-./3456789=A_bdfghlmnpru", ":BCDEFGHIJKLMNOPQRSTUVWYjkqvwxyz", "&*,;XZ"];

/// The counts since the last [`Traffic::take`].
#[derive(Default)]
pub(super) struct Traffic {
    methods: Vec<Method>,
    pings: u64,
    connections: u64,
    /// Messages that each host has sent or received.
    messages_by_host: BTreeMap<usize, u64>,
    /// The host whose requests about logs are noted in `asked_logs`.
    pub(super) probe: usize,
    pub(super) asked_logs: BTreeSet<Vec<u8>>,
}

struct Method {
    encoded_path: Vec<u8>,
    name: String,
    reads_log: bool,
    calls: u64,
    /// Requests, responses and items of streams.
    messages: u64,
}

/// The counts of a period.
pub(super) struct TrafficCounts {
    /// By the name of a row of the table.
    pub(super) rows: BTreeMap<String, u64>,
    pub(super) messages: u64,
    pub(super) messages_of_busiest_host: u64,
}

impl Traffic {
    pub(super) fn take(&mut self) -> TrafficCounts {
        let mut rows = BTreeMap::new();
        let mut messages = 0;
        for method in &mut self.methods {
            messages += method.messages;
            rows.insert(format!("calls: {}", method.name), std::mem::take(&mut method.calls));
            rows.insert(format!("messages: {}", method.name), std::mem::take(&mut method.messages));
        }
        rows.insert("transport: pings and their answers".to_owned(), std::mem::take(&mut self.pings));
        rows.insert("transport: new connections".to_owned(), std::mem::take(&mut self.connections));

        let busiest = std::mem::take(&mut self.messages_by_host).into_values().max();
        TrafficCounts { rows, messages, messages_of_busiest_host: busiest.unwrap_or(0) }
    }

    /// Returns the index of the method with this path.
    fn method(&mut self, encoded_path: &[u8]) -> usize {
        if let Some(index) = self.methods.iter().position(|method| method.encoded_path == encoded_path) {
            return index;
        }

        let path = decode_huffman(encoded_path);
        let (service, name) = path.rsplit_once('/').unwrap();
        self.methods.push(Method {
            encoded_path: encoded_path.to_vec(),
            name: name.to_owned(),
            reads_log: service.ends_with(".Node"),
            calls: 0,
            messages: 0,
        });
        self.methods.len() - 1
    }
}

/// The state of the calls on one connection.
pub(super) struct ConnectionFrames {
    /// By side.
    pub(super) hosts: [usize; 2],
    /// By the ID of their stream.
    calls: BTreeMap<u32, Call>,
}

struct Call {
    method: usize,
    /// Bytes that the current message of each side still lacks.
    missing: [usize; 2],
}

impl ConnectionFrames {
    pub(super) fn new(hosts: [usize; 2]) -> Self {
        Self { hosts, calls: BTreeMap::new() }
    }

    /// Counts what a side has written. That is whole frames, because no write ever waits.
    pub(super) fn count(&mut self, side: usize, mut bytes: &[u8], traffic: &mut Traffic) {
        if let Some(rest) = bytes.strip_prefix(PREFACE) {
            traffic.connections += 1;
            bytes = rest;
        }

        while !bytes.is_empty() {
            let length = u32::from_be_bytes([0, bytes[0], bytes[1], bytes[2]]) as usize;
            let stream = u32::from_be_bytes([bytes[5], bytes[6], bytes[7], bytes[8]]);
            let (payload, rest) = bytes[FRAME_HEADER_BYTES..].split_at(length);

            match bytes[3] {
                DATA => self.count_messages(side, stream, payload, traffic),
                HEADERS if side == CALLER => {
                    let method = traffic.method(encoded_path(payload));
                    traffic.methods[method].calls += 1;
                    self.calls.insert(stream, Call { method, missing: [0; 2] });
                }
                HEADERS if bytes[4] & END_STREAM_FLAG == 0 => {}
                HEADERS | RESET => {
                    self.calls.remove(&stream);
                }
                PING => traffic.pings += 1,
                _ => {}
            }
            bytes = rest;
        }
    }

    fn count_messages(&mut self, side: usize, stream: u32, payload: &[u8], traffic: &mut Traffic) {
        let Some(call) = self.calls.get_mut(&stream) else { return };
        let method = &mut traffic.methods[call.method];
        let is_probed = method.reads_log && side == CALLER && self.hosts[CALLER] == traffic.probe;

        let mut start = call.missing[side];
        while let Some(header) = payload.get(start..start + MESSAGE_HEADER_BYTES) {
            start += MESSAGE_HEADER_BYTES;
            if is_probed && let Some(log) = payload[start..].strip_prefix(LOG_FIELD) {
                traffic.asked_logs.insert(log[..16].to_vec());
            }

            method.messages += 1;
            for host in self.hosts {
                *traffic.messages_by_host.entry(host).or_default() += 1;
            }
            start += u32::from_be_bytes([header[1], header[2], header[3], header[4]]) as usize;
        }
        call.missing[side] = start.saturating_sub(payload.len());
    }
}

/// Finds the path in the headers of a request. It is a literal that is never indexed, and the
/// fields before it are short.
fn encoded_path(mut fields: &[u8]) -> &[u8] {
    const IS_INDEXED: u8 = 0x80;
    const LITERAL_PATH: u8 = 0x04;

    loop {
        if fields[0] & IS_INDEXED != 0 {
            fields = &fields[1..];
            continue;
        }

        let (value, rest) = fields[2..].split_at(usize::from(fields[1] & 0x7f));
        if fields[0] == LITERAL_PATH {
            return value;
        }
        fields = rest;
    }
}

fn decode_huffman(bytes: &[u8]) -> String {
    let mut symbols = BTreeMap::new();
    let mut next_code = 0_u32;
    for (length, of_length) in (5_u32..).zip(HUFFMAN_SYMBOLS) {
        for symbol in of_length.chars() {
            // The leading 1 tells codes of different lengths apart.
            symbols.insert((1_u32 << length) | next_code, symbol);
            next_code += 1;
        }
        next_code *= 2;
    }

    let mut text = String::new();
    let mut code = 1_u32;
    for bit in bytes.iter().flat_map(|byte| (0..8_u8).rev().map(move |shift| (byte >> shift) & 1)) {
        code = (code << 1) | u32::from(bit);
        if let Some(symbol) = symbols.get(&code) {
            text.push(*symbol);
            code = 1;
        }
    }
    text
}
