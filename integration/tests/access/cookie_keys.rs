//! The keys of cookies, tickets, passes and resume tokens: neither the store nor a short secret
//! gives them, and they outlast restarts and members.

use std::os::unix::fs::PermissionsExt as _;

use base64::Engine as _;
use base64::prelude::BASE64_URL_SAFE_NO_PAD as BASE64;
use ring::digest::{SHA256, digest};
use ring::hmac::{self, HMAC_SHA256};
use serde_json::json;
use tailwater_integration::cluster::Role;
use tailwater_integration::s3::S3Server;
use tailwater_integration::{Batch, Cluster, Server, eventually, skip};
use tokio::process::Command;

use crate::jwt::{Key, with_keys};
use crate::support::{ALL, LABELS, Setup, cookie, holder, restart, ticket, token, upgrade};

const LONG_SECRET: &str = "6f1d0c9be27a48f3a5d41b8e90c7f326";

/// Creates an authority, and a certificate for the name `tailwater`.
const CREATE_CERTIFICATES: &str = r"
key='-newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes'
openssl req -x509 $key -keyout ca.key -subj /CN=ca -days 2 -out ca.pem
openssl req -new $key -keyout key.pem -subj /CN=tailwater -out csr
echo subjectAltName=DNS:tailwater > extensions
openssl x509 -req -in csr -CA ca.pem -CAkey ca.key -set_serial 7 -days 2 -extfile extensions -out cert.pem
";

fn mac(key: &[u8], message: &[u8]) -> Vec<u8> {
    hmac::sign(&hmac::Key::new(HMAC_SHA256, key), message).as_ref().to_vec()
}

/// The cookie of an administrator, as release 0.2.0 signs it.
fn released_cookie(secret: &[u8], key: &Key) -> String {
    let identity = json!({"name": "ann", "role": "admin", "tenants": ["*"], "expires": null});
    let statement =
        json!({"credential": "sha256:0", "identity": identity, "sign_in": null, "ticket": null}).to_string();

    let message = [digest(&SHA256, key.point()).as_ref(), statement.as_bytes()].concat();
    let signature = mac(&mac(secret, b"tailwater cookies 1"), &message);
    format!("tailwater_session={}.{}", BASE64.encode(statement), BASE64.encode(signature))
}

/// A pass or resume token with the signature of another key.
fn signed_with(key: &[u8], text: &str) -> String {
    let bytes = BASE64.decode(text).unwrap();
    let body = &bytes[..bytes.len() - 32];
    BASE64.encode([body, &mac(key, body)].concat())
}

async fn status(server: &Server, cookie: &str) -> u16 {
    server.tenant("shop").header("Cookie", cookie).get(LABELS).await.status
}

