//! The sources of credentials, and what users see if they are missing or refused.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use serde_json::json;
use tailwater_integration::read::RangeQuery;
use tailwater_integration::{Batch, ReservedPort, Server, eventually};

use crate::engines::{ACCESS_KEY, ACCOUNT, ACCOUNT_KEY, Azurite, Minio, SECRET_KEY};
use crate::google::Google;
use crate::support::{STREAM, User, assert_has, assert_not_ready, header, reply, serve, store_line};

const LIST: &str = "storage ls --storage-url s3://logs/p";

async fn start_querier(user: &User) -> Server {
    let config = user.server("gs://logs/p", "target: querier\n");
    config.arg("--grpc-listen").arg("127.0.0.1:0").arg("--gossip-listen").arg("127.0.0.1:0").launch().await
}

async fn assert_logged(server: &Server, text: &str) {
    eventually(text, async || server.log().contains(text)).await;
}

/// Stores a line as this user, and checks the source that the server logs.
async fn assert_stores_with(user: &User, url: &str, source: &str) {
    let server = user.server(url, "").start().await;
    store_line(&server, "line").await;

    assert_logged(&server, source).await;
    assert!(!server.log().contains(SECRET_KEY) && !server.log().contains(ACCOUNT_KEY), "{}", server.log());
}

#[tokio::test]
async fn keys_of_s3_are_trimmed_and_judged() {
    let Some(minio) = Minio::start().await else { return };
    let user = minio.user().await;

    let echoed = user.with(&[
        ("AWS_ACCESS_KEY_ID", &format!("{ACCESS_KEY}\n")),
        ("AWS_SECRET_ACCESS_KEY", &format!("{SECRET_KEY}\r\n")),
        ("AWS_SESSION_TOKEN", "\n"),
        ("AWS_REGION", "us-east-1\n"),
        ("AWS_ENDPOINT_URL", &format!("{}\n", minio.endpoint)),
        ("AWS_ALLOW_HTTP", "true\n"),
    ]);
    assert_stores_with(&echoed, "s3://logs/p", "the access key in AWS_ACCESS_KEY_ID").await;
    echoed.assert_capture_travels("s3://logs/capture").await;

    for variable in ["AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY", "AWS_SESSION_TOKEN", "AWS_REGION"] {
        for command in [LIST, "capture download s3://logs/capture -o fetched"] {
            let error = user.with(&[(variable, "hush\nhush")]).run(command, 2).await;
            assert!(error.contains(variable) && !error.contains("hush"), "{error}");
        }
    }

    let wrong = user.with(&[("AWS_SECRET_ACCESS_KEY", "wrong")]);
    assert_not_ready(&wrong.server("s3://logs/p", "").launch().await, "rejects the credentials").await;
    assert_has(&wrong.run(LIST, 1).await, &["access denied", "the access key in AWS_ACCESS_KEY_ID"]);
}

#[tokio::test]
async fn profiles_serve_unless_keys_are_set() {
    let Some(minio) = Minio::start().await else { return };
    let user = User::new().await;
    let keys = format!("aws_access_key_id = {ACCESS_KEY}\r\naws_secret_access_key = {SECRET_KEY}\r\n");
    let folder = user.project.home().join(".aws");
    std::fs::create_dir(&folder).unwrap();
    std::fs::write(folder.join("credentials"), format!("\u{feff}[default]\r\n{keys}[team]\r\n{keys}")).unwrap();
    let config = format!("[profile team]\nendpoint_url = {}\n[profile sso]\nsso_session = company\n", minio.endpoint);
    std::fs::write(folder.join("config"), config).unwrap();

    let user = user.with(&[("AWS_ENDPOINT_URL", &minio.endpoint), ("AWS_ALLOW_HTTP", "true")]);
    assert_stores_with(&user, "s3://logs/p", ".aws/credentials").await;

    let team = user.with(&[("AWS_PROFILE", "team")]);
    team.assert_capture_travels("s3://logs/capture").await;
    assert_has(&team.run("storage backup s3://logs/b --storage-url s3://logs/p --no-flush", 0).await, &["1 line"]);

    let with_keys = team.with(&[("AWS_ACCESS_KEY_ID", "other"), ("AWS_SECRET_ACCESS_KEY", "other")]);
    assert_has(&with_keys.run(LIST, 1).await, &["AWS_PROFILE is not used", "access denied"]);

    let sso = user.with(&[("AWS_PROFILE", "sso")]);
    assert_has(&sso.run(LIST, 1).await, &["sso_session is not supported", "no credentials were found"]);
    assert_has(&sso.run("capture download s3://logs/capture -o fetched", 3).await, &["sso_session is not supported"]);
}

