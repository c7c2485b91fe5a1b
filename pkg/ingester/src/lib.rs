//! The ingester: streams, the arrival log and its readers, tail groups, flushes and replicas.
//!
//! A push is validated by Loki's rules and becomes a batch of the arrival log. Everything else
//! reads the log: followers through tail groups, queries by position and time. No reader delays a
//! push.
//!
//! A log can be replicated to other nodes. [`ReplicaStore`] holds the replicas of their logs.

mod backfill;
mod batch;
mod bucket;
mod deletes;
mod error;
mod flush;
mod ingester;
mod log;
mod log_folder;
mod match_reader;
mod meter;
mod metrics;
mod own_logs;
mod past_streams;
mod push;
mod push_ack;
mod quorum;
mod read;
mod recent_pushes;
mod recover;
mod redact;
mod rejected;
mod replicas;
mod replication_source;
mod stream;
mod tails;
mod tenant;
#[cfg(test)]
mod tests;
mod validate;

pub use self::error::{PushError, PushErrorKind};
pub use self::flush::{FlushDeletes, FlushFailure, FlusherConfig};
pub use self::ingester::{Config, Ingester, Redaction};
pub use self::log_folder::LogFolder;
pub use self::meter::PushMeter;
pub use self::own_logs::{OwnLogs, RetiredLog, RetiredLogs};
pub use self::push::Accepted;
pub use self::push_ack::PushAck;
pub use self::quorum::Replication;
pub use self::recover::RecoveryProgress;
pub use self::rejected::{RejectedLines, RejectionReason};
pub use self::replicas::{ReplicaConfig, ReplicaInfo, ReplicaStore};
pub use self::replication_source::REPLICATION_NEEDS_WAL;
pub use self::validate::stored_labels;
pub use tailwater_store::wal::{Config as WalConfig, SyncPolicy};
