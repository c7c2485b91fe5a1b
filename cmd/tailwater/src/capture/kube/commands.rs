//! Checks the arguments of the commands for Kubernetes, and prints their results.

use std::fmt::Display;
use std::str::FromStr;

use serde::Serialize;
use tailwater_kube::{Forwarder, Kind, Sidecar, TapOptions, UntapOptions, WorkloadSelector};

use super::args::{ForwarderArg, KubeCommand, TapArgs, UntapArgs, WorkloadArgs};
use super::connect::{IMAGE_ADVICE, connect, image, print_lines};
use crate::capture::error::CommandError;
use crate::capture::output::{Output, print_json_document};
use crate::capture::settings::Settings;

pub(in crate::capture) async fn run(command: KubeCommand, output: Output) -> Result<(), CommandError> {
    match command {
        KubeCommand::Tap(args) => tap(*args, output).await,
        KubeCommand::Untap(args) => untap(*args, output).await,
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

fn parsed<T: FromStr<Err = String>>(flag: &str, text: &str) -> Result<T, CommandError> {
    text.parse().map_err(|problem| CommandError::usage(format!("{flag} {text:?}: {problem}")))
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

    let mut missing = Vec::new();
    if selector.is_none() {
        missing.push("one of --deployment, --statefulset, --daemonset, --selector and --all");
    }
    if args.all && !args.force && !args.dry_run {
        missing.push("--force or --dry-run, since --all restarts every workload");
    }
    if args.target.is_none() {
        missing.push("--target HOST:PORT, the receiver as pods reach it");
    }
    if image.is_none() {
        missing.push(if is_fluent_bit { "--image with an image of Fluent Bit" } else { IMAGE_ADVICE });
    }
    let (Some(selector), Some(target), Some(image), []) = (selector, &args.target, image, &missing[..]) else {
        return Err(CommandError::usage(format!("nothing is tapped; add {}", missing.join("; and "))));
    };
    if is_fluent_bit && args.follow {
        return Err(CommandError::usage("--follow runs our own forwarder; leave out --forwarder"));
    }

    let amount = |given: Option<String>, key: &str, default: &str| {
        let text = given.or(settings.get(key)).unwrap_or(default.to_owned());
        parsed(&format!("--sidecar-{key}"), &text)
    };
    let sidecar = Sidecar {
        forwarder: if is_fluent_bit { Forwarder::FluentBit } else { Forwarder::Agent },
        image,
        target: parsed("--target", target)?,
        memory: amount(args.sidecar_memory, "memory", if args.follow { "64Mi" } else { "16Mi" })?,
        cpu: amount(args.sidecar_cpu, "cpu", if args.follow { "100m" } else { "25m" })?,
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

    let cluster = connect(&args.cluster, settings.get("namespace"), output).await?;
    let session = Box::pin(tailwater_kube::tap(&cluster, &options)).await?;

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

async fn untap(args: UntapArgs, output: Output) -> Result<(), CommandError> {
    let session = args.session.filter(|session| !session.is_empty());
    if session.is_none() && !args.all {
        return Err(CommandError::usage(
            "nothing is untapped; add --session ID (`status` lists them), or --all --force",
        ));
    }
    if args.all && !args.force && !args.dry_run {
        return Err(CommandError::usage(
            "nothing is untapped; --all also ends the taps of others, so add --force or --dry-run",
        ));
    }

    let options = UntapOptions {
        session,
        selector: args.workload.selector().unwrap_or(WorkloadSelector::All),
        is_dry_run: args.dry_run,
    };

    let cluster = connect(&args.cluster, Settings::of_tap()?.get("namespace"), output).await?;
    Ok(Box::pin(tailwater_kube::untap(&cluster, &options)).await?)
}
