//! `tailwater rules mirror`: keeps a folder equal to the ConfigMaps with rules, beside a server.

use std::path::PathBuf;

use clap::Args;
use tailwater_model::TenantId;

use crate::error::Error;

const EXAMPLES: &str = "\
Examples:
  tailwater rules mirror /rules --once    fill the directory before the server starts
  tailwater rules mirror /rules -A        follow the ConfigMaps of all namespaces

Each key is written to DIR/TENANT/NAMESPACE_NAME_KEY. The command lists ConfigMaps every 10 seconds,
and needs no other permission. The files are kept while the Kubernetes API is unreachable.";

/// Mirror rules from Kubernetes ConfigMaps into a server's rules directory
#[derive(Args, Debug)]
#[command(after_help = EXAMPLES)]
pub(super) struct MirrorArgs {
    /// The server's ruler_storage.local.directory; it must be empty on the first run
    #[arg(value_name = "DIR")]
    folder: PathBuf,
    /// ConfigMap label selector, such as loki_rule=yes
    #[arg(short = 'l', long, value_name = "LABELS", default_value = "loki_rule")]
    selector: String,
    /// ConfigMap annotation that holds a directory path, whose last component is the tenant
    #[arg(long, value_name = "KEY", default_value = "k8s-sidecar-target-directory")]
    folder_annotation: String,
    /// Tenant for ConfigMaps without the annotation
    #[arg(long, default_value = "fake", value_parser = TenantId::parse)]
    tenant: TenantId,
    /// Namespace [default: the pod's or the context's namespace]
    #[arg(short = 'n', long, value_name = "NAME")]
    namespace: Option<String>,
    /// Search all namespaces
    #[arg(short = 'A', long, conflicts_with = "namespace")]
    all_namespaces: bool,
    /// With -A: namespace whose ConfigMaps may choose their tenant, or * for all (repeatable)
    #[arg(long = "trusted-namespace", value_name = "NAME", requires = "all_namespaces")]
    trusted_namespaces: Vec<String>,
    /// Copy the current rules and exit
    #[arg(long)]
    once: bool,
}

#[cfg(not(feature = "kubernetes"))]
pub(super) async fn run(_: MirrorArgs) -> Result<(), Error> {
    Err(Error::Failed("this build lacks the feature `kubernetes`".to_owned()))
}

#[cfg(feature = "kubernetes")]
pub(super) async fn run(args: MirrorArgs) -> Result<(), Error> {
    use std::time::Duration;

    use tailwater_kube::{Cluster, RuleMaps};
    use tailwater_source::KubernetesOptions;
    use tailwater_terminal::signals::stop_on_signal;
    use tailwater_terminal::{escape, print_status};

    const INTERVAL: Duration = Duration::from_secs(10);
    const TIMEOUT: Duration = Duration::from_secs(60);

    let MirrorArgs { folder, selector, folder_annotation, tenant, namespace, all_namespaces, trusted_namespaces, once } =
        args;
    let trusted_namespaces = all_namespaces.then_some(trusted_namespaces);
    let maps = RuleMaps { folder, selector, folder_annotation, tenant, trusted_namespaces };
    let options = KubernetesOptions { namespace, all_namespaces, ..KubernetesOptions::default() };
    maps.claim_folder()?;

    // An exit would make the server's pod unready, so even the first connection is retried.
    let mut connected = None;
    let mut mirror = async || {
        let cluster = match &connected {
            Some(cluster) => cluster,
            None => &*connected.insert(Cluster::connect(&options, TIMEOUT, |_| ()).await?),
        };
        cluster.renew_limit();
        maps.mirror(cluster).await
    };

    let stop = stop_on_signal()?;
    let mut reported = Vec::new();
    while let Some(result) = stop.run_until_cancelled(Box::pin(mirror())).await {
        let problems = match result {
            Ok(mirrored) => {
                for change in &mirrored.changes {
                    print_status(&escape::one_line(change));
                }
                mirrored.problems
            }
            Err(error) if once => return Err(error.into()),
            Err(error) => vec![format!("the rules stay as they are: {error}")],
        };

        for problem in problems.iter().filter(|problem| !reported.contains(*problem)) {
            print_status(&format!("warning: {}", escape::one_line(problem)));
        }
        reported = problems;

        if once || stop.run_until_cancelled(tokio::time::sleep(INTERVAL)).await.is_none() {
            break;
        }
    }
    Ok(())
}

#[cfg(feature = "kubernetes")]
impl From<tailwater_kube::Error> for Error {
    fn from(error: tailwater_kube::Error) -> Self {
        match error.kind {
            tailwater_kube::ErrorKind::Usage => Self::Usage(error.to_string()),
            _ => Self::Failed(error.to_string()),
        }
    }
}
