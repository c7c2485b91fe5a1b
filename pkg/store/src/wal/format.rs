//! Encoding of segment headers and records. pkg/store/src/wal/FORMAT.md specifies the bytes.
//!
//! Invariants:
//! * Decoding arbitrary bytes neither panics nor allocates more than a tenant ID.
//! * The checksum of a record's header is seeded with the log ID. Records of other logs, or of a
//!   log whose bytes were shipped as a line, are invalid here.
//! * Header and payload have separate checksums. Readers can skip payloads without reading them,
//!   and the tenant and number of lines are known even if the payload is corrupt.

use tailwater_model::varint::{self, VarintError, unzigzag, zigzag};
use tailwater_model::{LogId, Seq, TenantId, Timestamp};

use super::{GapReason, Record};

/// Size of a segment header in bytes.
pub(super) const SEGMENT_HEADER_BYTES: u64 = 64;

/// Size of the fixed part of a record header in bytes.
pub(super) const RECORD_HEADER_BYTES: usize = 28;

/// Maximum length of the variable part of a record header. A tenant ID of 150 bytes and all numbers
/// take 197 bytes.
pub(super) const MAX_META_BYTES: usize = 512;

/// Maximum size of a payload in bytes. It exceeds every push body that a server accepts, and is
/// small enough to be allocated because a header says so.
pub const MAX_PAYLOAD_BYTES: usize = 1 << 30;

/// First bytes of every segment.
const SEGMENT_MAGIC: [u8; 8] = *b"TAILWAL\n";

/// First bytes of every record. They are not valid text, so they are rare in payloads.
pub(super) const RECORD_MAGIC: [u8; 4] = [0xc5, b'T', b'W', 0xd2];

const VERSION: u16 = 1;

/// Type of records that contain a batch.
const KIND_BATCH: u8 = 1;

/// Decoded header of a segment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct SegmentHeader {
    pub(super) log: LogId,
    /// Sequence number of the first record.
    pub(super) first: Seq,
    /// First sequence number that the segment accounts for. Numbers from here up to `first` have no
    /// record.
    pub(super) from: Seq,
    /// Reason why those numbers have no record.
    pub(super) reason: GapReason,
}

/// Reason why a segment header cannot be used.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum HeaderError {
    /// The bytes are not a valid header.
    Corrupt,
    /// The segment has this unknown, newer format version.
    NewerVersion(u16),
    /// The intact header has this unknown reason for skipped numbers.
    UnknownReason(u8),
}

impl SegmentHeader {
    pub(super) fn encode(&self) -> [u8; SEGMENT_HEADER_BYTES as usize] {
        let mut bytes = [0; SEGMENT_HEADER_BYTES as usize];
        bytes[..8].copy_from_slice(&SEGMENT_MAGIC);
        bytes[8..10].copy_from_slice(&VERSION.to_le_bytes());
        bytes[10] = self.reason.code();
        bytes[16..32].copy_from_slice(&self.log.as_u128().to_le_bytes());
        bytes[32..40].copy_from_slice(&self.first.get().to_le_bytes());
        bytes[40..48].copy_from_slice(&self.from.get().to_le_bytes());
        let crc = crc32c::crc32c(&bytes[..60]);
        bytes[60..].copy_from_slice(&crc.to_le_bytes());
        bytes
    }

    pub(super) fn decode(bytes: &[u8]) -> Result<Self, HeaderError> {
        let mut input = ByteReader(bytes);
        let mut decode = || {
            (input.array()? == SEGMENT_MAGIC).then_some(())?;
            let version = u16::from_le_bytes(input.array()?);
            let [reason] = input.array()?;
            input.array::<5>()?;
            let log = LogId::from_u128(u128::from_le_bytes(input.array()?));
            let first = Seq::new(u64::from_le_bytes(input.array()?));
            let from = Seq::new(u64::from_le_bytes(input.array()?));
            input.array::<12>()?;
            let crc = u32::from_le_bytes(input.array()?);
            (crc == crc32c::crc32c(bytes.get(..60)?)).then_some(())?;
            Some((version, log, first, from, reason))
        };
        let (version, log, first, from, reason) = decode().ok_or(HeaderError::Corrupt)?;
        if version != VERSION {
            return Err(HeaderError::NewerVersion(version));
        }
        let reason = GapReason::from_code(reason).ok_or(HeaderError::UnknownReason(reason))?;
        let is_valid = from > Seq::BEGINNING && from <= first;
        is_valid.then_some(Self { log, first, from, reason }).ok_or(HeaderError::Corrupt)
    }
}

