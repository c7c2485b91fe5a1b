//! `tailwater kube`, and the same commands under the name `logtap`. The work in the cluster is done
//! by `tailwater_kube`.

pub(super) mod args;
#[cfg(feature = "kubernetes")]
mod commands;
#[cfg(feature = "kubernetes")]
pub(super) mod fetch;
#[cfg(feature = "kubernetes")]
pub(super) mod receiver;

#[cfg(feature = "kubernetes")]
pub(super) use self::commands::run;

#[cfg(not(feature = "kubernetes"))]
pub(super) async fn run(_: args::KubeCommand, _: super::commands::Output) -> Result<(), super::failure::Failure> {
    Err(super::failure::Failure::failed("this build lacks the feature `kubernetes`"))
}
