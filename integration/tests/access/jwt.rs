//! JSON Web Tokens: keys and their rotation, roles and tenants. The server's own tests cover
//! malformed tokens.

use base64::Engine as _;
use base64::prelude::BASE64_URL_SAFE_NO_PAD as BASE64;
use ring::rand::SystemRandom;
use ring::signature::{ECDSA_P256_SHA256_FIXED_SIGNING as ES256, EcdsaKeyPair, KeyPair as _};
use serde_json::{Value, json};
use tailwater_integration::tail::TailEvent;
use tailwater_integration::{Server, eventually, now_ns};

use crate::support::{
    ALL, LABELS, SECOND, Setup, assert_fields, assert_refused, audited, cookie, reload, replace_file, sha256,
};

pub(crate) const SECRET: &str = "0123456789abcdef0123456789abcdef";
/// Signed with [`SECRET`], for `user-17` with the role `read` in `shop`, until the year 2100.
pub(crate) const EXAMPLE: &str = "eyJhbGciOiJIUzI1NiIsInR5cCI6IkpXVCJ9.\
    eyJpc3MiOiJodHRwczovL2lkLmV4YW1wbGUiLCJhdWQiOiJ0YWlsd2F0ZXIiLCJzdWIiOiJ1c2VyLTE3\
    IiwiZXhwIjo0MTAyNDQ0ODAwLCJ0ZW5hbnRzIjpbInNob3AiXSwicm9sZSI6InJlYWQifQ.\
    zqlGXLxmcIHCt2ppdJYO8u-xaFUfNjSOsQ2EshHIxbs";

/// Fields of `object`, overridden by those of `more`.
fn merged(mut object: Value, more: &Value) -> Value {
    object.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
    object
}

fn with_issuer(setup: Setup, settings: &Value) -> Setup {
    let jwt = merged(json!({"issuer": "https://id.example", "audience": "tailwater"}), settings);
    setup.set("auth", &format!("jwt: {jwt}"))
}

/// Lets servers accept [`EXAMPLE`].
pub(crate) fn with_secret(setup: Setup) -> Setup {
    let file = setup.path("jwt-secret");
    replace_file(&file, SECRET);
    with_issuer(setup, &json!({"secret_file": file, "max_lifetime": 0}))
}

fn with_keys(keys: &[&Key], settings: &Value) -> Setup {
    let setup = Setup::new().set("auth", "failures_per_minute: 0");
    write_keys(&setup, keys);
    let settings = merged(json!({"keys_file": setup.path("keys.json")}), settings);
    with_issuer(setup, &settings)
}

fn write_keys(setup: &Setup, keys: &[&Key]) {
    let keys: Vec<_> = keys.iter().map(|key| key.public()).collect();
    replace_file(&setup.path("keys.json"), &json!({"keys": keys}).to_string());
}

/// A key for ES256.
struct Key {
    id: &'static str,
    pair: EcdsaKeyPair,
}

impl Key {
    fn new(id: &'static str) -> Self {
        let random = SystemRandom::new();
        let private = EcdsaKeyPair::generate_pkcs8(&ES256, &random).unwrap();
        Self { id, pair: EcdsaKeyPair::from_pkcs8(&ES256, private.as_ref(), &random).unwrap() }
    }

    fn public(&self) -> Value {
        let (x, y) = self.pair.public_key().as_ref()[1..].split_at(32);
        json!({"kty": "EC", "crv": "P-256", "kid": self.id, "x": BASE64.encode(x), "y": BASE64.encode(y)})
    }

    /// Signs a valid token of `ann`, with these fields added or replaced.
    fn sign(&self, header: &Value, claims: &Value) -> String {
        let now = now_ns() / SECOND;
        let usual = json!({
            "iss": "https://id.example", "aud": "tailwater", "iat": now, "exp": now + 600,
            "sub": "ann", "tenants": ["shop"], "role": "read",
        });
        let parts = [merged(json!({"alg": "ES256", "kid": self.id}), header), merged(usual, claims)];
        let signed = parts.map(|part| BASE64.encode(part.to_string())).join(".");
        format!("{signed}.{}", BASE64.encode(self.pair.sign(&SystemRandom::new(), signed.as_bytes()).unwrap()))
    }
}

async fn status(server: &Server, jwt: &str) -> u16 {
    server.tenant("shop").bearer(jwt).get(LABELS).await.status
}

