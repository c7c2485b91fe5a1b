//! A store with a self-signed certificate, and the settings that name it.

use tailwater_integration::{Batch, eventually, now_ns};

use crate::engines::{Minio, make_certificate};
use crate::support::{STREAM, assert_has, assert_not_ready, flush, lines, store_line};

/// Returns a line of about 80 KB that compresses badly.
fn noise(seed: u64) -> String {
    let word = |index: u64| ((seed << 32) | index).wrapping_mul(0x9e37_79b9_7f4a_7c15).wrapping_pow(3);
    let words: Vec<_> = (0..4000).map(|index| word(index).to_string()).collect();
    words.concat()
}

#[tokio::test]
async fn self_signed_store_is_trusted_where_named() {
    let Some(minio) = Minio::start_with_tls().await else { return };
    let user = minio.user().await;
    let pem = std::fs::read_to_string(minio.certificate()).unwrap();
    let file = user.file("store.pem", &format!("\u{feff}{}", pem.replace('\n', "\r\n")));

    for variable in ["SSL_CERT_FILE", "AWS_CA_BUNDLE"] {
        let user = user.with(&[(variable, &format!("{file}\n"))]);
        let url = format!("s3://logs/{variable}");
        let server = user.server(&url, "").start().await;
        store_line(&server, variable).await;

        let backup = format!("storage backup {url}-backup --storage-url {url} --no-flush --env-credentials");
        assert_has(&user.run(&backup, 0).await, &["1 line"]);
        user.assert_capture_travels(&format!("{url}-capture")).await;
    }

    // Large bodies have a client of their own.
    let own = format!("storage: {{s3: {{ca_file: {file}}}}}\n");
    let server = user.server("s3://logs/own", &own).start().await;
    let batch = (0..20).fold(Batch::new(), |batch, line| batch.line(STREAM, now_ns(), &noise(line)));
    server.client().push_ok(&batch).await;
    flush(&server).await;

    user.file("own.yaml", &own);
    let backup = "storage backup s3://logs/own-backup --storage-url s3://logs/own --config own.yaml --no-flush";
    assert_has(&user.run(backup, 0).await, &["20 lines"]);

    let loki = format!(
        "storage_config: {{object_prefix: own, aws: {{bucketnames: logs, http_config: {{ca_file: {file}}}}}}}\n"
    );
    assert_eq!(lines(&user.server_by_file(&loki).start().await).await.len(), 20);
}

#[tokio::test]
async fn other_certificates_are_refused_with_advice() {
    let Some(minio) = Minio::start_with_tls().await else { return };
    let user = minio.user().await;
    make_certificate(&user.project, "other").await;
    user.file("quick.yaml", "storage: {request_timeout: 3s}\n");
    let list = "storage ls --storage-url s3://logs/p --config quick.yaml";

    let untrusted = ["is self-signed and not trusted", "AWS_CA_BUNDLE"];
    assert_has(&user.run(list, 1).await, &untrusted);
    assert_has(&user.run("capture download s3://logs/p -o fetched", 5).await, &untrusted);
    assert_has(&user.with(&[("AWS_CA_BUNDLE", "other/public.crt")]).run(list, 1).await, &["is not trusted"]);

    assert_not_ready(&user.server("s3://logs/p", "").launch().await, "certificate of s3://logs/p is not accepted")
        .await;

    let by_name = minio.endpoint.replace("127.0.0.1", "localhost");
    let misnamed = user.with(&[("AWS_CA_BUNDLE", &minio.certificate()), ("AWS_ENDPOINT_URL", &by_name)]);
    assert_has(&misnamed.run(list, 1).await, &["is not valid for the name localhost"]);

    user.file("missing.yaml", "storage: {s3: {ca_file: missing.pem}}\n");
    let missing = user.run("storage ls --storage-url s3://logs/p --config missing.yaml", 2).await;
    assert_has(&missing, &["storage.s3.ca_file missing.pem"]);

    // A variable that earlier releases have ignored does not prevent the start.
    let user = user.with(&[("SSL_CERT_FILE", &minio.certificate()), ("AWS_CA_BUNDLE", "missing.pem")]);
    assert_has(&user.run(list, 0).await, &["warning", "AWS_CA_BUNDLE missing.pem"]);
    let server = user.server("s3://logs/p", "").start().await;
    eventually("the warning", async || server.log().contains("AWS_CA_BUNDLE missing.pem")).await;
}
