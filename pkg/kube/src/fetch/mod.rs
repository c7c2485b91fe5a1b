//! Brings the lines of a receiver in a cluster to this machine, through a tunnel that may break.
//!
//! Invariant: `recv` deletes only the receiver that it has started, and only after it has all its
//! lines.

mod copier;

use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures_util::future::LocalBoxFuture;
use tailwater_client::HttpResponse;
use tailwater_model::Backoff;
use tailwater_recorder::Receiver as LocalReceiver;
use tailwater_recorder::handover::{CLOSE_PATH, LINES_PATH};
use tokio::task::block_in_place;
use tokio::time::sleep;

use self::copier::Copier;
pub(crate) use self::copier::State;
use crate::tunnel::Tunnel;
use crate::{Cluster, Error, ErrorKind, Receiver, ReceiverSpec};

const POLL_INTERVAL: Duration = Duration::from_millis(250);
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(200), Duration::from_secs(5));
/// The status of a pod shows a crash within this time.
const CRASH_DELAY: Duration = Duration::from_secs(10);
/// The time for which a command tries to get the last lines.
pub(crate) const DRAIN_TIMEOUT: Duration = Duration::from_secs(20);

/// The receiver that a `recv --in-cluster` works with.
pub enum Attachment {
    /// One that runs already.
    Adopt(Receiver),
    /// A new one, which is deleted at the end.
    Create(ReceiverSpec),
}

/// The fate of a receiver while its last lines are fetched.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Drain {
    /// It refuses further pushes, so the copy is complete.
    Close,
    /// It goes on for others.
    LeaveOpen,
}

/// The connection between a receiver in a cluster and a local folder.
pub struct Fetcher<'a> {
    cluster: &'a Cluster,
    remote: Receiver,
    tunnel: Tunnel,
    copier: Copier,
    /// True if the receiver has ended, and its capture with it.
    is_lost: bool,
}

impl<'a> Fetcher<'a> {
    pub(crate) async fn open(
        cluster: &'a Cluster,
        remote: Receiver,
        dir: &Path,
        is_owner: bool,
    ) -> Result<Self, Error> {
        let credentials = remote.credentials(cluster).await?;
        let tunnel = remote.tunnel(cluster).await?;
        let copier = Copier::new(tunnel.address(), credentials, dir, State::new(remote.uid(), is_owner))?;
        Ok(Self { cluster, remote, tunnel, copier, is_lost: false })
    }

