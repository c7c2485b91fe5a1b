//! Tests of JWTs and their keys.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use ring::hmac;
use ring::rand::SystemRandom;
use ring::signature::{ECDSA_P256_SHA256_ASN1_SIGNING, ECDSA_P256_SHA256_FIXED_SIGNING, EcdsaKeyPair, KeyPair as _};
use serde_json::{Value, json};

use super::*;

const SECRET: &[u8] = b"0123456789abcdef0123456789abcdef";

/// Made with OpenSSL, like the token that it verifies.
const RSA_KEY: &str = "\
-----BEGIN PUBLIC KEY-----
MIIBIjANBgkqhkiG9w0BAQEFAAOCAQ8AMIIBCgKCAQEAra7ATNfM+oslUlPcRszp
L6GJWrJndKC9JvkpLTg3lb8OgAmwCX22QUe/e438BTE0HXCblPuakMo68wuvVL0t
zFa7/LXMoTvjSljhtgEy2rDr79vmF/m+Ilz+6vLiwlHW/xVbk2heQbgHGQ1NZKCq
i7Y275VUBGYzGaERg7NYawsQdFgvLcj3H6Nhw3jzUoyOAtxeXy8SPE3qIutmiLNV
0/yfjqJNmiR8XaFpOT4DSU11TCusHqgJsJ0MUAVWDRxs4wyi4z55U9uNyucXamVC
8hwQDl8ESpomCirhwNUg43lxB4QpVaLxkPVe87HVklsfVC6cYv4p81TdiKF/a8Nc
OwIDAQAB
-----END PUBLIC KEY-----";

const RSA_TOKEN: &str = "\
    eyJhbGciOiJSUzI1NiJ9.eyJpc3MiOiJpIiwiYXVkIjoiYSIsInN1YiI6InMiLCJleHAiOjIwMDAsInRlbmFudHMiOiJ0Iiw\
    icm9sZSI6InJlYWQifQ.Bqlh2UYJ2iiRSvZfyUHjwuSnF6-A4M5MS_kZcX43XiV_jCdYGWsWyYMuwoP2rzcVK2QDVtBXUm7I\
    pNNrS0NQQ7dKHgzRYP-wNpWxL88_BJnTIe55XT24Iz9jLWhCoe4cCtI-r-7gNIjDjbP89VUBglcrmLZw3wHcdMULjGDfG0x-\
    ISi9wkN5Ew07iZ0wpCbfxllyTQABUgVvMKO2Our0t8BK-OkgIHlSmS038SfH1hd9HB7-Aq51RLbxXGGDdgBbnB17xVbiEgLf\
    x3BwCqgPU_gmGa98JE8kbc03HOuxBm9ctu9MbSTGxmDg-xORr_jn4Z7oL_8jCABX6AhQ5XDemw";

const WEAK_RSA_KEY: &str = "\
-----BEGIN PUBLIC KEY-----
MIGfMA0GCSqGSIb3DQEBAQUAA4GNADCBiQKBgQC87qc6+SE7alcA+SVZDfQd2LIb
VUvQA5FuKcnUXjtbAtTMoNvTL4MGB+GAKmcBgmlNuUlSyGtm/t/Q2sF9ukVVbQUX
gVfpdKS3vmboObDmugHUSXnS/HBfGuj2Fjssp6rNf2+wQdxp77N2SB04xbD0QUiS
Q2tjVg+rXiUjuIFASQIDAQAB
-----END PUBLIC KEY-----";

/// Made with OpenSSL, like the tokens of PS256, PS384 and PS512 that it verifies.
const PSS_MODULUS: &str = "\
    rCErKxfhQKCby7lKfQli4iZXhPDHVhdhc1_Co7MqIpBpbdATDA5lyQA1-sDpiYOeEBPtGp5oTkrZf5BqXP10Qtk9wBRRvLmI\
    8pKnxyxd-l5-Aezq2oBvyiTWYTfdjrHI57Msun6zmuvV2K5x0C1QmKNhTLHjauBQG6DT6XwAep0IN16jjzg2GXdTsOIXQUcs\
    mKKjF2Zc4VbPv_LrmUFO8KZeuKOhk4cZBBnwUXLEX6gfOaMO7JrkxufqBEnxiJMBOfbrUomfwXbHhYOEejhMNxrYQZp90IfN\
    6FqJjsfRc7nSPDjqQVbv1To-KkyJhMzPj13I0B0OkVvESO7hRefwVw";