async fn resume_token(server: &Server) -> String {
    let mut tail = holder(server, "read").tail(&[("query", ALL), ("resume", "true")]).await;
    holder(server, "push").push_ok(&Batch::one(r#"{app="a"}"#, "line")).await;
    tail.frame().await["resume"].as_str().unwrap().to_owned()
}

async fn resumes(server: &Server, token: &str) -> bool {
    upgrade(&holder(server, "read"), &[("resume", token)]).await == 101
}

#[tokio::test]
async fn store_signs_no_cookie_and_restart_ends_none() {
    let key = Key::new("a");
    let setup = with_keys(&[&key], &json!({})).set("auth", "failures_per_minute: 1");
    let server = setup.start().await;
    let data = server.home().data().to_owned();

    let stored = std::fs::read(data.join("store/.resume-secret")).unwrap();
    assert_eq!(status(&server, &released_cookie(&stored, &key)).await, 401);

    // The cookies of an earlier release do not block the new sign-in.
    let of_token = cookie(&server, &token("read")).await;
    let of_jwt = cookie(&server, &key.sign(&json!({}), &json!({}))).await;
    let server = restart(server).await;
    assert_eq!([status(&server, &of_token).await, status(&server, &of_jwt).await], [200, 200]);

    let file = data.join("signing-keys.json");
    assert_eq!(std::fs::metadata(&file).unwrap().permissions().mode() & 0o077, 0);
    let home = server.home().clone();
    server.kill().await;
    std::fs::remove_file(file).unwrap();
    assert_eq!(status(&home.start().await, &of_jwt).await, 401);
}

#[tokio::test]
async fn long_secret_is_shared_and_keeps_released_cookies() {
    let key = Key::new("a");
    let setup = with_keys(&[&key], &json!({})).set("querier", &format!("resume_secret: {LONG_SECRET}"));
    let first = setup.start().await;
    let second = setup.start().await;

    let cookie = cookie(&first, &token("read")).await;
    assert_eq!(status(&second, &cookie).await, 200);
    assert_eq!(status(&second, &released_cookie(LONG_SECRET.as_bytes(), &key)).await, 200);
    assert!(!second.kill().await.contains("is short"));

    let home = first.home().clone();
    first.kill().await;
    let renewed = home.env("TAILWATER_QUERIER_RESUME_SECRET", &format!("new-{LONG_SECRET}")).start().await;
    assert_eq!(status(&renewed, &cookie).await, 401);
}

#[tokio::test]
async fn short_secret_warns_and_signs_nothing() {
    let key = Key::new("a");
    let setup = with_keys(&[&key], &json!({})).set("querier", "resume_secret: x");
    let server = setup.start().await;
    assert_eq!(status(&server, &released_cookie(b"x", &key)).await, 401);

    let pass = server.client().get("/ui/pass").await.text();
    assert_ne!(signed_with(&mac(b"x", b"tailwater passes 1"), &pass), pass);

    let current = resume_token(&server).await;
    let released = signed_with(b"x", &current);
    assert_ne!(released, current);

    let server = restart(server).await;
    assert!(resumes(&server, &current).await && resumes(&server, &released).await);
    assert!(!resumes(&server, &signed_with(b"y", &current)).await);
    assert!(server.kill().await.contains("querier.resume_secret is short"));
}

/// Members accept what another one has signed, also those that join after it has gone.
async fn check_members(cluster: &mut Cluster) {
    let signer = cluster.server("q0");
    let cookie = cookie(signer, &token("read")).await;
    let ticket = ticket(&holder(signer, "read")).await;
    let pass = signer.client().get("/ui/pass").await.text();
    let resume_token = resume_token(signer).await;

    let other = cluster.server("i0");
    eventually("the key of q0", async || status(other, &cookie).await == 200).await;
    assert_eq!(upgrade(&other.client(), &[("ticket", &ticket)]).await, 101);
    let page = other.client().header("Cookie", &cookie).header("Origin", "https://proxy.example");
    eventually("the pass of q0", async || upgrade(&page, &[("pass", &pass)]).await == 101).await;

    cluster.terminate("q0").await;
    cluster.add("q1", Role::Querier).await;
    let successor = cluster.server("q1");
    eventually("the key of q0 on q1", async || status(successor, &cookie).await == 200).await;
    eventually("the resume token of q0", async || resumes(successor, &resume_token).await).await;
}

#[tokio::test]
async fn members_with_a_short_secret_share_keys() {
    let key = Key::new("a");
    let setup = with_keys(&[&key], &json!({}));
    let store = S3Server::start(env!("CARGO_BIN_EXE_s3-server")).await;
    let settings = setup.settings().set("cluster", "secret: password");
    let mut cluster = Cluster::new(store, settings).with_admin_token(&token("admin"));
    cluster.populate(1, 1).await;

    let secret = b"tailwater resume tokens\npassword";
    let server = cluster.server("i0");
    assert_eq!(status(server, &released_cookie(secret, &key)).await, 401);
    let pass = server.client().get("/ui/pass").await.text();
    assert_ne!(signed_with(&mac(secret, b"tailwater passes 1"), &pass), pass);
    assert!(server.log().contains("cluster.secret is short"));

    check_members(&mut cluster).await;
}

#[tokio::test]
async fn members_with_mutual_tls_alone_share_keys() {
    let setup = Setup::new();
    let mut shell = Command::new("sh");
    let created = shell.args(["-ec", CREATE_CERTIFICATES]).current_dir(setup.path("")).output().await.unwrap();
    if !created.status.success() {
        return skip("members_with_mutual_tls_alone_share_keys", "it needs openssl");
    }

    let [ca, cert, key] = ["ca.pem", "cert.pem", "key.pem"].map(|name| setup.path(name));
    let auth = "RequireAndVerifyClientCert";
    let served = json!({"cert_file": cert, "key_file": key, "client_ca_file": ca, "client_auth_type": auth});
    let calls = json!({"ca_file": ca, "cert_file": cert, "key_file": key, "server_name": "tailwater"});
    let settings =
        setup.settings().set("server", &format!("grpc_tls_config: {served}")).set("cluster", &format!("tls: {calls}"));

    let store = S3Server::start(env!("CARGO_BIN_EXE_s3-server")).await;
    let mut cluster = Cluster::new(store, settings).with_admin_token(&token("admin"));
    cluster.populate(1, 1).await;
    check_members(&mut cluster).await;
}
