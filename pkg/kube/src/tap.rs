//! `tap`: all checks first, then the rights, then the workloads one by one, then their pods.
//!
//! Invariant: a tap that fails leaves nothing behind, unless the user asks for that or is told.

use std::collections::BTreeSet;

use futures_util::future::LocalBoxFuture;
use serde_json::Value;

use crate::cluster::{CONFIG_MAPS, PODS, name_of};
use crate::rollout::Rollout;
use crate::target::Reachability;
use crate::wait::Wait;
use crate::workload::Workload;
use crate::{
    Cluster, Error, ErrorKind, Forwarder, Receiver, Sidecar, Target, WorkloadSelector, fluent_bit, follower, preflight,
    rbac, restore, rollout, template, trial,
};

/// The arguments of [`tap()`].
#[derive(Clone, Debug)]
pub struct TapOptions {
    /// The workloads.
    pub selector: WorkloadSelector,
    /// The forwarder.
    pub sidecar: Sidecar,
    /// Run one pod beside the workloads instead of changing them.
    pub follows: bool,
    /// Show the changes, and make none.
    pub is_dry_run: bool,
    /// Leave out the checks of the receiver and of resources.
    pub is_forced: bool,
    /// Leave out the production guard.
    pub allows_production: bool,
    /// Untap everything if one workload fails.
    pub rolls_back: bool,
}

/// The objects that a tap may have changed or created.
#[derive(Default)]
struct Changes {
    workloads: Vec<Workload>,
    follower: Option<Value>,
}

/// Returns the receiver that `target` names, or else that of `namespace`. `None` if there is none,
/// or the user may not see it.
///
/// # Errors
/// The cluster does not answer.
pub fn find_receiver<'a>(
    cluster: &'a Cluster,
    target: Option<&'a Target>,
    namespace: &'a str,
) -> LocalBoxFuture<'a, Result<Option<Receiver>, Error>> {
    Box::pin(async move {
        let Some(namespace) = target.map_or(Some(namespace), |target| target.receiver_namespace(namespace)) else {
            return Ok(None);
        };

        match Receiver::find_in(cluster, namespace).await {
            Err(error) if error.kind != ErrorKind::Network => Ok(None),
            found => found,
        }
    })
}

/// Taps workloads, waits until their forwarders work, and returns the ID of the session.
///
/// # Errors
/// A check refuses, a workload cannot be tapped, or the user interrupts.
pub fn tap<'a>(cluster: &'a Cluster, options: &'a TapOptions) -> LocalBoxFuture<'a, Result<String, Error>> {
    Box::pin(async move {
        let workloads = Box::pin(check(cluster, options)).await?;
        let session = format!("lt-{:016x}", fastrand::u64(..));
        if options.is_dry_run {
            show(cluster, options, &workloads, &session).await;
            return Ok(session);
        }

        if !options.follows && cluster.waits() {
            let tried = Box::pin(try_sidecar(cluster, options, &workloads, &session)).await;
            tried.map_err(|error| error.reworded(|text| format!("nothing is tapped: {text}")))?;
        }

        cluster.renew_limit();
        let mut changes = Changes::default();
        let result = if options.follows {
            Box::pin(follow(cluster, options, &workloads, &session, &mut changes)).await
        } else {
            Box::pin(inject(cluster, options, &workloads, &session, &mut changes)).await
        };
        let Err(error) = result else { return Ok(session) };

        let untap = format!("untap --session {session} -n {}", cluster.namespace());
        if !options.rolls_back && !changes.workloads.is_empty() {
            return Err(
                error.reworded(|text| format!("{text}. The changed workloads stay tapped; `{untap}` ends that"))
            );
        }

        if !changes.workloads.is_empty() {
            cluster.note(format!("Rolling back: {error}"));
        }
        cluster.renew_limit();
        cluster.forget_interrupt();
        match Box::pin(roll_back(cluster, &changes, &session, options.sidecar.forwarder)).await {
            Ok(()) => Err(error),
            Err(later) => {
                Err(error
                    .reworded(|text| format!("{text}. The rollback is not complete ({later}); then run `{untap}`")))
            }
        }
    })
}

