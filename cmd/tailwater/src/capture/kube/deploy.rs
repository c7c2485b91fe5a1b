//! `kube deploy`: a receiver that stays in the cluster until `--cleanup`.

use tailwater_kube::{CleanupOptions, Owner, ReceiverSpec};
use tailwater_terminal::print_status;
use tailwater_terminal::signals::stop_on_signal;

use super::args::DeployArgs;
use super::connect::{connect, receiver_image};
use crate::capture::error::CommandError;
use crate::capture::output::{Output, REPORTER, print_json_line};

pub(super) async fn run(args: DeployArgs, output: Output) -> Result<(), CommandError> {
    if args.cleanup {
        return cleanup(args, output).await;
    }

    let flags = vec!["--max-disk".to_owned(), args.max_disk];
    let wanted = ReceiverSpec::new(Owner::Deploy, receiver_image(args.image)?, args.port, flags)?;
    let wanted = args.resources.apply(wanted)?;
    let cluster = connect(&args.cluster, None, output).await?;
    let cluster = cluster.with_wait_limit(args.waiting.wait).with_interrupt(stop_on_signal()?);
    if args.dry_run {
        wanted.show(&cluster);
        return Ok(());
    }

    let kube = output.kube_program();
    let capture = output.capture_program();
    let place = args.cluster.flags(&cluster);
    let cleanup_command = format!("{kube} deploy --cleanup{place}");
    let deployed = tailwater_kube::deploy(&cluster, &wanted, &cleanup_command).await?;

    let verb = if deployed.is_new { "Deployed" } else { "Already running:" };
    let address = deployed.receiver.address();
    print_status(&format!(
        "{verb} Pod/logtap-receiver and its service in the namespace {}\n\n\
         Tap:    {kube} tap --deployment NAME --target {address}{place}\n\
         Watch:  {capture} recv --in-cluster{place}\n\
         Remove: {kube} deploy --cleanup{place}   (fetches the capture first)",
        cluster.namespace(),
    ));
    let result = serde_json::json!({"namespace": cluster.namespace(), "name": "logtap-receiver", "target": address});
    if output.is_json { print_json_line(&result) } else { Ok(()) }
}

async fn cleanup(args: DeployArgs, output: Output) -> Result<(), CommandError> {
    let cluster = connect(&args.cluster, None, output).await?.with_wait_limit(args.waiting.wait);
    let options = CleanupOptions {
        dir: args.dir,
        is_dry_run: args.dry_run,
        is_forced: args.force,
        recv_command: format!("{} recv --in-cluster", output.capture_program()),
        reporter: REPORTER,
    };

    Ok(tailwater_kube::cleanup(&cluster, &options).await?)
}
