//! Copies the capture of a receiver in a cluster into a local one, through a tunnel that may break.
//!
//! Invariant: the cursor moves only after its lines are in the local capture. It is saved there, so
//! that a later command goes on at it.

use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use hyper::header::{AUTHORIZATION, HeaderMap};
use serde::{Deserialize, Serialize};
use tailwater_capture::{Cursor, Origin, PushFormat};
use tailwater_client::{Endpoint, HttpClient, HttpResponse, TlsOptions};
use tailwater_kube::{Cluster, ErrorKind, Tunnel};
use tailwater_model::Backoff;
use tailwater_model::format::capture::count;
use tailwater_terminal::print_status;

use crate::capture::commands::warn;
use crate::capture::failure::{Cause, Failure};
use crate::capture::recv::Receiver;
use crate::capture::recv::handover::{CLOSE_PATH, CURSOR_HEADER, LINES_PATH, MISSING_HEADER};

const STATE_FILE: &str = ".receiver.json";
const POLL_INTERVAL: Duration = Duration::from_millis(250);
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(200), Duration::from_secs(5));
/// A tunnel can die without a sign.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);

/// The file [`STATE_FILE`], version 1.
#[derive(Default, Serialize, Deserialize)]
pub(super) struct State {
    version: u32,
    uid: String,
    /// True if the command with this folder has started the receiver.
    pub(super) is_owner: bool,
    cursor: Cursor,
}

impl State {
    /// The state of a folder that has lines of this receiver.
    pub(super) fn of(dir: &Path, uid: &str) -> Option<Self> {
        let state: Self = serde_json::from_slice(&std::fs::read(dir.join(STATE_FILE)).ok()?).ok()?;
        (state.version == 1 && state.uid == uid).then_some(state)
    }

    fn is_newer(dir: &Path) -> bool {
        let text = std::fs::read(dir.join(STATE_FILE)).unwrap_or_default();
        serde_json::from_slice::<serde_json::Value>(&text).is_ok_and(|state| state["version"].as_u64() > Some(1))
    }
}

pub(super) struct Fetcher<'a> {
    cluster: &'a Cluster,
    pub(super) remote: tailwater_kube::Receiver,
    pub(super) tunnel: Tunnel,
    client: HttpClient,
    file: PathBuf,
    pub(super) state: State,
    /// The receiver has ended, and its capture with it.
    pub(super) is_lost: bool,
}

impl<'a> Fetcher<'a> {
    pub(super) async fn open(
        cluster: &'a Cluster,
        remote: tailwater_kube::Receiver,
        dir: &Path,
        is_new: bool,
    ) -> Result<Self, Failure> {
        let token = remote.token().and_then(|token| format!("Bearer {token}").parse().ok());
        let token = token
            .ok_or_else(|| Failure::failed("the receiver was started by logtap, which cannot hand its capture over"))?;
        let (tunnel, uid) = (remote.tunnel(cluster).await?, remote.uid().to_owned());
        let url = format!("http://{}", tunnel.address());
        let client = HttpClient::new(Arc::new(Endpoint::parse(
            &url,
            HeaderMap::from_iter([(AUTHORIZATION, token)]),
            &TlsOptions::default(),
        )?));
        if State::is_newer(dir) {
            return Err(Failure::failed(format!("{}: a newer version wrote it", dir.join(STATE_FILE).display())));
        }
        let state =
            State::of(dir, &uid).unwrap_or(State { version: 1, uid, is_owner: is_new, cursor: Cursor::default() });
        Ok(Self { cluster, remote, tunnel, client, file: dir.join(STATE_FILE), state, is_lost: false })
    }

    pub(super) fn save(&self) -> Result<(), Failure> {
        let temporary = self.file.with_added_extension("tmp");
        let written = std::fs::write(&temporary, serde_json::to_vec(&self.state).unwrap_or_default());
        let failed = |error| Failure::failed(format!("cannot write {}: {error}", self.file.display()));
        written.and_then(|()| std::fs::rename(&temporary, &self.file)).map_err(failed)
    }

    /// Removes the state, after the receiver is deleted.
    pub(super) fn forget(&self) {
        let _never_saved = std::fs::remove_file(&self.file);
    }

    /// Posts the cursor. Cancel-safe.
    pub(super) async fn request(&mut self, path: &str) -> Result<HttpResponse, Failure> {
        let body = serde_json::to_vec(&self.state.cursor).unwrap_or_default().into();
        let network = |text: String| Failure::new(Cause::Network, text);
        match tokio::time::timeout(REQUEST_TIMEOUT, self.client.post(path, "application/json", body)).await {
            Ok(Ok(response)) if response.status.is_success() => Ok(response),
            Ok(Ok(response)) => {
                Err(network(format!("the receiver answers {}: {:.200}", response.status, response.text())))
            }
            Ok(Err(_)) => {
                Err(self.tunnel.failure().map_or_else(|| network("the tunnel has broken".to_owned()), Failure::from))
            }
            Err(_) => Err(network("the tunnel has stalled".to_owned())),
        }
    }

