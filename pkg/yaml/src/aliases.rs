//! The bound on the text that anchors and aliases add to a document. Readers copy the value of an
//! anchor for each alias, so a small file could otherwise take any amount of memory.

use std::collections::HashMap;

use serde_saphyr::granit_parser::{Event, Parser};

use crate::{Error, Position};

const MAX_COPIED_BYTES: usize = 16 << 20;
/// The parser numbers anchors from 1.
pub(crate) const NO_ANCHOR: usize = 0;

/// A value, as far as it has been read.
struct Measured {
    anchor: usize,
    /// The size of its scalars, with aliases resolved.
    bytes: usize,
}

/// Measures a text before a reader resolves its aliases. Invalid syntax is left to that reader.
///
/// # Errors
/// The copies of anchored values exceed 16 MiB.
pub fn check_aliases(text: &str) -> Result<(), Error> {
    if !text.contains('&') {
        return Ok(());
    }

    let mut open: Vec<Measured> = Vec::new();
    let mut bytes_by_anchor = HashMap::new();
    let mut copied_bytes = 0;

    for (event, span) in Parser::new_from_str(text).map_while(Result::ok) {
        let complete = match event {
            Event::Scalar(text, _, anchor, _) => Measured { anchor, bytes: text.len() },
            Event::Alias(anchor) => {
                let bytes = bytes_by_anchor.get(&anchor).copied().unwrap_or(0);
                copied_bytes += bytes;
                Measured { anchor: NO_ANCHOR, bytes }
            }
            Event::SequenceStart(_, anchor, _) | Event::MappingStart(_, anchor, _) => {
                open.push(Measured { anchor, bytes: 0 });
                continue;
            }
            Event::SequenceEnd | Event::MappingEnd => {
                let Some(closed) = open.pop() else { continue };
                closed
            }
            _ => continue,
        };

        if complete.anchor != NO_ANCHOR {
            copied_bytes += complete.bytes;
            bytes_by_anchor.insert(complete.anchor, complete.bytes);
        }
        if let Some(parent) = open.last_mut() {
            parent.bytes += complete.bytes;
        }

        if copied_bytes > MAX_COPIED_BYTES {
            let position = Position { line: span.start.line(), column: span.start.col() + 1 };
            let limit = MAX_COPIED_BYTES >> 20;
            let message = format!("the document is too large: its aliases repeat more than {limit} MiB of text");
            return Err(Error { position, message });
        }
    }
    Ok(())
}
