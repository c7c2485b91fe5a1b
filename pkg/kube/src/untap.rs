//! `untap`: removes sessions from workloads, and everything that only they needed.

use std::collections::BTreeSet;

use serde_json::Value;

use crate::cluster::{CONFIG_MAPS, PODS, if_found, items, name_of, text};
use crate::template::{self, TAPPED, annotation};
use crate::workload::Workload;
use crate::{Choice, Cluster, Error, ErrorKind, fluent_bit, follower, rights};

/// The arguments of [`untap()`].
#[derive(Clone, Debug)]
pub struct UntapOptions {
    /// The session. `None` for all.
    pub session: Option<String>,
    /// The workloads to look at.
    pub choice: Choice,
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
    Ok(result
        .map_err(|error| error.reworded(|text| format!("{workload} cannot be untapped: {text}")))?
        .flatten()
        .is_some())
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
pub async fn untap(
    cluster: &Cluster,
    UntapOptions { session, choice, is_dry_run }: &UntapOptions,
) -> Result<(), Error> {
    let (workloads, is_wanted) =
        (choice.find(cluster).await?, |id: &str| session.as_deref().is_none_or(|wanted| wanted == id));
    let (names, mut followers) =
        (Vec::from_iter(workloads.iter().map(ToString::to_string)), follower::list(cluster).await?);
    let is_chosen = |name: &&str| matches!(choice, Choice::All) || names.iter().any(|chosen| chosen == name);
    followers.retain(|pod| follower::workloads(pod).iter().any(is_chosen));
    let mut known: BTreeSet<_> = workloads.iter().flat_map(Workload::sessions).collect();
    known.extend(followers.iter().map(|pod| annotation(pod, TAPPED).to_owned()));
    if let Some(session) = session.as_ref().filter(|session| !known.contains(*session)) {
        let known = if known.is_empty() { "none".to_owned() } else { Vec::from_iter(known).join(", ") };
        let text =
            format!("session {session} not found in the namespace {} (-n); there are: {known}", cluster.namespace());
        return Err(Error::new(ErrorKind::NotFound, text));
    }
    followers.retain(|pod| is_wanted(annotation(pod, TAPPED)));
    if let Some(pod) = followers.iter().find(|pod| !follower::workloads(pod).iter().all(is_chosen)) {
        let (id, all) = (annotation(pod, TAPPED), follower::workloads(pod).join(", "));
        return Err(Error::new(
            ErrorKind::Usage,
            format!("one pod follows {all}; end it as a whole with only --session {id}"),
        ));
    }
    let (mut removed, mut changed, mut result) = (BTreeSet::new(), BTreeSet::new(), Ok(()));
    for workload in &workloads {
        let ids: Vec<_> = workload.sessions().into_iter().filter(|id| is_wanted(id)).collect();
        if *is_dry_run && !ids.is_empty() {
            let mut restored = workload.object.clone();
            template::remove(&mut restored["spec"]["template"], &ids);
            cluster.show(&workload.to_string(), &workload.object, &restored);
        } else if !ids.is_empty() {
            match remove(cluster, workload, &ids).await {
                Ok(_) => ids.iter().for_each(|id| cluster.note(format!("Untapped {workload} (session {id})"))),
                Err(error) => {
                    result = result.inspect_err(|_: &Error| cluster.warn(error.to_string())).and(Err(error));
                    continue;
                }
            }
            changed.insert(workload.to_string());
            removed.extend(ids);
        }
    }
    for pod in &followers {
        let id = annotation(pod, TAPPED);
        if *is_dry_run {
            cluster.show(&format!("Pod/{}", name_of(pod)), pod, &Value::Null);
            continue;
        }
        cluster.delete(PODS, name_of(pod), text(&pod["metadata"]["uid"])).await?;
        follower::workloads(pod).iter().for_each(|name| cluster.note(format!("Untapped {name} (session {id})")));
        changed.extend(follower::workloads(pod).into_iter().map(str::to_owned));
        removed.insert(id.to_owned());
    }
    if *is_dry_run {
        known.is_empty().then(|| cluster.note("[dry-run] nothing is tapped"));
        return Ok(());
    }
    let cleanup = async {
        let mut unused: BTreeSet<_> = workloads.iter().flat_map(config_maps).collect();
        let present = if unused.is_empty() { Vec::new() } else { Choice::All.find(cluster).await? };
        present.iter().flat_map(config_maps).for_each(|name| _ = unused.remove(name));
        for name in unused {
            cluster.delete(CONFIG_MAPS, name, "").await?;
        }
        rights::release(cluster).await
    };
    if let Err(error) = cleanup.await {
        cluster.warn(format!("the role, binding or config map of the tap may remain: {error}"));
    }
    cluster.note(format!("Removed {} session(s) from {} workload(s)", removed.len(), changed.len()));
    result
}
