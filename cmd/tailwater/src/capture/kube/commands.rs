//! Checks the arguments of the commands for Kubernetes, and prints their results.

use std::fmt::Display;
use std::str::FromStr;

use serde::Serialize;
use tailwater_kube::{Forwarder, Kind, Sidecar, TapOptions, UntapOptions, WorkloadSelector};

use super::args::{ForwarderArg, KubeCommand, TapArgs, UntapArgs, WorkloadArgs};
use super::connect::{IMAGE_ADVICE, connect, image, print_lines};
use crate::capture::failure::Failure;
use crate::capture::output::{Output, print};
use crate::capture::settings::Settings;

pub(in crate::capture) async fn run(command: KubeCommand, output: Output) -> Result<(), Failure> {
    match command {
        KubeCommand::Tap(args) => tap(*args, output).await,
        KubeCommand::Untap(args) => untap(*args, output).await,
        KubeCommand::Status(args) => {
            let cluster = connect(&args.cluster, None, output).await?;
            report(&tailwater_kube::status(&cluster).await?, output)
        }
        KubeCommand::Check(args) => {
            let memory = parsed("tap.memory", &Settings::of_tap()?.get("memory").unwrap_or("16Mi".to_owned()))?;
            let cluster = connect(&args.cluster, None, output).await?;
            report(&tailwater_kube::check(&cluster, memory).await, output)
        }
        KubeCommand::Deploy(args) => Box::pin(super::deploy::run(*args, output)).await,
    }
}

/// JSON goes to standard output, and text to standard error.
fn report(result: &(impl Serialize + Display), output: Output) -> Result<(), Failure> {
    if output.is_json {
        return print(&serde_json::to_string_pretty(result).unwrap_or_default());
    }
    print_lines(&result.to_string());
    Ok(())
}

fn parsed<T: FromStr<Err = String>>(flag: &str, text: &str) -> Result<T, Failure> {
    text.parse().map_err(|problem| Failure::usage(format!("{flag} {text:?}: {problem}")))
}

impl WorkloadArgs {
    fn selector(self) -> Option<WorkloadSelector> {
        let named = [
            (Kind::Deployment, self.deployment),
            (Kind::StatefulSet, self.statefulset),
            (Kind::DaemonSet, self.daemonset),
        ];
        named
            .into_iter()
            .find_map(|(kind, name)| Some(WorkloadSelector::Named(kind, name?)))
            .or(self.selector.map(WorkloadSelector::Labels))
    }
}

async fn tap(args: TapArgs, output: Output) -> Result<(), Failure> {
    let (settings, is_fluent_bit) = (Settings::of_tap()?, args.forwarder == ForwarderArg::FluentBit);
    let selector = args.workload.selector().or(args.all.then_some(WorkloadSelector::All));
    let image = if is_fluent_bit { args.image } else { image(args.image)? };
    let missing = [
        (selector.is_none(), "one of --deployment, --statefulset, --daemonset, --selector and --all"),
        (args.all && !args.force && !args.dry_run, "--force or --dry-run, since --all restarts every workload"),
        (args.target.is_none(), "--target HOST:PORT, the receiver as pods reach it"),
        (image.is_none(), if is_fluent_bit { "--image with an image of Fluent Bit" } else { IMAGE_ADVICE }),
    ];
    let missing: Vec<_> = missing.into_iter().filter(|(is_missing, _)| *is_missing).map(|(_, flags)| flags).collect();
    let (Some(selector), Some(target), Some(image), []) = (selector, &args.target, image, &missing[..]) else {
        return Err(Failure::usage(format!("nothing is tapped; add {}", missing.join("; and "))));
    };
    if is_fluent_bit && args.follow {
        return Err(Failure::usage("--follow runs our own forwarder; leave out --forwarder"));
    }
    let amount = |given: Option<String>, key: &str, defaults: [&str; 2]| {
        parsed(
            &format!("--sidecar-{key}"),
            &given.or(settings.get(key)).unwrap_or(defaults[usize::from(args.follow)].to_owned()),
        )
    };
    let sidecar = Sidecar {
        forwarder: if is_fluent_bit { Forwarder::FluentBit } else { Forwarder::Agent },
        image,
        target: parsed("--target", target)?,
        memory: amount(args.sidecar_memory, "memory", ["16Mi", "64Mi"])?,
        cpu: amount(args.sidecar_cpu, "cpu", ["25m", "100m"])?,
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
        let (program, flags) = (output.kube_program(), args.cluster.flags(&cluster));
        print_lines(&format!(
            "\nSession: {session}\nTarget:  {}\nTo end it: {program} untap --session {session}{flags}",
            options.sidecar.target
        ));
    }
    Ok(())
}

async fn untap(args: UntapArgs, output: Output) -> Result<(), Failure> {
    let session = args.session.filter(|session| !session.is_empty());
    if session.is_none() && !args.all {
        return Err(Failure::usage("nothing is untapped; add --session ID (`status` lists them), or --all --force"));
    }
    if args.all && !args.force && !args.dry_run {
        return Err(Failure::usage(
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
