//! Decoding of a token after its version and query hash. Malformed input yields `None`.

use std::sync::Arc;
use std::time::Duration;

use tailwater_model::{LogId, Seq, SeqRange, TenantId, Timestamp, varint};

use super::{
    BacklogPoint, HistoryProgress, LastSentLine, MAX_BACKLOG_BYTES, MAX_CHECKPOINTS, MAX_SOURCES,
    MAX_UNFINISHED_STREAMS, PartialRead, Place, ResumePoint, ResumeToken,
};
use crate::context::live::{ContextProgress, Unfinished};
use crate::tail::catch_up::Unread;
use crate::tail::checkpoint::{Checkpoint, Frontier, SortKey};
use crate::tail::delivered::{PortableCheckpoint, SourceKey};
use crate::tail::losses::{LossId, MAX_REPORTED_GAPS, ReportedGap, SettledLosses};
use crate::tail::sources::{Positions, SourceId};

/// Reads the fields of a token in order.
pub(super) struct TokenReader<'a> {
    bytes: &'a [u8],
    /// Sources of all checkpoints. Checkpoints refer to them by index.
    source_keys: Vec<SourceKey>,
}

impl<'a> TokenReader<'a> {
    pub(super) fn new(bytes: &'a [u8]) -> Self {
        Self { bytes, source_keys: Vec::new() }
    }

    /// Reads the whole token. `tenants` are those of the query.
    pub(super) fn token(mut self, tenants: &[TenantId]) -> Option<ResumeToken> {
        let origin = Timestamp(self.signed()?);
        let delay = Duration::from_nanos(self.number()?);
        let spare: Vec<u8> = self.sources(tenants)?.iter().flat_map(|entry| entry.as_u128().to_be_bytes()).collect();
        let (settled_losses, backlog) = split_spare_entries(&spare)?;

        let resume_point = self.resume_point()?;
        let context = if self.bytes.is_empty() { None } else { Some(self.context()?) };
        if !self.bytes.is_empty() {
            return None;
        }

        let token = ResumeToken { origin, delay, resume_point, context, settled_losses, backlog: None };
        if backlog.is_empty() {
            return Some(token);
        }
        let backlog = zstd::bulk::decompress(backlog, MAX_BACKLOG_BYTES).ok()?;
        TokenReader::new(&backlog).add_backlog(token, tenants)
    }

    /// Reads the true position of a tail, of which `token` has the floor.
    fn add_backlog(mut self, token: ResumeToken, tenants: &[TenantId]) -> Option<ResumeToken> {
        let Place { origin, resume_point } = self.place(tenants)?;

        let mut unread = Vec::new();
        for _ in 0..self.count(MAX_SOURCES)? {
            let is_flushed = self.number()? == 1;
            let place = self.place(tenants)?;
            let mut source = Unread::of_resume_point(place.origin, &place.resume_point).pop()?;
            source.is_flushed = is_flushed;
            unread.push(source);
        }

        let floor = Place { origin: token.origin, resume_point: token.resume_point };
        Some(ResumeToken { origin, resume_point, backlog: Some(BacklogPoint { floor, unread }), ..token })
    }

    fn place(&mut self, tenants: &[TenantId]) -> Option<Place> {
        let origin = Timestamp(self.signed()?);
        self.source_keys.clear();
        self.sources(tenants)?;
        Some(Place { origin, resume_point: self.resume_point()? })
    }

    fn reported_gaps(mut self) -> Option<Vec<ReportedGap>> {
        let mut gaps = Vec::new();
        for _ in 0..self.count(MAX_REPORTED_GAPS)? {
            let id = LossId(u32::try_from(self.number()?).ok()?);
            let after = self.number()?;
            let through = after.checked_add(self.number()?)?;
            gaps.push(ReportedGap { id, range: SeqRange::new(Seq::new(after), Seq::new(through)) });
        }
        Some(gaps)
    }

    fn context(&mut self) -> Option<ContextProgress> {
        let history_since = Timestamp(self.signed()?);
        let live_since = Timestamp(self.signed()?);
        let streams =
            self.optional(|reader| (0..reader.count(MAX_UNFINISHED_STREAMS)?).map(|_| reader.number()).collect())?;
        Some(ContextProgress {
            history_since,
            live_since,
            unfinished: streams.map_or(Unfinished::Any, Unfinished::Streams),
        })
    }

    /// Returns the entries of the list of logs that follow the last one with a source.
    fn sources(&mut self, tenants: &[TenantId]) -> Option<Vec<LogId>> {
        let mut logs = Vec::new();
        for _ in 0..self.count(MAX_SOURCES)? {
            let (id, rest) = self.bytes.split_first_chunk()?;
            self.bytes = rest;
            logs.push(LogId::from_u128(u128::from_be_bytes(*id)));
        }

        let mut used: usize = 0;
        for _ in 0..self.count(MAX_SOURCES)? {
            let index = self.index()?;
            let log = *logs.get(index)?;
            used = used.max(index + 1);
            let tenant = tenants.get(self.index()?)?.clone();
            self.source_keys.push(SourceKey { log, tenant });
        }
        Some(logs.split_off(used))
    }

