//! Checks the arguments of the commands for Kubernetes, and prints their results.

use std::fmt::Display;
use std::str::FromStr;
use std::sync::Arc;
use std::time::Duration;

use hyper::HeaderMap;
use serde::Serialize;
use tailwater_capture::text::shell_word;
use tailwater_client::{Endpoint, HttpClient, TlsOptions};
use tailwater_kube::{Choice, Cluster, ErrorKind, Forwarder, Kind, Probe, Sidecar, TapOptions, UntapOptions};
use tailwater_source::KubernetesOptions;
use tailwater_terminal::{escape, print_status};

use super::args::{ClusterArgs, ForwarderArg, KubeCommand, TapArgs, UntapArgs, WorkloadArgs};
use crate::capture::commands::{Output, print, warn};
use crate::capture::failure::{Cause, Failure};
use crate::capture::settings::Settings;

const DEFAULT_TIMEOUT: Duration = Duration::from_secs(30);
const PROBE_TIMEOUT: Duration = Duration::from_secs(5);
pub(super) const IMAGE_ADVICE: &str = "--image IMAGE, or LOGTAP_TAP_IMAGE. To make one, run `docker build -f docker/Dockerfile \
    -t REGISTRY/tailwater .` in Tailwater's sources, and push it to a registry that the cluster can pull from";

impl From<tailwater_kube::Error> for Failure {
    fn from(error: tailwater_kube::Error) -> Self {
        let cause = match error.kind {
            ErrorKind::Usage => Cause::InvalidArgs,
            ErrorKind::NotFound => Cause::NotFound,
            ErrorKind::Permission => Cause::Permission,
            ErrorKind::Network => Cause::Network,
            ErrorKind::Conflict | ErrorKind::Failed => Cause::Internal,
        };
        Self::new(cause, error.to_string())
    }
}

struct HttpProbe;

impl Probe for HttpProbe {
    async fn metrics(&self, url: &str) -> Result<String, String> {
        // The request has no secret, and pods may trust a certificate that this machine does not.
        let tls = TlsOptions { skips_verification: true, ..TlsOptions::default() };
        let mut client =
            HttpClient::new(Arc::new(Endpoint::parse(url, HeaderMap::new(), &tls).map_err(|e| e.to_string())?));
        let response = tokio::time::timeout(PROBE_TIMEOUT, client.get_response("/metrics", &[])).await;
        let first_line =
            |error: tailwater_client::ClientError| error.to_string().lines().next().unwrap_or_default().to_owned();
        Ok(response.map_err(|_| "no answer within 5 s")?.map_err(first_line)?.text())
    }
}

fn print_lines(text: &str) {
    text.lines().for_each(|line| print_status(&escape::one_line(line)));
}

/// Connects to the cluster. `namespace` applies if the user has named none.
pub(super) async fn connect(args: &ClusterArgs, namespace: Option<String>, output: Output) -> Result<Cluster, Failure> {
    let configured = Settings::of_defaults()?.get("timeout").or_else(|| std::env::var("LOGTAP_TIMEOUT").ok());
    let configured =
        configured.filter(|text| !text.is_empty()).map(|text| crate::capture::args::parse_length(&text)).transpose();
    let nanos =
        output.timeout.or(configured.map_err(|problem| Failure::usage(format!("defaults.timeout: {problem}")))?);
    let (kubeconfig, context) = (args.kubeconfig.clone(), args.context.clone());
    let namespace = args.namespace.clone().filter(|name| !name.is_empty()).or(namespace);
    let options = KubernetesOptions { kubeconfig, context, namespace, ..KubernetesOptions::default() };
    let limit = nanos.filter(|nanos| *nanos > 0).map_or(DEFAULT_TIMEOUT, |nanos| Duration::from_nanos(nanos as u64));
    let show = |text: tailwater_kube::Output<'_>| match text {
        tailwater_kube::Output::Note(text) => print_lines(text),
        tailwater_kube::Output::Warning(text) => warn(text),
        tailwater_kube::Output::Diff(text) => drop(print(text)),
    };
    Ok(Cluster::connect(&options, limit, show).await?)
}

