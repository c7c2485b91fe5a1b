//! Fakes for tests of crates that read logs.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use futures_core::Stream;
use tailwater_logql::patterns::Pattern;
use tailwater_model::{Labels, LogId, Seq, TenantId};

use crate::log::{
    FollowEvent, FollowRequest, FollowStream, LabelsRequest, LogError, LogFuture, LogReader, LogState, Partial,
    PatternsRequest, ReadChunk, ReadRequest, SampledSeries, SamplesRequest, SelectRequest, SelectedLines,
    SeriesRequest, StateRequest, Stats, StreamVolume, VolumeRequest,
};

/// A [`LogReader`] for tests that implements only the methods under test. All others return
/// [`LogError::Unavailable`], and an empty stream.
///
/// Implement it by its path, `impl testing::FakeLog for …`: importing it beside [`LogReader`] makes
/// method calls ambiguous.
pub trait FakeLog: Send + Sync + 'static {
    /// See [`LogReader::log_id`].
    fn log_id(&self) -> LogId;

    /// See [`LogReader::owner`].
    fn owner(&self) -> Option<Arc<str>> {
        None
    }

    /// See [`LogReader::state`].
    fn state(&self, _: StateRequest) -> LogFuture<LogState> {
        unavailable(self.log_id())
    }

    /// See [`LogReader::follow`].
    fn follow(&self, _: FollowRequest) -> FollowStream {
        Box::pin(NoEvents)
    }

    /// See [`LogReader::last_backfill`].
    fn last_backfill(&self, _: &TenantId) -> Seq {
        Seq::BEGINNING
    }

    /// See [`LogReader::read`].
    fn read(&self, _: ReadRequest) -> LogFuture<ReadChunk> {
        unavailable(self.log_id())
    }

    /// See [`LogReader::select`].
    fn select(&self, _: SelectRequest) -> LogFuture<SelectedLines> {
        unavailable(self.log_id())
    }

    /// See [`LogReader::samples`].
    fn samples(&self, _: SamplesRequest) -> LogFuture<SampledSeries> {
        unavailable(self.log_id())
    }

    /// See [`LogReader::labels`].
    fn labels(&self, _: LabelsRequest) -> LogFuture<Partial<Vec<String>>> {
        unavailable(self.log_id())
    }

    /// See [`LogReader::series`].
    fn series(&self, _: SeriesRequest) -> LogFuture<Partial<Vec<Labels>>> {
        unavailable(self.log_id())
    }

    /// See [`LogReader::stats`].
    fn stats(&self, _: SeriesRequest) -> LogFuture<Partial<Stats>> {
        unavailable(self.log_id())
    }

    /// See [`LogReader::volume`].
    fn volume(&self, _: VolumeRequest) -> LogFuture<Partial<Vec<StreamVolume>>> {
        unavailable(self.log_id())
    }

    /// See [`LogReader::patterns`].
    fn patterns(&self, _: PatternsRequest) -> LogFuture<Partial<Vec<Pattern>>> {
        unavailable(self.log_id())
    }
}

struct NoEvents;

impl Stream for NoEvents {
    type Item = FollowEvent;

    fn poll_next(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<Option<FollowEvent>> {
        Poll::Ready(None)
    }
}

fn unavailable<T: 'static>(log: LogId) -> LogFuture<T> {
    Box::pin(async move { Err(LogError::Unavailable { log, reason: "not implemented by this fake".to_owned() }) })
}

impl<T: FakeLog> LogReader for T {
    fn log_id(&self) -> LogId {
        FakeLog::log_id(self)
    }

    fn owner(&self) -> Option<Arc<str>> {
        FakeLog::owner(self)
    }

    fn state(&self, request: StateRequest) -> LogFuture<LogState> {
        FakeLog::state(self, request)
    }

    fn follow(&self, request: FollowRequest) -> FollowStream {
        FakeLog::follow(self, request)
    }

    fn last_backfill(&self, tenant: &TenantId) -> Seq {
        FakeLog::last_backfill(self, tenant)
    }

    fn read(&self, request: ReadRequest) -> LogFuture<ReadChunk> {
        FakeLog::read(self, request)
    }

    fn select(&self, request: SelectRequest) -> LogFuture<SelectedLines> {
        FakeLog::select(self, request)
    }

    fn samples(&self, request: SamplesRequest) -> LogFuture<SampledSeries> {
        FakeLog::samples(self, request)
    }

    fn labels(&self, request: LabelsRequest) -> LogFuture<Partial<Vec<String>>> {
        FakeLog::labels(self, request)
    }

    fn series(&self, request: SeriesRequest) -> LogFuture<Partial<Vec<Labels>>> {
        FakeLog::series(self, request)
    }

    fn stats(&self, request: SeriesRequest) -> LogFuture<Partial<Stats>> {
        FakeLog::stats(self, request)
    }

    fn volume(&self, request: VolumeRequest) -> LogFuture<Partial<Vec<StreamVolume>>> {
        FakeLog::volume(self, request)
    }

    fn patterns(&self, request: PatternsRequest) -> LogFuture<Partial<Vec<Pattern>>> {
        FakeLog::patterns(self, request)
    }
}
