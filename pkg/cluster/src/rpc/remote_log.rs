//! Reader of a log on another node.

use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use futures_util::stream;
use http::HeaderValue;
use prost::Message as _;
use tailwater_logql::patterns::Pattern;
use tailwater_model::{Labels, LogId};
use tailwater_wire::log::{
    FollowEvent, FollowRequest, FollowStream, LabelsRequest, LogError, LogFuture, LogReader, LogState, Partial,
    PatternsRequest, ReadChunk, ReadRequest, SampledSeries, SamplesRequest, SelectRequest, SelectedLines,
    SeriesRequest, StateRequest, Stats, StreamVolume, VolumeRequest,
};
use tonic::{Request, Response, Status, Streaming};

use super::chunks::{ChunkAssembler, ReassemblyError};
use super::heartbeats::{FollowHeartbeats, FollowId};
use super::lines::LineReader;
use super::peer::{FollowSlot, Peer, PeerChannel};
use super::proto::node_client::NodeClient;
use super::proto::record::What;
use super::responses::{self, ResponseBuilder};
use super::shared_call::SharedCall;
use super::{DecodeError, FOLLOW_ENDED, MAX_EVENT_BYTES, MAX_RESPONSE_BYTES, errors, proto, requests};

/// Allowance for the encoding of a response, in addition to twice the requested limit.
const ENCODING_MARGIN_BYTES: usize = 16 << 20;

/// Reader of a log on another node. Clones are cheap.
#[derive(Clone)]
pub(super) struct RemoteLog {
    peer: Arc<Peer>,
    log: LogId,
    description: Arc<str>,
    /// ID of the log if the peer must own it.
    owned_log: Option<HeaderValue>,
    /// The requests for the state that name no age, and so are all the same.
    state_call: Arc<SharedCall<Result<LogState, LogError>>>,
}

/// Maximum size of a response, both encoded and in memory, and the error for larger ones.
#[derive(Clone, Copy)]
pub(super) enum ResponseLimit {
    Default,
    /// The limit of the request. Members of earlier releases do not apply it to lines themselves.
    Requested(usize),
}

impl ResponseLimit {
    fn bytes(self) -> usize {
        match self {
            Self::Default => MAX_RESPONSE_BYTES,
            Self::Requested(max) => max.saturating_mul(2).saturating_add(ENCODING_MARGIN_BYTES).min(MAX_RESPONSE_BYTES),
        }
    }
}

impl RemoteLog {
    pub(super) fn new(peer: Arc<Peer>, log: LogId, name: &str, owner: bool) -> Self {
        let description = format!("ingester {name} at {}", peer.address()).into();
        let owned_log = HeaderValue::from_bytes(log.to_string().as_bytes()).ok().filter(|_| owner);
        Self { peer, log, description, owned_log, state_call: Arc::default() }
    }

    /// Creates the caller for blocks that the peer reads on behalf of this process.
    pub(super) fn of_blocks(peer: Arc<Peer>, log: LogId) -> Self {
        Self { description: peer.description().into(), peer, log, owned_log: None, state_call: Arc::default() }
    }

    pub(super) async fn client(&self) -> Result<NodeClient<PeerChannel>, LogError> {
        self.peer
            .node_client(self.owned_log.clone(), None)
            .await
            .map_err(|reason| self.peer.unavailable(&self.description, self.log, &reason))
    }

    async fn request_state(self, request: StateRequest) -> Result<LogState, LogError> {
        let mut client = self.client().await?;
        let response = client.state(requests::encode_state(self.log, request)).await;
        Ok(requests::decode_log_state(response.map_err(|status| self.call_error(&status))?.into_inner()))
    }

    fn call_error(&self, status: &Status) -> LogError {
        self.peer.call_error(status, self.log, &self.description)
    }

    fn decode_error(&self, error: DecodeError) -> LogError {
        self.peer.unavailable(&self.description, self.log, &format!("invalid response: {error}"))
    }

