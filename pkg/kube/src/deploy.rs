//! `deploy` and `recv --in-cluster`.
//!
//! Invariants:
//! * A receiver that runs already is adopted or refused, never replaced.
//! * `recv` deletes only the receiver that it has started, and only after it has all its lines.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use ring::rand::SecureRandom as _;
use tailwater_capture::text::shell_word;
use tailwater_capture::{Recorder, RecorderOptions, hex};
use tailwater_kube::{Cluster, Owner, ReceiverSpec};
use tailwater_model::format::capture::count;
use tailwater_terminal::print_status;
use tailwater_terminal::signals::stop_on_signal;
use tokio_util::sync::CancellationToken;

use super::args::{ClusterArgs, DeployArgs};
use super::commands::{IMAGE_ADVICE, connect, image};
use super::fetch::{Fetcher, State};
use crate::capture::commands::{Output, print, warn};
use crate::capture::failure::{Cause, Failure};
use crate::capture::recv::handover::LINES_PATH;
use crate::capture::recv::{Local, Receiver};

const RECV_NAMESPACE: &str = "logtap";
const RECV_PORT: u16 = 9000;
/// Time for which the last lines are tried for.
const PATIENCE: Duration = Duration::from_secs(20);

fn spec(
    owner: Owner,
    given: Option<String>,
    port: u16,
    flags: Vec<String>,
    ttl: Option<Duration>,
) -> Result<ReceiverSpec, Failure> {
    let image = image(given)?.ok_or_else(|| Failure::usage(format!("no receiver is started; add {IMAGE_ADVICE}")))?;
    let mut secret = [0; 16];
    ring::rand::SystemRandom::new()
        .fill(&mut secret)
        .map_err(|_| Failure::failed("the system has no random numbers"))?;
    Ok(ReceiverSpec { owner, image, port, flags, ttl, token: hex(&secret) })
}

pub(super) async fn deploy(args: DeployArgs, output: Output) -> Result<(), Failure> {
    let flags = vec!["--max-disk".to_owned(), args.max_disk.clone()];
    let wanted =
        (!args.cleanup).then(|| spec(Owner::Deploy, args.image.clone(), args.port, flags, None)).transpose()?;
    let cluster = connect(&args.cluster, None, output).await?;
    let ((kube, capture), place) = (output.programs(), args.cluster.flags(&cluster));
    let Some(wanted) = wanted else { return Box::pin(cleanup(&cluster, &args, output)).await };
    if args.dry_run {
        wanted.show(&cluster);
        return Ok(());
    }
    let (receiver, verb) = match tailwater_kube::Receiver::find(&cluster).await? {
        None => (tailwater_kube::Receiver::create(&cluster, &wanted).await?, "Deployed"),
        Some(found) => {
            let other = (found.owner() == Some(Owner::Recv)).then(|| "it belongs to a `recv --in-cluster`".to_owned());
            let differs = found.image() != wanted.image || found.port() != wanted.port;
            let differs = differs.then(|| format!("it has the image {} and the port {}", found.image(), found.port()));
            if let Some(reason) = found.end().or(other).or(differs) {
                let advice = format!("`{kube} deploy --cleanup{place}` removes it");
                return Err(Failure::failed(format!(
                    "a receiver exists already and is left alone: {reason}. {advice}"
                )));
            }
            (found, "Already running:")
        }
    };
    let address = receiver.address(&cluster);
    print_status(&format!(
        "{verb} Pod/logtap-receiver and its service in the namespace {}\n\n\
         Tap:    {kube} tap --deployment NAME --target {address} --image {}\n\
         Watch:  {capture} recv --in-cluster{place}\n\
         Remove: {kube} deploy --cleanup{place}   (fetches the capture first)",
        cluster.namespace(),
        shell_word(&wanted.image),
    ));
    let result = serde_json::json!({"namespace": cluster.namespace(), "name": "logtap-receiver", "target": address});
    if output.is_json { print(&result.to_string()) } else { Ok(()) }
}

