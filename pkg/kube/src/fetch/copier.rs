//! Copies the capture of a receiver piece by piece into a local one. It knows nothing of
//! Kubernetes, only the address of the receiver.
//!
//! Invariant: the cursor moves only after its lines are in the local capture. It is saved there, so
//! that a later command goes on at it.

use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use hyper::header::{HeaderMap, HeaderValue};
use serde::{Deserialize, Serialize};
use tailwater_capture::{Cursor, Origin, PushFormat};
use tailwater_client::{Endpoint, HttpClient, HttpResponse, TlsOptions};
use tailwater_private::files::{Durability, Replacement};
use tailwater_recorder::Receiver as LocalReceiver;
use tailwater_recorder::handover::{CURSOR_HEADER, MISSING_HEADER};
use tokio::task::block_in_place;

use crate::{Error, ErrorKind};

const STATE_FILE: &str = ".receiver.json";
const STATE_VERSION: u32 = 1;
/// A tunnel can die without a sign.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);

/// The content of [`STATE_FILE`].
#[derive(Serialize, Deserialize)]
pub(crate) struct State {
    version: u32,
    /// The pod that the cursor belongs to.
    uid: String,
    /// True if the command with this folder has started the receiver.
    pub(super) is_owner: bool,
    cursor: Cursor,
}

impl State {
    /// The state of a folder that has no line of this receiver yet.
    pub(super) fn new(uid: &str, is_owner: bool) -> Self {
        Self { version: STATE_VERSION, uid: uid.to_owned(), is_owner, cursor: Cursor::default() }
    }

    /// The state of a folder that has lines of this receiver.
    pub(crate) fn read(dir: &Path, uid: &str) -> Option<Self> {
        let state: Self = serde_json::from_slice(&std::fs::read(dir.join(STATE_FILE)).ok()?).ok()?;
        (state.version == STATE_VERSION && state.uid == uid).then_some(state)
    }
}

pub(super) struct Copier {
    client: HttpClient,
    file: PathBuf,
    pub(super) state: State,
}

impl Copier {
    /// Continues at the state in `dir` if that is of the same pod, and else begins with `fresh`.
    pub(super) fn new(address: SocketAddr, credentials: HeaderMap, dir: &Path, fresh: State) -> Result<Self, Error> {
        let endpoint = Endpoint::parse(&format!("http://{address}"), credentials, &TlsOptions::default());
        let endpoint = endpoint.map_err(|error| Error::new(ErrorKind::Usage, error.to_string()))?;

        let file = dir.join(STATE_FILE);
        let saved: serde_json::Value =
            serde_json::from_slice(&std::fs::read(&file).unwrap_or_default()).unwrap_or_default();
        if saved["version"].as_u64() > Some(STATE_VERSION.into()) {
            return Err(Error::failed(format!("{}: a newer version wrote it", file.display())));
        }

        let state = State::read(dir, &fresh.uid).unwrap_or(fresh);
        Ok(Self { client: HttpClient::new(Arc::new(endpoint)), file, state })
    }

    pub(super) fn save(&self) -> Result<(), Error> {
        let json = serde_json::to_vec(&self.state).unwrap_or_default();
        let written = Replacement::new(&self.file, Durability::Unsynced).write(json);
        written.map_err(|error| Error::failed(format!("cannot write {}: {error}", self.file.display())))
    }

    /// Removes the state, after the receiver is deleted.
    pub(super) fn forget(&self) {
        let _never_saved = std::fs::remove_file(&self.file);
    }

    /// Posts the cursor. If the connection breaks, `tunnel_error` may know why. Cancel-safe.
    pub(super) async fn request(
        &mut self,
        path: &str,
        tunnel_error: impl FnOnce() -> Option<Error>,
    ) -> Result<HttpResponse, Error> {
        let body = serde_json::to_vec(&self.state.cursor).unwrap_or_default().into();

        let problem =
            match tokio::time::timeout(REQUEST_TIMEOUT, self.client.post(path, "application/json", body)).await {
                Ok(Ok(response)) if response.status.is_success() => return Ok(response),
                Ok(Ok(response)) => format!("the receiver returned {}: {:.200}", response.status, response.text()),
                Ok(Err(_)) => match tunnel_error() {
                    Some(error) => return Err(error),
                    None => "the tunnel has broken".to_owned(),
                },
                Err(_) => "the tunnel has stalled".to_owned(),
            };
        Err(Error::new(ErrorKind::Network, problem))
    }

    /// Writes a piece into the local capture. Returns false if it had no line.
    pub(super) async fn store(&mut self, piece: HttpResponse, local: &Arc<LocalReceiver>) -> Result<bool, Error> {
        let header = |name: &str| piece.headers.get(name).map_or(&b""[..], HeaderValue::as_bytes);
        let cursor: Cursor = serde_json::from_slice(header(CURSOR_HEADER))
            .map_err(|_| Error::failed("the receiver's response has no cursor"))?;

        let has_lines = !piece.body.is_empty();
        if has_lines {
            let origin = Origin { address: Ipv4Addr::LOCALHOST.into(), format: PushFormat::Raw, began: Instant::now() };
            if let Err(error) = local.store(origin, HeaderMap::new(), piece.body.clone()).await {
                if tailwater_client::is_temporary(error.status) {
                    return Err(Error::failed(error.text));
                }
                // Another attempt would be refused too, and would keep all later lines waiting.
                let lines = memchr::memchr_iter(b'\n', &piece.body).count() as u64;
                block_in_place(|| local.report_gap(lines, &error.text));
            }
        }

        let missing: u64 = serde_json::from_slice(header(MISSING_HEADER)).unwrap_or(0);
        if missing > 0 {
            let reason = "the disk cap in the cluster deleted them before they were fetched";
            block_in_place(|| local.report_gap(missing, reason));
        }

        if cursor != self.state.cursor {
            self.state.cursor = cursor;
            self.save()?;
        }
        Ok(has_lines)
    }
}
