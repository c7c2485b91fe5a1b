//! The search for the places at which a level word may start. Lines without a level are searched
//! whole, so it examines 16 bytes at a time.

use wide::u8x16;

use crate::scan::lanes_within;

const LANES: usize = 16;
/// Bytes after the start of a word that the search looks at.
pub(super) const LOOKAHEAD: usize = 2;
/// A chunk with the byte before it and those after it.
const WINDOW: usize = 1 + LANES + LOOKAHEAD;
/// The first letters of the level words that may be in small letters.
const PREFIXES: [[u8; 3]; 12] =
    [*b"tra", *b"trc", *b"deb", *b"dbu", *b"inf", *b"war", *b"err", *b"fat", *b"fai", *b"cri", *b"ver", *b"not"];

/// Returns the positions of the words that begin with one of the [`PREFIXES`] in any case, that
/// begin with a capital and no small letter, or that follow a bracket. The first word may be among
/// them anyway.
pub(super) fn candidates(line: &[u8]) -> impl Iterator<Item = usize> {
    let mut next_chunk = 0;
    let mut found = 0_u32;
    std::iter::from_fn(move || {
        while found == 0 {
            if next_chunk >= line.len() {
                return None;
            }
            found = in_chunk(line, next_chunk);
            next_chunk += LANES;
        }

        let lane = found.trailing_zeros() as usize;
        found &= found - 1;
        Some(next_chunk - LANES + lane)
    })
}

/// Returns one bit for each byte of the chunk that starts at `chunk`.
#[inline]
fn in_chunk(line: &[u8], chunk: usize) -> u32 {
    if let Some(window) = chunk.checked_sub(1).and_then(|start| line[start..].first_chunk()) {
        return in_window(window);
    }

    // Overlapping windows are quicker than copies. No word of the last two bytes is a level.
    if let (Some(first), Some(last)) = (line.first_chunk(), line.last_chunk()) {
        if chunk == 0 {
            return (in_window(first) << 1 | u32::from(begins_with_candidate(first))) & ((1 << LANES) - 1);
        }
        return in_window(last) >> (chunk + WINDOW - 1 - line.len());
    }

    let mut padded = [b' '; 2 * WINDOW];
    padded[1..=line.len()].copy_from_slice(line);
    in_window(padded[chunk..].first_chunk().expect("a short line has at most two chunks"))
}

fn begins_with_candidate(&[first, second, third, ..]: &[u8; WINDOW]) -> bool {
    first.is_ascii_uppercase()
        || (first.is_ascii_lowercase() && PREFIXES.contains(&[first, second | 0x20, third | 0x20]))
}

#[inline]
fn in_window(window: &[u8; WINDOW]) -> u32 {
    let shifted = |by: usize| u8x16::from_array(*window[by..].first_chunk().expect("the window has three more bytes"));
    let is = |bytes: u8x16, byte: u8| bytes.simd_eq(u8x16::splat(byte));

    let small = |bytes: u8x16| bytes | u8x16::splat(0x20);

    let before = shifted(0);
    let first = shifted(1);
    let is_inside_word = lanes_within(small(before), b'a', b'z') | lanes_within(before, b'0', b'9');
    let words = lanes_within(small(first), b'a', b'z') & !is_inside_word;
    // Times and numbers fill whole chunks.
    if words.to_bitmask() == 0 {
        return 0;
    }

    let second = shifted(2);
    let third = shifted(3);
    let mut starts = lanes_within(first, b'A', b'Z') & !lanes_within(second, b'a', b'z');
    starts |= is(before, b'[');
    for [a, b, c] in PREFIXES {
        starts |= is(small(first), a) & is(small(second), b) & is(small(third), c);
    }
    (starts & words).to_bitmask()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn words_are_found_at_every_offset() {
        for offset in 0..40 {
            let line = format!("{}Warn terror [a] Nine E .", " ".repeat(offset));
            let found: Vec<_> = candidates(line.as_bytes()).map(|at| at - offset).collect();

            assert_eq!(found, [0, 13, 21]);
        }
    }
}