async fn cleanup(cluster: &Cluster, args: &DeployArgs, output: Output) -> Result<(), Failure> {
    let Some(receiver) = tailwater_kube::Receiver::find(cluster).await? else {
        if args.dry_run || !tailwater_kube::Receiver::delete_service(cluster).await? {
            print_status(&format!("There is no receiver in the namespace {}", cluster.namespace()));
        }
        return Ok(());
    };
    let is_live = receiver.end().is_none() && receiver.has_started();
    if receiver.owner() == Some(Owner::Recv) && receiver.end().is_none() && !args.force {
        let resume = format!("`{} recv --in-cluster` in its folder ends it", output.programs().1);
        return Err(Failure::failed(format!(
            "the receiver belongs to a `recv --in-cluster` and is left alone; {resume}, --force deletes it with its capture"
        )));
    }
    if args.dry_run {
        print_status("[dry-run] would fetch the capture, and delete Pod/logtap-receiver and Service/logtap-receiver");
        return Ok(());
    }
    if is_live
        && !args.force
        && let [pod, ..] = &tailwater_kube::wait_for_senders(cluster, PATIENCE).await[..]
    {
        let text = format!("Pod/{pod} forwards until the rollout of its untap has replaced it");
        if args.dir.is_some() {
            return Err(kept(Failure::failed(text)));
        }
        warn(format_args!("{text}; its further lines are not captured"));
    }
    let dir = args.dir.clone().unwrap_or_else(|| free_folder(receiver.uid()));
    let fetcher = async {
        let mut fetcher = Fetcher::open(cluster, receiver.clone(), &dir, false).await?;
        let has_lines = !fetcher.request(LINES_PATH).await?.body.is_empty();
        Ok::<_, Failure>((fetcher, has_lines))
    };
    match if is_live && !args.force { Some(fetcher.await) } else { None } {
        Some(Ok((mut fetcher, has_lines))) => {
            let is_new = !dir.exists();
            let options = RecorderOptions {
                max_file: 256 << 20,
                max_disk: 0,
                compress: true,
                redaction: Vec::new(),
                query: None,
            };
            let local = Arc::new(Receiver::without_webhooks(Recorder::open(&dir, options)?)?);
            let fetched = fetcher.finish(&local, true, PATIENCE).await;
            let lines = tokio::task::block_in_place(|| local.stop())?.lines_written;
            fetched.map_err(kept)?;
            fetcher.forget();
            match is_new && !has_lines && lines == 0 && args.dir.is_none() {
                true => drop(std::fs::remove_dir_all(&dir)),
                false => print_status(&format!("Fetched {} into {}", count(lines, "line"), dir.display())),
            }
        }
        Some(Err(failure)) if args.dir.is_some() => return Err(kept(failure)),
        Some(Err(failure)) => {
            warn(format_args!("the capture cannot be fetched and is deleted with the pod: {}", failure.message))
        }
        None if receiver.has_started() => warn("the capture is deleted with the pod"),
        None => {}
    }
    Ok(receiver.delete(cluster).await?)
}

/// `./capture`, unless that has lines of another origin.
fn free_folder(uid: &str) -> PathBuf {
    let usual = Path::new("./capture");
    let suffix: String = uid.chars().filter(char::is_ascii_alphanumeric).take(8).collect();
    if !usual.exists() || State::of(usual, uid).is_some() {
        usual.to_owned()
    } else {
        format!("./capture-{suffix}").into()
    }
}

fn kept(Failure { cause, message, .. }: Failure) -> Failure {
    let advice = "The receiver stays with its capture; the same command goes on where this one has stopped";
    Failure::new(cause, format!("the last lines cannot be fetched: {message}. {advice}"))
}

