//! `untap`: removes sessions from workloads, and everything that only they needed.
//!
//! Invariant: a forwarder keeps its rights and its configuration for as long as its pod exists.

use std::collections::BTreeSet;

use futures_util::future::LocalBoxFuture;
use serde_json::Value;

use crate::cluster::{CONFIG_MAPS, if_found, name_of};
use crate::tapped::{self, Remnant};
use crate::template::{self, TAPPED, annotation};
use crate::workload::Workload;
use crate::{Cluster, Error, ErrorKind, Target, WorkloadSelector, fluent_bit, follower, rbac, restore};

/// The sessions that an [`untap()`] ends.
#[derive(Clone, Debug)]
pub enum SessionSelector {
    /// The one with this ID.
    Named(String),
    /// The only one of the workloads.
    Only,
    /// All of the workloads.
    All,
}

/// The arguments of [`untap()`].
#[derive(Clone, Debug)]
pub struct UntapOptions {
    /// The sessions.
    pub sessions: SessionSelector,
    /// The workloads to look at.
    pub selector: WorkloadSelector,
    /// Show the changes, and make none.
    pub is_dry_run: bool,
}

/// Returns true if the workload had one of the sessions.
pub(crate) async fn remove(cluster: &Cluster, workload: &Workload, sessions: &[String]) -> Result<bool, Error> {
    let change = |object: &mut Value| {
        template::remove(&mut object["spec"]["template"], sessions);
        Ok(())
    };
    let result = if_found(cluster.update(workload.kind.resource(), workload.name(), change).await);
    let stored = result.map_err(|error| error.reworded(|text| format!("{workload} cannot be untapped: {text}")))?;
    Ok(stored.flatten().is_some())
}

/// Untaps workloads, and waits until their forwarders have ended. One that fails does not stop the
/// others.
///
/// # Errors
/// The session does not exist, something could not be removed, or the user interrupts.
pub fn untap<'a>(cluster: &'a Cluster, options: &'a UntapOptions) -> LocalBoxFuture<'a, Result<(), Error>> {
    Box::pin(async move {
        let workloads = options.selector.find(cluster).await?;
        let mut remnants = tapped::remnants(cluster, &workloads).await?;
        let mut followers = follower::list(cluster).await?;

        let names: Vec<_> = workloads.iter().map(ToString::to_string).collect();
        let is_selected = |name: &&str| {
            matches!(options.selector, WorkloadSelector::All) || names.iter().any(|selected| selected == name)
        };
        followers.retain(|pod| follower::workloads(pod).iter().any(is_selected));

        let sessions = match sessions_to_end(cluster, &options.sessions, &workloads, &followers, &remnants) {
            Err(error) if error.kind == ErrorKind::NotFound && !options.is_dry_run => {
                // The pods may have been replaced since an earlier command has stopped waiting.
                rbac::remove_left_over(cluster).await;
                return Err(error);
            }
            sessions => sessions?,
        };
        remnants.retain(|remnant| remnant.sessions().iter().any(|id| sessions.contains(*id)));
        followers.retain(|pod| sessions.contains(annotation(pod, TAPPED)));

        if let Some(pod) = followers.iter().find(|pod| !follower::workloads(pod).iter().all(is_selected)) {
            let id = annotation(pod, TAPPED);
            let all = follower::workloads(pod).join(", ");
            let text = format!("one pod follows {all}; end it as a whole with only --session {id}");
            return Err(Error::new(ErrorKind::Usage, text));
        }

        let ending = Ending { sessions, workloads: &workloads, followers, remnants };
        if options.is_dry_run {
            show(cluster, &ending);
            return Ok(());
        }

        Box::pin(warn_of_waiting_lines(cluster, &ending)).await;
        Box::pin(end(cluster, &ending)).await
    })
}

/// The subjects of an `untap`.
struct Ending<'a> {
    sessions: BTreeSet<String>,
    /// The selected workloads, whether they have one of the sessions or not.
    workloads: &'a [Workload],
    followers: Vec<Value>,
    /// The pods that an earlier `untap` of the sessions has left.
    remnants: Vec<Remnant<'a>>,
}

impl Ending<'_> {
    fn sessions_of(&self, workload: &Workload) -> Vec<String> {
        workload.sessions().into_iter().filter(|id| self.sessions.contains(id)).collect()
    }
}

