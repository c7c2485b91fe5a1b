//! Encoding of the part of a token that follows its header.

use tailwater_model::{LogId, Seq, TenantId, Timestamp, varint};

use super::{
    HistoryProgress, LOG_BYTES, LastSentLine, MAX_BACKLOG_BYTES, MAX_CHECKPOINTS, MAX_SOURCES, MAX_UNFINISHED_STREAMS,
    PartialRead, ResumePoint,
};
use crate::context::live::{ContextProgress, Unfinished};
use crate::tail::catch_up::Unread;
use crate::tail::checkpoint::SortKey;
use crate::tail::delivered::{PortableCheckpoint, SourceKey};
use crate::tail::losses::SettledLosses;
use crate::tail::sources::SourceId;

/// Each frame of a tail with a backlog has its own token, so speed counts.
const BACKLOG_ZSTD_LEVEL: i32 = 1;

/// Appends a resume point to the header of a token.
pub(super) struct TokenWriter {
    bytes: Vec<u8>,
    /// Sources of all checkpoints. Checkpoints refer to them by index.
    source_keys: Vec<SourceKey>,
}

impl TokenWriter {
    pub(super) fn new(header: Vec<u8>) -> Self {
        Self { bytes: header, source_keys: Vec::new() }
    }

    pub(super) fn into_bytes(self) -> Vec<u8> {
        self.bytes
    }

    pub(super) fn context(&mut self, context: &ContextProgress) {
        self.signed(context.history_since.nanos());
        self.signed(context.live_since.nanos());

        match &context.unfinished {
            Unfinished::Streams(streams) if streams.len() <= MAX_UNFINISHED_STREAMS => {
                self.number(1);
                self.number(streams.len() as u64);
                for stream in streams {
                    self.number(*stream);
                }
            }
            Unfinished::Streams(_) | Unfinished::Any => self.number(0),
        }
    }

    /// Returns `None` if the resume point has too many checkpoints or sources, or a tenant that the
    /// query does not have.
    pub(super) fn resume_point(
        &mut self,
        resume_point: &ResumePoint,
        tenants: &[TenantId],
        spare_entries: &[u8],
    ) -> Option<()> {
        let checkpoints: Vec<&PortableCheckpoint> = match resume_point {
            ResumePoint::Checkpoints(checkpoints) => checkpoints.iter().collect(),
            ResumePoint::CatchUp { checkpoints, target, .. } => checkpoints.iter().chain([target]).collect(),
            ResumePoint::History(history) => vec![&history.checkpoint],
        };
        if checkpoints.len() > MAX_CHECKPOINTS {
            return None;
        }
        self.sources(&checkpoints, tenants, spare_entries)?;
        match resume_point {
            ResumePoint::Checkpoints(checkpoints) => {
                self.number(0);
                self.checkpoints(checkpoints);
            }
            ResumePoint::CatchUp { checkpoints, target, unfinished, partial } => {
                self.number(1);
                self.checkpoints(checkpoints);
                self.checkpoint(target);
                self.number(unfinished.len() as u64);
                for (source_key, after) in unfinished {
                    self.source_key(source_key);
                    self.number(after.is_some().into());
                    if let Some(after) = after {
                        self.number(after.get());
                    }
                }
                self.number(partial.is_some().into());
                if let Some(PartialRead { source_key, through, last }) = partial {
                    self.source_key(source_key);
                    self.number(through.get());
                    self.sort_key(last);
                }
            }
            ResumePoint::History(HistoryProgress { checkpoint, start, limit, pending_lines, last_sent }) => {
                self.number(2);
                self.checkpoint(checkpoint);
                self.signed(start.nanos());
                self.number(*limit as u64);
                self.number(*pending_lines as u64);
                self.number(last_sent.is_some().into());
                if let Some(LastSentLine { timestamp, stream_hash, lines }) = last_sent {
                    self.signed(timestamp.nanos());
                    self.number(*stream_hash);
                    self.number(*lines);
                }
            }
        }
        Some(())
    }

    /// Writes the logs and sources of all checkpoints.
    fn sources(&mut self, checkpoints: &[&PortableCheckpoint], tenants: &[TenantId], spare: &[u8]) -> Option<()> {
        for checkpoint in checkpoints {
            // Checkpoints usually have the same sources in the same order.
            if self.source_keys.starts_with(checkpoint.source_keys()) {
                continue;
            }
            for source_key in checkpoint.source_keys() {
                if self.source_keys.len() >= MAX_SOURCES {
                    return None;
                }
                if !self.source_keys.contains(source_key) {
                    self.source_keys.push(source_key.clone());
                }
            }
        }
        let mut logs: Vec<LogId> = self.source_keys.iter().map(|source_key| source_key.log).collect();
        logs.sort_unstable();
        logs.dedup();
        self.number((logs.len() + spare.len() / LOG_BYTES) as u64);
        logs.iter().for_each(|log| self.bytes.extend_from_slice(&log.as_u128().to_be_bytes()));
        self.bytes.extend_from_slice(spare);
        self.number(self.source_keys.len() as u64);
        for source_key in &self.source_keys {
            let log = logs.binary_search(&source_key.log).ok()?;
            let tenant = tenants.iter().position(|tenant| *tenant == source_key.tenant)?;
            varint::write(&mut self.bytes, log as u64);
            varint::write(&mut self.bytes, tenant as u64);
        }
        Some(())
    }

