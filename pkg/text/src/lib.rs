//! Text from logs and from other users. It must not control a terminal, run in a spreadsheet, or
//! take memory out of proportion to its size.

pub mod csv;
pub mod escape;
pub mod json;
pub mod json_scan;

/// Returns true if a byte passes the test. There is no early exit, so that the loop is vectorized.
#[inline]
pub fn has_byte(text: &[u8], test: impl Fn(u8) -> bool) -> bool {
    let Some(last) = text.last_chunk::<16>() else { return text.iter().any(|byte| test(*byte)) };

    let mut found = [false; 16];
    for chunk in text.as_chunks::<16>().0.iter().chain([last]) {
        for (found, byte) in found.iter_mut().zip(chunk) {
            *found |= test(*byte);
        }
    }
    found != [false; 16]
}
