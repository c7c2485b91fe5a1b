//! Checks the arguments of the commands for Kubernetes, and prints their results.

use std::fmt::Display;

use serde::Serialize;
use tailwater_kube::{
    Cluster, Forwarder, Kind, Receiver, SessionSelector, Sidecar, TapOptions, Target, UntapOptions, WorkloadSelector,
    find_receiver,
};
use tailwater_terminal::signals::stop_on_signal;

use super::args::{ForwarderArg, KubeCommand, TapArgs, UntapArgs, WorkloadArgs};
use super::connect::{IMAGE_ADVICE, RECV_NAMESPACE, connect, image, parsed, print_lines};
use crate::capture::error::CommandError;
use crate::capture::output::{Output, print_json_document};
use crate::capture::settings::Settings;

pub(in crate::capture) async fn run(command: KubeCommand, output: Output) -> Result<(), CommandError> {
    match command {
        KubeCommand::Tap(args) => Box::pin(tap(*args, output)).await,
        KubeCommand::Untap(args) => Box::pin(untap(*args, output)).await,
        KubeCommand::Status(args) => {
            let cluster = connect(&args.cluster, None, output).await?;
            report(&tailwater_kube::status(&cluster).await?, output)
        }
        KubeCommand::Check(args) => {
            let memory = Settings::of_tap()?.get("memory").unwrap_or("16Mi".to_owned());
            let memory = parsed("tap.memory", &memory)?;
            let cluster = connect(&args.cluster, None, output).await?;
            report(&tailwater_kube::check(&cluster, memory).await, output)
        }
        KubeCommand::Deploy(args) => Box::pin(super::deploy::run(*args, output)).await,
    }
}

/// JSON goes to standard output, and text to standard error.
fn report(result: &(impl Serialize + Display), output: Output) -> Result<(), CommandError> {
    if output.is_json {
        return print_json_document(result);
    }
    print_lines(&result.to_string());
    Ok(())
}

impl WorkloadArgs {
    fn selector(self) -> Option<WorkloadSelector> {
        if let Some(name) = self.deployment {
            Some(WorkloadSelector::Named(Kind::Deployment, name))
        } else if let Some(name) = self.statefulset {
            Some(WorkloadSelector::Named(Kind::StatefulSet, name))
        } else if let Some(name) = self.daemonset {
            Some(WorkloadSelector::Named(Kind::DaemonSet, name))
        } else {
            self.selector.map(WorkloadSelector::Labels)
        }
    }
}

async fn tap(args: TapArgs, output: Output) -> Result<(), CommandError> {
    let settings = Settings::of_tap()?;
    let is_fluent_bit = args.forwarder == ForwarderArg::FluentBit;
    let selector = args.workload.selector().or(args.all.then_some(WorkloadSelector::All));
    let image = if is_fluent_bit { args.image } else { image(args.image)? };
    let target = args.target.as_deref().map(|text| parsed::<Target>("--target", text)).transpose()?;

    let mut missing = Vec::new();
    if selector.is_none() {
        missing.push("one of --deployment, --statefulset, --daemonset, --selector and --all");
    }
    if args.all && !args.force && !args.dry_run {
        missing.push("--force or --dry-run, since --all restarts every workload");
    }
    if image.is_none() && is_fluent_bit {
        missing.push("--image with an image of Fluent Bit");
    } else if image.is_none() && target.as_ref().is_some_and(|target| !target.names_receiver()) {
        missing.push(IMAGE_ADVICE);
    }
    let (Some(selector), []) = (selector, &missing[..]) else {
        return Err(CommandError::usage(format!("nothing is tapped; add {}", missing.join("; and "))));
    };
    if is_fluent_bit && args.follow {
        return Err(CommandError::usage("--follow runs our own forwarder; leave out --forwarder"));
    }

    let amount = |given: Option<String>, key: &str, default: &str| {
        let text = given.or(settings.get(key)).unwrap_or(default.to_owned());
        parsed(&format!("--sidecar-{key}"), &text)
    };
    let memory = amount(args.sidecar_memory, "memory", if args.follow { "64Mi" } else { "16Mi" })?;
    let cpu = amount(args.sidecar_cpu, "cpu", if args.follow { "100m" } else { "25m" })?;

    let cluster = connect(&args.cluster, settings.get("namespace"), output).await?;
    let Destination { target, image } = complete_destination(&cluster, target, image).await?;
    let sidecar = Sidecar {
        forwarder: if is_fluent_bit { Forwarder::FluentBit } else { Forwarder::Agent },
        image,
        target,
        memory,
        cpu,
        pins_images: args.pin_images,
    };
    let options = TapOptions {
        selector,
        sidecar,
        follows: args.follow,
        is_dry_run: args.dry_run,
        is_forced: args.force,
        allows_production: args.allow_prod,
        rolls_back: !args.no_rollback,
    };

    let cluster = cluster.with_wait_limit(args.waiting.wait).with_interrupt(stop_on_signal()?);
    let session = tailwater_kube::tap(&cluster, &options).await?;

    if !args.dry_run {
        let program = output.kube_program();
        let flags = args.cluster.flags(&cluster);
        print_lines(&format!(
            "\nSession: {session}\nTarget:  {}\nTo end it: {program} untap --session {session}{flags}",
            options.sidecar.target
        ));
    }
    Ok(())
}