    /// Writes a piece into the local capture. Returns false if it had nothing.
    async fn store(&mut self, piece: HttpResponse, local: &Arc<Receiver>) -> Result<bool, Failure> {
        let header = |name: &str| piece.headers.get(name).map_or(&b""[..], |value| value.as_bytes());
        let cursor = serde_json::from_slice(header(CURSOR_HEADER))
            .map_err(|_| Failure::failed("the receiver's answer has no cursor"))?;
        if !piece.body.is_empty() {
            let origin = Origin { address: Ipv4Addr::LOCALHOST.into(), format: PushFormat::Raw, began: Instant::now() };
            match local.store(origin, HeaderMap::new(), piece.body.clone()).await {
                Err(refusal) if tailwater_client::is_temporary(refusal.status) => {
                    return Err(Failure::failed(refusal.text));
                }
                Err(refusal) => {
                    report_gap(local, memchr::memchr_iter(b'\n', &piece.body).count() as u64, &refusal.text)
                }
                Ok(()) => {}
            }
        }
        if let missing @ 1.. = serde_json::from_slice(header(MISSING_HEADER)).unwrap_or(0) {
            report_gap(local, missing, "the disk cap in the cluster deleted them before they were fetched");
        }
        if std::mem::replace(&mut self.state.cursor, cursor) != self.state.cursor {
            self.save()?;
        }
        Ok(!piece.body.is_empty())
    }

    /// Returns true, and notes it in the capture, if the receiver has ended.
    async fn has_ended(&mut self, local: &Receiver) -> bool {
        let end = match self.remote.refresh(self.cluster).await {
            Ok(()) => self.remote.end(),
            Err(error) => (error.kind == ErrorKind::NotFound).then(|| error.to_string()),
        };
        if let Some(reason) = end {
            report_gap(
                local,
                0,
                &format!("the receiver in the cluster has ended before its last lines were fetched: {reason}"),
            );
            self.is_lost = true;
        }
        self.is_lost
    }

    /// Copies lines until `stop`, or until the receiver has ended.
    pub(super) async fn follow(&mut self, local: &Arc<Receiver>, stop: impl Future) {
        let (mut stop, mut backoff, mut has_failed) = (std::pin::pin!(stop), BACKOFF, false);
        loop {
            let piece = tokio::select! {
                _ = &mut stop => return,
                piece = self.request(LINES_PATH) => piece,
            };
            let delay = match async { self.store(piece?, local).await }.await {
                Ok(has_lines) => {
                    std::mem::take(&mut has_failed).then(|| print_status("lines are fetched again"));
                    backoff.reset();
                    if has_lines { POLL_INTERVAL / 10 } else { POLL_INTERVAL }
                }
                Err(_) if self.has_ended(local).await => return,
                Err(failure) => {
                    (!std::mem::replace(&mut has_failed, true))
                        .then(|| warn(format_args!("{}; lines wait in the cluster, retrying", failure.message)));
                    backoff.next_delay()
                }
            };
            tokio::select! {
                _ = &mut stop => return,
                () = tokio::time::sleep(delay) => {}
            }
        }
    }

    /// Copies all lines that the receiver has. With `closes` it takes no further ones.
    ///
    /// # Errors
    /// Nothing could be fetched for `patience`.
    pub(super) async fn finish(
        &mut self,
        local: &Arc<Receiver>,
        closes: bool,
        patience: Duration,
    ) -> Result<(), Failure> {
        let (mut is_open, mut backoff, mut since, began) = (closes, BACKOFF, Instant::now(), Instant::now());
        tokio::task::block_in_place(|| local.mark_as_copy());
        while !self.is_lost {
            let attempt = async {
                if is_open {
                    self.request(CLOSE_PATH).await?;
                    is_open = false;
                }
                let piece = self.request(LINES_PATH).await?;
                self.store(piece, local).await
            };
            match attempt.await {
                // A receiver that stays open may never run out of lines.
                Ok(has_lines) if !has_lines || (!closes && began.elapsed() > patience) => break,
                Ok(_) => since = Instant::now(),
                Err(_) if self.has_ended(local).await => {}
                Err(failure) if since.elapsed() >= patience || failure.cause == Cause::Permission => {
                    return Err(failure);
                }
                Err(_) => tokio::time::sleep(backoff.next_delay()).await,
            }
        }
        Ok(())
    }
}

fn report_gap(local: &Receiver, lines: u64, reason: &str) {
    let amount = if lines == 0 { "lines may be".to_owned() } else { format!("{} are", count(lines, "line")) };
    warn(format_args!("{amount} missing: {reason}"));
    tokio::task::block_in_place(|| local.add_gap(lines, reason));
}