const PSS_TOKENS: [&str; 3] = [
    "\
    eyJhbGciOiJQUzI1NiJ9.eyJpc3MiOiJpIiwiYXVkIjoiYSIsInN1YiI6InMiLCJleHAiOjIwMDAsInRlbmFudHMiOiJ0Iiw\
    icm9sZSI6InJlYWQifQ.LO1KPekAI34p__PqS8mUHzbT25KWZSdB4My3hzrGiMl_mn716Hx-beCtdqOw38nIb_M7CIjII42Z\
    u539KH0IQxhnfEsXXHkkaPHR7p7AeUL8L1NP9Ov4h-7d8Ofml3QB7SMzJFObhABjKZkzIiwhR-yWTHeu6h-Ww98Cnc74vob2\
    0Qj9_UNMAmj0AM7AY6XqYSN3bv5WxMK56_XIFrlZMyjuxIhOzAaHYU1SwVyFgw35eGh_T3zgcqfmUYL_i_4JrqoMoQmFp56y\
    6r5lgmE202TOE2znVnGXTOUkkw2F3oIE3lRtCdpqZQk9T0cbiL5Uaax33WeeZEDl00L92VOmbg",
    "\
    eyJhbGciOiJQUzM4NCJ9.eyJpc3MiOiJpIiwiYXVkIjoiYSIsInN1YiI6InMiLCJleHAiOjIwMDAsInRlbmFudHMiOiJ0Iiw\
    icm9sZSI6InJlYWQifQ.cqyRMNl3AtwsOTQkluYlPsz6beGJTiixgYYVXQhZ9wtPArCI_4VfTuDxMwZj54h7gyTGNeY1Q-tJ\
    V__z50DYSHkX7C3bVejGR1sCuV0xeYHAe0Tr0na9dBtGrhPo5E5S7NtRkLa22bL7BZKOBpMsrpEiytOBY4CF-KOhGQWpyWET\
    IYvuvj4t6Cdna_r7N9wYoBZhUI40PAsjMj6v5L8T-lMkZo6LcfSXMHdfjmpTfCoQGTqSNH6FaP3SQIZnMRDXpJnM41h126sH\
    av3swOCj9bVJvbnHm4yNLjEDum-2ZdiBuPYS1ky-D_TUfuNrRywmk-lcXZ2oIqznsAbn00wSyg",
    "\
    eyJhbGciOiJQUzUxMiJ9.eyJpc3MiOiJpIiwiYXVkIjoiYSIsInN1YiI6InMiLCJleHAiOjIwMDAsInRlbmFudHMiOiJ0Iiw\
    icm9sZSI6InJlYWQifQ.gEyuA9VNlr4cufGMUsnyrbz7LPWZp8oQBEX158EGJouA6k-KvPgRJBpNFQ3d4nAlEcagMawKSVuy\
    u7Z2ktfIq-1QELP7zglKpjq-iTWPQE8UBB6-azqtHZjpumQeqpUrW-I6Y2QmLEclH2t1U7-H6fIQCZucF9rN3QaNotxqXJtn\
    RAdOC0NL_nsCOB_PzCSpEhm4Glfr2imkeR4OUrVL3fk6B_Hdtw9Vww3h98FRDWsYPyh-S4_FwWf06xB0fcN_BwOkVqYT29q7\
    5r4i1rCOldNetJyeDxmcp8P2VFFJF091elRnbJOnzLXt_RRZFwlwnVyo48gxsd575YenqL_Z6g",
];

fn encode(bytes: impl AsRef<[u8]>) -> String {
    URL_SAFE_NO_PAD.encode(bytes)
}

fn issuer(keys: Keys) -> Issuer {
    Issuer { config: IssuerConfig { issuer: "i".into(), audience: vec!["a".into()], ..IssuerConfig::default() }, keys }
}

/// Verifies a token at second 1000.
fn verify_all(issuers: &[Issuer], text: &str) -> Result<Identity, CredentialError> {
    verify(issuers, &Roles::default(), text, &Digest::of(text.as_bytes()), Timestamp(1_000_000_000_000))
}

