//! Backfill needs the right `backfill` or `admin`.

use serde_json::json;
use tailwater_integration::push::{otlp_protobuf, rfc3339};
use tailwater_integration::read::RangeQuery;
use tailwater_integration::{Batch, Server, now_ns};

use crate::support::{SECOND, Setup, admin, assert_refused, grpc, holder, run, token};

const HEADER: &str = "x-tailwater-backfill";
const DAY: i64 = 86_400 * SECOND;

async fn stored(server: &Server) -> usize {
    let query = RangeQuery { start: now_ns() - 29 * DAY, ..RangeQuery::all(r#"{service_name=~".+"}"#) };
    query.read(&holder(server, "read")).await.unwrap().lines.len()
}

#[tokio::test]
async fn backfill_needs_its_right_or_admin() {
    let setup = Setup::new().role("importer", json!({"rights": ["push", "backfill"]}));
    let server = setup.start().await;
    let old = Batch::new().line(r#"{app="a"}"#, now_ns() - 20 * DAY, "old");

    let reply = holder(&server, "push").header(HEADER, "true").push(&old).await;
    assert_refused(
        &reply,
        403,
        "the role 'push' may not push backfill, which needs the `admin` or `backfill` permission",
    );
    let reply = holder(&server, "push").header(HEADER, "auto").push(&old).await;
    assert_eq!(reply.status, 400);
    assert_eq!(reply.header(HEADER), "denied");
    assert_eq!(stored(&server).await, 0);

    admin(&server, "shop").header(HEADER, "true").push_ok(&old).await;
    assert_eq!(stored(&server).await, 1);

    let older = Batch::new().line(r#"{app="a"}"#, now_ns() - 21 * DAY, "older");
    holder(&server, "importer").header(HEADER, "auto").push_ok(&older).await;
    assert_eq!(stored(&server).await, 2);
}

#[tokio::test]
async fn grpc_takes_backfill_only_of_admins() {
    const PERMISSION_DENIED: u8 = 7;

    let setup = Setup::new();
    let server = setup.config().arg("--grpc-listen=127.0.0.1:0").arg("--otlp-grpc-listen=127.0.0.1:0").start().await;
    let log = server.log();
    let otlp = log.split_whitespace().find_map(|word| word.strip_prefix("otlp-grpc=")).unwrap().parse().unwrap();
    let loki = server.listening().grpc.unwrap();
    let export = "opentelemetry.proto.collector.logs.v1.LogsService/Export";

    for (name, mode, status, lines) in
        [("push", "true", PERMISSION_DENIED, 0), ("admin", "true", 0, 2), ("admin", "auto", 0, 4)]
    {
        let bearer = format!("Bearer {}", token(name));
        let metadata = [("authorization", bearer.as_str()), ("x-scope-orgid", "shop"), (HEADER, mode)];
        let time = now_ns() - 20 * DAY;

        let message = Batch::new().line(r#"{app="a"}"#, time, "old").protobuf();
        assert_eq!(grpc(loki, "logproto.Pusher/Push", &metadata, &message).await, status);
        let message = otlp_protobuf(&[("service.name", "a")], &[(time, "old", &[])]);
        assert_eq!(grpc(otlp, export, &metadata, &message).await, status);
        assert_eq!(stored(&server).await, lines);
    }
}

#[tokio::test]
async fn commands_without_the_right_deliver_the_rest_and_say_so_once() {
    let setup = Setup::new();
    let server = setup.start().await;
    let line = |age: i64| format!("{} {}\n", rfc3339(now_ns() - age), "x".repeat(2000));
    let file = setup.path("app.log");
    std::fs::write(&file, [21 * DAY, 20 * DAY, DAY, 0].map(line).concat()).unwrap();

    let url = server.url();
    let state = format!("--state={}", setup.path("state").display());
    let common = [file.to_str().unwrap(), "--addr", &url, "--time=auto", "--bearer-token", &token("push")];
    let push = ["push", "--label=app=push", "--batch-kib=1"];
    let agent = ["agent", "--label=app=agent", "--from-start", "--no-follow", &state];

    for (command, lines) in [(&push[..], 2), (&agent, 4)] {
        let output = run(&[command, &common].concat(), &[]).await;
        let errors = String::from_utf8_lossy(&output.stderr);
        assert_eq!(output.status.code(), Some(1), "{errors}");
        assert_eq!(errors.matches("`admin` or `backfill`").count(), 1, "{errors}");
        assert!(errors.contains("reject_old_samples_max_age") && errors.contains("2 lines rejected"), "{errors}");
        assert_eq!(stored(&server).await, lines);
    }
}
