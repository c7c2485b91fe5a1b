//! The beginning and the end of a receiver in a cluster.
//!
//! Invariant: a receiver that runs already is adopted or refused, never replaced.

use std::path::{Path, PathBuf};

use futures_util::future::LocalBoxFuture;
use tailwater_capture::{Recorder, RecorderOptions};
use tailwater_model::format::capture::count;
use tailwater_recorder::{Receiver as LocalReceiver, ReceiverOptions, Reporter};

use crate::fetch::{DRAIN_TIMEOUT, Drain, State, receiver_stays};
use crate::tapped::wait_for_senders;
use crate::{Cluster, Error, ErrorKind, Fetcher, Owner, Receiver, ReceiverSpec, rbac};

const MAX_FILE_BYTES: u64 = 256 << 20;

/// The result of [`deploy()`].
pub struct Deployed {
    /// The receiver of the namespace.
    pub receiver: Receiver,
    /// False if an equal one was there before.
    pub is_new: bool,
}

/// Starts a receiver, unless an equal one runs, and waits until it takes lines. Errors recommend
/// `cleanup_command`.
///
/// # Errors
/// Another receiver is there, the cluster refuses, or the pod does not run. A new one is deleted
/// then.
pub fn deploy<'a>(
    cluster: &'a Cluster,
    wanted: &'a ReceiverSpec,
    cleanup_command: &'a str,
) -> LocalBoxFuture<'a, Result<Deployed, Error>> {
    Box::pin(async move {
        let mut deployed = find_or_create(cluster, wanted, cleanup_command).await?;
        if !cluster.waits() {
            return Ok(deployed);
        }

        let Err(error) = deployed.receiver.wait_while(cluster, Receiver::not_ready_reason).await else {
            return Ok(deployed);
        };
        if deployed.is_new
            && let Err(later) = deployed.receiver.delete(cluster).await
        {
            cluster.warn(format!("{later}; `{cleanup_command}` removes the receiver"));
        }
        Err(error)
    })
}

async fn find_or_create(cluster: &Cluster, wanted: &ReceiverSpec, cleanup_command: &str) -> Result<Deployed, Error> {
    let Some(found) = Receiver::find(cluster).await? else {
        return Ok(Deployed { receiver: Receiver::create(cluster, wanted).await?, is_new: true });
    };

    let reason = if let Some(reason) = found.end_reason() {
        reason
    } else if found.owner() == Some(Owner::Recv) {
        "it belongs to a `recv --in-cluster`".to_owned()
    } else if found.image() != wanted.image || found.port() != wanted.port {
        format!("it has the image {} and the port {}", found.image(), found.port())
    } else {
        return Ok(Deployed { receiver: found, is_new: false });
    };
    Err(left_alone(&reason, &format!("`{cleanup_command}` removes it")))
}

/// Returns the receiver of the namespace, if there is one. Errors recommend `cleanup_command`.
///
/// # Errors
/// The receiver has ended or cannot hand its capture over, or the cluster refuses.
pub fn find_adoptable<'a>(
    cluster: &'a Cluster,
    cleanup_command: &'a str,
) -> LocalBoxFuture<'a, Result<Option<Receiver>, Error>> {
    Box::pin(async move {
        let Some(found) = Receiver::find(cluster).await? else { return Ok(None) };

        let reason = match found.end_reason() {
            Some(reason) => reason,
            None if found.token().is_none() => "logtap has started it".to_owned(),
            None => return Ok(Some(found)),
        };
        Err(left_alone(&reason, &format!("Name another --namespace, or remove it with `{cleanup_command}`")))
    })
}

fn left_alone(reason: &str, advice: &str) -> Error {
    Error::failed(format!("a receiver exists already and is left alone: {reason}. {advice}"))
}

/// The arguments of [`cleanup`].
pub struct CleanupOptions {
    /// The folder for the capture. If it is named, the receiver is kept unless all lines are
    /// fetched. Otherwise, a receiver that cannot be reached is deleted with a warning.
    pub dir: Option<PathBuf>,
    /// Say what would be done, and do nothing.
    pub is_dry_run: bool,
    /// Fetch nothing, and also delete the receiver of a `recv --in-cluster`.
    pub is_forced: bool,
    /// The spelling of `recv --in-cluster`, for advice.
    pub recv_command: String,
    /// The destination of the local capture's warnings.
    pub reporter: Reporter,
}

/// Fetches the capture of the namespace's receiver, and deletes the receiver.
///
/// # Errors
/// The receiver belongs to another command, lines would be lost, or the cluster refuses.
pub fn cleanup<'a>(cluster: &'a Cluster, options: &'a CleanupOptions) -> LocalBoxFuture<'a, Result<(), Error>> {
    Box::pin(async move {
        remove_receiver(cluster, options).await?;
        if !options.is_dry_run {
            rbac::remove_left_over(cluster).await;
        }
        Ok(())
    })
}

