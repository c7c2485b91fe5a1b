//! Copying of the accepted entries of a push into a new body.
//!
//! This is necessary if metadata must be normalized. It also frees memory if most of a push was
//! refused.

use bytes::Bytes;
use tailwater_wire::push::{EntrySpan, PairSpan, Push};

use super::metadata;

/// A body is rewritten if less than one part in `MIN_KEPT_SHARE` of it was accepted.
const MIN_KEPT_SHARE: usize = 4;

/// Shared bodies up to this size are copied, because they may be a part of a large allocation.
const SMALL_BODY: usize = 4 << 10;

/// Other bodies are copied if their unused capacity exceeds one part in `SPARE_SHARE` of their
/// length.
const SPARE_SHARE: usize = 8;

/// Reduces the push to the given entries.
pub(crate) fn retain_entries(mut push: Push, entries: Vec<EntrySpan>, must_rewrite: bool) -> Push {
    let kept: usize = entries.iter().map(|e| e.line_len as usize).sum();
    let mostly_refused = entries.len() < push.entries.len() && kept < push.body.len() / MIN_KEPT_SHARE;
    if must_rewrite || mostly_refused {
        return rewrite(&push, &entries);
    }
    push.entries = entries;
    push.body = shrink_body(push.body);
    push
}

/// Removes unused capacity of the body, which the memory accounting does not count.
fn shrink_body(body: Bytes) -> Bytes {
    match body.try_into_mut() {
        Err(shared) if shared.len() <= SMALL_BODY => Bytes::copy_from_slice(&shared),
        Ok(owned) if owned.capacity() - owned.len() > owned.len() / SPARE_SHARE => Bytes::copy_from_slice(&owned),
        Ok(owned) => owned.freeze(),
        Err(shared) => shared,
    }
}

/// Copies the given entries of a push, with canonical metadata.
///
/// The new body cannot exceed the 4 GiB that spans address. A name grows by at most 256 bytes, and
/// values do not grow. The size of a push and its number of pairs are bounded.
fn rewrite(push: &Push, entries: &[EntrySpan]) -> Push {
    let lines: usize = entries.iter().map(|e| e.line_len as usize).sum();
    let mut body = Vec::with_capacity(lines);
    let mut out = Push { entries: Vec::with_capacity(entries.len()), ..Push::default() };
    for entry in entries {
        let metadata_start = to_u32(out.metadata.len());
        let names = metadata::canonical_names(push.metadata(entry).map(|(name, _)| name));
        for (name, (_, value)) in names.zip(push.metadata(entry)) {
            if value.is_empty() {
                continue;
            }
            let (name_offset, name_len) = append(&mut body, name.as_bytes());
            let (value_offset, value_len) = append(&mut body, metadata::valid_value(value).as_bytes());
            out.metadata.push(PairSpan { name_offset, name_len, value_offset, value_len });
        }
        let metadata_len = to_u32(out.metadata.len()) - metadata_start;
        let (line_offset, line_len) = append(&mut body, push.line(entry));
        out.entries.push(EntrySpan { line_offset, line_len, metadata_start, metadata_len, ..*entry });
    }
    body.shrink_to_fit();
    out.body = body.into();
    out
}

/// Appends bytes to the body and returns their offset and length.
fn append(body: &mut Vec<u8>, bytes: &[u8]) -> (u32, u32) {
    let offset = to_u32(body.len());
    body.extend_from_slice(bytes);
    (offset, to_u32(bytes.len()))
}

fn to_u32(n: usize) -> u32 {
    u32::try_from(n).unwrap_or(u32::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rewrite_keeps_given_entries_with_canonical_metadata() {
        let body = b"onetwothree-a.b1value\xff";
        let pair = |name_offset, name_len, value_offset, value_len| PairSpan {
            name_offset,
            name_len,
            value_offset,
            value_len,
        };
        let entry = |timestamp, line_offset, line_len, metadata_start, metadata_len| EntrySpan {
            timestamp,
            line_offset,
            line_len,
            metadata_start,
            metadata_len,
        };
        let push = Push {
            body: bytes::Bytes::from_static(body),
            streams: vec![],
            entries: vec![entry(1, 0, 3, 0, 1), entry(2, 3, 3, 0, 0), entry(3, 6, 5, 1, 2)],
            metadata: vec![pair(12, 3, 16, 5), pair(15, 1, 16, 6), pair(12, 1, 0, 0)],
        };
        let out = rewrite(&push, &[push.entries[0], push.entries[2]]);
        let read = |e: &EntrySpan| {
            let text = |bytes: &[u8]| String::from_utf8(bytes.to_vec()).unwrap();
            let metadata = out.metadata(e).map(|(name, value)| format!("{}={}", text(name), text(value)));
            (e.timestamp, text(out.line(e)), metadata.collect::<Vec<_>>().join(","))
        };
        let read: Vec<_> = out.entries.iter().map(read).collect();
        assert_eq!(read, [(1, "one".into(), "a_b=value".into()), (3, "three".into(), "key_1=value ".into())]);
        assert!(!out.body.windows(3).any(|w| w == b"two"));
    }
}