#[tokio::test]
async fn container_credentials_are_fetched_once_with_their_token() {
    let Some(minio) = Minio::start().await else { return };
    let requests = Arc::new(AtomicUsize::new(0));
    let counted = Arc::clone(&requests);
    let endpoint = serve(move |request| {
        counted.fetch_add(1, Ordering::Relaxed);
        let keys =
            json!({"AccessKeyId": ACCESS_KEY, "SecretAccessKey": SECRET_KEY, "Expiration": "2100-01-01T00:00:00Z"});
        if header(request, "authorization") == Some("pod") { reply(200, keys.to_string()) } else { reply(403, "") }
    });
    let url = format!("http://{}/credentials", endpoint.await);
    let user = minio.stranger().await.with(&[("AWS_CONTAINER_CREDENTIALS_FULL_URI", &url)]);

    let by_variable = user.with(&[("AWS_CONTAINER_AUTHORIZATION_TOKEN", "pod")]);
    assert_stores_with(&by_variable, "s3://logs/p", "AWS_CONTAINER_CREDENTIALS_FULL_URI").await;
    assert_eq!(requests.load(Ordering::Relaxed), 1);

    let by_file = user.with(&[("AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE", &user.file("token", "pod\n"))]);
    by_file.assert_capture_travels("s3://logs/capture").await;

    assert_has(&user.run(LIST, 1).await, &["no credentials come from the container's endpoint", "403"]);
}

#[tokio::test]
async fn variables_of_azures_command_are_read() {
    let Some(azurite) = Azurite::start().await else { return };
    let user = User::new().await;
    let list = "storage ls --storage-url az://logs/p";
    assert_has(&user.run(list, 2).await, &["AZURE_STORAGE_ACCOUNT", "AZURE_STORAGE_CONNECTION_STRING"]);

    let user = user.with(&[("AZURE_STORAGE_ENDPOINT", &azurite.endpoint()), ("AZURE_ALLOW_HTTP", "true")]);
    for variable in ["AZURE_STORAGE_ACCOUNT", "AZURE_STORAGE_ACCOUNT_NAME"] {
        let user = user.with(&[(variable, ACCOUNT), ("AZURE_STORAGE_KEY", &format!("{ACCOUNT_KEY}\n"))]);
        assert_stores_with(&user, "az://logs/p", "the account key in AZURE_STORAGE_KEY").await;
    }

    let wrong = user.with(&[("AZURE_STORAGE_ACCOUNT", ACCOUNT), ("AZURE_STORAGE_KEY", "d3Jvbmc=")]);
    assert_not_ready(&wrong.server("az://logs/p", "").launch().await, "rejects the credentials").await;
}

#[tokio::test]
async fn missing_credentials_are_named_with_their_places() {
    let store = format!("http://{}", serve(|_| reply(500, "no request may arrive")).await);
    let user = User::new().await.with(&[
        ("AWS_ENDPOINT_URL", &store),
        ("AWS_ALLOW_HTTP", "true"),
        ("GOOGLE_BASE_URL", &store),
        ("AZURE_STORAGE_ACCOUNT", ACCOUNT),
        ("AZURE_STORAGE_ENDPOINT", &store),
        ("AZURE_ALLOW_HTTP", "true"),
    ]);

    for (url, place) in [
        ("s3://logs/p", "AWS_ACCESS_KEY_ID"),
        ("gs://logs/p", "GOOGLE_APPLICATION_CREDENTIALS"),
        ("az://logs/p", "AZURE_STORAGE_KEY"),
    ] {
        let said = ["no credentials were found", place, "metadata service", "404"];
        assert_has(&user.run(&format!("storage ls --storage-url {url}"), 1).await, &said);
        if !url.starts_with("az:") {
            assert_has(&user.run(&format!("capture download {url} -o fetched"), 3).await, &said);
        }

        let server = user.server(url, "").launch().await;
        assert_not_ready(&server, "there are no credentials").await;
        assert_logged(&server, "no credentials were found").await;
    }

    let closed = ReservedPort::any();
    let without_service = user.with(&[("AWS_METADATA_ENDPOINT", &format!("http://{}", closed.addr))]);
    let server = without_service.server("s3://logs/p", "").launch().await;
    assert_not_ready(&server, "there are no credentials").await;
    assert_logged(&server, "no credentials were found").await;
}

