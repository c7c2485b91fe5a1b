//! Begins a tail at the start of a line. Docker counts the pieces of a long line as lines.

use std::collections::VecDeque;

use super::decoder::{Decoder, PIECE_BYTES};
use super::engine::Engine;
use crate::{Start, http};

/// Pieces before the tail that show if it begins inside a line. Both outputs may have some there.
const MARGIN: u64 = 64;
/// A longer tail is not read twice.
const MAX_LINES: u64 = 100_000;

/// The start that gives the last whole lines, if there is a long one among them.
pub(super) async fn of_whole_lines(engine: &Engine, id: &str, has_terminal: bool, start: Start) -> Option<Start> {
    let count = start.tail.filter(|count| (1..=MAX_LINES).contains(count) && !engine.is_podman)?;
    let mut body = engine.logs(id, Start { tail: Some(count + MARGIN), ..start }, false).await.ok()?;
    let mut decoder = Decoder { has_terminal, ..Decoder::default() };
    let mut last_lines = VecDeque::new();

    while !decoder.has_ended {
        match tokio::time::timeout(http::TIMEOUT, body.next()).await.ok()?.ok()? {
            Some(bytes) => decoder.buffer.extend_from_slice(&bytes),
            None => decoder.has_ended = true,
        }

        while let Some(line) = decoder.next().ok()? {
            last_lines.push_back((line.time, line.size));
            if last_lines.len() as u64 > count {
                last_lines.pop_front();
            }
        }
    }

    // All pieces of a line have the same time.
    let has_long_line = last_lines.iter().any(|(_, size)| *size >= PIECE_BYTES as u64);
    let since = last_lines.iter().map(|(time, _)| *time).min();
    has_long_line.then_some(Start { tail: None, since })
}