/// Returns role and tenants.
fn check(issuer: &Issuer, text: &str) -> Result<String, Cause> {
    let identity = verify_all(std::slice::from_ref(issuer), text).map_err(|error| error.cause())?;
    Ok(format!("{} {}", identity.role.name(), identity.tenants.names().join(",")))
}

/// Valid claims with changes. `null` removes a claim.
fn claims(changes: &Value) -> String {
    let mut claims = json!({"iss": "i", "aud": "a", "sub": "s", "exp": 2000, "tenants": "t", "role": "read"});
    let members = claims.as_object_mut().unwrap();
    members.extend(changes.as_object().unwrap().clone());
    members.retain(|_, value| !value.is_null());
    claims.to_string()
}

fn signed(header: &str, claims: &str, sign: impl Fn(&[u8]) -> Vec<u8>) -> String {
    let message = format!("{}.{}", encode(header), encode(claims));
    format!("{message}.{}", encode(sign(message.as_bytes())))
}

fn with_secret(secret: &[u8], header: &str, claims: &str) -> String {
    signed(header, claims, |message| hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, secret), message).as_ref().to_vec())
}

fn with_claims(changes: &Value) -> String {
    with_secret(SECRET, r#"{"alg":"HS256"}"#, &claims(changes))
}

fn check_claims(issuer: &Issuer, changes: &Value) -> Result<String, Cause> {
    check(issuer, &with_claims(changes))
}

#[test]
fn claims_must_name_us_and_the_present() {
    let issuer = issuer(Keys::from_secret(&[SECRET, b"\r\n"].concat()).unwrap());
    for valid in [json!({"exp": 971}), json!({"aud": ["x", "a"]}), json!({"nbf": 1030, "iat": 0})] {
        assert_eq!(check_claims(&issuer, &valid).as_deref(), Ok("read t"), "{valid}");
    }
    assert_eq!(check_claims(&issuer, &json!({"exp": 969})), Err(Cause::Expired));

    for (changes, cause, detail) in [
        (json!({"exp": null}), Cause::Claim, "exp is missing"),
        (json!({"exp": "2000"}), Cause::Claim, "exp is no number"),
        (json!({"exp": 1e300}), Cause::Claim, "exp is no number"),
        (json!({"nbf": 1031}), Cause::NotYetValid, "nbf is 1970-01-01T00:17:11Z, beyond auth.jwt.leeway"),
        (json!({"iat": 0, "exp": 90_000}), Cause::Lifetime, "valid for 90000s; auth.jwt.max_lifetime allows 86400s"),
        (json!({"aud": "x"}), Cause::Audience, r#"aud is "x"; auth.jwt.audience allows ["a"]"#),
        (json!({"aud": null}), Cause::Audience, "aud is missing"),
        (json!({"iss": "i/\u{202e}"}), Cause::Issuer, r#"iss is "i/?"; auth.jwt.issuer allows ["i"]"#),
        (json!({"iss": "x".repeat(9000)}), Cause::Issuer, "iss is"),
        (json!({"sub": "a\nb"}), Cause::Claim, "sub (auth.jwt.name_claim)"),
        (json!({"sub": null}), Cause::Claim, "sub (auth.jwt.name_claim)"),
        (json!({"pad": "x".repeat(12_000)}), Cause::TooLarge, "allowed: 16000"),
    ] {
        let refusal = verify_all(std::slice::from_ref(&issuer), &with_claims(&changes));
        let Err(CredentialError::Invalid(fault)) = refusal else { panic!("{changes}") };
        assert!(fault.cause == cause && fault.detail.contains(detail) && fault.detail.len() < 300, "{fault:?}");
    }
}

#[test]
fn identity_within_the_leeway_has_time_left() {
    let issuers = [issuer(Keys::from_secret(SECRET).unwrap())];
    for (exp, end) in [(1001, 1001), (1000, 1030), (971, 1001)] {
        let identity = verify_all(&issuers, &with_claims(&json!({"exp": exp}))).unwrap();
        assert_eq!(identity.expires, Some(Timestamp(end * 1_000_000_000)));
    }
}

#[test]
fn every_entry_of_an_issuer_is_tried() {
    let other_key = issuer(Keys::from_secret(&[b'x'; 32]).unwrap());
    let ours = issuer(Keys::from_secret(SECRET).unwrap());
    let mut other_claim = ours.clone();
    other_claim.config.role_claim = "groups".to_owned();

    for issuers in [[other_key.clone(), other_claim.clone(), ours.clone()], [ours, other_claim, other_key]] {
        assert_eq!(verify_all(&issuers, &with_claims(&json!({}))).unwrap().role.name(), "read");
        assert_eq!(verify_all(&issuers, &with_claims(&json!({"exp": 1}))).unwrap_err().cause(), Cause::Expired);
    }
}

#[test]
fn rsa_key_serves_pss_unless_it_names_another_algorithm() {
    let issuer_with = |algorithm: Option<&str>| {
        let jwk = json!({"kty": "RSA", "alg": algorithm, "n": PSS_MODULUS, "e": "AQAB"});
        issuer(Keys::parse(&json!({"keys": [jwk]}).to_string()).unwrap())
    };

    for (algorithm, token) in ["PS256", "PS384", "PS512"].into_iter().zip(PSS_TOKENS) {
        assert_eq!(check(&issuer_with(None), token).unwrap(), "read t");
        assert_eq!(check(&issuer_with(Some(algorithm)), token).unwrap(), "read t");
        assert_eq!(check(&issuer_with(Some("RS256")), token), Err(Cause::Algorithm));
        assert_eq!(check(&issuer(Keys::parse(RSA_KEY).unwrap()), token), Err(Cause::Signature));
    }
}

#[test]
fn keys_for_pss_break_no_file_that_was_usable() {
    let secret = json!({"kty": "oct", "k": encode(SECRET)});
    for modulus in [PSS_MODULUS, "AQAB", "!"] {
        let keys = json!({"keys": [{"kty": "RSA", "alg": "PS256", "n": modulus, "e": "AQAB"}, secret]});
        assert!(check_claims(&issuer(Keys::parse(&keys.to_string()).unwrap()), &json!({})).is_ok(), "{modulus}");
    }
}

#[test]
fn key_for_other_operations_verifies_nothing() {
    for (operations, verifies) in [(json!(["verify"]), true), (json!(["encrypt"]), false), (json!([]), false)] {
        let keys = json!({"keys": [{"kty": "oct", "k": encode(SECRET), "key_ops": operations}]});
        let issuer = issuer(Keys::parse(&keys.to_string()).unwrap());
        assert_eq!(check_claims(&issuer, &json!({})).is_ok(), verifies, "{operations}");
    }
}

#[test]
fn malformed_tokens_are_invalid() {
    let issuer = issuer(Keys::from_secret(SECRET).unwrap());
    let claims = claims(&json!({}));

    let headers = json!([{"alg": "none"}, {"alg": "nOnE"}, {"alg": "HS384"}, {"alg": "hs256"}, {}, [],
        {"alg": "HS256", "crit": []}, {"alg": "HS256", "typ": "id"}, {"alg": "HS256", "kid": 1}]);
    let headers = headers.as_array().unwrap().iter();
    let mut tokens: Vec<_> = headers.map(|header| with_secret(SECRET, &header.to_string(), &claims)).collect();

    let good = with_secret(SECRET, r#"{"alg":"HS256"}"#, &claims);
    tokens.extend([format!("{good}="), format!("{good}.{}", encode("x")), good[..good.len() - 43].to_owned()]);
    tokens.push(with_secret(SECRET, r#"{"alg":"HS256"}"#, &claims.replacen('{', r#"{"role":"admin","#, 1)));

    for token in tokens {
        assert!(check(&issuer, &token).unwrap_err() <= Cause::Signature, "{token}");
    }
}

#[test]
fn roles_and_tenants_come_from_claims_or_the_map() {
    let mut issuer = issuer(Keys::from_secret(SECRET).unwrap());
    assert_eq!(check_claims(&issuer, &json!({"role": ["dev", "push"], "tenants": ["a", "b"]})).unwrap(), "push a,b");
    for changes in
        [json!({"role": "dev"}), json!({"role": ["read", "push"]}), json!({"tenants": "*"}), json!({"tenants": "a|b"})]
    {
        assert_eq!(check_claims(&issuer, &changes), Err(Cause::NotEntitled), "{changes}");
    }

    let mapping = |claim: &str, role: &str, tenants| RoleMapping { claim: claim.into(), role: role.into(), tenants };
    issuer.config.role_map = vec![mapping("oncall", "admin", Some(Tenants::All)), mapping("dev", "read", None)];
    issuer.config.role_claim = "id.example.roles".to_owned();
    assert_eq!(check_claims(&issuer, &json!({"id.example": {"roles": ["dev", "oncall"]}})).unwrap(), "admin *");
    assert_eq!(check_claims(&issuer, &json!({"id": {"example": {"roles": "dev"}}})).unwrap(), "read t");
}

#[test]
fn public_key_is_no_secret() {
    let issuer = issuer(Keys::parse(RSA_KEY).unwrap());
    assert_eq!(check(&issuer, RSA_TOKEN).unwrap(), "read t");
    let forged = with_secret(RSA_KEY.as_bytes(), r#"{"alg":"HS256"}"#, &claims(&json!({})));
    assert_eq!(check(&issuer, &forged), Err(Cause::Algorithm));
    assert!(Keys::from_secret(RSA_KEY.as_bytes()).is_err());
}

#[test]
fn key_is_chosen_by_id_and_algorithm() {
    let random = SystemRandom::new();
    let generate = || EcdsaKeyPair::generate_pkcs8(&ECDSA_P256_SHA256_FIXED_SIGNING, &random).unwrap();
    let pkcs8 = [generate(), generate()];
    let pair = |format, index: usize| EcdsaKeyPair::from_pkcs8(format, pkcs8[index].as_ref(), &random).unwrap();
    let jwk = |index: usize| {
        let point = pair(&ECDSA_P256_SHA256_FIXED_SIGNING, index).public_key().as_ref().to_vec();
        json!({"kty": "EC", "crv": "P-256", "kid": index.to_string(), "x": encode(&point[1..33]), "y": encode(&point[33..])})
    };
    let issuer = issuer(Keys::parse(&json!({"keys": [jwk(0), jwk(1), {"kty": "OKP"}]}).to_string()).unwrap());

    let token = |id: &str, format| {
        let sign = |message: &[u8]| pair(format, 1).sign(&random, message).unwrap().as_ref().to_vec();
        signed(&format!(r#"{{"alg":"ES256"{id}}}"#), &claims(&json!({})), sign)
    };
    assert!(check(&issuer, &token(r#","kid":"1""#, &ECDSA_P256_SHA256_FIXED_SIGNING)).is_ok());
    for (token, cause) in [
        (token(r#","kid":"0""#, &ECDSA_P256_SHA256_FIXED_SIGNING), Cause::Signature),
        (token(r#","kid":"../1""#, &ECDSA_P256_SHA256_FIXED_SIGNING), Cause::UnknownKey),
        (token("", &ECDSA_P256_SHA256_FIXED_SIGNING), Cause::UnknownKey),
        (token(r#","kid":"1""#, &ECDSA_P256_SHA256_ASN1_SIGNING), Cause::Signature),
        (signed(r#"{"alg":"ES256","kid":"1"}"#, &claims(&json!({})), |_| vec![0; 64]), Cause::Signature),
    ] {
        assert_eq!(check(&issuer, &token), Err(cause), "{token}");
    }

    let mixed = json!({"keys": [jwk(0), {"kty": "oct", "k": encode(SECRET)}]}).to_string();
    for (text, reason) in [(mixed.as_str(), "symmetric and public"), (WEAK_RSA_KEY, "1024 bits"), ("key", "neither")] {
        assert!(Keys::parse(text).unwrap_err().to_string().contains(reason), "{reason}");
    }
}

#[test]
fn max_lifetime_bounds_the_remaining_time_without_iat() {
    let mut issuer = issuer(Keys::from_secret(SECRET).unwrap());
    issuer.config.max_lifetime = Duration::from_secs(600);

    // It is second 1000, and the leeway is 30 s.
    assert!(check_claims(&issuer, &json!({"exp": 1630})).is_ok());
    assert_eq!(check_claims(&issuer, &json!({"exp": 1631})), Err(Cause::Lifetime));
    assert!(check_claims(&issuer, &json!({"iat": 900, "exp": 1500})).is_ok());
    assert_eq!(check_claims(&issuer, &json!({"iat": 900, "exp": 1501})), Err(Cause::Lifetime));
    assert_eq!(check_claims(&issuer, &json!({"iat": 1031, "exp": 1500})), Err(Cause::NotYetValid));

    issuer.config.max_lifetime = Duration::ZERO;
    assert!(check_claims(&issuer, &json!({"exp": 8_000_000_000_u64})).is_ok());
}

#[test]
fn types_of_access_tokens_are_accepted() {
    let issuer = issuer(Keys::from_secret(SECRET).unwrap());
    for typ in ["JWT", "jwt", "at+jwt", "application/AT+JWT"] {
        let header = json!({"alg": "HS256", "typ": typ, "kid": "any"}).to_string();
        assert!(check(&issuer, &with_secret(SECRET, &header, &claims(&json!({})))).is_ok(), "{typ}");
    }
}

#[test]
fn settings_limit_algorithms_and_allow_all_tenants() {
    let mut issuer = issuer(Keys::from_secret(SECRET).unwrap());
    issuer.config.allow_all_tenants = true;
    assert_eq!(check_claims(&issuer, &json!({"tenants": "*"})).unwrap(), "read *");

    issuer.config.algorithms = vec![Algorithm::Rs256];
    assert_eq!(check_claims(&issuer, &json!({})), Err(Cause::Algorithm));
}

#[test]
fn key_of_one_issuer_signs_for_no_other() {
    let other_secret = [b'x'; 32];
    let mut other = issuer(Keys::from_secret(&other_secret).unwrap());
    other.config.issuer = "other".to_owned();
    let issuers = [issuer(Keys::from_secret(SECRET).unwrap()), other];

    let check = |secret: &[u8]| {
        let token = with_secret(secret, r#"{"alg":"HS256"}"#, &claims(&json!({"iss": "other"})));
        verify(&issuers, &Roles::default(), &token, &Digest::default(), Timestamp(0))
    };
    assert_eq!(check(SECRET).unwrap_err().cause(), Cause::Signature);

    let identity = check(&other_secret).unwrap();
    assert_eq!(identity.anchor, Digest::of(&other_secret));
    assert_eq!(identity.issuer.as_deref(), Some("other"));
}

#[test]
fn expiry_is_told_only_with_a_valid_signature() {
    let issuer = issuer(Keys::from_secret(SECRET).unwrap());
    let token = with_secret(&[b'x'; 32], r#"{"alg":"HS256"}"#, &claims(&json!({"exp": 1})));
    assert_eq!(check(&issuer, &token), Err(Cause::Signature));
}

#[test]
fn pem_may_be_indented_or_on_one_line() {
    for separator in ["\r\n", "\n    ", " ", ""] {
        let text = format!("  {}", RSA_KEY.replace('\n', separator));
        assert!(check(&issuer(Keys::parse(&text).unwrap()), RSA_TOKEN).is_ok(), "{separator:?}");
    }
}

#[test]
fn unusable_key_files_say_why() {
    for (text, reason) in [
        (RSA_KEY.replace("PUBLIC KEY", "CERTIFICATE").as_str(), "it has a CERTIFICATE where a PUBLIC KEY"),
        (&RSA_KEY.replace("OwIDAQAB", ""), "a PUBLIC KEY is corrupt"),
        ("{}", "it is not a JWKS document"),
        (r#"{"keys":[{"kty":"RSA","use":"enc"}]}"#, "it has no key for RS256"),
        (r#"{"keys":[{"kty":"OKP"},{"kty":"RSA","e":"AQAB"}]}"#, "key 2: `n` is missing"),
        (r#"{"keys":[{"kty":"oct","k":"YQ"}]}"#, "key 1: the secret has 1 bytes"),
    ] {
        let error = Keys::parse(text).unwrap_err().to_string();
        assert!(error.starts_with(reason), "{error}");
    }
}

#[test]
fn fuzzing_corpus_passes_its_checks() {
    for (target, check) in [("token", checks::token as fn(&[u8])), ("key_file", checks::key_file)] {
        let folder = std::path::Path::new(env!("CARGO_MANIFEST_DIR")).join("fuzz/corpus").join(target);
        for entry in std::fs::read_dir(folder).unwrap() {
            check(&std::fs::read(entry.unwrap().path()).unwrap());
        }
    }
}

#[test]
fn invisible_bytes_of_a_secret_are_noticed() {
    for clean in ["secret", "secret\n", "two words\r\n"] {
        assert!(!Keys::has_invisible_bytes(clean.as_bytes()), "{clean:?}");
    }
    for edited in ["secret\n\n", "secret \n", "secret\r", " secret", "\u{feff}secret"] {
        assert!(Keys::has_invisible_bytes(edited.as_bytes()), "{edited:?}");
    }
}
