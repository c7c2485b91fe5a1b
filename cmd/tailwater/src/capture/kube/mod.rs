//! `tailwater kube`, and the same commands under the name `logtap`. The work in the cluster is done
//! by `tailwater_kube`.

pub(super) mod args;
#[cfg(feature = "kubernetes")]
mod commands;
#[cfg(feature = "kubernetes")]
pub(super) mod connect;
#[cfg(feature = "kubernetes")]
mod deploy;

#[cfg(feature = "kubernetes")]
pub(super) use self::commands::run;

#[cfg(not(feature = "kubernetes"))]
pub(super) async fn run(_: args::KubeCommand, _: super::output::Output) -> Result<(), super::error::CommandError> {
    Err(super::error::CommandError::failed("this build lacks the feature `kubernetes`"))
}