fn nothing_to_fetch(reason: &str) -> Error {
    Error::failed(format!(
        "lines cannot be fetched, because the receiver has lost its capture: {reason}. \
         Without --dir, the command removes what is left of it"
    ))
}

async fn remove_receiver(cluster: &Cluster, options: &CleanupOptions) -> Result<(), Error> {
    let Some(receiver) = Receiver::find(cluster).await? else {
        if options.dir.is_some() && Receiver::has_service(cluster).await? {
            return Err(nothing_to_fetch("its pod is gone"));
        }
        if options.is_dry_run || !Receiver::delete_service(cluster).await? {
            cluster.note(format!("There is no receiver in the namespace {}", cluster.namespace()));
        }
        return Ok(());
    };

    let has_ended = receiver.end_reason().is_some();
    if receiver.owner() == Some(Owner::Recv) && !has_ended && !options.is_forced {
        return Err(Error::failed(format!(
            "the receiver belongs to a `recv --in-cluster` and is left alone; `{}` in its directory ends it, --force \
             deletes it with its capture",
            options.recv_command
        )));
    }
    if let Some(reason) = receiver.end_reason()
        && receiver.has_started()
        && options.dir.is_some()
        // An earlier cleanup has deleted the pod with its service.
        && (!receiver.is_terminating() || Receiver::has_service(cluster).await?)
    {
        return Err(nothing_to_fetch(&reason));
    }
    if options.is_dry_run {
        cluster.note("[dry-run] would fetch the capture, and delete Pod/logtap-receiver and Service/logtap-receiver");
        return Ok(());
    }

    if receiver.has_started() {
        if has_ended || options.is_forced {
            cluster.warn("the capture is deleted with the pod");
        } else {
            fetch_capture(cluster, &receiver, options).await?;
        }
    }
    receiver.delete(cluster).await
}

/// Succeeds if the receiver may be deleted.
async fn fetch_capture(cluster: &Cluster, receiver: &Receiver, options: &CleanupOptions) -> Result<(), Error> {
    let needs_all_lines = options.dir.is_some();
    if let Some(pod) = wait_for_senders(cluster, DRAIN_TIMEOUT).await.first() {
        let text = format!("Pod/{pod} forwards until the rollout of its untap has replaced it");
        if needs_all_lines {
            return Err(receiver_stays(Error::failed(text)));
        }
        cluster.warn(format!("{text}; its further lines are not captured"));
    }

    // Somebody else may have the right that this account lacks.
    if receiver.token().is_some()
        && let Err(error @ Error { kind: ErrorKind::Permission, .. }) = receiver.credentials(cluster).await
    {
        return Err(receiver_stays(error));
    }

    let dir = options.dir.clone().unwrap_or_else(|| free_folder(receiver.uid()));
    let connecting = async {
        let mut fetcher = Fetcher::open(cluster, receiver.clone(), &dir, false).await?;
        let has_lines = fetcher.has_new_lines().await?;
        Ok::<_, Error>((fetcher, has_lines))
    };
    let (mut fetcher, has_lines) = match connecting.await {
        Ok(connected) => connected,
        Err(error) if needs_all_lines => return Err(receiver_stays(error)),
        // The lines are still on the volume of a container that is about to be started again.
        Err(error) if is_restarting(cluster).await => {
            return Err(receiver_stays(error).reworded(|text| format!("{text}, and --force deletes it")));
        }
        Err(error) => {
            cluster.warn(format!("the capture cannot be fetched and is deleted with the pod: {error}"));
            return Ok(());
        }
    };

    let is_new_folder = !dir.exists();
    let files =
        RecorderOptions { max_file: MAX_FILE_BYTES, max_disk: 0, compress: true, redaction: Vec::new(), query: None };
    let local = LocalReceiver::new(Recorder::open(&dir, files)?, ReceiverOptions::for_copy(options.reporter));

    let drained = fetcher.drain(&local, Drain::Close).await;
    let lines = tokio::task::block_in_place(|| local.stop())?.lines_written;
    drained.map_err(receiver_stays)?;
    if needs_all_lines && fetcher.is_lost() {
        return Err(nothing_to_fetch("it has ended while its lines were fetched"));
    }
    fetcher.forget();

    if is_new_folder && !has_lines && lines == 0 && options.dir.is_none() {
        let _remains = std::fs::remove_dir_all(&dir);
    } else {
        cluster.note(format!("Fetched {} into {}", count(lines, "line"), dir.display()));
    }
    Ok(())
}

async fn is_restarting(cluster: &Cluster) -> bool {
    cluster.renew_limit();
    matches!(Receiver::find(cluster).await, Ok(Some(receiver)) if receiver.is_restarting())
}

/// `./capture`, unless that has lines of another origin.
fn free_folder(uid: &str) -> PathBuf {
    let usual = Path::new("./capture");
    if !usual.exists() || State::read(usual, uid).is_some() {
        return usual.to_owned();
    }

    let suffix: String = uid.chars().filter(char::is_ascii_alphanumeric).take(8).collect();
    format!("./capture-{suffix}").into()
}
