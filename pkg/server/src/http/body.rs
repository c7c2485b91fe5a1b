//! Reception of request bodies, within a size limit, a time limit, and a memory limit for all
//! bodies together.

use std::sync::Arc;
use std::time::Duration;

use axum::body::{Body, HttpBody};
use axum::http::StatusCode;
use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::api_error::ApiError;

/// Memory limit for all request bodies that are being received or processed.
pub(crate) const MAX_BODY_MEMORY_BYTES: usize = 1 << 30;

/// Largest buffer that is allocated before any data has arrived, whatever the declared length is.
const MAX_TRUSTED_LENGTH: usize = 1 << 20;

/// Memory used by request bodies.
#[derive(Debug, Default)]
pub(crate) struct BodyMemory(Mutex<usize>);

impl BodyMemory {
    pub(crate) fn bytes(&self) -> usize {
        *self.0.lock()
    }

    fn try_reserve(&self, by: usize) -> bool {
        let mut bytes = self.0.lock();
        let fits = MAX_BODY_MEMORY_BYTES - *bytes >= by;
        if fits {
            *bytes += by;
        }
        fits
    }
}

/// A request body. It counts towards [`MAX_BODY_MEMORY_BYTES`] until it is dropped.
#[derive(Debug)]
pub(crate) struct RequestBody {
    bytes: Vec<u8>,
    reserved: usize,
    body_memory: Arc<BodyMemory>,
}

impl std::ops::Deref for RequestBody {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        &self.bytes
    }
}

impl AsRef<[u8]> for RequestBody {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

impl Drop for RequestBody {
    fn drop(&mut self) {
        *self.body_memory.0.lock() -= self.reserved;
    }
}

impl RequestBody {
    /// Creates a body from bytes that did not arrive as an HTTP body.
    ///
    /// # Errors
    /// 503 if all bodies together use too much memory.
    pub(crate) fn from_bytes(bytes: Vec<u8>, body_memory: &Arc<BodyMemory>) -> Result<Self, ApiError> {
        if !body_memory.try_reserve(bytes.len()) {
            return Err(overloaded());
        }
        Ok(Self { reserved: bytes.len(), bytes, body_memory: Arc::clone(body_memory) })
    }

    fn append(&mut self, chunk: &[u8]) -> Result<(), ApiError> {
        if !self.body_memory.try_reserve(chunk.len()) {
            return Err(overloaded());
        }
        self.reserved += chunk.len();
        self.bytes.extend_from_slice(chunk);
        Ok(())
    }
}

/// Receives a body of at most `cap` bytes.
///
/// # Errors
/// 413 if the body is larger than `cap`, 503 if all bodies together use too much memory or after
/// `timeout`, 499 if the client disconnects.
pub(crate) async fn collect(
    body: Body,
    cap: usize,
    timeout: Duration,
    body_memory: &Arc<BodyMemory>,
) -> Result<RequestBody, ApiError> {
    let collecting = receive(body, cap, body_memory);
    tokio::time::timeout(timeout, collecting).await.unwrap_or_else(|_elapsed| {
        let text = format!("the request body did not arrive within {timeout:?} (server.http_server_read_timeout)");
        // Senders drop their batch after 408, and retry after 503.
        Err(ApiError::new(StatusCode::SERVICE_UNAVAILABLE, text).retry_after(1))
    })
}

async fn receive(mut body: Body, cap: usize, body_memory: &Arc<BodyMemory>) -> Result<RequestBody, ApiError> {
    let too_large = |size: usize| {
        let text = format!("request body too large: message size too large than max ({size} vs {cap})");
        ApiError::new(StatusCode::PAYLOAD_TOO_LARGE, text)
    };

    let declared = body.size_hint().exact().map_or(0, |n| usize::try_from(n).unwrap_or(usize::MAX));
    if declared > cap {
        return Err(too_large(declared));
    }

    let bytes = Vec::with_capacity(declared.min(MAX_TRUSTED_LENGTH));
    let mut collected = RequestBody { bytes, reserved: 0, body_memory: Arc::clone(body_memory) };
    loop {
        let frame = std::future::poll_fn(|cx| std::pin::Pin::new(&mut body).poll_frame(cx)).await;
        match frame {
            None => return Ok(collected),
            // The client is gone, so this status appears only in metrics.
            Some(Err(_broken_off)) => return Err(ApiError::cancelled()),
            Some(Ok(frame)) => {
                let Some(chunk) = frame.data_ref() else { continue };
                if chunk.len() > cap - collected.bytes.len() {
                    return Err(too_large(cap.saturating_add(1)));
                }
                collected.append(chunk)?;
                // Waiting for the end would take a timer and another poll of the connection.
                if body.is_end_stream() {
                    return Ok(collected);
                }
            }
        }
    }
}

/// Memory limit for all pushes that are being decoded on blocking threads.
pub(crate) const MAX_DECODE_BYTES: usize = 512 << 20;

/// Pushes that cannot expand to more than this are decoded in place, outside the budget.
pub(crate) const MAX_INLINE_DECODE_BYTES: usize = 1 << 20;

/// Smallest share of the budget that a push takes. It limits the number of threads that decode.
const MIN_DECODE_SHARE: usize = MAX_DECODE_BYTES / 16;

/// Size of one semaphore permit. Tokio's semaphore has fewer permits than the budget has bytes.
const PERMIT_BYTES: usize = 1 << 10;

/// Memory budget for decoding large or compressed pushes.
#[derive(Clone, Debug)]
pub(crate) struct DecodeBudget(Arc<Semaphore>);

impl Default for DecodeBudget {
    fn default() -> Self {
        Self(Arc::new(Semaphore::new(MAX_DECODE_BYTES / PERMIT_BYTES)))
    }
}

impl DecodeBudget {
    /// Bytes in use.
    pub(crate) fn bytes(&self) -> usize {
        MAX_DECODE_BYTES.saturating_sub(self.0.available_permits() * PERMIT_BYTES)
    }