    /// Assembles a response from its pieces.
    pub(super) async fn read_response<C: ResponseBuilder>(
        &self,
        response: Result<Response<Streaming<proto::Piece>>, Status>,
        limit: ResponseLimit,
    ) -> Result<C::Response, LogError> {
        let mut pieces = response.map_err(|status| self.call_error(&status))?.into_inner();
        let (mut assembler, mut builder) = (ChunkAssembler::new(limit.bytes()), C::default());
        while let Some(piece) = pieces.message().await.map_err(|status| self.call_error(&status))? {
            assembler.push(&piece.data).map_err(|error| self.reassembly_error(&error, limit))?;
            while let Some(record) = assembler.next().map_err(|error| self.reassembly_error(&error, limit))? {
                if let What::End(end) = record {
                    if !assembler.is_empty() {
                        return Err(self.decode_error(DecodeError("it goes on after its end")));
                    }
                    return builder.finish(end).map_err(|error| self.decode_error(error));
                }
                builder.add(record).map_err(|error| self.decode_error(error))?;
                if builder.memory() > limit.bytes() {
                    return Err(self.reassembly_error(&ReassemblyError::TooLarge, limit));
                }
            }
        }
        Err(self.decode_error(DecodeError("it has no end")))
    }

    fn reassembly_error(&self, error: &ReassemblyError, limit: ResponseLimit) -> LogError {
        match (error, limit) {
            (ReassemblyError::Invalid(error), _) => self.decode_error(*error),
            (ReassemblyError::TooLarge, ResponseLimit::Requested(limit)) => {
                self.peer.metrics.errors.inc();
                LogError::TooLarge { limit }
            }
            (ReassemblyError::TooLarge, ResponseLimit::Default) => {
                let reason = format!("its response has more than {MAX_RESPONSE_BYTES} bytes");
                self.peer.unavailable(&self.description, self.log, &reason)
            }
        }
    }
}

/// Calls a method whose response arrives in pieces.
macro_rules! call_in_pieces {
    ($self:ident, $method:ident, $encode:ident, $request:ident, $builder:ty, $limit:expr) => {{
        let remote = $self.clone();
        let limit = $limit;
        Box::pin(async move {
            let mut client = remote.client().await?;
            let response = client.$method(requests::$encode(remote.log, &$request)).await;
            remote.read_response::<$builder>(response, limit).await
        })
    }};
}

impl LogReader for RemoteLog {
    fn log_id(&self) -> LogId {
        self.log
    }

    fn received_bytes(&self) -> u64 {
        self.peer.received.get()
    }

    fn state(&self, request: StateRequest) -> LogFuture<LogState> {
        let remote = self.clone();
        if !matches!(request, StateRequest { age: None }) {
            return Box::pin(remote.request_state(request));
        }
        Box::pin(async move {
            let response = remote.state_call.join(remote.clone().request_state(request)).await;
            response.unwrap_or_else(|| {
                Err(remote.peer.unavailable(&remote.description, remote.log, "the call has stopped"))
            })
        })
    }

    fn follow(&self, request: FollowRequest) -> FollowStream {
        let follow = RemoteFollow::Start { remote: self.clone(), request };
        Box::pin(stream::unfold(follow, RemoteFollow::next))
    }

    fn read(&self, request: ReadRequest) -> LogFuture<ReadChunk> {
        call_in_pieces!(self, read, encode_read, request, responses::ReadBuilder, ResponseLimit::Default)
    }

    fn select(&self, request: SelectRequest) -> LogFuture<SelectedLines> {
        let limit = ResponseLimit::Requested(request.max_bytes);
        call_in_pieces!(self, select, encode_select, request, responses::SelectBuilder, limit)
    }

    fn samples(&self, request: SamplesRequest) -> LogFuture<SampledSeries> {
        let limit = ResponseLimit::Requested(request.max_bytes);
        call_in_pieces!(self, samples, encode_samples, request, responses::SamplesBuilder, limit)
    }

    fn labels(&self, request: LabelsRequest) -> LogFuture<Partial<Vec<String>>> {
        call_in_pieces!(self, labels, encode_labels, request, responses::LabelsBuilder, ResponseLimit::Default)
    }

    fn series(&self, request: SeriesRequest) -> LogFuture<Partial<Vec<Labels>>> {
        call_in_pieces!(self, series, encode_series, request, responses::SeriesBuilder, ResponseLimit::Default)
    }

    fn stats(&self, request: SeriesRequest) -> LogFuture<Partial<Stats>> {
        call_in_pieces!(self, stats, encode_series, request, responses::StatsBuilder, ResponseLimit::Default)
    }

    fn volume(&self, request: VolumeRequest) -> LogFuture<Partial<Vec<StreamVolume>>> {
        call_in_pieces!(self, volume, encode_volume, request, responses::VolumeBuilder, ResponseLimit::Default)
    }