#[tokio::test]
async fn jwt_example_is_accepted() {
    let setup = with_secret(Setup::new());
    let server = setup.start().await;
    let client = server.client().bearer(EXAMPLE);
    assert_eq!(client.get(LABELS).await.status, 200);
    let who = json!({"name": "user-17", "method": "jwt", "role": "read", "tenants": ["shop"]});
    assert_fields(&client.get("/session").await.json(), &who);
    let browser = server.client().header("Cookie", &cookie(&server, EXAMPLE).await);
    assert_fields(&browser.get("/session").await.json(), &who);
    let credential = format!("sha256:{}", &sha256(EXAMPLE)[..8]);
    assert_fields(
        &audited(&server, "login")[0],
        &json!({"actor": "user-17", "method": "jwt", "credential": credential}),
    );
}

#[tokio::test]
async fn jwt_cannot_bring_its_own_key() {
    let (key, own) = (Key::new("a"), Key::new("a"));
    let setup = with_keys(&[&key], &json!({}));
    let server = setup.start().await;
    let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("http://{}/keys", listener.local_addr().unwrap());
    for header in
        [json!({"jku": url}), json!({"jku": url, "kid": "b"}), json!({"x5u": url}), json!({"jwk": own.public()})]
    {
        assert_eq!(status(&server, &own.sign(&header, &json!({}))).await, 401, "{header}");
    }
    assert_eq!(status(&server, &key.sign(&json!({"jku": url}), &json!({}))).await, 200);
    listener.set_nonblocking(true).unwrap();
    assert_eq!(listener.accept().unwrap_err().kind(), std::io::ErrorKind::WouldBlock);
}

#[tokio::test]
async fn jwt_ends_with_its_key() {
    let (old, new) = (Key::new("old"), Key::new("new"));
    let [of_old, of_new] = [&old, &new].map(|key| key.sign(&json!({}), &json!({})));
    let setup = with_keys(&[&old], &json!({}));
    let server = setup.start().await;
    assert_eq!((status(&server, &of_old).await, status(&server, &of_new).await), (200, 401));
    write_keys(&setup, &[&old, &new]);
    reload(&server).await;
    eventually("the new key", async || status(&server, &of_new).await == 200).await;
    let mut tail = server.client().bearer(&of_old).tail(&[("query", ALL)]).await;
    let browser = server.client().header("Cookie", &cookie(&server, &of_old).await);
    write_keys(&setup, &[&new]);
    reload(&server).await;
    assert!(matches!(tail.until_end().await.1, TailEvent::Closed(1008, _)));
    assert_eq!((status(&server, &of_old).await, status(&server, &of_new).await), (401, 200));
    assert_eq!(browser.get(LABELS).await.status, 401);
}

#[tokio::test]
async fn jwt_claims_give_role_and_tenants() {
    let key = Key::new("a");
    let map = json!([{"claim": "oncall", "role": "admin", "tenants": ["ops"]}, {"claim": "dev", "role": "read"}]);
    let plain = with_keys(&[&key], &json!({}));
    let mapped = with_keys(&[&key], &json!({"role_claim": "realm.roles", "role_map": map, "allow_all_tenants": true}));
    let (plain, mapped) = tokio::join!(plain.start(), mapped.start());
    let client = |server: &Server, claims: &Value| server.client().bearer(&key.sign(&json!({}), claims));
    for (server, claims, role, tenant) in [
        (&plain, json!({"role": ["staff", "push"], "tenants": "a"}), "push", "a"),
        (&mapped, json!({"realm": {"roles": ["dev", "oncall"]}}), "admin", "ops"),
        (&mapped, json!({"realm": {"roles": "dev"}}), "read", "shop"),
        (&mapped, json!({"realm": {"roles": ["dev"]}, "tenants": ["*"]}), "read", "*"),
    ] {
        assert_fields(
            &client(server, &claims).get("/session").await.json(),
            &json!({"role": role, "tenants": [tenant]}),
        );
    }
    for (server, claims) in [
        (&plain, json!({"role": "staff"})),
        (&plain, json!({"role": ["read", "admin"]})),
        (&mapped, json!({"realm": {"roles": ["admin"]}})),
    ] {
        assert_refused(&client(server, &claims).get(LABELS).await, 403, "no role for ann");
    }
    assert_eq!(status(&plain, &key.sign(&json!({}), &json!({"tenants": ["*"]}))).await, 403);
}
