//! Lines that the owner of a server stores without a connection, as `open` does.

use std::sync::Arc;
use std::time::Duration;

use axum::http::header::CONTENT_TYPE;
use axum::http::{HeaderMap, HeaderValue, StatusCode};
use tailwater_model::TenantId;

use super::decoder::{PushDecoder, PushFormat};
use crate::Error;
use crate::app::App;
use crate::http::body::RequestBody;

/// The log refuses pushes while it is full, until a block is written.
const RETRY_DELAY: Duration = Duration::from_millis(50);
const MAX_ATTEMPTS: usize = 1200;

/// The state of the lines that a [`Loader`] stores.
#[derive(Clone, Debug, Default)]
pub struct LoadState {
    /// The parameters with which the web page opens if its address has none.
    pub view: String,
    /// A sentence for the web page. `None` if no lines are to come.
    pub progress: Option<String>,
    /// The reasons why lines are missing. Every answer to a query carries them.
    pub warnings: Vec<String>,
}

/// Stores lines as the tenant of a server without authentication.
pub struct Loader(pub(crate) Arc<App>);

impl Loader {
    /// Stores a push of protobuf in snappy. Returns why some of its lines were refused, if any
    /// were.
    ///
    /// # Errors
    /// The server cannot store lines.
    pub async fn push(&self, body: &[u8]) -> Result<Option<String>, Error> {
        let distributor = &self.0.distributor;
        let mut attempts = 1..MAX_ATTEMPTS;
        let tenant = TenantId::parse("fake").map_err(|error| Error::Storage(error.to_string()))?;
        let headers = HeaderMap::from_iter([(CONTENT_TYPE, HeaderValue::from_static("application/x-protobuf"))]);

        loop {
            let push = async {
                let body = RequestBody::from_bytes(body.to_vec(), distributor.body_memory())?;
                let outcome =
                    distributor.push(&tenant, PushDecoder::new(PushFormat::LokiV1, headers.clone()), body).await?;
                outcome.error().map_or(Ok(()), Err)
            };
            match push.await {
                Ok(()) => return Ok(None),
                Err(error) if error.status.is_client_error() && error.status != StatusCode::TOO_MANY_REQUESTS => {
                    return Ok(Some(error.text));
                }
                Err(error) if attempts.next().is_none() => return Err(Error::Storage(error.text)),
                Err(_) => tokio::time::sleep(RETRY_DELAY).await,
            }
        }
    }

    /// Tells the clients of the server how far its lines are loaded.
    pub fn set_state(&self, state: LoadState) {
        *self.0.load_state.lock() = Some(state);
    }
}