    /// Waits until the budget has room for a push that may expand to `bytes`. Larger requests than
    /// the whole budget get all of it.
    ///
    /// # Errors
    /// 503 after `timeout`.
    pub(crate) async fn acquire(&self, bytes: usize, timeout: Duration) -> Result<OwnedSemaphorePermit, ApiError> {
        let share = bytes.clamp(MIN_DECODE_SHARE, MAX_DECODE_BYTES) / PERMIT_BYTES;
        let taking = Arc::clone(&self.0).acquire_many_owned(u32::try_from(share).unwrap_or(u32::MAX));
        // The semaphore is never closed.
        match tokio::time::timeout(timeout, taking).await {
            Ok(Ok(reserved)) => Ok(reserved),
            _ => Err(overloaded()),
        }
    }
}

fn overloaded() -> ApiError {
    ApiError::new(StatusCode::SERVICE_UNAVAILABLE, "The server cannot accept more requests at this time.")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn decode_budget_delays_large_pushes_up_to_the_timeout() {
        let budget = DecodeBudget::default();
        let timeout = Duration::from_secs(30);
        let first = budget.acquire(MAX_DECODE_BYTES / 2, timeout).await.unwrap();
        let second = budget.acquire(usize::MAX, timeout);
        assert_eq!(second.await.unwrap_err().status, 503);
        let small = budget.acquire(1, timeout).await.unwrap();
        assert_eq!(budget.bytes(), MAX_DECODE_BYTES / 2 + MIN_DECODE_SHARE);
        drop((first, small));
        let everything = budget.acquire(usize::MAX, timeout).await.unwrap();
        assert_eq!(budget.bytes(), MAX_DECODE_BYTES);
        drop(everything);
        assert_eq!(budget.bytes(), 0);
    }

    #[tokio::test]
    async fn bodies_are_capped_and_counted() {
        let body_memory = Arc::<BodyMemory>::default();
        let second = Duration::from_secs(1);
        let body = collect(Body::from("12345"), 5, second, &body_memory).await.unwrap();
        assert_eq!((&body[..], body_memory.bytes()), (&b"12345"[..], 5));
        drop(body);
        assert_eq!(body_memory.bytes(), 0);

        let error = collect(Body::from("123456"), 5, second, &body_memory).await.unwrap_err();
        assert_eq!(error.status, 413);
        assert_eq!(error.text, "request body too large: message size too large than max (6 vs 5)");

        *body_memory.0.lock() = MAX_BODY_MEMORY_BYTES - 2;
        let error = collect(Body::from("123"), 5, second, &body_memory).await.unwrap_err();
        assert_eq!(error.status, 503);
        assert_eq!(body_memory.bytes(), MAX_BODY_MEMORY_BYTES - 2);
    }
}
