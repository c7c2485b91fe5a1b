//! JSON Web Tokens: keys and their rotation, roles and tenants. The server's own tests cover
//! malformed tokens.

use base64::Engine as _;
use base64::prelude::BASE64_URL_SAFE_NO_PAD as BASE64;
use ring::rand::SystemRandom;
use ring::signature::{ECDSA_P256_SHA256_FIXED_SIGNING as ES256, EcdsaKeyPair, KeyPair as _};
use serde_json::{Value, json};
use tailwater_integration::tail::TailEvent;
use tailwater_integration::{Batch, Server, eventually, now_ns};

use crate::support::{
    ALL, JSON, LABELS, SECOND, Setup, assert_fields, assert_refused, audited, cookie, holder, reload, replace_file,
    sha256, sign_in,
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

pub(crate) fn with_issuer(setup: Setup, settings: &Value) -> Setup {
    let jwt = merged(json!({"issuer": "https://id.example", "audience": "tailwater"}), settings);
    setup.set("auth", &format!("jwt: {jwt}"))
}

/// Lets servers accept [`EXAMPLE`].
pub(crate) fn with_secret(setup: Setup) -> Setup {
    let file = setup.path("jwt-secret");
    replace_file(&file, SECRET);
    with_issuer(setup, &json!({"secret_file": file, "max_lifetime": 0}))
}

pub(crate) fn with_keys(keys: &[&Key], settings: &Value) -> Setup {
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
pub(crate) struct Key {
    id: &'static str,
    pair: EcdsaKeyPair,
}

impl Key {
    pub(crate) fn new(id: &'static str) -> Self {
        let random = SystemRandom::new();
        let private = EcdsaKeyPair::generate_pkcs8(&ES256, &random).unwrap();
        Self { id, pair: EcdsaKeyPair::from_pkcs8(&ES256, private.as_ref(), &random).unwrap() }
    }

    pub(crate) fn point(&self) -> &[u8] {
        self.pair.public_key().as_ref()
    }

    pub(crate) fn public(&self) -> Value {
        let (x, y) = self.point()[1..].split_at(32);
        json!({"kty": "EC", "crv": "P-256", "kid": self.id, "x": BASE64.encode(x), "y": BASE64.encode(y)})
    }

    /// Signs a valid token of `ann`, with these fields added or replaced.
    pub(crate) fn sign(&self, header: &Value, claims: &Value) -> String {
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

pub(crate) async fn status(server: &Server, jwt: &str) -> u16 {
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
        &json!({"actor": "user-17", "issuer": "https://id.example", "method": "jwt", "credential": credential}),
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
async fn jwt_with_unverified_address_gets_no_role() {
    let key = Key::new("a");
    let settings = json!({"role_claim": "email", "role_map": [{"claim": "boss@example.com", "role": "admin"}]});
    let setup = with_keys(&[&key], &settings);
    let server = setup.start().await;

    for (is_verified, expected) in [(true, 200), (false, 403)] {
        let jwt = key.sign(&json!({}), &json!({"email": "boss@example.com", "email_verified": is_verified}));
        assert_eq!(status(&server, &jwt).await, expected);
    }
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

#[tokio::test]
async fn valid_signature_is_no_guess_and_passes_a_block() {
    let old = Key::new("a");
    let new = Key::new("a");
    let setup = with_keys(&[&old], &json!({})).set("auth", "failures_per_minute: 2");
    let server = setup.start().await;
    let of = |key: &Key, claims: Value| key.sign(&json!({}), &claims);

    for claims in [json!({"exp": 1}), json!({"exp": 2}), json!({"aud": "other"}), json!({"iat": 0})] {
        assert_eq!(status(&server, &of(&old, claims)).await, 401);
    }
    assert_eq!(holder(&server, "read").get(LABELS).await.status, 200);

    // The issuer has changed its key, and the file lags behind.
    for expected in [401, 401, 429] {
        assert_eq!(status(&server, &of(&new, json!({}))).await, expected);
    }
    assert_eq!(status(&server, &of(&old, json!({"sub": "bob"}))).await, 200);
    assert_eq!(status(&server, &of(&old, json!({"exp": 3}))).await, 401);

    write_keys(&setup, &[&new]);
    reload(&server).await;
    eventually("the new key", async || status(&server, &of(&new, json!({}))).await == 200).await;
    assert_eq!(holder(&server, "push").get(LABELS).await.status, 429, "tokens stay blocked");
}

#[tokio::test]
async fn log_and_metrics_name_the_cause_of_a_refusal() {
    let key = Key::new("a");
    let setup = with_keys(&[&key], &json!({}));
    let server = setup.start().await;
    let now = now_ns() / SECOND;
    let cases = [
        (json!({}), json!({"aud": "grafana"}), "audience", "grafana"),
        (json!({}), json!({"iss": "https://id.example/"}), "issuer", "https://id.example/"),
        (json!({"kid": "next"}), json!({}), "unknown_key", "auth.jwt.keys_file"),
        (json!({"alg": "EdDSA"}), json!({}), "algorithm", "EdDSA"),
        (json!({}), json!({"nbf": now + 120}), "not_yet_valid", "auth.jwt.leeway"),
        (json!({}), json!({"exp": now + 365 * 86_400}), "lifetime", "auth.jwt.max_lifetime"),
        (json!({}), json!({"pad": "x".repeat(11_850)}), "too_large", "16000"),
    ];

    let mut signatures = Vec::new();
    for (header, claims, _, _) in &cases {
        for _ in 0..3 {
            let jwt = key.sign(header, claims);
            assert_refused(&server.client().bearer(&jwt).get(LABELS).await, 401, "the token is not valid");
            signatures.push(jwt.rsplit('.').next().unwrap().to_owned());
        }
    }

    let metrics = holder(&server, "admin").get("/metrics").await.text();
    let log = server.terminate().await.1;
    for (_, _, cause, detail) in cases {
        let lines: Vec<_> = log.lines().filter(|line| line.contains(&format!(" cause={cause} "))).collect();
        assert!(matches!(lines[..], [line] if line.contains(detail)), "{cause}: {log}");
        assert!(metrics.contains(&format!("tailwater_auth_refusals_total{{cause=\"{cause}\"}} 3\n")), "{cause}");
    }
    assert!(signatures.iter().all(|signature| !log.contains(signature)), "{log}");
}

#[tokio::test]
async fn jwt_with_200_groups_gets_a_small_cookie() {
    let key = Key::new("a");
    let groups: Vec<_> = (0..200).map(|number| format!("{number:08x}-7a52-7cc1-9a01-5d3c0a7be911")).collect();
    let map = json!([{"claim": groups[199], "role": "read"}]);
    let setup = with_keys(&[&key], &json!({"role_claim": "groups", "role_map": map}));
    let server = setup.start().await;

    let jwt = key.sign(&json!({}), &json!({"groups": groups, "other_claims": "x".repeat(1000)}));
    assert!(jwt.len() > 11_800);
    assert_eq!(status(&server, &jwt).await, 200);

    let cookie = cookie(&server, &jwt).await;
    assert!(cookie.len() < 1000, "{cookie}");
    assert_eq!(server.client().header("Cookie", &cookie).get(LABELS).await.status, 200);
}

#[tokio::test]
async fn jwt_within_the_leeway_signs_in_and_tails() {
    let key = Key::new("a");
    let setup = with_keys(&[&key], &json!({"leeway": "5m"}));
    let server = setup.start().await;
    let now = now_ns() / SECOND;
    let jwt = key.sign(&json!({}), &json!({"iat": now - 600, "exp": now - 10}));

    let reply = sign_in(&server.client(), &jwt).await;
    let attributes: Vec<_> = reply.header("set-cookie").split("; ").collect();
    let seconds: u64 = attributes[1].strip_prefix("Max-Age=").unwrap().parse().unwrap();
    assert!((200..=290).contains(&seconds), "{reply:?}");

    let mut tail = server.client().header("Cookie", attributes[0]).tail(&[("query", ALL)]).await;
    holder(&server, "push").push_ok(&Batch::one(r#"{app="a"}"#, "line")).await;
    assert_eq!(tail.lines(1).await[0].line, "line");
}

#[tokio::test]
async fn namesake_of_another_issuer_owns_no_session() {
    // The tenants of Entra ID are issuers with the same keys.
    let key = Key::new("a");
    let issuers = ["https://id.example", "https://partner.example"];
    let setup = Setup::new();
    write_keys(&setup, &[&key]);
    let entries =
        issuers.map(|iss| json!({"issuer": iss, "audience": "tailwater", "keys_file": setup.path("keys.json")}));
    let setup = setup.set("auth", &format!("jwt: {}", json!(entries)));
    let server = setup.start().await;

    let [first, second] = issuers.map(|iss| key.sign(&json!({}), &json!({"iss": iss})));
    let owner = server.client().header("Cookie", &cookie(&server, &second).await);
    let body = json!({"selector": ALL, "reason": "private"}).to_string();
    let id = owner.send("POST", "/api/v1/stream/start", JSON, body).await.json()["session"]["id"].clone();
    let path = format!("/api/v1/stream/sessions/{}", id.as_str().unwrap());
    let stop = json!({"session_id": id}).to_string();

    let namesake = server.client().bearer(&first);
    assert_fields(&namesake.get(&path).await.json()["session"], &json!({"reason": null, "can_change": false}));
    assert_eq!(namesake.send("POST", "/api/v1/stream/stop", JSON, stop.clone()).await.status, 403);
    assert_eq!(server.client().bearer(&second).get(&path).await.json()["session"]["reason"], "private");
    assert_fields(&audited(&server, "session.started")[0], &json!({"actor": "ann", "issuer": issuers[1]}));

    // Release 0.2.0 wrote the same record without the issuer.
    let home = server.home().clone();
    server.terminate().await;
    let file = home.data().join("sessions.jsonl");
    let records = std::fs::read_to_string(&file).unwrap();
    let field = format!(r#""issuer":"{}","#, issuers[1]);
    assert!(records.contains(&field), "{records}");
    replace_file(&file, &records.replace(&field, ""));

    let server = home.start().await;
    assert_eq!(server.client().bearer(&second).send("POST", "/api/v1/stream/stop", JSON, stop).await.status, 200);
}
