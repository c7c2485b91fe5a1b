//! The log and batch of each line, taken from the bytes that servers write to their disks. No
//! reader of the server has a part in that. `pkg/store/src/wal/FORMAT.md` specifies the bytes.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use parking_lot::Mutex;
use tailwater_model::{LogId, varint};
use tailwater_wire::compress::BodyLimits;
use tailwater_wire::push::decode_snappy;

use super::checker::parse_line;

pub(super) const SEGMENT_HEADER_BYTES: usize = 64;
const SEGMENT_MAGIC: &[u8] = b"TAILWAL\n";

const RECORD_HEADER_BYTES: usize = 28;
const RECORD_MAGIC: &[u8] = b"\xc5TW\xd2";

const NO_LIMITS: BodyLimits = BodyLimits { max_body: u32::MAX as usize, max_decompressed: u32::MAX as usize };

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Position {
    pub(super) log: LogId,
    pub(super) batch: u64,
}

/// By tenant and number of the line. A push that is forwarded twice has two positions.
#[derive(Default)]
pub(super) struct Positions(Mutex<BTreeMap<(usize, u64), BTreeSet<Position>>>);

impl Positions {
    pub(super) fn of(&self, tenant: usize, number: u64) -> BTreeSet<Position> {
        self.0.lock().get(&(tenant, number)).cloned().unwrap_or_default()
    }

    pub(super) fn insert(&self, tenant: usize, number: u64, position: Position) {
        self.0.lock().entry((tenant, number)).or_default().insert(position);
    }

    /// Notes the lines of the records that are appended to a file with this beginning.
    pub(super) fn on_append(&self, file_header: &[u8], mut bytes: &[u8]) {
        let Some(Position { log, .. }) = first_position(file_header) else { return };

        while bytes.starts_with(RECORD_MAGIC) {
            let payload_start = RECORD_HEADER_BYTES + usize::from(u16::from_le_bytes(field(bytes, 24)));
            let payload_end = payload_start + u32::from_le_bytes(field(bytes, 8)) as usize;
            let batch = u64::from_le_bytes(field(bytes, 16));
            self.on_payload(&bytes[payload_start..payload_end], Position { log, batch });
            bytes = &bytes[payload_end..];
        }
    }

    fn on_payload(&self, payload: &[u8], position: Position) {
        let mut rest = &payload[1..];
        for _ in 0..varint::read(&mut rest).unwrap() {
            let service_bytes = varint::read(&mut rest).unwrap().saturating_sub(1);
            rest = &rest[service_bytes as usize..];
        }

        let push = decode_snappy(rest, &NO_LIMITS).unwrap();
        for entry in push.streams().iter().flat_map(|stream| push.entries(stream)) {
            if let Some((tenant, number)) = parse_line(&String::from_utf8_lossy(push.line(entry))) {
                self.insert(tenant, number, position);
            }
        }
    }
}

/// Returns the position of the first record of each segment below a folder, replicas included.
pub(super) fn segments_in(folder: &Path) -> Vec<Position> {
    let mut segments = Vec::new();
    for entry in std::fs::read_dir(folder).into_iter().flatten().flatten() {
        let path = entry.path();
        if path.is_dir() {
            segments.extend(segments_in(&path));
        } else if path.extension().is_some_and(|extension| extension == "wal") {
            segments.extend(first_position(&std::fs::read(path).unwrap_or_default()));
        }
    }
    segments
}

/// Returns `None` if the file is no segment.
fn first_position(file: &[u8]) -> Option<Position> {
    let header = file.get(..SEGMENT_HEADER_BYTES).filter(|header| header.starts_with(SEGMENT_MAGIC))?;
    let log = LogId::from_u128(u128::from_le_bytes(field(header, 16)));
    Some(Position { log, batch: u64::from_le_bytes(field(header, 32)) })
}

fn field<const BYTES: usize>(bytes: &[u8], offset: usize) -> [u8; BYTES] {
    bytes[offset..offset + BYTES].try_into().unwrap()
}