/// Fails if the session is unknown or ambiguous.
fn sessions_to_end(
    cluster: &Cluster,
    wanted: &SessionSelector,
    workloads: &[Workload],
    followers: &[Value],
    remnants: &[Remnant<'_>],
) -> Result<BTreeSet<String>, Error> {
    let mut active: BTreeSet<_> = workloads.iter().flat_map(Workload::sessions).collect();
    active.extend(followers.iter().map(|pod| annotation(pod, TAPPED).to_owned()));
    let mut known = active.clone();
    known.extend(remnants.iter().flat_map(Remnant::sessions).map(str::to_owned));

    let namespace = cluster.namespace();
    let listed = if active.is_empty() { "none".to_owned() } else { Vec::from_iter(active.clone()).join(", ") };
    match wanted {
        SessionSelector::Named(id) if known.contains(id) => Ok(BTreeSet::from([id.clone()])),
        SessionSelector::Named(id) => {
            let text = format!("session {id} not found in the namespace {namespace} (-n); there are: {listed}");
            Err(Error::new(ErrorKind::NotFound, text))
        }
        SessionSelector::Only if known.is_empty() => {
            let text = format!("no tap found on these workloads in the namespace {namespace} (-n); `status` lists all");
            Err(Error::new(ErrorKind::NotFound, text))
        }
        SessionSelector::Only if active.len() > 1 => {
            let text = format!("nothing is untapped; add --session with one of {listed}, or --all --force");
            Err(Error::new(ErrorKind::Usage, text))
        }
        SessionSelector::Only | SessionSelector::All => Ok(known),
    }
}

/// Warns of receivers in the cluster that take no lines, because those end with their forwarders.
async fn warn_of_waiting_lines(cluster: &Cluster, ending: &Ending<'_>) {
    let mut targets = BTreeSet::new();
    let forwarders = ending.workloads.iter().map(Workload::template).chain(&ending.followers);
    for forwarder in forwarders {
        targets.extend(ending.sessions.iter().filter_map(|id| template::target_of(forwarder, id)));
    }

    for target in targets.iter().filter_map(|text| text.parse::<Target>().ok()).filter(Target::is_internal) {
        if let Some(reason) = target.reach(cluster).await.problem() {
            cluster.warn(format!("lines that wait for the receiver {target} are lost with the forwarders: {reason}"));
        }
        cluster.renew_limit();
    }
}

async fn end(cluster: &Cluster, ending: &Ending<'_>) -> Result<(), Error> {
    let mut ended_sessions = BTreeSet::new();
    let mut changed_workloads = BTreeSet::new();
    let mut restored = Vec::new();
    let mut first_error = None;
    for workload in ending.workloads {
        let ids = ending.sessions_of(workload);
        if ids.is_empty() {
            if ending.remnants.iter().any(|remnant| workload.owns(&remnant.pod)) {
                restored.push(workload.clone());
            }
            continue;
        }

        match remove(cluster, workload, &ids).await {
            Ok(_) => {
                for id in ids {
                    cluster.note(format!("Untapped {workload} (session {id})"));
                    ended_sessions.insert(id);
                }
                changed_workloads.insert(workload.to_string());
                restored.push(workload.clone());
            }
            Err(error) if first_error.is_none() => first_error = Some(error),
            Err(error) => cluster.warn(error.to_string()),
        }
    }

    let mut deleted_followers = Vec::new();
    for pod in &ending.followers {
        if let Err(error) = follower::delete(cluster, pod).await {
            first_error.get_or_insert(error);
            continue;
        }
        deleted_followers.push(pod);

        let id = annotation(pod, TAPPED);
        for name in follower::workloads(pod) {
            cluster.note(format!("Untapped {name} (session {id})"));
            changed_workloads.insert(name.to_owned());
        }
        ended_sessions.insert(id.to_owned());
    }

    let mut waited = restore::await_workloads(cluster, &restored).await;
    for pod in deleted_followers {
        waited = waited.and(restore::await_follower(cluster, name_of(pod)).await);
    }

    cluster.renew_limit();
    if let Err(error) = delete_unused_objects(cluster, ending).await {
        cluster.warn(format!("the role, binding or config map of the tap may remain: {error}"));
    }
    cluster.note(format!("Removed {} session(s) from {} workload(s)", ended_sessions.len(), changed_workloads.len()));

    let advice = "The templates are restored; the same command waits again, and then removes the role";
    first_error.map_or(Ok(()), Err).and(waited.map_err(|error| error.reworded(|text| format!("{text}. {advice}"))))
}

/// Prints the changes of a dry run.
fn show(cluster: &Cluster, ending: &Ending<'_>) {
    let mut is_tapped = !ending.followers.is_empty();
    for workload in ending.workloads {
        let ids = ending.sessions_of(workload);
        if !ids.is_empty() {
            let mut restored = workload.object.clone();
            template::remove(&mut restored["spec"]["template"], &ids);
            cluster.show(&workload.to_string(), &workload.object, &restored);
            is_tapped = true;
        }
    }

    for pod in &ending.followers {
        cluster.show(&format!("Pod/{}", name_of(pod)), pod, &Value::Null);
    }
    for remnant in &ending.remnants {
        cluster.note(format!("[dry-run] {remnant}"));
    }
    if !is_tapped {
        cluster.note("[dry-run] nothing is tapped");
    }
}

/// Deletes the config maps and rights that no forwarder needs any more.
async fn delete_unused_objects(cluster: &Cluster, ending: &Ending<'_>) -> Result<(), Error> {
    let pods = tapped::forwarder_pods(cluster).await?;
    let present = WorkloadSelector::All.find(cluster).await?;

    let before = ending.workloads.iter().map(Workload::template).chain(ending.remnants.iter().map(|one| &one.pod));
    let candidates: BTreeSet<_> = before.flat_map(fluent_bit::config_maps).collect();
    let used = present.iter().map(Workload::template).chain(&pods).flat_map(fluent_bit::config_maps).collect();
    for name in candidates.difference(&used) {
        cluster.delete(CONFIG_MAPS, name, "").await?;
    }

    let is_left = |pod: &&Value| present.iter().any(|workload| workload.owns(pod) && workload.has_ended_sidecar(pod));
    if let Some(pod) = pods.iter().find(is_left) {
        cluster
            .note(format!("The role stays for Pod/{}; a later `untap` or `deploy --cleanup` removes it", name_of(pod)));
    }

    rbac::release(cluster).await
}
