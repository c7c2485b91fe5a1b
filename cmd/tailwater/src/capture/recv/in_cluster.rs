//! `recv --in-cluster`: a receiver in a pod, whose lines are copied into the local capture.

use std::sync::Arc;

use tailwater_capture::RecorderOptions;
use tailwater_capture::text::shell_word;
use tailwater_kube::{Attachment, Fetcher, Owner, ReceiverSpec};
use tailwater_terminal::print_status;
use tailwater_terminal::signals::stop_on_signal;
use tokio_util::sync::CancellationToken;

use super::RecvArgs;
use super::local::Local;
use crate::capture::error::CommandError;
use crate::capture::flags::{ClusterArgs, parse_bool};
use crate::capture::kube::connect::{RECV_NAMESPACE, connect, receiver_image};
use crate::capture::output::{Output, warn};

const PORT: u16 = 9000;

pub(super) async fn run(args: RecvArgs, local: Local, output: Output) -> Result<(), CommandError> {
    let flags = pod_flags(&args, &local.files);
    let cluster_args = ClusterArgs { namespace: args.namespace, context: args.context, kubeconfig: args.kubeconfig };
    let cluster = connect(&cluster_args, Some(RECV_NAMESPACE.to_owned()), output).await?;
    let signal = stop_on_signal()?;

    let kube = output.kube_program();
    let cleanup_command = format!("{kube} deploy --cleanup{}", cluster_args.flags(&cluster));
    let attachment = match tailwater_kube::find_adoptable(&cluster, &cleanup_command).await? {
        Some(found) => Attachment::Adopt(found),
        None => {
            let spec = ReceiverSpec::new(Owner::Recv, receiver_image(args.image)?, PORT, flags)?;
            Attachment::Create(ReceiverSpec { ttl: Some(args.ttl), ..args.resources.apply(spec)? })
        }
    };

    let opened = local.open()?;
    let mut fetcher = match Fetcher::attach(&cluster, attachment, &opened.dir, Box::pin(signal.cancelled())).await {
        Ok(fetcher) => fetcher,
        Err(error) => return opened.abandon().and(Err(error.into())),
    };

    let address = fetcher.remote().address();
    print_status(&format!(
        "In the cluster:  {address}\nFrom here:       {}\nWriting to:      {}\n\
         Tap with:        {kube} tap --deployment NAME --target {address} --image {}\n\
         Ctrl-C fetches the last lines and {}",
        fetcher.local_address(),
        opened.dir.display(),
        shell_word(fetcher.remote().image()),
        if fetcher.is_owner() { "deletes the receiver" } else { "leaves the receiver running" },
    ));

    let receiver = Arc::clone(&opened.receiver);
    let work = async |stop: CancellationToken| fetcher.copy_until(&receiver, Box::pin(stop.cancelled())).await;
    Box::pin(opened.run(&address, output.program, &signal, work)).await??;

    Ok(fetcher.detach().await?)
}

/// The flags for the receiver in the pod.
fn pod_flags(args: &RecvArgs, files: &RecorderOptions) -> Vec<String> {
    let mut flags =
        vec!["--max-file".to_owned(), size_flag(files.max_file), "--max-disk".to_owned(), size_flag(files.max_disk)];
    if !files.compress {
        flags.push("--compress=false".to_owned());
    }

    let mut redact = args.redact.as_deref().unwrap_or_default();
    if args.redact_patterns.is_some() {
        warn("--redact-patterns applies to the local capture only; the pod has the lines without it");
        // The names may be those of own patterns, which the pod does not know.
        if !redact.is_empty() && parse_bool(redact) != Ok(false) {
            redact = "true";
        }
    }
    if !redact.is_empty() {
        flags.push(format!("--redact={redact}"));
    }
    flags
}

/// A size in the largest unit that divides it.
fn size_flag(bytes: u64) -> String {
    let units = [("TB", 40), ("GB", 30), ("MB", 20), ("KB", 10)];
    let unit = units.into_iter().find(|(_, shift)| bytes > 0 && bytes.trailing_zeros() >= *shift);
    unit.map_or_else(|| bytes.to_string(), |(unit, shift)| format!("{}{unit}", bytes >> shift))
}
