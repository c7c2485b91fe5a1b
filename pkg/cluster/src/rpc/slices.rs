//! Encoding of slices, and the scanner on another member.

use std::sync::Arc;

use bytes::Bytes;
use tailwater_model::{LogId, Seq, Timestamp};
use tailwater_wire::log::{
    ActiveDelete, LogFuture, SampledSeries, SamplesRequest, SelectRequest, SelectedLines, Slice, SliceBlock, SliceKey,
    SliceScanner,
};
use tonic::Status;

use super::peer::Peer;
use super::queries::CompiledQueries;
use super::remote_log::{RemoteLog, ResponseLimit};
use super::requests::{decode_log_id, encode_log_id, encode_samples, encode_select};
use super::{proto, responses};

/// Scanner of slices on another member. Each call is one attempt.
struct RemoteScanner(Arc<Peer>);

impl Peer {
    /// Returns the peer's scanner of slices. Members of protocol version 1 refuse its calls.
    #[must_use]
    pub fn slice_scanner(self: &Arc<Self>) -> Arc<dyn SliceScanner> {
        Arc::new(RemoteScanner(Arc::clone(self)))
    }
}

impl SliceScanner for RemoteScanner {
    fn select(&self, request: SelectRequest, slice: Slice) -> LogFuture<SelectedLines> {
        let remote = RemoteLog::of_blocks(Arc::clone(&self.0), slice.own_log);
        let limit = ResponseLimit::Requested(request.max_bytes);
        let request = Some(encode_select(slice.own_log, &request));
        let message = proto::SelectSliceRequest { request, slice: Some(encode_slice(&slice)) };

        Box::pin(async move {
            let response = remote.client().await?.select_slice(message).await;
            remote.read_response::<responses::SelectBuilder>(response, limit).await
        })
    }

    fn samples(&self, request: SamplesRequest, slice: Slice) -> LogFuture<SampledSeries> {
        let remote = RemoteLog::of_blocks(Arc::clone(&self.0), slice.own_log);
        let limit = ResponseLimit::Requested(request.max_bytes);
        let request = Some(encode_samples(slice.own_log, &request));
        let message = proto::SamplesSliceRequest { request, slice: Some(encode_slice(&slice)) };

        Box::pin(async move {
            let response = remote.client().await?.samples_slice(message).await;
            remote.read_response::<responses::SamplesBuilder>(response, limit).await
        })
    }
}

fn encode_slice(slice: &Slice) -> proto::Slice {
    let boundary = |(log, through): &(LogId, Seq)| proto::Boundary { log: encode_log_id(*log), through: through.get() };
    let block = |block: &SliceBlock| proto::SliceBlock {
        path: block.path.to_string(),
        first: block.first.0,
        last: block.last.0,
        lines: block.lines,
    };
    let delete = |delete: &ActiveDelete| proto::SliceDelete {
        id: delete.id.clone(),
        first: delete.first.0,
        last: delete.last.0,
        query: delete.query.to_bytes().into(),
    };

    proto::Slice {
        first: slice.first.0,
        last: slice.last.0,
        blocks: slice.blocks.iter().map(block).collect(),
        own: Some(boundary(&(slice.own_log, slice.own_through))),
        boundaries: slice.boundaries.iter().map(boundary).collect(),
        deletes: slice.deletes.iter().map(delete).collect(),
        cache_key: slice.cache_key.map(|key| Bytes::copy_from_slice(&key)).unwrap_or_default(),
    }
}

pub(super) async fn decode_slice(slice: Option<proto::Slice>, queries: &CompiledQueries) -> Result<Slice, Status> {
    let slice = slice.filter(|slice| slice.first <= slice.last).ok_or_else(|| Status::invalid_argument("no slice"))?;
    let (own_log, own_through) = decode_boundary(&slice.own.unwrap_or_default())?;

    let mut deletes = Vec::new();
    for proto::SliceDelete { id, first, last, query } in slice.deletes {
        let query = queries.log(query).await?;
        deletes.push(ActiveDelete { id, first: Timestamp(first), last: Timestamp(last), query, accepted_before: None });
    }

    Ok(Slice {
        first: Timestamp(slice.first),
        last: Timestamp(slice.last),
        blocks: slice.blocks.into_iter().map(decode_block).collect::<Result<_, _>>()?,
        own_log,
        own_through,
        boundaries: slice.boundaries.iter().map(decode_boundary).collect::<Result<_, _>>()?,
        deletes,
        cache_key: SliceKey::try_from(&slice.cache_key[..]).ok(),
    })
}

fn decode_boundary(boundary: &proto::Boundary) -> Result<(LogId, Seq), Status> {
    let log = decode_log_id(&boundary.log).ok_or_else(|| Status::invalid_argument("no log"))?;
    Ok((log, Seq::new(boundary.through)))
}

fn decode_block(proto::SliceBlock { path, first, last, lines }: proto::SliceBlock) -> Result<SliceBlock, Status> {
    if path.split(['/', '\\']).any(|part| matches!(part, "" | "." | "..")) {
        return Err(Status::invalid_argument("the path of a block is not within the store"));
    }
    // Bounded numbers do not overflow when those of all blocks are added.
    Ok(SliceBlock { path: path.into(), first: Timestamp(first), last: Timestamp(last), lines: lines.min(1 << 40) })
}