    /// Starts or adopts a receiver for the capture in `dir`, and waits until it runs.
    ///
    /// # Errors
    /// It does not start, no tunnel is allowed, or `interrupt` comes first. A new receiver is
    /// deleted then.
    pub fn attach<'f>(
        cluster: &'a Cluster,
        attachment: Attachment,
        dir: &'f Path,
        interrupt: LocalBoxFuture<'f, ()>,
    ) -> LocalBoxFuture<'f, Result<Self, Error>>
    where
        'a: 'f,
    {
        Box::pin(async move {
            let is_new = matches!(attachment, Attachment::Create(_));
            let remote = match attachment {
                Attachment::Adopt(found) => found,
                Attachment::Create(spec) => Receiver::create(cluster, &spec).await?,
            };

            let mut fetcher = Self::open(cluster, remote, dir, is_new).await?;
            fetcher.copier.save()?;
            if !is_new {
                cluster.note(format!("Adopting Pod/logtap-receiver in the namespace {}", cluster.namespace()));
            }

            let Err(error) = fetcher.wait_until_usable(interrupt).await else { return Ok(fetcher) };
            if is_new {
                if let Err(error) = fetcher.remote.delete(cluster).await {
                    cluster.warn(error.to_string());
                }
                fetcher.forget();
            }
            Err(error)
        })
    }

    async fn wait_until_usable(&mut self, interrupt: impl Future<Output = ()>) -> Result<(), Error> {
        tokio::select! {
            result = self.remote.wait_while(self.cluster, Receiver::not_running_reason) => result?,
            () = interrupt => return Err(Error::failed("interrupted before the receiver has started")),
        }

        // Without the right to a tunnel, no line would ever come home. Other failures may pass.
        match self.request(LINES_PATH).await {
            Err(error) if error.kind == ErrorKind::Permission => Err(error),
            _ => Ok(()),
        }
    }

    /// The receiver in the cluster.
    pub fn remote(&self) -> &Receiver {
        &self.remote
    }

    /// The port on this machine that leads to the receiver.
    pub fn local_address(&self) -> SocketAddr {
        self.tunnel.address()
    }

    /// Returns true if a command with this folder has started the receiver.
    pub fn is_owner(&self) -> bool {
        self.copier.state.is_owner
    }

    /// Copies lines until `stop`, and then the last ones. It ends early if the receiver does.
    ///
    /// # Errors
    /// The last lines cannot be fetched. The receiver must stay then.
    pub fn copy_until<'f>(
        &'f mut self,
        local: &'f Arc<LocalReceiver>,
        stop: LocalBoxFuture<'f, ()>,
    ) -> LocalBoxFuture<'f, Result<(), Error>> {
        Box::pin(async move {
            self.follow(local, stop).await;

            let drain = if self.is_owner() { Drain::Close } else { Drain::LeaveOpen };
            self.drain(local, drain).await.map_err(receiver_stays)
        })
    }

    /// Deletes the receiver if it belongs to this folder. The local capture must be finished.
    ///
    /// # Errors
    /// The cluster refuses, or the receiver has ended before its last lines were fetched.
    pub fn detach(self) -> LocalBoxFuture<'a, Result<(), Error>> {
        Box::pin(async move {
            if self.is_owner() {
                self.remote.delete(self.cluster).await?;
                self.forget();
            }

            if self.is_lost { Err(Error::failed("the receiver in the cluster has ended; see --ttl")) } else { Ok(()) }
        })
    }

    /// Removes the cursor from the folder.
    pub(crate) fn forget(&self) {
        self.copier.forget();
    }

    /// Returns true if the receiver has ended before its last lines were fetched.
    pub(crate) fn is_lost(&self) -> bool {
        self.is_lost
    }

    /// Returns true if the receiver has lines that the folder lacks. Waits out a crash.
    pub(crate) async fn has_new_lines(&mut self) -> Result<bool, Error> {
        let mut deadline = Instant::now() + CRASH_DELAY;
        let mut has_waited = false;
        loop {
            let error = match self.request(LINES_PATH).await {
                Ok(piece) => return Ok(!piece.body.is_empty()),
                Err(error) => error,
            };
            if error.kind == ErrorKind::Permission || Instant::now() >= deadline {
                return Err(error);
            }

            sleep(POLL_INTERVAL).await;
            self.remote.refresh(self.cluster).await?;
            if self.remote.is_restarting() && !has_waited {
                self.remote.wait_while(self.cluster, Receiver::not_running_reason).await?;
                has_waited = true;
                deadline = Instant::now() + DRAIN_TIMEOUT;
            }
        }
    }

    /// Sends a request through the tunnel. Cancel-safe.
    async fn request(&mut self, path: &str) -> Result<HttpResponse, Error> {
        self.copier.request(path, || self.tunnel.failure()).await
    }

    /// Returns true, and notes it in the capture, if the receiver has ended.
    async fn has_ended(&mut self, local: &LocalReceiver) -> bool {
        let end = match self.remote.refresh(self.cluster).await {
            Ok(()) => self.remote.end_reason(),
            Err(error) if error.kind == ErrorKind::NotFound => Some(error.to_string()),
            Err(_) => None,
        };

        if let Some(reason) = end {
            let reason = format!("the receiver in the cluster has ended before its last lines were fetched: {reason}");
            block_in_place(|| local.report_gap(0, &reason));
            self.is_lost = true;
        }
        self.is_lost
    }

    /// Copies lines until `stop`, or until the receiver has ended.
    async fn follow(&mut self, local: &Arc<LocalReceiver>, stop: impl Future) {
        let mut stop = std::pin::pin!(stop);
        let mut backoff = BACKOFF;
        let mut is_failing = false;

        loop {
            // Only the request may be cancelled. A piece that has arrived is stored.
            let piece = tokio::select! {
                _ = &mut stop => return,
                piece = self.request(LINES_PATH) => piece,
            };
            let stored = match piece {
                Ok(piece) => self.copier.store(piece, local).await,
                Err(error) => Err(error),
            };

            let delay = match stored {
                Ok(has_lines) => {
                    if is_failing {
                        self.cluster.note("lines are fetched again");
                    }
                    is_failing = false;
                    backoff.reset();
                    if has_lines { POLL_INTERVAL / 10 } else { POLL_INTERVAL }
                }
                Err(_) if self.has_ended(local).await => return,
                Err(error) => {
                    if !is_failing {
                        self.cluster.warn(format!("{error}; lines wait in the cluster, retrying"));
                    }
                    is_failing = true;
                    backoff.next_delay()
                }
            };

            tokio::select! {
                _ = &mut stop => return,
                () = sleep(delay) => {}
            }
        }
    }

    /// Copies all lines that the receiver has.
    ///
    /// # Errors
    /// Nothing could be fetched for [`DRAIN_TIMEOUT`].
    pub(crate) async fn drain(&mut self, local: &Arc<LocalReceiver>, drain: Drain) -> Result<(), Error> {
        let began = Instant::now();
        let mut last_success = began;
        let mut must_close = drain == Drain::Close;
        let mut has_waited = false;
        let mut backoff = BACKOFF;
        block_in_place(|| local.mark_as_copy());

        while !self.is_lost {
            let attempt = async {
                if must_close {
                    self.request(CLOSE_PATH).await?;
                    must_close = false;
                }
                let piece = self.request(LINES_PATH).await?;
                self.copier.store(piece, local).await
            };

            let result = attempt.await;
            // A receiver that has been started again takes pushes again.
            must_close |= result.is_err() && drain == Drain::Close;
            match result {
                Ok(false) => break,
                // A receiver that stays open may never run out of lines.
                Ok(true) if drain == Drain::LeaveOpen && began.elapsed() > DRAIN_TIMEOUT => break,
                Ok(true) => last_success = Instant::now(),
                Err(_) if self.has_ended(local).await => {}
                Err(_) if self.remote.is_restarting() && !has_waited => {
                    self.remote.wait_while(self.cluster, Receiver::not_running_reason).await?;
                    has_waited = true;
                    last_success = Instant::now();
                }
                Err(error) if last_success.elapsed() >= DRAIN_TIMEOUT || error.kind == ErrorKind::Permission => {
                    return Err(error);
                }
                Err(_) => sleep(backoff.next_delay()).await,
            }
        }
        Ok(())
    }
}

/// Words a failure after which the receiver is kept for its lines.
pub(crate) fn receiver_stays(error: Error) -> Error {
    let advice = "The receiver stays with its capture; the same command goes on where this one has stopped";
    error.reworded(|text| format!("the last lines cannot be fetched: {text}. {advice}"))
}

#[cfg(test)]
mod tests;
