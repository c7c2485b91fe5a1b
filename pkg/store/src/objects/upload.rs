//! Multipart uploads of large objects. Parts are uploaded concurrently and retried separately.
//!
//! The object appears only with the last step. If the response to that step is lost, a retry finds
//! no upload, but an object of the expected size. Failed uploads are aborted as far as the server
//! allows. Uploads whose process died must be removed by a lifecycle rule of the bucket ("abort
//! incomplete multipart uploads").

use bytes::Bytes;
use futures_util::stream::{StreamExt, TryStreamExt, iter};
use object_store::multipart::{MultipartStore, PartId};
use object_store::path::Path;
use object_store::{ObjectStoreExt, PutPayload};

use super::ObjectsInner;
use super::failure::ObjectError;
use super::metrics::Operation;
use super::retry::Retry;
use crate::Error;

/// Size of a part in bytes. Larger objects are uploaded in parts.
pub(super) const PART_BYTES: usize = 16 << 20;

/// Maximum number of parts of an object that are uploaded concurrently.
const MAX_CONCURRENT_PARTS: usize = 4;

/// Writes an object in parts.
pub(super) async fn put_in_parts(
    inner: &ObjectsInner,
    store: &dyn MultipartStore,
    path: &str,
    location: &Path,
    chunks: &[Bytes],
) -> Result<(), ObjectError> {
    let new_retry = || Retry::new(inner, Operation::Put, path);
    let id = new_retry().run(|| store.create_multipart(location)).await?;
    let uploaded = iter(parts_of(chunks).into_iter().enumerate())
        .map(|(number, part)| {
            let id = &id;
            async move { new_retry().run(|| store.put_part(location, id, number, part.clone())).await }
        })
        .buffered(MAX_CONCURRENT_PARTS)
        .try_collect::<Vec<_>>()
        .await;
    let result = match uploaded {
        Ok(parts) => complete(inner, store, path, location, &id, &parts, chunks).await,
        Err(failure) => Err(upload_error(failure, new_retry().what())),
    };
    if result.is_err() {
        let aborted = new_retry().attempt(store.abort_multipart(location, &id)).await;
        if let Err(failure) = aborted {
            tracing::debug!(path, ?failure, "cannot take back an upload");
        }
    }
    result
}

async fn complete(
    inner: &ObjectsInner,
    store: &dyn MultipartStore,
    path: &str,
    location: &Path,
    id: &String,
    parts: &[PartId],
    chunks: &[Bytes],
) -> Result<(), ObjectError> {
    let mut retry = Retry::new(inner, Operation::Put, path);
    let size = chunks.iter().map(|chunk| chunk.len() as u64).sum::<u64>();
    let failure = match retry.run(|| store.complete_multipart(location, id, parts.to_vec())).await {
        Ok(_) => return Ok(()),
        Err(failure) => failure,
    };
    // Servers differ in their response for an upload that is already complete.
    if retry.is_repeated() {
        match Retry::new(inner, Operation::Put, path).run(|| inner.store.head(location)).await {
            Ok(meta) if meta.size == size => return Ok(()),
            Err(unknown @ ObjectError::Permanent(_)) => return Err(unknown),
            _ => {}
        }
    }
    Err(upload_error(failure, retry.what()))
}

/// Converts the error of an upload. A missing upload does not mean that the object is missing.
fn upload_error(failure: ObjectError, what: &str) -> ObjectError {
    match failure {
        ObjectError::NotFound => {
            let reason = "the server has lost the upload".to_owned();
            ObjectError::Permanent(Error::Unavailable { what: what.to_owned(), reason })
        }
        failure => failure,
    }
}

/// Splits the content into parts of [`PART_BYTES`]; the last one may be shorter.
fn parts_of(chunks: &[Bytes]) -> Vec<PutPayload> {
    let mut parts = Vec::new();
    let mut part = Vec::new();
    let mut room = PART_BYTES;
    for chunk in chunks {
        let mut rest = chunk.clone();
        while !rest.is_empty() {
            let piece = rest.split_to(room.min(rest.len()));
            room -= piece.len();
            part.push(piece);
            if room == 0 {
                parts.push(std::mem::take(&mut part).into_iter().collect());
                room = PART_BYTES;
            }
        }
    }
    if !part.is_empty() {
        parts.push(part.into_iter().collect());
    }
    parts
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parts_contain_all_bytes_in_equal_sizes() {
        let chunks: Vec<_> =
            [3, PART_BYTES, 0, PART_BYTES * 2 - 3, 7].map(|len| Bytes::from(vec![len as u8; len])).to_vec();
        let parts = parts_of(&chunks);
        let sizes: Vec<_> = parts.iter().map(PutPayload::content_length).collect();
        assert_eq!(sizes, [PART_BYTES, PART_BYTES, PART_BYTES, 7]);
        let all: Vec<u8> = parts.iter().flat_map(|part| part.iter().flatten().copied().collect::<Vec<_>>()).collect();
        assert!(all == chunks.concat());
    }
}