/// The workloads, if all checks pass.
async fn check(cluster: &Cluster, options: &TapOptions) -> Result<Vec<Workload>, Error> {
    let sidecar = &options.sidecar;

    if !options.allows_production {
        preflight::guard(cluster).await?;
    }
    if !options.is_forced {
        check_receiver(cluster, &sidecar.target).await?;
    }

    let workloads = options.selector.find(cluster).await?;
    if workloads.is_empty() {
        let text = format!("no matching workloads found in the namespace {}", cluster.namespace());
        return Err(Error::new(ErrorKind::NotFound, text));
    }

    if !options.follows {
        for workload in &workloads {
            warn_of_side_effects(cluster, sidecar, workload);
        }
    }
    if !options.is_forced {
        let count = if options.follows { 1 } else { workloads.iter().map(Workload::replicas).sum() };
        for warning in preflight::warnings(cluster, sidecar, count).await {
            cluster.warn(warning);
        }
    }
    Ok(workloads)
}

/// Waits for a receiver that is starting, and fails for one that takes no lines.
async fn check_receiver(cluster: &Cluster, target: &Target) -> Result<(), Error> {
    let mut wait = Wait::begin(cluster);
    loop {
        match target.reach(cluster).await {
            Reachability::NotReady(reason) if !wait.is_over() => wait.pause(&format!("the receiver: {reason}")).await?,
            Reachability::NotReady(reason) | Reachability::Failed(reason) => {
                let advice = "Start it, or add --force if only the cluster reaches it";
                let text = format!("the receiver {target} is unreachable: {reason}. {advice}");
                return Err(Error::new(ErrorKind::Network, text));
            }
            Reachability::Service(None) => {
                cluster.note(format!("Skipped the request to {target}, which only pods can reach"));
                return Ok(());
            }
            Reachability::Direct(_) | Reachability::Service(Some(_)) => return Ok(()),
        }
    }
}

/// Fails if the sidecar is sure not to run.
async fn try_sidecar(cluster: &Cluster, options: &TapOptions, all: &[Workload], session: &str) -> Result<(), Error> {
    let sidecar = &options.sidecar;
    if !options.is_forced {
        let rolling = all.iter().filter(|workload| workload.no_rollout_reason().is_none());
        let count = rolling.map(Workload::rolled_replicas).sum();
        if count > 0
            && let Some(reason) = preflight::shortage(cluster, sidecar, count).await
        {
            return Err(Error::failed(format!("{reason}. {}", trial::RESOURCES_ADVICE)));
        }
        trial::admit(cluster, sidecar, all, session).await?;
    }

    trial::run_image(cluster, sidecar, all, session).await
}

fn warn_of_side_effects(cluster: &Cluster, sidecar: &Sidecar, workload: &Workload) {
    if template::is_guaranteed(workload.template()) {
        cluster.warn(format!(
            "the sidecar turns the Guaranteed pods of {workload} into Burstable ones; --follow does not"
        ));
    }

    let pulling = template::pulling(workload.template());
    if !pulling.is_empty() && !sidecar.pins_images {
        let names = pulling.join(", ");
        cluster.warn(format!(
            "{workload} may get a newer image: {names} has imagePullPolicy Always; --pin-images prevents that"
        ));
    }
}

async fn show(cluster: &Cluster, options: &TapOptions, workloads: &[Workload], session: &str) {
    let sidecar = &options.sidecar;
    if options.follows {
        let pod = follower::pod(cluster, sidecar, session, workloads, rbac::NAME).await;
        return cluster.show(&format!("Pod/{}", name_of(&pod)), &Value::Null, &pod);
    }

    for workload in workloads {
        let mut changed = workload.object.clone();
        sidecar.add(&mut changed["spec"]["template"], session);
        cluster.show(&workload.to_string(), &workload.object, &changed);
    }

    if sidecar.forwarder == Forwarder::FluentBit {
        let config_map = fluent_bit::config_map(session, &sidecar.target);
        cluster.show(&format!("ConfigMap/{}", name_of(&config_map)), &Value::Null, &config_map);
    }
}

