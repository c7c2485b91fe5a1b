//! `tap`: all checks first, then the rights, then the workloads one by one.
//!
//! Invariant: a tap that fails leaves nothing behind, unless the user asks for that or is told.

use std::collections::BTreeSet;

use serde_json::Value;

use crate::cluster::{CONFIG_MAPS, PODS, name_of};
use crate::target::Reachability;
use crate::workload::Workload;
use crate::{
    Cluster, Error, ErrorKind, Forwarder, Sidecar, WorkloadSelector, fluent_bit, follower, preflight, rbac, rollout,
    template,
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

/// Taps workloads, and returns the ID of the session.
///
/// # Errors
/// A check refuses, or a workload cannot be tapped.
pub async fn tap(cluster: &Cluster, options: &TapOptions) -> Result<String, Error> {
    let workloads = check(cluster, options).await?;
    let sidecar = &options.sidecar;
    let session = format!("lt-{:016x}", fastrand::u64(..));
    if options.is_dry_run {
        show(cluster, options, &workloads, &session);
        return Ok(session);
    }

    let mut touched = Vec::new();
    let result = if options.follows {
        follow(cluster, sidecar, &workloads, &session).await
    } else {
        inject(cluster, sidecar, &workloads, &session, &mut touched).await
    };
    let Err(error) = result else { return Ok(session) };

    let untap = format!("untap --session {session} -n {}", cluster.namespace());
    if !options.rolls_back && !touched.is_empty() {
        return Err(error.reworded(|text| format!("{text}. The workloads before it stay tapped; `{untap}` ends that")));
    }

    cluster.renew_limit();
    match roll_back(cluster, &touched, &session, sidecar.forwarder).await {
        Ok(()) => Err(error),
        Err(later) => {
            Err(error.reworded(|text| format!("{text}. The rollback has failed too ({later}); run `{untap}`")))
        }
    }
}

/// The workloads, if all checks pass.
async fn check(cluster: &Cluster, options: &TapOptions) -> Result<Vec<Workload>, Error> {
    let sidecar = &options.sidecar;
    let target = &sidecar.target;

    if !options.allows_production {
        preflight::guard(cluster).await?;
    }

    if !options.is_forced
        && let Reachability::Failed(reason) = target.reach(cluster).await
    {
        let text = format!(
            "the receiver {target} is unreachable: {reason}. Start it, or add --force if only the cluster reaches it"
        );
        return Err(Error::new(ErrorKind::Network, text));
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

fn warn_of_side_effects(cluster: &Cluster, sidecar: &Sidecar, workload: &Workload) {
    let has_token = workload.template()["spec"]["automountServiceAccountToken"] != false;
    if !has_token && sidecar.forwarder == Forwarder::Agent {
        cluster.warn(format!("{workload} mounts no token, so a sidecar cannot read its logs; --follow can"));
    }

    let pulling = template::pulling(workload.template());
    if !pulling.is_empty() && !sidecar.pins_images {
        let names = pulling.join(", ");
        cluster.warn(format!(
            "{workload} may get a newer image: {names} has imagePullPolicy Always; --pin-images prevents that"
        ));
    }
}

fn show(cluster: &Cluster, TapOptions { sidecar, follows, .. }: &TapOptions, workloads: &[Workload], session: &str) {
    if *follows {
        let pod = follower::pod(sidecar, session, workloads, rbac::NAME);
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

async fn follow(cluster: &Cluster, sidecar: &Sidecar, workloads: &[Workload], session: &str) -> Result<(), Error> {
    let account = follower::account(cluster).await?;
    rbac::grant(cluster, &BTreeSet::from([account])).await?;
    let pod = cluster.create(PODS, &follower::pod(sidecar, session, workloads, account)).await?;

    for workload in workloads {
        cluster.note(format!("Following {workload} (session {session})"));
    }
    cluster.note(format!("Pod/{} reads their logs; no pod restarts", name_of(&pod)));
    Ok(())
}

/// `touched` gets each workload that may have been changed.
async fn inject(
    cluster: &Cluster,
    sidecar: &Sidecar,
    all: &[Workload],
    session: &str,
    touched: &mut Vec<Workload>,
) -> Result<(), Error> {
    match sidecar.forwarder {
        Forwarder::Agent => rbac::grant(cluster, &all.iter().map(Workload::service_account).collect()).await?,
        Forwarder::FluentBit => {
            cluster.create(CONFIG_MAPS, &fluent_bit::config_map(session, &sidecar.target)).await?;
        }
    }

    let started = jiff::Timestamp::now();
    for workload in all {
        let add = |object: &mut Value| {
            sidecar.add(&mut object["spec"]["template"], session);
            Ok(())
        };
        let result = cluster.update(workload.kind.resource(), workload.name(), add).await;

        // A request without an answer may have had its effect.
        let may_be_changed = match &result {
            Ok(_) => true,
            Err(error) => matches!(error.kind, ErrorKind::Network | ErrorKind::Failed),
        };
        if may_be_changed {
            touched.push(workload.clone());
        }

        result.map_err(|error| error.reworded(|text| format!("{workload} cannot be tapped: {text}")))?;
        cluster.note(format!("Tapped {workload} (session {session})"));
    }

    let Some((workload, reason)) = rollout::first_refused(cluster, all, started).await else { return Ok(()) };
    let advice = "Raise the quota or limit, lower --sidecar-memory and --sidecar-cpu, or use --follow";
    Err(Error::failed(format!("{workload} cannot start a pod with the sidecar: {reason}. {advice}")))
}

async fn roll_back(cluster: &Cluster, touched: &[Workload], session: &str, forwarder: Forwarder) -> Result<(), Error> {
    let mut result = Ok(());
    for workload in touched.iter().rev() {
        match crate::untap::remove(cluster, workload, &[session.to_owned()]).await {
            Ok(true) => cluster.note(format!("Rolled back {workload}")),
            Ok(false) => {}
            Err(error) => result = result.and(Err(error)),
        }
    }
    result?;

    let cleanup = match forwarder {
        Forwarder::Agent => rbac::release(cluster).await,
        Forwarder::FluentBit => cluster.delete(CONFIG_MAPS, &fluent_bit::config_map_name(session), "").await.map(drop),
    };

    match cleanup {
        // A user who could not create them cannot remove them either.
        Err(error) if touched.is_empty() && error.kind == ErrorKind::Permission => Ok(()),
        result => result,
    }
}
