//! `untap`: removes sessions from workloads, and everything that only they needed.

use std::collections::BTreeSet;

use serde_json::Value;

use crate::cluster::{CONFIG_MAPS, PODS, if_found, items, name_of, text};
use crate::template::{self, TAPPED, annotation};
use crate::workload::Workload;
use crate::{Cluster, Error, ErrorKind, WorkloadSelector, fluent_bit, follower, rbac};

/// The arguments of [`untap()`].
#[derive(Clone, Debug)]
pub struct UntapOptions {
    /// The session. `None` for all.
    pub session: Option<String>,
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

/// The names of the config maps of Fluent Bit that a workload has.
fn config_maps(workload: &Workload) -> impl Iterator<Item = &str> {
    let volumes =
        items(&workload.template()["spec"]["volumes"]).iter().map(|volume| text(&volume["configMap"]["name"]));
    volumes.filter(|name| name.starts_with(&fluent_bit::config_map_name("")))
}

/// Untaps workloads. One that fails does not stop the others.
///
/// # Errors
/// The session does not exist, or something could not be removed.
pub async fn untap(cluster: &Cluster, options: &UntapOptions) -> Result<(), Error> {
    let workloads = options.selector.find(cluster).await?;
    let followers = followers_to_end(cluster, options, &workloads).await?;
    if options.is_dry_run {
        show(cluster, options, &workloads, &followers);
        return Ok(());
    }

    let mut ended_sessions = BTreeSet::new();
    let mut changed_workloads = BTreeSet::new();
    let mut first_error = None;
    for workload in &workloads {
        let ids = options.sessions_to_end(workload);
        if ids.is_empty() {
            continue;
        }

        match remove(cluster, workload, &ids).await {
            Ok(_) => {
                for id in ids {
                    cluster.note(format!("Untapped {workload} (session {id})"));
                    ended_sessions.insert(id);
                }
                changed_workloads.insert(workload.to_string());
            }
            Err(error) if first_error.is_none() => first_error = Some(error),
            Err(error) => cluster.warn(error.to_string()),
        }
    }

    for pod in &followers {
        cluster.delete(PODS, name_of(pod), text(&pod["metadata"]["uid"])).await?;

        let id = annotation(pod, TAPPED);
        for name in follower::workloads(pod) {
            cluster.note(format!("Untapped {name} (session {id})"));
            changed_workloads.insert(name.to_owned());
        }
        ended_sessions.insert(id.to_owned());
    }

    if let Err(error) = delete_unused_objects(cluster, &workloads).await {
        cluster.warn(format!("the role, binding or config map of the tap may remain: {error}"));
    }
    cluster.note(format!("Removed {} session(s) from {} workload(s)", ended_sessions.len(), changed_workloads.len()));
    first_error.map_or(Ok(()), Err)
}

impl UntapOptions {
    fn ends(&self, id: &str) -> bool {
        self.session.as_deref().is_none_or(|wanted| wanted == id)
    }

    fn sessions_to_end(&self, workload: &Workload) -> Vec<String> {
        workload.sessions().into_iter().filter(|id| self.ends(id)).collect()
    }
}

/// Returns the pods to delete. Fails if the session is unknown, or if a pod also follows workloads
/// that are not selected.
async fn followers_to_end(
    cluster: &Cluster,
    options: &UntapOptions,
    workloads: &[Workload],
) -> Result<Vec<Value>, Error> {
    let names: Vec<_> = workloads.iter().map(ToString::to_string).collect();
    let is_selected = |name: &&str| {
        matches!(options.selector, WorkloadSelector::All) || names.iter().any(|selected| selected == name)
    };
    let mut followers = follower::list(cluster).await?;
    followers.retain(|pod| follower::workloads(pod).iter().any(is_selected));

    let mut known: BTreeSet<_> = workloads.iter().flat_map(Workload::sessions).collect();
    known.extend(followers.iter().map(|pod| annotation(pod, TAPPED).to_owned()));
    if let Some(session) = &options.session
        && !known.contains(session)
    {
        let known = if known.is_empty() { "none".to_owned() } else { Vec::from_iter(known).join(", ") };
        let text =
            format!("session {session} not found in the namespace {} (-n); there are: {known}", cluster.namespace());
        return Err(Error::new(ErrorKind::NotFound, text));
    }

    followers.retain(|pod| options.ends(annotation(pod, TAPPED)));
    if let Some(pod) = followers.iter().find(|pod| !follower::workloads(pod).iter().all(is_selected)) {
        let id = annotation(pod, TAPPED);
        let all = follower::workloads(pod).join(", ");
        let text = format!("one pod follows {all}; end it as a whole with only --session {id}");
        return Err(Error::new(ErrorKind::Usage, text));
    }
    Ok(followers)
}

/// Prints the changes of a dry run.
fn show(cluster: &Cluster, options: &UntapOptions, workloads: &[Workload], followers: &[Value]) {
    let mut is_tapped = !followers.is_empty();
    for workload in workloads {
        let ids = options.sessions_to_end(workload);
        if !ids.is_empty() {
            let mut restored = workload.object.clone();
            template::remove(&mut restored["spec"]["template"], &ids);
            cluster.show(&workload.to_string(), &workload.object, &restored);
            is_tapped = true;
        }
    }

    for pod in followers {
        cluster.show(&format!("Pod/{}", name_of(pod)), pod, &Value::Null);
    }
    if !is_tapped {
        cluster.note("[dry-run] nothing is tapped");
    }
}

/// Deletes the config maps and rights that no tap needs any more. `before` has the workloads as
/// they were.
async fn delete_unused_objects(cluster: &Cluster, before: &[Workload]) -> Result<(), Error> {
    let candidates: BTreeSet<_> = before.iter().flat_map(config_maps).collect();
    if !candidates.is_empty() {
        let present = WorkloadSelector::All.find(cluster).await?;
        let used: BTreeSet<_> = present.iter().flat_map(config_maps).collect();
        for name in candidates.difference(&used) {
            cluster.delete(CONFIG_MAPS, name, "").await?;
        }
    }

    rbac::release(cluster).await
}