async fn follow(
    cluster: &Cluster,
    options: &TapOptions,
    workloads: &[Workload],
    session: &str,
    changes: &mut Changes,
) -> Result<(), Error> {
    let account = follower::account(cluster).await?;
    let pod = follower::pod(cluster, &options.sidecar, session, workloads, account).await;

    let created = cluster.create(PODS, &pod).await;
    if may_have_effect(&created) {
        changes.follower = Some(pod.clone());
    }
    created?;

    follower::remember(cluster, &pod).await?;
    if cluster.waits() {
        rollout::await_follower(cluster, options, session, name_of(&pod)).await?;
    }

    for workload in workloads {
        if workload.replicas() == 0 {
            cluster.warn(format!("no pod of {workload} is followed yet: it has no replicas"));
        }
        cluster.note(format!("Following {workload} (session {session})"));
    }
    cluster.note(format!("Pod/{} reads their logs; no pod restarts", name_of(&pod)));
    Ok(())
}

/// Returns true for a success, and for a request without an answer.
fn may_have_effect<T>(result: &Result<T, Error>) -> bool {
    result.as_ref().err().is_none_or(|error| matches!(error.kind, ErrorKind::Network | ErrorKind::Failed))
}

async fn inject(
    cluster: &Cluster,
    options: &TapOptions,
    all: &[Workload],
    session: &str,
    changes: &mut Changes,
) -> Result<(), Error> {
    let sidecar = &options.sidecar;
    let accounts: BTreeSet<_> = all.iter().map(Workload::service_account).collect();
    match sidecar.forwarder {
        Forwarder::Agent => rbac::grant(cluster, &accounts).await?,
        Forwarder::FluentBit => {
            cluster.create(CONFIG_MAPS, &fluent_bit::config_map(session, &sidecar.target)).await?;
        }
    }

    let mut rollouts = Vec::new();
    for workload in all {
        rollouts.extend(Rollout::prepare(cluster, options, session, workload).await?);
        if cluster.interrupt().is_cancelled() {
            return Err(Error::failed(format!("interrupted before {workload} was changed")));
        }

        let add = |object: &mut Value| {
            sidecar.add(&mut object["spec"]["template"], session);
            Ok(())
        };
        let result = cluster.update(workload.kind.resource(), workload.name(), add).await;
        if may_have_effect(&result) {
            changes.workloads.push(workload.clone());
        }

        result.map_err(|error| error.reworded(|text| format!("{workload} cannot be tapped: {text}")))?;
        cluster.note(format!("Added the sidecar to {workload} (session {session})"));
    }

    // Another command's `untap` may have seen no need for the rights before the change.
    if sidecar.forwarder == Forwarder::Agent {
        rbac::grant(cluster, &accounts).await?;
    }
    rollout::await_all(cluster, rollouts).await?;

    for workload in all {
        cluster.note(format!("Tapped {workload} (session {session})"));
    }
    Ok(())
}

async fn roll_back(cluster: &Cluster, changes: &Changes, session: &str, forwarder: Forwarder) -> Result<(), Error> {
    let mut result = Ok(());
    let mut restored = Vec::new();
    for workload in changes.workloads.iter().rev() {
        match crate::untap::remove(cluster, workload, &[session.to_owned()]).await {
            Ok(was_changed) => {
                if was_changed {
                    cluster.note(format!("Rolled back {workload}"));
                }
                restored.push(workload.clone());
            }
            Err(error) => result = result.and(Err(error)),
        }
    }
    result.and(restore::await_workloads(cluster, &restored).await)?;

    if let Some(pod) = &changes.follower {
        follower::delete(cluster, pod).await?;
        restore::await_follower(cluster, name_of(pod)).await?;
    }

    cluster.renew_limit();
    let cleanup = match forwarder {
        Forwarder::Agent => rbac::release(cluster).await,
        Forwarder::FluentBit => cluster.delete(CONFIG_MAPS, &fluent_bit::config_map_name(session), "").await.map(drop),
    };

    match cleanup {
        // A user who could not create them cannot remove them either.
        Err(error) if changes.workloads.is_empty() && error.kind == ErrorKind::Permission => Ok(()),
        result => result,
    }
}