/// Seed for the checksums of the log's record headers.
pub(super) fn crc_seed(log: LogId) -> u32 {
    crc32c::crc32c(&log.as_u128().to_le_bytes())
}

/// Decoded header of a record.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct RecordHeader {
    pub(super) seq: Seq,
    /// Length of the header in bytes; the payload follows.
    pub(super) header_len: usize,
    pub(super) payload_len: usize,
    pub(super) payload_crc: u32,
    pub(super) tenant: TenantId,
    pub(super) accepted_at: Timestamp,
    pub(super) tenant_lines: u64,
    pub(super) min: i64,
    pub(super) max: i64,
    pub(super) lines: u32,
}

/// Result of decoding a record header.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum ParsedHeader {
    Valid(RecordHeader),
    /// The bytes are the beginning of a record and end within its fixed header.
    Truncated,
    /// The bytes are not a record, for this reason.
    Invalid(&'static str),
    /// The header is intact, and a newer version has written a record of this kind.
    UnknownKind(u8),
}

/// Encodes the header of a record into `out`. The payload must not exceed [`MAX_PAYLOAD_BYTES`].
pub(super) fn encode_header(out: &mut Vec<u8>, seed: u32, record: &Record<'_>, payload: &[&[u8]]) {
    let payload_len: usize = payload.iter().map(|part| part.len()).sum();
    let payload_crc = payload.iter().fold(0, |crc, part| crc32c::crc32c_append(crc, part));
    out.clear();
    out.resize(RECORD_HEADER_BYTES, 0);
    let tenant = record.tenant.as_str().as_bytes();
    let accepted = record.accepted_at.nanos();
    varint::write(out, tenant.len() as u64);
    out.extend_from_slice(tenant);
    varint::write(out, zigzag(accepted));
    varint::write(out, record.tenant_lines);
    varint::write(out, zigzag(record.min.wrapping_sub(accepted)));
    varint::write(out, record.max.wrapping_sub(record.min) as u64);
    varint::write(out, u64::from(record.lines));
    let meta_len = (out.len() - RECORD_HEADER_BYTES) as u16;
    out[..4].copy_from_slice(&RECORD_MAGIC);
    out[8..12].copy_from_slice(&(payload_len as u32).to_le_bytes());
    out[12..16].copy_from_slice(&payload_crc.to_le_bytes());
    out[16..24].copy_from_slice(&record.seq.get().to_le_bytes());
    out[24..26].copy_from_slice(&meta_len.to_le_bytes());
    out[26] = KIND_BATCH;
    let crc = crc32c::crc32c_append(seed, &out[8..]);
    out[4..8].copy_from_slice(&crc.to_le_bytes());
}

/// Decodes a record header. `recent_tenant` is reused if the record belongs to it, which saves an
/// allocation.
pub(super) fn decode_header(bytes: &[u8], seed: u32, recent_tenant: Option<&TenantId>) -> ParsedHeader {
    if bytes.len() < RECORD_HEADER_BYTES {
        let prefix_len = bytes.len().min(RECORD_MAGIC.len());
        return if bytes[..prefix_len] == RECORD_MAGIC[..prefix_len] {
            ParsedHeader::Truncated
        } else {
            ParsedHeader::Invalid("no record begins here")
        };
    }
    let mut input = ByteReader(bytes);
    let mut fixed = || {
        (input.array()? == RECORD_MAGIC).then_some(())?;
        let crc = u32::from_le_bytes(input.array()?);
        let payload_len = u32::from_le_bytes(input.array()?) as usize;
        let payload_crc = u32::from_le_bytes(input.array()?);
        let seq = u64::from_le_bytes(input.array()?);
        let meta_len = usize::from(u16::from_le_bytes(input.array()?));
        let [kind, _] = input.array()?;
        Some((crc, payload_len, payload_crc, seq, meta_len, kind))
    };
    let Some((crc, payload_len, payload_crc, seq, meta_len, kind)) = fixed() else {
        return ParsedHeader::Invalid("no record begins here");
    };
    let header_len = RECORD_HEADER_BYTES + meta_len;
    let checked = bytes.get(8..header_len).filter(|_| meta_len <= MAX_META_BYTES && payload_len <= MAX_PAYLOAD_BYTES);
    if checked.is_none_or(|checked| crc32c::crc32c_append(seed, checked) != crc) {
        return ParsedHeader::Invalid("the checksum of a record's header is wrong");
    }
    if kind != KIND_BATCH {
        return ParsedHeader::UnknownKind(kind);
    }
    let mut meta = || {
        let tenant_len = usize::try_from(input.varint()?).ok()?;
        let tenant = std::str::from_utf8(input.bytes(tenant_len)?).ok()?;
        let tenant = match recent_tenant {
            Some(recent_tenant) if recent_tenant.as_str() == tenant => recent_tenant.clone(),
            _ => TenantId::parse(tenant).ok()?,
        };
        let accepted = unzigzag(input.varint()?);
        let tenant_lines = input.varint()?;
        let min = accepted.wrapping_add(unzigzag(input.varint()?));
        let max = min.wrapping_add(input.varint()? as i64);
        let lines = u32::try_from(input.varint()?).ok()?;
        let accepted_at = Timestamp(accepted);
        Some(RecordHeader {
            seq: Seq::new(seq),
            header_len,
            payload_len,
            payload_crc,
            tenant,
            accepted_at,
            tenant_lines,
            min,
            max,
            lines,
        })
    };
    meta().map_or(ParsedHeader::Invalid("what a record says about itself is impossible"), ParsedHeader::Valid)
}

