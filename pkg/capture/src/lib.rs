//! Captures: folders of log lines that can be copied, searched and opened anywhere. The format is
//! that of logtap (docs/formats/capture.md).
//!
//! `format` ← `read` ← `write` ← {`receive`, `tools`, `export`, `triage`}
//!
//! Everything blocks, except for the transfers of [`Bucket`]. Memory does not grow with a capture's
//! lines.

mod error;
mod export;
mod format;
mod progress;
mod read;
mod receive;
mod temporary;
pub mod text;
mod tools;
mod triage;
mod write;

pub use error::{Error, ErrorKind};
pub use export::ExportFormat;
pub use format::entry::{Entry, Pair, Stream};
pub use format::time::{Period, Time};
pub use progress::{Progress, observe_progress};
pub use read::Capture;
pub use read::bounds::parse_duration;
pub use read::filter::{Filter, Selection};
pub use read::follow::{Follower, POLL_INTERVAL};
pub use read::losses::Losses;
pub use receive::alerts::{AlertInput, AlertRules};
pub use receive::fetch::{Cursor, Listing, Piece};
pub use receive::redaction::{PatternItem, Redaction};
pub use receive::{MAX_BODY_BYTES, Origin, PushFormat, PushLimits, PushRequest, Received};
pub use temporary::remove_temporary_files;
pub use tools::catalog::{Retention, catalog, collect};
pub use tools::grep::{GrepOptions, MAX_CONTEXT, write_watched};
pub use tools::import::Importer;
pub use tools::inject::Faults;
pub use tools::manifest::hex;
pub use tools::merge::merge;
pub use tools::snapshot::extract;
pub use tools::transfer::{Bucket, MAX_EXPIRY};
pub use triage::TriageOptions;
pub use triage::diff::{Diff, VERDICTS};
pub use write::Batch;
pub use write::recorder::{Event, Recorder, RecorderOptions, Stats};
pub use write::results::{Converter, selector_of};
pub use write::staged::{MemoryCapture, check_free};
