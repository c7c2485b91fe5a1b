//! MinIO and Azurite on free ports, each with the bucket `logs`. They end when they are dropped.

use std::process::Stdio;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use ring::hmac;
use tailwater_integration::collector::Project;
use tailwater_integration::docker::{requires, sh};
use tailwater_integration::{Client, Reply, ReservedPort, eventually};
use tokio::process::Child;

use crate::google::http_date;
use crate::support::User;

pub(crate) const ACCESS_KEY: &str = "tailwater";
pub(crate) const SECRET_KEY: &str = "secret-of-the-tests";

pub(crate) const ACCOUNT: &str = "tailwater";
pub(crate) const ACCOUNT_KEY: &str = "a2V5IG9mIHRoZSB0ZXN0cw==";

/// The program that a variable names, or else `default`. `None` if the test is skipped.
async fn program(project: &Project, variable: &str, default: &str) -> Option<String> {
    let program = std::env::var(variable).unwrap_or_else(|_| default.to_owned());
    let what = format!("curl, openssl, and {default} in PATH or {variable}");
    let check = format!("command -v curl && command -v openssl && command -v '{program}'");
    requires(project, &what, &check).await.then_some(program)
}

pub(crate) struct Minio {
    _process: Child,
    _port: ReservedPort,
    project: Project,
    pub(crate) endpoint: String,
}

impl Minio {
    pub(crate) async fn start() -> Option<Self> {
        Self::start_with("http").await
    }

    /// Starts it with the self-signed certificate that `openssl req -x509` makes, which is a CA.
    pub(crate) async fn start_with_tls() -> Option<Self> {
        Self::start_with("https").await
    }

    async fn start_with(scheme: &str) -> Option<Self> {
        let project = Project::new();
        let program = program(&project, "TAILWATER_TEST_MINIO", "minio").await?;
        if scheme == "https" {
            make_certificate(&project, "certs").await;
        }

        let port = ReservedPort::any();
        let mut command = project.program(program);
        command.args(["server", "--quiet", "--certs-dir", "certs", "--address", &port.addr.to_string(), "data"]);
        command.env("MINIO_ROOT_USER", ACCESS_KEY).env("MINIO_ROOT_PASSWORD", SECRET_KEY);
        command.env("MINIO_UPDATE", "off").env("MINIO_BROWSER", "off");
        let process = command.stdout(Stdio::null()).stderr(Stdio::null()).kill_on_drop(true).spawn().unwrap();

        let minio = Self { _process: process, endpoint: format!("{scheme}://{}", port.addr), _port: port, project };
        eventually("MinIO to create the bucket", async || minio.request("PUT", "").await.is_some()).await;
        Some(minio)
    }

    /// Sends a request about the bucket, and returns the body if it succeeds.
    async fn request(&self, method: &str, query: &str) -> Option<String> {
        let mut curl = self.project.program("curl");
        curl.args(["--silent", "--fail", "--insecure", "--aws-sigv4", "aws:amz:us-east-1:s3", "--request", method]);
        curl.args([
            "--user",
            &format!("{ACCESS_KEY}:{SECRET_KEY}"),
            "--header",
            "x-amz-content-sha256:UNSIGNED-PAYLOAD",
        ]);

        let output = curl.arg(format!("{}/logs{query}", self.endpoint)).output().await.unwrap();
        output.status.success().then(|| String::from_utf8(output.stdout).unwrap())
    }

    pub(crate) async fn listing(&self) -> String {
        self.request("GET", "?list-type=2").await.unwrap()
    }

    pub(crate) fn certificate(&self) -> String {
        self.project.path("certs/public.crt").display().to_string()
    }

    /// A user who knows the address, but has no credentials.
    pub(crate) async fn stranger(&self) -> User {
        User::new().await.with(&[("AWS_ENDPOINT_URL", &self.endpoint), ("AWS_ALLOW_HTTP", "true")])
    }

    pub(crate) async fn user(&self) -> User {
        self.stranger().await.with(&[("AWS_ACCESS_KEY_ID", ACCESS_KEY), ("AWS_SECRET_ACCESS_KEY", SECRET_KEY)])
    }
}

/// Writes `public.crt` and `private.key` for 127.0.0.1 into a new folder.
pub(crate) async fn make_certificate(project: &Project, folder: &str) {
    let script = format!(
        "mkdir {folder} && openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=store \
         -addext subjectAltName=IP:127.0.0.1 -keyout {folder}/private.key -out {folder}/public.crt"
    );
    sh(project, &script).await;
}

pub(crate) struct Azurite {
    _process: Child,
    _project: Project,
    port: ReservedPort,
}

impl Azurite {
    pub(crate) async fn start() -> Option<Self> {
        let project = Project::new();
        let program = program(&project, "TAILWATER_TEST_AZURITE", "azurite-blob").await?;

        let port = ReservedPort::any();
        let mut command = project.program(program);
        command.args(["--inMemoryPersistence", "--disableTelemetry", "--skipApiVersionCheck", "--silent"]);
        command.args(["--blobHost", "127.0.0.1", "--blobPort", &port.addr.port().to_string()]);
        command.env("AZURITE_ACCOUNTS", format!("{ACCOUNT}:{ACCOUNT_KEY}"));
        let process = command.stdout(Stdio::null()).stderr(Stdio::null()).kill_on_drop(true).spawn().unwrap();

        let azurite = Self { _process: process, _project: project, port };
        let is_created = |reply: Reply| reply.status == 201;
        eventually("Azurite to create the container", async || {
            azurite.request("PUT", "restype=container").await.is_some_and(is_created)
        })
        .await;
        Some(azurite)
    }

    /// Sends a request about the container. The parameters of the query must be sorted.
    async fn request(&self, method: &str, query: &str) -> Option<Reply> {
        const VERSION: &str = "2023-11-03";

        let date = http_date(jiff::Timestamp::now());
        let parameters = query.replace('=', ":").replace('&', "\n");
        let gap = "\n".repeat(12);
        let signed =
            format!("{method}{gap}x-ms-date:{date}\nx-ms-version:{VERSION}\n/{ACCOUNT}/{ACCOUNT}/logs\n{parameters}");
        let key = hmac::Key::new(hmac::HMAC_SHA256, &BASE64.decode(ACCOUNT_KEY).unwrap());
        let authorization = format!("SharedKey {ACCOUNT}:{}", BASE64.encode(hmac::sign(&key, signed.as_bytes())));

        let headers = [("x-ms-date", date.as_str()), ("x-ms-version", VERSION), ("authorization", &authorization)];
        let target = format!("/{ACCOUNT}/logs?{query}");
        Client::new(self.port.addr).try_send(method, &target, &headers, bytes::Bytes::new()).await.ok()
    }

    pub(crate) async fn listing(&self) -> String {
        self.request("GET", "comp=list&restype=container").await.unwrap().text()
    }

    pub(crate) fn endpoint(&self) -> String {
        format!("http://{}/{ACCOUNT}", self.port.addr)
    }

    pub(crate) async fn user(&self) -> User {
        let connection = format!("AccountName={ACCOUNT};AccountKey={ACCOUNT_KEY};BlobEndpoint={};\n", self.endpoint());
        User::new().await.with(&[("AZURE_STORAGE_CONNECTION_STRING", &connection)])
    }
}
