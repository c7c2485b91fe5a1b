//! `auth.jwt.keys_url`: keys that the server fetches, renews and remembers.

use std::sync::Arc;

use parking_lot::Mutex;
use serde_json::{Value, json};
use tailwater_integration::read::metric;
use tailwater_integration::{Batch, Server, eventually};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpListener;

use crate::jwt::{Key, SECRET, status, with_issuer};
use crate::support::{LABELS, Setup, admin, cookie, reload};

/// A server of a discovery document and its keys.
struct Issuer {
    url: String,
    /// `None` while it is away.
    keys: Arc<Mutex<Option<Value>>>,
}

impl Issuer {
    async fn start() -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        let discovery = json!({"issuer": "https://id.example", "jwks_uri": format!("{url}/keys")});
        let keys = Arc::new(Mutex::new(None));

        let published = Arc::clone(&keys);
        tokio::spawn(async move {
            while let Ok((mut socket, _)) = listener.accept().await {
                let mut head = Vec::new();
                while !head.ends_with(b"\r\n\r\n") && socket.read_buf(&mut head).await.is_ok_and(|read| read > 0) {}

                let Some(keys) = published.lock().clone() else { continue };
                let body = if head.starts_with(b"GET /keys ") { keys } else { discovery.clone() };
                let _gone = socket.write_all(format!("HTTP/1.0 200 OK\r\n\r\n{body}").as_bytes()).await;
            }
        });
        Self { url, keys }
    }

    /// Publishes keys beside a secret and a weak key, which a server must skip.
    fn publish(&self, keys: &[&Key]) {
        let unusable = [json!({"kty": "oct", "k": "A".repeat(43)}), json!({"kty": "RSA", "n": "AQAB", "e": "AQAB"})];
        let listed: Vec<_> = keys.iter().map(|key| key.public()).chain(unusable).collect();
        *self.keys.lock() = Some(json!({"keys": listed}));
    }

    fn go_away(&self) {
        *self.keys.lock() = None;
    }

    fn setup(&self, path: &str) -> Setup {
        with_issuer(Setup::new(), &json!({"keys_url": format!("{}{path}", self.url)}))
    }
}

async fn push_status(server: &Server, key: &Key) -> u16 {
    let jwt = key.sign(&json!({}), &json!({"role": "push"}));
    server.client().bearer(&jwt).push(&Batch::one(r#"{app="a"}"#, "line")).await.status
}

#[tokio::test]
async fn new_key_works_at_once_and_withdrawn_one_ends() {
    let [old, new] = ["old", "new"].map(Key::new);
    let [of_old, of_new] = [&old, &new].map(|key| key.sign(&json!({}), &json!({})));
    let issuer = Issuer::start().await;
    issuer.publish(&[&old]);
    let setup = issuer.setup("/.well-known/openid-configuration");
    let server = setup.start().await;

    assert_eq!(status(&server, &of_old).await, 200);
    assert_eq!(status(&server, &of_new).await, 401);

    issuer.publish(&[&old, &new]);
    assert_eq!(push_status(&server, &new).await, 204);

    issuer.publish(&[&new]);
    reload(&server).await;
    eventually("the withdrawn key ends", async || status(&server, &of_old).await == 401).await;
    assert_eq!(status(&server, &of_new).await, 200);
}

#[tokio::test]
async fn absent_issuer_locks_nobody_out_and_loses_no_push() {
    let [known, unknown] = ["known", "unknown"].map(Key::new);
    let issuer = Issuer::start().await;
    let setup = issuer.setup("/keys");
    let config = setup.config();
    let server = config.start().await;
    assert_eq!(push_status(&server, &known).await, 503);

    issuer.publish(&[&known]);
    assert_eq!(push_status(&server, &known).await, 204);

    *issuer.keys.lock() = Some(json!({"keys": []}));
    assert_eq!(push_status(&server, &unknown).await, 503);
    assert_eq!(push_status(&server, &known).await, 204);

    issuer.go_away();
    server.kill().await;
    let server = config.start().await;
    assert_eq!(push_status(&server, &known).await, 204);
    assert_eq!(push_status(&server, &unknown).await, 503);

    assert!(server.log().contains("auth.jwt.keys_url: the keys cannot be fetched"), "{}", server.log());
    assert!(metric(&admin(&server, "shop"), "tailwater_auth_key_fetch_failures_total").await >= Some(1.0));
}

#[tokio::test]
async fn cookie_of_a_new_key_works_on_a_server_that_lacks_it() {
    let [old, new] = ["old", "new"].map(Key::new);
    let issuer = Issuer::start().await;
    issuer.publish(&[&old]);
    let setup = issuer.setup("/keys").set("querier", &format!("resume_secret: {}", SECRET));
    let (first, second) = tokio::join!(setup.start(), setup.start());
    assert_eq!(push_status(&second, &old).await, 204);

    issuer.publish(&[&old, &new]);
    let signed_in = cookie(&first, &new.sign(&json!({}), &json!({}))).await;

    assert_eq!(second.client().header("Cookie", &signed_in).get(LABELS).await.status, 200);
}
