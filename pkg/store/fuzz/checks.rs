//! Invariants of the block reader for any input.

use tailwater_store::block::{LogEntries, visit_object};
use tailwater_store::{Error, ErrorKind};

/// Any bytes are refused as damage, or give entries whose runs describe them. Returns their number.
pub(crate) fn block(data: &[u8]) -> Result<u64, Error> {
    let mut lines = 0;
    let check = |LogEntries { entries, .. }| {
        for run in &entries.runs {
            let spans = entries.entries(run);
            assert_eq!(spans.len(), run.len as usize);
            assert_eq!(spans.iter().map(|span| entries.line(span).len() as u64).sum::<u64>(), run.bytes);
            assert!(spans.iter().all(|span| entries.metadata(span).len() == span.metadata_len as usize));
        }
        lines += entries.lines();
    };

    let read = visit_object(&data.to_vec().into(), check);
    read.inspect_err(|error| assert_eq!(error.kind(), ErrorKind::Corrupt, "{error}")).map(|_footer| lines)
}