#[tokio::test]
async fn only_refusals_from_the_start_prevent_readiness() {
    let google = Google::start().await;
    let config = google.user().await.server("gs://logs/p", "storage: {request_timeout: 1s}\n");

    google.bucket.lock().failure = Some(503);
    config.start().await.kill().await;

    google.bucket.lock().failure = Some(403);
    let server = config.launch().await;
    assert_not_ready(&server, "gs://logs/p rejects the credentials").await;

    google.bucket.lock().failure = None;
    server.ready().await;

    google.bucket.lock().failure = Some(403);
    server.client().push_ok(&Batch::one(STREAM, "line")).await;
    assert_ne!(server.client().send("POST", "/flush", &[], "").await.status, 204);
    assert_eq!(server.client().get("/ready").await.status, 200);
}

#[tokio::test]
async fn external_accounts_of_google_are_refused_clearly() {
    let user = Google::start().await.stranger().await;
    let file = user.file("federation.json", r#"{"type": "external_account", "audience": "pool"}"#);

    for variable in ["GOOGLE_APPLICATION_CREDENTIALS", "GOOGLE_SERVICE_ACCOUNT"] {
        let user = user.with(&[(variable, &file)]);
        let said = [variable, "workload identity federation", "not supported", "key of a service account"];
        assert_has(&user.run("storage ls --storage-url gs://logs/p", 2).await, &said);
        assert_has(&user.run("capture download gs://logs/p -o fetched", 1).await, &said);
    }
}

#[tokio::test]
async fn read_only_key_keeps_only_writers_from_readiness() {
    let google = Google::start().await;
    let user = google.user().await;
    google.bucket.lock().is_read_only = true;

    let querier = start_querier(&user).await;
    querier.ready().await;
    let server = user.server("gs://logs/p", "").launch().await;
    assert_not_ready(&server, "gs://logs/p rejects writes").await;
    assert_eq!(querier.client().get("/ready").await.status, 200);

    google.bucket.lock().is_read_only = false;
    server.ready().await;
    store_line(&server, "stored").await;

    google.bucket.lock().is_read_only = true;
    let querier = start_querier(&user).await;
    querier.ready().await;
    let answer = RangeQuery::all(STREAM).read(&querier.client()).await;
    let answer = answer.unwrap_or_else(|reply| panic!("{}", reply.text()));
    assert_eq!(answer.lines.into_iter().map(|line| line.line).collect::<Vec<_>>(), ["stored"]);

    server.client().push_ok(&Batch::one(STREAM, "line")).await;
    assert_ne!(server.client().send("POST", "/flush", &[], "").await.status, 204);
    assert_eq!(server.client().get("/ready").await.status, 200);

    let stranger = start_querier(&user.with(&[("GOOGLE_BEARER_TOKEN", "wrong")])).await;
    assert_not_ready(&stranger, "rejects the credentials").await;
}

/// A user of an empty store that redirects all requests whose signature lacks `scope`.
async fn user_of_empty_store(scope: &'static str) -> User {
    let store = serve(move |request| match header(request, "authorization") {
        Some(signature) if signature.contains(scope) => reply(200, "<ListBucketResult></ListBucketResult>"),
        _ => reply(301, "<Error><Code>PermanentRedirect</Code></Error>"),
    });
    let endpoint = format!("http://{}", store.await);
    User::new().await.with(&[("AWS_ENDPOINT_URL", &endpoint), ("AWS_ALLOW_HTTP", "true")])
}

#[tokio::test]
async fn wrong_region_is_named_and_a_profile_corrects_it() {
    let user = user_of_empty_store("/eu-west-1/").await;
    let config = user.file("config", "[profile sso]\nsso_session = company\nregion = eu-west-1\n");
    let user = user.with(&[("AWS_ACCESS_KEY_ID", "a"), ("AWS_SECRET_ACCESS_KEY", "b"), ("AWS_CONFIG_FILE", &config)]);

    assert_has(&user.run(LIST, 1).await, &["and set AWS_REGION"]);
    assert_not_ready(&user.server("s3://logs/p", "").launch().await, "is in another region").await;
    user.with(&[("AWS_PROFILE", "sso")]).run(LIST, 0).await;
}

#[tokio::test]
async fn empty_keys_serve_a_store_without_accounts() {
    let user = user_of_empty_store("Credential=/").await;
    let user = user.with(&[("AWS_ACCESS_KEY_ID", ""), ("AWS_SECRET_ACCESS_KEY", "")]);
    assert_has(&user.run(LIST, 0).await, &["warning", "AWS_SECRET_ACCESS_KEY are empty"]);
}

#[tokio::test]
async fn captures_exit_by_the_answer_of_the_credentials_service() {
    let user = user_of_empty_store("").await;
    for (status, code) in [(404, 3), (403, 4), (401, 4), (400, 1)] {
        let service = format!("http://{}", serve(move |_| reply(status, "")).await);
        user.with(&[("AWS_METADATA_ENDPOINT", &service)]).run("capture download s3://logs/p -o fetched", code).await;
    }

    let closed = ReservedPort::any();
    let user = user.with(&[("AWS_METADATA_ENDPOINT", &format!("http://{}", closed.addr))]);
    user.run("capture download s3://logs/p -o fetched", 5).await;
}

#[tokio::test]
async fn content_in_place_of_a_path_is_never_printed() {
    let pem = "-----BEGIN PRIVATE KEY-----\nhush\n-----END PRIVATE KEY-----";
    let key = json!({"type": "service_account", "private_key": pem});
    let encoded = BASE64.encode(key.to_string());
    let contents = [key.to_string(), format!("{key:#}"), encoded.clone(), pem.replace('\n', " ")];
    let assert_hidden = |output: &str, said: &[&str]| {
        assert_has(output, said);
        assert!(!output.contains("hush") && !output.contains(encoded.get(..24).unwrap()), "{output}");
    };

    let google = Google::start().await.stranger().await;
    let list = "storage ls --storage-url gs://logs/p";
    for variable in ["GOOGLE_APPLICATION_CREDENTIALS", "GOOGLE_SERVICE_ACCOUNT", "SERVICE_ACCOUNT"] {
        for content in &contents {
            let user = google.with(&[(variable, content)]);
            let said = [&format!("{variable} has the content of a file"), "GOOGLE_SERVICE_ACCOUNT_KEY"];
            assert_hidden(&user.run(list, 2).await, &said);
            assert_hidden(&user.run("capture download gs://logs/p -o fetched", 1).await, &said);
        }
    }

    let quoted = json!(key.to_string()).to_string();
    assert_hidden(&google.with(&[("GOOGLE_SERVICE_ACCOUNT_KEY", &quoted)]).run(list, 2).await, &["string in quotes"]);

    let s3 = user_of_empty_store("").await;
    let service = format!("http://{}", serve(|_| reply(404, "")).await);
    for (variable, companion) in [
        ("AWS_WEB_IDENTITY_TOKEN_FILE", ("AWS_ROLE_ARN", "role")),
        ("AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE", ("AWS_CONTAINER_CREDENTIALS_FULL_URI", &service)),
        ("AWS_SHARED_CREDENTIALS_FILE", ("AWS_PROFILE", "team")),
        ("AWS_CONFIG_FILE", ("AWS_PROFILE", "team")),
        ("AWS_CA_BUNDLE", ("AWS_REGION", "eu-west-1")),
        ("SSL_CERT_FILE", ("AWS_REGION", "eu-west-1")),
    ] {
        for content in &contents {
            let user = s3.with(&[(variable, content), companion, ("AWS_ENDPOINT_URL_STS", &service)]);
            assert_hidden(&user.run(LIST, 1).await, &[&format!("{variable} has the content of a file")]);
        }
    }

    for (yaml, flag) in [
        (format!("storage: {{s3: {{ca_file: {encoded}}}}}"), " --storage-url s3://logs/p"),
        (format!("storage_config: {{aws: {{bucketnames: logs, http_config: {{ca_file: {encoded}}}}}}}"), ""),
    ] {
        s3.file("ca.yaml", &yaml);
        assert_hidden(&s3.run(&format!("storage ls --config ca.yaml{flag}"), 2).await, &["ca_file has the content"]);
    }
}