/// The flags of `recv` that only `--in-cluster` has.
pub(in crate::capture) struct InCluster {
    pub(in crate::capture) cluster: ClusterArgs,
    pub(in crate::capture) image: Option<String>,
    pub(in crate::capture) ttl: Duration,
    /// The flags for the receiver in the pod.
    pub(in crate::capture) flags: Vec<String>,
}

pub(in crate::capture) async fn recv(args: InCluster, local: Local, output: Output) -> Result<(), Failure> {
    let cluster = connect(&args.cluster, Some(RECV_NAMESPACE.to_owned()), output).await?;
    let signal = stop_on_signal()?;
    let found = tailwater_kube::Receiver::find(&cluster).await?;
    let ((kube, _), place, is_new) = (output.programs(), args.cluster.flags(&cluster), found.is_none());
    if let Some(reason) = found
        .as_ref()
        .and_then(|found| found.end().or(found.token().is_none().then(|| "logtap has started it".to_owned())))
    {
        let advice = format!("Name another --namespace, or remove it with `{kube} deploy --cleanup{place}`");
        return Err(Failure::failed(format!("a receiver exists already and is left alone: {reason}. {advice}")));
    }
    let wanted = is_new.then(|| spec(Owner::Recv, args.image, RECV_PORT, args.flags, Some(args.ttl))).transpose()?;
    let (dir, opened) = (local.dir.clone(), local.open()?);
    let connecting = async {
        let remote = match (found, wanted) {
            (Some(found), _) => found,
            (None, wanted) => {
                tailwater_kube::Receiver::create(&cluster, &wanted.ok_or_else(|| Failure::failed("no image"))?).await?
            }
        };
        let mut fetcher = Fetcher::open(&cluster, remote, &dir, is_new).await?;
        fetcher.save()?;
        print_status(&format!(
            "{} Pod/logtap-receiver in the namespace {}",
            if is_new { "Waiting for" } else { "Adopting" },
            cluster.namespace()
        ));
        let started = tokio::select! {
            result = fetcher.remote.started(&cluster) => result.map_err(Failure::from),
            () = signal.cancelled() => Err(Failure::failed("interrupted before the receiver has started")),
        };
        // Without the right to a tunnel, no line would ever come home.
        let is_refused = |failure: &Failure| failure.cause == Cause::Permission;
        let failure = match started {
            Ok(()) => fetcher.request(LINES_PATH).await.err().filter(is_refused),
            Err(failure) => Some(failure),
        };
        let Some(failure) = failure else { return Ok(fetcher) };
        if is_new {
            fetcher.remote.delete(&cluster).await.err().into_iter().for_each(warn);
            fetcher.forget();
        }
        Err(failure)
    };
    let mut fetcher = match Box::pin(connecting).await {
        Ok(fetcher) => fetcher,
        Err(failure) => return opened.abandon().and(Err(failure)),
    };
    let (address, receiver, is_owner) =
        (fetcher.remote.address(&cluster), Arc::clone(&opened.receiver), fetcher.state.is_owner);
    print_status(&format!(
        "In the cluster:  {address}\nFrom here:       {}\nWriting to:      {}\n\
         Tap with:        {kube} tap --deployment NAME --target {address} --image {}\n\
         Ctrl-C fetches the last lines and {}",
        fetcher.tunnel.address(),
        dir.display(),
        shell_word(fetcher.remote.image()),
        if is_owner { "deletes the receiver" } else { "leaves the receiver running" },
    ));
    let work = async |stop: CancellationToken| {
        fetcher.follow(&receiver, stop.cancelled()).await;
        fetcher.finish(&receiver, is_owner, PATIENCE).await
    };
    Box::pin(opened.run(&address, output.program, &signal, work)).await?.map_err(kept)?;
    if is_owner {
        fetcher.remote.delete(&cluster).await?;
        fetcher.forget();
    }
    if fetcher.is_lost { Err(Failure::failed("the receiver in the cluster has ended; see --ttl")) } else { Ok(()) }
}