/// Reads values from the front of a byte slice. Returns `None` if too few bytes remain.
struct ByteReader<'a>(&'a [u8]);

impl<'a> ByteReader<'a> {
    fn bytes(&mut self, n: usize) -> Option<&'a [u8]> {
        let (taken, rest) = self.0.split_at_checked(n)?;
        self.0 = rest;
        Some(taken)
    }

    fn array<const N: usize>(&mut self) -> Option<[u8; N]> {
        self.bytes(N)?.try_into().ok()
    }

    /// Reads a varint. Ignores excess bits of a tenth byte, which [`varint::read`] refuses, because
    /// all releases have accepted records with them.
    fn varint(&mut self) -> Option<u64> {
        match varint::read(&mut self.0) {
            Ok(value) => Some(value),
            Err(VarintError::Truncated) => None,
            Err(VarintError::Overflow) => {
                let mut bytes: [u8; 10] = self.array()?;
                bytes[9] &= 0x81;
                varint::read(&mut bytes.as_slice()).ok()
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const LOG: LogId = LogId::from_u128(7);

    fn decode(bytes: &[u8]) -> ParsedHeader {
        decode_header(bytes, crc_seed(LOG), None)
    }

    proptest! {
        #[test]
        fn record_header_round_trips(
            seq in 1..=u64::MAX, tenant in "[a-z]{1,150}", accepted in any::<i64>(), tenant_lines in any::<u64>(),
            min in any::<i64>(), max in any::<i64>(), lines in any::<u32>(), payload in prop::collection::vec(any::<u8>(), 0..50),
        ) {
            let tenant = TenantId::parse(&tenant).unwrap();
            let accepted_at = Timestamp(accepted);
            let record = Record { seq: Seq::new(seq), accepted_at, tenant: &tenant, tenant_lines, min, max, lines };
            let mut bytes = Vec::new();
            let (left, right) = payload.split_at(payload.len() / 2);
            encode_header(&mut bytes, crc_seed(LOG), &record, &[left, right]);
            let header_len = bytes.len();
            let payload_crc = crc32c::crc32c(&payload);
            let payload_len = payload.len();
            bytes.extend_from_slice(&payload);
            let header = RecordHeader { seq: Seq::new(seq), header_len, payload_len, payload_crc, tenant: tenant.clone(), accepted_at, tenant_lines, min, max, lines };
            prop_assert!(header_len <= RECORD_HEADER_BYTES + MAX_META_BYTES);
            prop_assert_eq!(decode(&bytes), ParsedHeader::Valid(header.clone()));
            prop_assert_eq!(decode_header(&bytes, crc_seed(LOG), Some(&tenant)), ParsedHeader::Valid(header));
            prop_assert!(matches!(decode_header(&bytes, crc_seed(LogId::from_u128(8)), None), ParsedHeader::Invalid(_)));
            for len in 0..header_len {
                let expect_short = len < RECORD_HEADER_BYTES;
                prop_assert_eq!(matches!(decode(&bytes[..len]), ParsedHeader::Truncated), expect_short);
                prop_assert!(!matches!(decode(&bytes[..len]), ParsedHeader::Valid(_)));
            }
            for index in 0..header_len {
                let mut wrong = bytes.clone();
                wrong[index] ^= 0x40;
                prop_assert!(matches!(decode(&wrong), ParsedHeader::Invalid(_)));
            }
        }

        #[test]
        fn arbitrary_bytes_decode_without_panic(bytes in prop::collection::vec(any::<u8>(), 0..600), sealed in any::<bool>()) {
            let mut bytes = bytes;
            if sealed && bytes.len() > RECORD_HEADER_BYTES {
                // Valid magic, length and checksum, so that the decoder gets to the fields.
                bytes[..4].copy_from_slice(&RECORD_MAGIC);
                bytes[11] = 0;
                bytes[26] = KIND_BATCH;
                let meta_len = bytes.len() - RECORD_HEADER_BYTES;
                bytes[24..26].copy_from_slice(&(meta_len as u16).to_le_bytes());
                let crc = crc32c::crc32c_append(crc_seed(LOG), &bytes[8..]);
                bytes[4..8].copy_from_slice(&crc.to_le_bytes());
            }
            decode(&bytes);
            let _ = SegmentHeader::decode(&bytes);
        }

        #[test]
        fn segment_header_round_trips(first in 1..=u64::MAX, skipped in any::<u64>(), log in any::<u128>()) {
            let header =
                SegmentHeader { log: LogId::from_u128(log), first: Seq::new(first), from: Seq::new(first.saturating_sub(skipped).max(1)), reason: GapReason::Crash };
            let bytes = header.encode();
            prop_assert_eq!(SegmentHeader::decode(&bytes), Ok(header));
            for index in 0..bytes.len() {
                let mut wrong = bytes;
                wrong[index] ^= 1;
                prop_assert_eq!(SegmentHeader::decode(&wrong), Err(HeaderError::Corrupt));
                prop_assert_eq!(SegmentHeader::decode(&bytes[..index]), Err(HeaderError::Corrupt));
            }
        }
    }

    #[test]
    fn segment_of_newer_version_is_recognised() {
        let mut bytes =
            SegmentHeader { log: LOG, first: Seq::new(1), from: Seq::new(1), reason: GapReason::Trimmed }.encode();
        bytes[8] = 9;
        let crc = crc32c::crc32c(&bytes[..60]);
        bytes[60..].copy_from_slice(&crc.to_le_bytes());
        assert_eq!(SegmentHeader::decode(&bytes), Err(HeaderError::NewerVersion(9)));
    }

    #[test]
    fn varints_with_excess_bits_stay_readable() {
        let tenth = |byte: u8| [[0xff_u8; 9].as_slice(), &[byte, 7]].concat();
        for (byte, value) in [(0, u64::MAX >> 1), (1, u64::MAX), (2, u64::MAX >> 1), (0x7f, u64::MAX)] {
            let bytes = tenth(byte);
            let mut input = ByteReader(&bytes);
            assert_eq!((input.varint(), input.0), (Some(value), [7].as_slice()), "{byte}");
        }
        for byte in [0x80, 0x81, 0xff] {
            assert_eq!(ByteReader(&tenth(byte)).varint(), None, "{byte}");
        }
        // Fields may be longer than necessary.
        assert_eq!(ByteReader(&[0x85, 0x80, 0]).varint(), Some(5));
        assert_eq!(ByteReader(&[0x85, 0x80]).varint(), None);
    }

    #[test]
    fn record_with_excess_varint_bits_is_accepted() {
        let tenant = TenantId::parse("a").unwrap();
        let accepted_at = Timestamp(5);
        let record =
            Record { seq: Seq::new(1), accepted_at, tenant: &tenant, tenant_lines: u64::MAX, min: 5, max: 5, lines: 1 };
        let mut bytes = Vec::new();
        encode_header(&mut bytes, crc_seed(LOG), &record, &[]);
        let expected = decode(&bytes);
        assert!(matches!(expected, ParsedHeader::Valid(_)));
        // Tenant and acceptance time take three bytes, `tenant_lines` the next ten.
        let tenth = RECORD_HEADER_BYTES + 3 + 9;
        assert_eq!(bytes[tenth], 1);
        bytes[tenth] = 0x7f;
        let crc = crc32c::crc32c_append(crc_seed(LOG), &bytes[8..]);
        bytes[4..8].copy_from_slice(&crc.to_le_bytes());
        assert_eq!(decode(&bytes), expected);
    }
}