    fn patterns(&self, request: PatternsRequest) -> LogFuture<Partial<Vec<Pattern>>> {
        call_in_pieces!(self, patterns, encode_patterns, request, responses::PatternsBuilder, ResponseLimit::Default)
    }
}

/// A follow of a log on another node.
enum RemoteFollow {
    Start { remote: RemoteLog, request: FollowRequest },
    Open(Box<OpenFollow>),
    Ended,
}

/// A follow whose stream is open.
struct OpenFollow {
    remote: RemoteLog,
    events: Streaming<proto::FollowEvent>,
    reader: LineReader,
    /// Received parts of an incomplete event.
    parts: BytesMut,
    /// `None`: the peer sends all `Idle` events itself.
    heartbeats: Option<FollowHeartbeats>,
    _slot: FollowSlot,
}

impl RemoteFollow {
    async fn next(self) -> Option<(FollowEvent, Self)> {
        let opened = match self {
            Self::Start { remote, request } => Self::open(remote, request).await,
            Self::Open(open) => Ok(open),
            Self::Ended => return None,
        };
        let reason = match opened {
            Ok(mut open) => match open.next_event().await {
                Ok(event) => return Some((event, Self::Open(open))),
                Err(reason) => reason,
            },
            Err(reason) => reason,
        };
        Some((FollowEvent::Unavailable { reason: reason.into() }, Self::Ended))
    }

    async fn open(remote: RemoteLog, request: FollowRequest) -> Result<Box<OpenFollow>, String> {
        let failed = |reason: &str| {
            remote.peer.metrics.errors.inc();
            format!("{}: {reason}", remote.description)
        };
        let slot = remote.peer.follow_slot();
        let client = remote.peer.node_client(remote.owned_log.clone(), Some(&slot.connection)).await;
        let mut client = client.map_err(|reason| failed(&reason))?;

        let heartbeats = slot.connection.add_follow(remote.log);
        let mut call = Request::new(requests::encode_follow(remote.log, &request));
        heartbeats.id().write(call.metadata_mut());
        let response = client.follow(call).await.map_err(|status| {
            remote.peer.metrics.errors.inc();
            errors::call_failure(&status, &remote.description)
        })?;

        let has_heartbeats = FollowId::read(response.metadata()) == Some(heartbeats.id());
        if has_heartbeats {
            heartbeats.start(&remote.peer, &slot.connection);
        }
        Ok(Box::new(OpenFollow {
            remote,
            events: response.into_inner(),
            reader: LineReader::default(),
            parts: BytesMut::new(),
            heartbeats: has_heartbeats.then_some(heartbeats),
            _slot: slot,
        }))
    }
}

impl OpenFollow {
    /// Returns the next event, or the reason why the follow has ended.
    async fn next_event(&mut self) -> Result<FollowEvent, String> {
        use proto::follow_event::What;
        loop {
            let message = tokio::select! {
                biased;
                message = self.events.message() => message,
                Some(idle) = async { Some(self.heartbeats.as_mut()?.next_idle().await) } => return Ok(idle),
            };
            let message = match message {
                Ok(Some(message)) => message,
                Ok(None) => return Err(self.failed(FOLLOW_ENDED)),
                Err(status) => return Err(self.failed(&errors::status_reason(&status))),
            };
            let message = match message.what {
                Some(What::Part(part)) => match self.add_part(&part.data, part.last) {
                    Ok(Some(message)) => message,
                    Ok(None) => continue,
                    Err(error) => return Err(self.failed(&error.to_string())),
                },
                what => proto::FollowEvent { what },
            };

            let event = responses::decode_event(message, &mut self.reader);
            let event = event.map_err(|error| self.failed(&error.to_string()))?;
            if let Some(heartbeats) = &mut self.heartbeats {
                heartbeats.record(&event);
            }
            return Ok(event);
        }
    }

    /// Adds a part of an event. Returns the event once it is complete.
    fn add_part(&mut self, data: &Bytes, last: bool) -> Result<Option<proto::FollowEvent>, DecodeError> {
        if self.parts.len() + data.len() > MAX_EVENT_BYTES {
            return Err(DecodeError("an event is too large"));
        }
        self.parts.extend_from_slice(data);
        if !last {
            return Ok(None);
        }
        let event = std::mem::take(&mut self.parts).freeze();
        proto::FollowEvent::decode(event).map(Some).map_err(|_| DecodeError("an unknown event"))
    }

    fn failed(&self, reason: &str) -> String {
        self.remote.peer.metrics.errors.inc();
        format!("{}: {reason}", self.remote.description)
    }
}