impl ClusterArgs {
    /// The flags with which another command reaches the same namespace.
    pub(super) fn flags(&self, cluster: &Cluster) -> String {
        let file = self.kubeconfig.as_ref().map(|file| file.display().to_string());
        let given =
            [("-n", Some(cluster.namespace().to_owned())), ("--context", self.context.clone()), ("--kubeconfig", file)];
        given.iter().filter_map(|(flag, value)| Some(format!(" {flag} {}", shell_word(value.as_ref()?)))).collect()
    }
}

impl Output {
    /// The words before a command for Kubernetes, and those before `recv`.
    pub(super) fn programs(self) -> (&'static str, &'static str) {
        if self.program == crate::capture::LOGTAP {
            (self.program, self.program)
        } else {
            ("tailwater kube", "tailwater capture")
        }
    }
}

/// The image of a flag or of the settings.
pub(super) fn image(given: Option<String>) -> Result<Option<String>, Failure> {
    Ok(given.or(Settings::of_tap()?.get("image")).filter(|image| !image.trim().is_empty()))
}

pub(in crate::capture) async fn run(command: KubeCommand, output: Output) -> Result<(), Failure> {
    match command {
        KubeCommand::Tap(args) => tap(*args, output).await,
        KubeCommand::Untap(args) => untap(*args, output).await,
        KubeCommand::Status(args) => {
            report(&tailwater_kube::status(&connect(&args.cluster, None, output).await?, &HttpProbe).await?, output)
        }
        KubeCommand::Check(args) => {
            let memory = parsed("tap.memory", &Settings::of_tap()?.get("memory").unwrap_or("16Mi".to_owned()))?;
            report(
                &tailwater_kube::check(&connect(&args.cluster, None, output).await?, memory, &HttpProbe).await,
                output,
            )
        }
        KubeCommand::Deploy(args) => Box::pin(super::receiver::deploy(*args, output)).await,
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
    fn choice(self) -> Option<Choice> {
        let named = [
            (Kind::Deployment, self.deployment),
            (Kind::StatefulSet, self.statefulset),
            (Kind::DaemonSet, self.daemonset),
        ];
        named
            .into_iter()
            .find_map(|(kind, name)| Some(Choice::Named(kind, name?)))
            .or(self.selector.map(Choice::Selector))
    }
}

async fn tap(args: TapArgs, output: Output) -> Result<(), Failure> {
    let (settings, is_fluent_bit) = (Settings::of_tap()?, args.forwarder == ForwarderArg::FluentBit);
    let choice = args.workload.choice().or(args.all.then_some(Choice::All));
    let image = if is_fluent_bit { args.image } else { image(args.image)? };
    let missing = [
        (choice.is_none(), "one of --deployment, --statefulset, --daemonset, --selector and --all"),
        (args.all && !args.force && !args.dry_run, "--force or --dry-run, since --all restarts every workload"),
        (args.target.is_none(), "--target HOST:PORT, the receiver as pods reach it"),
        (image.is_none(), if is_fluent_bit { "--image with an image of Fluent Bit" } else { IMAGE_ADVICE }),
    ];
    let missing: Vec<_> = missing.into_iter().filter(|(is_missing, _)| *is_missing).map(|(_, flags)| flags).collect();
    let (Some(choice), Some(target), Some(image), []) = (choice, &args.target, image, &missing[..]) else {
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
        choice,
        sidecar,
        follows: args.follow,
        is_dry_run: args.dry_run,
        is_forced: args.force,
        allows_production: args.allow_prod,
        rolls_back: !args.no_rollback,
    };
    let cluster = connect(&args.cluster, settings.get("namespace"), output).await?;
    let session = Box::pin(tailwater_kube::tap(&cluster, &options, &HttpProbe)).await?;
    if !args.dry_run {
        let (program, flags) = (output.programs().0, args.cluster.flags(&cluster));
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
    let options =
        UntapOptions { session, choice: args.workload.choice().unwrap_or(Choice::All), is_dry_run: args.dry_run };
    let cluster = connect(&args.cluster, Settings::of_tap()?.get("namespace"), output).await?;
    Ok(Box::pin(tailwater_kube::untap(&cluster, &options)).await?)
}