    /// Writes the index of a source of one of the checkpoints.
    fn source_key(&mut self, source_key: &SourceKey) {
        let index = self.source_keys.iter().position(|other| other == source_key).unwrap_or(self.source_keys.len());
        self.number(index as u64);
    }

    fn checkpoints(&mut self, checkpoints: &[PortableCheckpoint]) {
        self.number(checkpoints.len() as u64);
        checkpoints.iter().for_each(|checkpoint| self.checkpoint(checkpoint));
    }

    fn checkpoint(&mut self, portable: &PortableCheckpoint) {
        let (source_keys, checkpoint) = (portable.source_keys(), portable.inner());
        self.number(source_keys.len() as u64);
        let is_prefix = self.source_keys.starts_with(source_keys);
        self.number(is_prefix.into());
        if !is_prefix {
            source_keys.iter().for_each(|source_key| self.source_key(source_key));
        }
        for index in 0..source_keys.len() {
            let id = SourceId::new(index);
            let start = checkpoint.start.seq(id);
            self.number(start.get());
            // The positions of a source are close to each other, so differences are short.
            let mut previous = start;
            for positions in [&checkpoint.emitted_through, &checkpoint.completed.consumed, &checkpoint.current.consumed]
            {
                let seq: Seq = positions.seq(id);
                self.signed(seq.get().wrapping_sub(previous.get()).cast_signed());
                previous = seq;
            }
        }
        self.sort_key(&checkpoint.completed.until);
        let is_same = checkpoint.completed.until == checkpoint.current.until;
        self.number(is_same.into());
        if !is_same {
            self.sort_key(&checkpoint.current.until);
        }
    }

    fn sort_key(&mut self, key: &SortKey) {
        let (emit_time, timestamp, source, seq, index) = key.parts();
        let is_end = *key == SortKey::end_of(emit_time);
        self.number(is_end.into());
        self.signed(emit_time.nanos());
        if !is_end {
            self.signed(timestamp.nanos());
            self.number(source.index() as u64);
            self.number(seq.get());
            self.number(index.into());
        }
    }

    fn number(&mut self, value: u64) {
        varint::write(&mut self.bytes, value);
    }

    fn signed(&mut self, value: i64) {
        self.number(varint::zigzag(value));
    }
}

/// Returns settled losses and a backlog as entries of the list of logs. Earlier releases ignore
/// entries without a source, whereas they would refuse a token with a further field.
pub(super) fn spare_entries(settled: Option<&SettledLosses>, backlog: &[u8]) -> Vec<u8> {
    if settled.is_none() && backlog.is_empty() {
        return Vec::new();
    }

    let none = SettledLosses::default();
    let SettledLosses { logs, gaps } = settled.unwrap_or(&none);
    let mut bytes = (logs.len() as u32).to_be_bytes().to_vec();
    bytes.extend(logs.iter().flat_map(|id| id.0.to_be_bytes()));
    if !backlog.is_empty() || !gaps.is_empty() {
        bytes.extend((backlog.len() as u32).to_be_bytes());
        bytes.extend_from_slice(backlog);
    }
    if !gaps.is_empty() {
        varint::write(&mut bytes, gaps.len() as u64);
        for gap in gaps {
            for number in [gap.id.0.into(), gap.range.after.get(), gap.range.len()] {
                varint::write(&mut bytes, number);
            }
        }
    }
    bytes.resize(bytes.len().next_multiple_of(LOG_BYTES), 0);
    bytes
}

/// Encodes the true position of a tail, and the lines before it that are unread.
pub(super) fn backlog_section(
    origin: Timestamp,
    resume_point: &ResumePoint,
    unread: &[Unread],
    tenants: &[TenantId],
) -> Option<Vec<u8>> {
    let mut writer = TokenWriter::new(Vec::new());
    writer.signed(origin.nanos());
    writer.resume_point(resume_point, tenants, &[])?;

    writer.number(unread.len() as u64);
    for unread in unread {
        writer.number(unread.is_flushed.into());
        writer.signed(unread.origin.nanos());
        writer.source_keys.clear();
        writer.resume_point(&unread.to_resume_point(), tenants, &[])?;
    }

    // Each unread range repeats the ID of its log, the origin and the keys of its checkpoints.
    let bytes = Some(writer.into_bytes()).filter(|bytes| bytes.len() <= MAX_BACKLOG_BYTES)?;
    zstd::bulk::compress(&bytes, BACKLOG_ZSTD_LEVEL).ok()
}