    fn resume_point(&mut self) -> Option<ResumePoint> {
        Some(match self.number()? {
            0 => ResumePoint::Checkpoints(self.checkpoints()?),
            1 => ResumePoint::CatchUp {
                checkpoints: self.checkpoints()?,
                target: self.checkpoint()?,
                unfinished: (0..self.count(MAX_SOURCES)?)
                    .map(|_| Some((self.source_key()?, self.optional(|reader| reader.number().map(Seq::new))?)))
                    .collect::<Option<_>>()?,
                partial: self.optional(|reader| {
                    let (source_key, through) = (reader.source_key()?, Seq::new(reader.number()?));
                    Some(PartialRead { source_key, through, last: reader.sort_key()? })
                })?,
            },
            2 => ResumePoint::History(HistoryProgress {
                checkpoint: self.checkpoint()?,
                start: Timestamp(self.signed()?),
                limit: self.index()?,
                pending_lines: self.index()?,
                last_sent: self.optional(|reader| {
                    let (timestamp, stream_hash) = (Timestamp(reader.signed()?), reader.number()?);
                    Some(LastSentLine { timestamp, stream_hash, lines: reader.number()? })
                })?,
            }),
            _ => return None,
        })
    }

    fn source_key(&mut self) -> Option<SourceKey> {
        let index = self.index()?;
        self.source_keys.get(index).cloned()
    }

    fn checkpoints(&mut self) -> Option<Vec<PortableCheckpoint>> {
        (0..self.count(MAX_CHECKPOINTS)?).map(|_| self.checkpoint()).collect()
    }

    fn checkpoint(&mut self) -> Option<PortableCheckpoint> {
        let count = self.count(self.source_keys.len())?;
        let source_keys: Arc<[SourceKey]> = match self.number()? {
            1 => self.source_keys.get(..count)?.into(),
            0 => (0..count).map(|_| self.source_key()).collect::<Option<_>>()?,
            _ => return None,
        };
        let (mut start, mut emitted_through) = (Vec::new(), Vec::new());
        let (mut completed, mut current) = (Vec::new(), Vec::new());
        for _ in 0..count {
            let mut seq = self.number()?;
            start.push(Seq::new(seq));
            for positions in [&mut emitted_through, &mut completed, &mut current] {
                seq = seq.wrapping_add(self.signed()?.cast_unsigned());
                positions.push(Seq::new(seq));
            }
        }
        let positions = |seqs: Vec<Seq>| -> Arc<Positions> { Arc::new(seqs.into_iter().collect()) };
        let until = self.sort_key()?;
        let completed = Frontier { consumed: positions(completed), until };
        let until = match self.number()? {
            1 => until,
            0 => self.sort_key()?,
            _ => return None,
        };
        let current = Frontier { consumed: positions(current), until };
        let (start, emitted_through) = (positions(start), positions(emitted_through));
        Some(PortableCheckpoint::new(source_keys, Checkpoint { start, completed, current, emitted_through }))
    }

    fn sort_key(&mut self) -> Option<SortKey> {
        let is_end = self.number()? == 1;
        let emit_time = Timestamp(self.signed()?);
        if is_end {
            return Some(SortKey::end_of(emit_time));
        }
        let timestamp = Timestamp(self.signed()?);
        let source = SourceId::new(u32::try_from(self.number()?).ok()? as usize);
        let seq = Seq::new(self.number()?);
        let index = u32::try_from(self.number()?).ok()?;
        Some(SortKey::from_parts((emit_time, timestamp, source, seq, index)))
    }

    /// Reads a flag, 0 or 1, and the value that follows a 1.
    fn optional<T>(&mut self, value: impl FnOnce(&mut Self) -> Option<T>) -> Option<Option<T>> {
        match self.number()? {
            0 => Some(None),
            1 => value(self).map(Some),
            _ => None,
        }
    }

    fn number(&mut self) -> Option<u64> {
        varint::read(&mut self.bytes).ok()
    }

    fn signed(&mut self) -> Option<i64> {
        self.number().map(varint::unzigzag)
    }

    fn index(&mut self) -> Option<usize> {
        usize::try_from(self.number()?).ok()
    }

    /// Reads a number of elements, at most `max`.
    fn count(&mut self, max: usize) -> Option<usize> {
        self.index().filter(|count| *count <= max)
    }
}

/// Returns the settled losses, and the encoded backlog, which is empty if there is none.
fn split_spare_entries(bytes: &[u8]) -> Option<(Option<SettledLosses>, &[u8])> {
    let Some((count, rest)) = bytes.split_first_chunk() else { return Some((None, &[])) };
    let (ids, rest) = rest.split_at_checked((u32::from_be_bytes(*count) as usize).checked_mul(4)?)?;
    let logs = ids.as_chunks().0.iter().map(|id| LossId(u32::from_be_bytes(*id))).collect();

    let (length, rest) = rest.split_first_chunk().unwrap_or((&[0; 4], &[]));
    let (backlog, rest) = rest.split_at_checked(u32::from_be_bytes(*length) as usize)?;
    let gaps = if rest.is_empty() { Vec::new() } else { TokenReader::new(rest).reported_gaps()? };
    Some((Some(SettledLosses { logs, gaps }), backlog))
}
