//! `gelf`: receives Graylog's messages over UDP, also compressed and in chunks.

use std::collections::{BTreeMap, HashMap};
use std::io::Read as _;
use std::sync::Arc;
use std::time::{Duration, Instant};

use serde_json::Value;
use tailwater_model::Timestamp;
use tailwater_source::scrape::{self, Discovered, Job};
use tailwater_source::{Chunk, Sink};
use tokio::net::UdpSocket;

use super::{arrival_times, bind};
use crate::config::job::Listener;
use crate::stages::write_json;

const LEVELS: [&str; 8] = ["emergency", "alert", "critical", "error", "warning", "notice", "informational", "debug"];
const MAX_MESSAGE_BYTES: u64 = 8 << 20;
/// Memory of incomplete messages, at which all of them are given up.
const MAX_INCOMPLETE_BYTES: usize = 32 << 20;
/// The protocol allows this time for all chunks of a message.
const CHUNK_TIMEOUT: Duration = Duration::from_secs(5);
/// Approximate memory of a stream, and of the record of a chunk.
const OVERHEAD_BYTES: usize = 600;

/// The chunks of one message by their number.
type Chunks = BTreeMap<u8, Vec<u8>>;

/// The chunks of incomplete messages by their ID, with the arrival of the first.
#[derive(Default)]
struct Incomplete(HashMap<[u8; 8], (Instant, Chunks)>, usize);

impl Incomplete {
    /// Returns the message that a datagram is or completes.
    fn add(&mut self, datagram: &[u8]) -> Option<Vec<u8>> {
        let Some((id, [index, count, data @ ..])) =
            datagram.strip_prefix(b"\x1e\x0f").and_then(<[u8]>::split_first_chunk)
        else {
            return Some(datagram.to_vec());
        };
        let (_, chunks) = self.0.entry(*id).or_insert_with(|| (Instant::now(), BTreeMap::new()));
        chunks.insert(*index, data.to_vec());
        self.1 += data.len() + OVERHEAD_BYTES;
        (chunks.len() >= usize::from(*count))
            .then(|| self.0.remove(id))?
            .map(|(_, chunks)| chunks.into_values().flatten().collect())
    }

    /// Gives up late messages, and returns their number.
    fn expire(&mut self) -> u64 {
        let before = self.0.len();
        self.0.retain(|_, (since, _)| since.elapsed() < CHUNK_TIMEOUT);
        self.1 = self.0.values().flat_map(|(_, chunks)| chunks.values()).map(|data| data.len() + OVERHEAD_BYTES).sum();
        if self.1 > MAX_INCOMPLETE_BYTES / 2 {
            (self.0, self.1) = Default::default();
        }
        (before - self.0.len()) as u64
    }
}

pub(crate) async fn run(Listener { address, uses_incoming_time }: Listener, job: Arc<Job>, sink: Arc<Sink>) {
    let Some(socket) = bind(&format!("udp://{address}"), &job, &sink, || UdpSocket::bind(&address)).await else {
        return;
    };
    let (mut buffer, mut incomplete, mut expired_at) = (vec![0; 64 << 10], Incomplete::default(), Instant::now());
    let mut is_running = true;
    while is_running {
        is_running = sink.until_stopped(tokio::time::timeout(CHUNK_TIMEOUT, socket.readable())).await.is_some();
        let mut chunk = Chunk::default();
        // Invalid datagrams do not fill the chunk, so their number is bounded too.
        for _ in 0..1024 {
            let Ok(length) = socket.try_recv(&mut buffer) else { break };
            let Some(message) = incomplete.add(&buffer[..length]) else { continue };
            let Some((labels, time, line)) = decode(&message) else {
                sink.report_dropped(job.name(), 1, "a message is no GELF");
                continue;
            };
            let time = time.filter(|_| uses_incoming_time).unwrap_or_else(|| arrival_times(1));
            chunk.stream_bytes += OVERHEAD_BYTES;
            chunk.push(&scrape::stream(job.name(), job.relabel(labels)), time, &line);
            if chunk.is_full() {
                break;
            }
        }
        sink.send_evictable(chunk).await;
        if incomplete.1 > MAX_INCOMPLETE_BYTES || expired_at.elapsed() >= CHUNK_TIMEOUT {
            expired_at = Instant::now();
            if let lost @ 1.. = incomplete.expire() {
                sink.report_dropped(job.name(), lost, "chunks of GELF are missing");
            }
        }
    }
}

/// The labels, the time and the line of a message. Its fields have the order that Promtail writes.
fn decode(message: &[u8]) -> Option<(Discovered, Option<Timestamp>, Vec<u8>)> {
    let mut json = Vec::new();
    match message {
        [0x1f, 0x8b, ..] => {
            flate2::read::GzDecoder::new(message).take(MAX_MESSAGE_BYTES).read_to_end(&mut json).ok()?
        }
        [0x78, ..] => flate2::read::ZlibDecoder::new(message).take(MAX_MESSAGE_BYTES).read_to_end(&mut json).ok()?,
        _ => message.take(MAX_MESSAGE_BYTES).read_to_end(&mut json).ok()?,
    };
    let mut fields: BTreeMap<String, Value> =
        serde_json::from_str(String::from_utf8_lossy(&json).trim_end_matches('\0')).ok()?;
    let text = |name: &str| fields.get(name).and_then(Value::as_str).unwrap_or_default();
    let level = fields.get("level").and_then(Value::as_u64).unwrap_or(0) as usize;
    let labels = [
        ("level", LEVELS.get(level).copied().unwrap_or_default()),
        ("host", text("host")),
        ("version", text("version")),
        ("facility", text("facility")),
    ];
    let labels = labels.map(|(name, value)| (format!("__gelf_message_{name}"), value.to_owned())).into();
    let seconds = fields.get("timestamp").and_then(Value::as_f64).filter(|seconds| *seconds > 0.0);
    let time = seconds.map(|seconds| Timestamp(((seconds * 1e6).round() as i64).saturating_mul(1000)));
    let known = ["version", "host", "short_message", "full_message", "timestamp", "level", "facility"];
    let first: Vec<_> = known.iter().filter_map(|name| fields.remove_entry(*name)).collect();
    let mut line = Vec::new();
    for (name, value) in first.into_iter().chain(fields) {
        line.push(if line.is_empty() { b'{' } else { b',' });
        tailwater_golang::quote::write_json(name.as_bytes(), true, &mut line);
        line.push(b':');
        write_json(&value, &mut line);
    }
    line.extend_from_slice(if line.is_empty() { b"{}" } else { b"}" });
    Some((labels, time, line))
}

#[cfg(test)]
mod tests {
    use std::io::Write as _;

    use super::*;

    #[test]
    fn compressed_chunks_in_any_order_are_one_message() {
        let mut packer = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
        packer.write_all(br#"{"_id":7,"level":4,"short_message":"a<b","host":"h","timestamp":1.25}"#).unwrap();
        let (packed, mut incomplete) = (packer.finish().unwrap(), Incomplete::default());
        let chunk = |index: u8, data: &[u8]| [&b"\x1e\x0f12345678"[..], &[index, 2], data].concat();
        assert_eq!(incomplete.add(&chunk(1, &packed[9..])), None);
        let (labels, time, line) = decode(&incomplete.add(&chunk(0, &packed[..9])).unwrap()).unwrap();
        assert_eq!((&*labels["__gelf_message_level"], time), ("warning", Some(Timestamp(1_250_000_000))));
        assert_eq!(line, br#"{"host":"h","short_message":"a\u003cb","timestamp":1.25,"level":4,"_id":7}"#);
    }
}