/// The receiver of a tap, and the image of its forwarder.
struct Destination {
    target: Target,
    image: String,
}

/// Takes the values that the user has not given from the receiver in the cluster.
async fn complete_destination(
    cluster: &Cluster,
    target: Option<Target>,
    image: Option<String>,
) -> Result<Destination, CommandError> {
    let namespace = cluster.namespace();
    let is_complete = target.is_some() && image.is_some();
    let receiver = if is_complete { None } else { find_receiver(cluster, target.as_ref(), namespace).await? };

    let target = match (target, &receiver) {
        (Some(target), _) => target,
        (None, Some(receiver)) => parsed("--target", &receiver.address())?,
        (None, None) => {
            // That of another namespace may be somebody else's, so it is only suggested.
            let hint = match find_receiver(cluster, None, RECV_NAMESPACE).await? {
                Some(other) => format!("; that of `recv --in-cluster` is {}", other.address()),
                None => String::new(),
            };
            return Err(CommandError::usage(format!(
                "nothing is tapped, since no receiver is found in the namespace {namespace}; start one with `deploy`, \
                 or add --target HOST:PORT, the receiver as pods reach it{hint}"
            )));
        }
    };

    let image = image.or_else(|| receiver.as_ref().and_then(Receiver::forwarder_image).map(str::to_owned));
    let image = image.ok_or_else(|| CommandError::usage(format!("nothing is tapped; add {IMAGE_ADVICE}")))?;
    Ok(Destination { target, image })
}

async fn untap(args: UntapArgs, output: Output) -> Result<(), CommandError> {
    let selector = args.workload.selector();
    let sessions = match args.session {
        Some(id) if !id.is_empty() => SessionSelector::Named(id),
        _ if args.all => SessionSelector::All,
        // An empty ID is a script's unset variable, and must not end another session.
        None if selector.is_some() => SessionSelector::Only,
        _ => {
            return Err(CommandError::usage(
                "nothing is untapped; name a workload, or add --session ID (`status` lists them), or --all --force",
            ));
        }
    };
    if args.all && !args.force && !args.dry_run {
        return Err(CommandError::usage(
            "nothing is untapped; --all also ends the taps of others, so add --force or --dry-run",
        ));
    }

    let options =
        UntapOptions { sessions, selector: selector.unwrap_or(WorkloadSelector::All), is_dry_run: args.dry_run };

    let cluster = connect(&args.cluster, Settings::of_tap()?.get("namespace"), output).await?;
    let cluster = cluster.with_wait_limit(args.waiting.wait).with_interrupt(stop_on_signal()?);
    Ok(tailwater_kube::untap(&cluster, &options).await?)
}
